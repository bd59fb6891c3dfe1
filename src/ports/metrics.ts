/** The interface for registering metrics. Values are read when they are scraped, so hot paths never push them. */
export interface Metrics {
  /** Registers a gauge or a counter. It may have labels, and its set of samples may change between scrapes. */
  gauges(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void;
  counters(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void;
  /** Registers a histogram, or one histogram for each set of labels. */
  histograms(name: string, help: string, read: () => readonly (Histogram & Pick<Sample, 'labels'>)[]): void;
}

export interface Histogram {
  /** The upper bounds of the buckets, in ascending order. */
  readonly bounds: readonly number[];
  /** The count of each bucket (not cumulative), followed by the count of values above the last bound. */
  readonly counts: readonly number[];
  readonly sum: number;
}

export interface Sample {
  readonly labels: Record<string, string>;
  readonly value: number;
}
