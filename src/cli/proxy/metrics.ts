/** The pages at the proxy's `--metrics-port`: `/metrics` for Prometheus, and `/ready` for a health check. */
import { PrometheusMetrics } from '../../platform/net/prometheus.ts';
import type { Page } from '../../ports/pages.ts';

/** Each metric's type and meaning, and the name of its label if it has one. */
export const METRICS = {
  ready: ['gauge', '1 if a node can take commands.'],
  clients: ['gauge', 'Connected clients.'],
  buffer_bytes: ['gauge', 'The bytes that count towards --max-memory-bytes.'],
  node_links: ['gauge', 'Connections to each node that clients use.', 'node'],
  moves_total: ['counter', 'Moves of all clients to another node, by reason.', 'reason'],
  in_doubt_total: ['counter', 'Commands that may or may not have run.'],
  dropped_clients_total: ['counter', 'Clients that the proxy has refused or closed, by reason.', 'reason'],
} as const;

/** A metric has one value, or one for each value of its label. */
export type Readings = Record<keyof typeof METRICS, number | Record<string, number>>;

export function pagesOf(read: () => Readings): Page[] {
  const metrics = new PrometheusMetrics();
  for (const [key, [type, help, label]] of Object.entries(METRICS)) {
    const samples = () => {
      const reading = read()[key as keyof Readings];
      if (typeof reading === 'number') return [{ labels: {}, value: reading }];
      return Object.entries(reading).map(([name, value]) => ({ labels: { [label!]: name }, value }));
    };
    metrics[`${type}s`](`gramme_proxy_${key}`, help, label === undefined ? [] : [label], samples);
  }
  const whyUnavailable = () => (read().ready === 1 ? null : 'No node can take commands. The log names the cause.');
  return [metrics.page, { path: '/ready', type: 'text/plain; charset=utf-8', whyUnavailable, body: () => 'ready\n' }];
}
