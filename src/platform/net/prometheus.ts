/** The metrics port over prom-client, with the page `/metrics` for Prometheus. */
import { Counter, collectDefaultMetrics, Gauge, Registry } from 'prom-client';
import type { Metrics, Sample } from '../../ports/metrics.ts';
import type { Page } from '../../ports/pages.ts';

export class PrometheusMetrics implements Metrics {
  private readonly registry = new Registry();

  constructor() {
    // metrics of the process: CPU, memory, event loop, garbage collection
    collectDefaultMetrics({ register: this.registry });
  }

  gauge(name: string, help: string, read: () => number): void {
    new Gauge({
      name,
      help,
      registers: [this.registry],
      collect() {
        this.set(read());
      },
    });
  }

  gauges(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void {
    new Gauge({
      name,
      help,
      labelNames,
      registers: [this.registry],
      collect() {
        this.reset();
        for (const { labels, value } of read()) this.set(labels, value);
      },
    });
  }

  counter(name: string, help: string, read: () => number): void {
    new Counter({
      name,
      help,
      registers: [this.registry],
      collect() {
        this.reset();
        this.inc(read());
      },
    });
  }

  get page(): Page {
    const { registry } = this;
    return { path: '/metrics', type: registry.contentType, body: () => registry.metrics() };
  }
}
