/** Defines the Prometheus metrics about other sites. */
import { maxOf } from '../base/lists.ts';
import type { Metrics } from '../ports/metrics.ts';
import type { Sites } from '../sites/sites.ts';

const STATES = ['in-step', 'catching-up', 'unreachable'];

export function registerSiteMetrics(sites: Sites, metrics: Metrics): void {
  const gauge = (name: string, help: string, read: () => number) => metrics.gauge(`gramme_${name}`, help, read);
  const counter = (name: string, help: string, read: () => number) =>
    metrics.counter(`gramme_site_${name}_total`, help, read);
  const linked = () => sites.status().filter(({ state }) => state !== 'forgotten');
  const countOf = (state: string) => linked().filter((site) => site.state === state).length;

  gauge('sites', 'Other sites that are linked with this one.', () => linked().length);
  gauge('sites_in_step', 'Other sites that get each write as it is made.', () => countOf('in-step'));
  gauge('sites_unreachable', 'Other sites of which this node does not reach all keys.', () => countOf('unreachable'));
  gauge(
    'sites_lag_seconds',
    'Largest lag of any other site: all sites have the writes of this node that are older than this.',
    () => Math.max(0, maxOf(linked().map(({ lagMs }) => lagMs))) / 1000,
  );
  // two sites may have one name
  metrics.gauges('gramme_site_state', '1 for the state that a site is in.', ['site', 'id', 'state'], () =>
    linked().flatMap(({ name: site, id, state: its }) =>
      STATES.map((state) => ({ labels: { site, id, state }, value: state === its ? 1 : 0 })),
    ),
  );
  metrics.gauges('gramme_site_lag_seconds', 'The lag of one site.', ['site', 'id'], () =>
    linked().map(({ name: site, id, lagMs }) => ({ labels: { site, id }, value: lagMs / 1000 })),
  );
  const { links } = sites;
  if (links === null) return;
  const { sender, receiver, bus } = links;
  gauge('site_nodes_refused', 'Nodes of other sites that answer and are not admitted.', () => links.refusals().length);
  counter('records_sent', 'Writes sent to other sites as they were made.', () => sender.stats.sent);
  counter('records_taken', 'Writes received from other sites as they were made.', () => receiver.stats.taken);
  counter('records_dropped', 'Writes that were not sent, and are left to anti-entropy.', () => sender.stats.dropped);
  counter('keys_exchanged', 'Keys that anti-entropy with other sites has exchanged.', () => bus.stats.keys);
  counter('bytes_sent', 'Bytes to other sites.', () => bus.bus.stats.bytesOut);
  counter('bytes_received', 'Bytes from other sites.', () => bus.bus.stats.bytesIn);
}
