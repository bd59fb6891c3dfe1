/** Generates docs/reference/METRICS.md from the metrics that `src/status` registers, and from the table of `INFO` fields. */
import type { Metrics } from '../src/ports/metrics.ts';
import type { GrammeServer } from '../src/server/server.ts';
import { CAUSES } from '../src/services/stats/delays.ts';
import { registerMetrics } from '../src/status/metrics.ts';
import { INFO_TOPICS } from './docs/info-fields.ts';
import { code, pageOf, paragraph, table } from './docs/markdown.ts';

export interface Metric {
  readonly name: string;
  readonly type: string;
  readonly labels: readonly string[];
  readonly help: string;
}

/** The kinds of node in the order of the page. Each kind has the metrics of those before it. */
const KINDS = {
  any: ['Every node', "The histograms' buckets double from 128 µs to 17 s."],
  disk: ['Nodes with a disk', 'A node with `engine memory` lacks these metrics.'],
  cluster: ['Nodes of a cluster', 'In these names, a "lend" is a lease on a key of another coordinator.'],
  groups: [
    'Nodes with key groups',
    "The label `group` is a [group's](../GROUPS.md) name. Its prefixes are never shown, because the port has no password.",
  ],
  sites: ['Nodes with sites', 'Two [sites](../SITES.md) may have the same name, so the label `id` tells them apart.'],
} as const;
type Kind = keyof typeof KINDS;

/** Returns an imitation of a server with just the parts that decide which metrics are registered. */
function imitation(kind: Kind): GrammeServer {
  const kinds = Object.keys(KINDS);
  const has = (feature: Kind) => kinds.indexOf(feature) <= kinds.indexOf(kind);
  const durations = { read: () => ({}) };
  return {
    sla: { durations },
    delays: { fsyncs: durations, ...Object.fromEntries(CAUSES.map((cause) => [cause, { all: durations }])) },
    store: { engine: has('disk') ? { keepRoom: true } : {}, regrouper: { onSwitch: [] } },
    keys: { groups: { isEmpty: !has('groups') } },
    routing: has('cluster') ? { cluster: {} } : null,
    sites: { mayExist: has('sites'), links: {} },
  } as unknown as GrammeServer;
}

export function metricsOf(kind: Kind): Metric[] {
  const found: Metric[] = [];
  const recorder: Metrics = {
    gauge: (name, help) => found.push({ name, help, type: 'gauge', labels: [] }),
    counter: (name, help) => found.push({ name, help, type: 'counter', labels: [] }),
    gauges: (name, help, labels) => found.push({ name, help, type: 'gauge', labels }),
    counters: (name, help, labels) => found.push({ name, help, type: 'counter', labels }),
    histograms: (name, help, read) =>
      found.push({ name, help, type: 'histogram', labels: Object.keys(read()[0].labels) }),
  };
  registerMetrics(imitation(kind), recorder);
  return found;
}

function metricBlocks(): string[] {
  const listed = new Set<string>();
  return Object.entries(KINDS).flatMap(([kind, [title, introduction]]) => {
    const added = metricsOf(kind as Kind).filter(({ name }) => !listed.has(name));
    for (const { name } of added) listed.add(name);
    const rows = added.map(({ name, labels, type, help }) => [
      code(labels.length === 0 ? name : `${name}{${labels.join(',')}}`),
      type,
      help,
    ]);
    return [`### ${title}`, paragraph(introduction), table(['metric', 'type', 'meaning'], rows)];
  });
}

export function metricsPage(): string {
  return pageOf('Metrics and INFO', 'scripts/metrics-doc.ts', [
    paragraph(`This page lists every number that a node reports: its [Prometheus metrics](#prometheus-metrics), and the
      [fields of \`INFO\`](#fields-of-info) that Redis lacks. [MONITORING.md](../MONITORING.md) explains which of them to
      watch, and [GLOSSARY.md](GLOSSARY.md) defines the terms.`),
    'Each node reports only its own view, so collect the numbers from all nodes.',
    '## Prometheus metrics',
    'Start a node with `metrics-port 9121`, and it serves its metrics over HTTP:',
    '```sh\ncurl http://127.0.0.1:9121/metrics\n```',
    paragraph(`Labels are shown in braces. Besides the metrics below, the page has the usual \`process_*\` and
      \`nodejs_*\` metrics of a Node.js process.`),
    ...metricBlocks(),
    '## Fields of INFO',
    paragraph(`\`INFO\` has the sections and fields of Redis, so existing tools can read it. A field for a feature that
      Gramme lacks, such as forks or defragmentation, has the value that means "none". Most of Gramme's own fields are in
      the section \`dynamo\`:`),
    '```sh\nredis-cli INFO dynamo\n```',
    'Counters begin at 0 when the node starts. A node that runs without a cluster bus lacks most fields about other nodes.',
    ...INFO_TOPICS.flatMap(({ title, section, introduction, fields }) => [
      `### ${title}`,
      paragraph(introduction),
      table(
        [`field of ${code(`INFO ${section}`)}`, 'meaning'],
        Object.entries(fields).map(([name, meaning]) => [code(name), meaning]),
      ),
    ]),
  ]);
}
