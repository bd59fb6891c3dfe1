/** Implements `ports/metrics` with Prometheus's own library, and provides the page `/metrics` for Prometheus. */
import { Counter, collectDefaultMetrics, Gauge, Registry } from '@prometheus-io/client';
import type { Metrics, Sample } from '../../ports/metrics.ts';
import type { Page } from '../../ports/pages.ts';

export class PrometheusMetrics implements Metrics {
  private readonly registry = new Registry();
  /** Functions that format histograms, because the library's histograms can't be filled with counts made elsewhere. */
  private readonly writers: (() => string)[] = [];

  constructor() {
    // These are the metrics of the process: CPU, memory, event loop and garbage collection.
    collectDefaultMetrics({ register: this.registry });
  }

  gauges(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void {
    this.register(Gauge, name, help, labelNames, read);
  }

  counters(name: string, help: string, labelNames: readonly string[], read: () => readonly Sample[]): void {
    this.register(Counter, name, help, labelNames, read);
  }

  /** Adds a metric whose samples are read anew for each request. */
  private register(
    Kind: typeof Counter | typeof Gauge,
    ...[name, help, labelNames, read]: Parameters<Metrics['gauges']>
  ) {
    const collect = () => {
      metric.reset();
      const put: (labels: Sample['labels'], value: number) => void = metric instanceof Gauge ? metric.set : metric.inc;
      for (const { labels, value } of read()) put.call(metric, labels, value);
    };
    const metric = new Kind({ name, help, labelNames, registers: [this.registry], collect });
  }

  histograms(...[name, help, read]: Parameters<Metrics['histograms']>): void {
    this.writers.push(() => {
      const lines = ['', `# HELP ${name} ${help}`, `# TYPE ${name} histogram`];
      for (const { labels, bounds, counts, sum } of read()) {
        const line = (part: string, value: number, more = {}) => {
          const all = Object.entries({ ...labels, ...more }).map(([label, text]) => `${label}=${JSON.stringify(text)}`);
          lines.push(`${name}_${part}${all.length === 0 ? '' : `{${all.join(',')}}`} ${value}`);
        };
        let count = 0;
        for (const [i, n] of counts.entries()) line('bucket', (count += n), { le: String(bounds[i] ?? '+Inf') });
        line('sum', sum);
        line('count', count);
      }
      return `${lines.join('\n')}\n`;
    });
  }

  get page(): Page {
    const { registry, writers } = this;
    const body = async () => (await registry.metrics()) + writers.map((write) => write()).join('');
    return { path: '/metrics', type: registry.contentType, body };
  }
}
