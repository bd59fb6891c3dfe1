/** The metrics port: numbers that are read when somebody asks (`INFO`, `/metrics`), never pushed from hot paths. */
export interface Metrics {
  /** Registers a value that is computed when it is scraped. */
  gauge(name: string, help: string, read: () => number): void;
  counter(name: string, help: string, read: () => number): void;
  /** A gauge with a sample for each of several things, which come and go. */
  gauges(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void;
  /** A histogram, or one for each set of labels. */
  histograms(name: string, help: string, read: () => readonly (Histogram & Pick<Sample, 'labels'>)[]): void;
}

export interface Histogram {
  /** Where the buckets end, rising. */
  readonly bounds: readonly number[];
  /** Of each bucket alone, and then of what is above all. */
  readonly counts: readonly number[];
  readonly sum: number;
}

export interface Sample {
  readonly labels: Record<string, string>;
  readonly value: number;
}
