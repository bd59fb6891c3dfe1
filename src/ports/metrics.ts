/** The metrics port: numbers that are read when somebody asks (`INFO`, `/metrics`), never pushed from hot paths. */
export interface Metrics {
  /** Registers a value that is computed when it is scraped. */
  gauge(name: string, help: string, read: () => number): void;
  counter(name: string, help: string, read: () => number): void;
  /** A gauge with a sample for each of several things, which come and go. */
  gauges(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void;
}

export interface Sample {
  readonly labels: Record<string, string>;
  readonly value: number;
}
