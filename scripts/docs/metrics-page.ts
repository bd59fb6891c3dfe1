/**
 * Generates docs/reference/METRICS.md from the metrics that `src/status` registers, and from the table of `INFO`
 * fields. A number that has both a field and a metric gets one row.
 */
import type { Metrics } from '../../src/ports/metrics.ts';
import type { GrammeServer } from '../../src/server/server.ts';
import { CAUSES } from '../../src/services/stats/delays.ts';
import { registerMetrics } from '../../src/status/metrics.ts';
import { INFO_TOPICS } from './info-fields.ts';
import { code, list, pageOf, paragraph, table } from './markdown.ts';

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
  cluster: ['Nodes of a cluster', 'A node that runs without a cluster bus lacks these metrics.'],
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

/** The metrics whose field of `INFO` can't be derived from their names. */
const RENAMED_FIELDS: Readonly<Record<string, string>> = {
  gramme_writes_total: 'events',
  gramme_sites_lag_seconds: 'site_lag_ms',
};

/** Replaces the number of siblings in a name by `<n>`, as the table of fields does. */
const generalName = (name: string) => name.replace(/_[2-9]_siblings/, '_<n>_siblings');

/** Returns a name without the prefix of metrics and without its unit, in which a metric may differ from its field. */
const stemOf = (name: string) => generalName(name).replace(/^gramme_|_(total|seconds|ms|ratio|percent)$/g, '');

const FIELDS = INFO_TOPICS.flatMap(({ fields }) => Object.keys(fields));

/** Returns the field of `INFO` that reports the same number as a metric, if there is one. */
function fieldOf({ name, labels }: Metric): string | undefined {
  if (labels.length > 0) return undefined;
  return RENAMED_FIELDS[name] ?? FIELDS.find((field) => stemOf(field) === stemOf(name));
}

function fieldBlocks(): string[] {
  const metrics = new Map(metricsOf('sites').map((metric) => [fieldOf(metric), code(generalName(metric.name))]));
  return INFO_TOPICS.flatMap(({ title, section, introduction, fields }) => {
    const hasMetrics = Object.keys(fields).some((name) => metrics.has(name));
    const row = (field: string, metric: string, meaning: string) =>
      hasMetrics ? [field, metric, meaning] : [field, meaning];
    return [
      `### ${title}`,
      paragraph(introduction),
      table(
        row(`field of ${code(`INFO ${section}`)}`, 'metric', 'meaning'),
        Object.entries(fields).map(([name, meaning]) => row(code(name), metrics.get(name) ?? '', meaning)),
      ),
    ];
  });
}

/** Returns the tables of the metrics that `fieldBlocks` does not list. */
function otherMetricBlocks(): string[] {
  const listed = new Set<string>();
  return Object.entries(KINDS).flatMap(([kind, [title, introduction]]) => {
    const added = metricsOf(kind as Kind).filter((metric) => !listed.has(metric.name) && !fieldOf(metric));
    for (const { name } of added) listed.add(name);
    const rows = added.map(({ name, labels, type, help }) => [
      code(labels.length === 0 ? name : `${name}{${labels.join(',')}}`),
      type,
      help,
    ]);
    if (rows.length === 0) return [];
    return [`### ${title}`, paragraph(introduction), table(['metric', 'type', 'meaning'], rows)];
  });
}

export function metricsPage(): string {
  return pageOf('Metrics and INFO', 'scripts/docs/metrics-page.ts', [
    paragraph(`This page lists the [fields of \`INFO\`](#fields-of-info) that Redis
      lacks, each with its Prometheus metric, and the [other metrics](#other-metrics). [MONITORING.md](../MONITORING.md)
      explains which of them to watch, and [GLOSSARY.md](GLOSSARY.md) defines the terms.`),
    paragraph(`Most of Gramme's own fields are in the section \`dynamo\`. A node serves its metrics over HTTP if you start it
      with \`metrics-port 9121\`:`),
    '```sh\nredis-cli INFO dynamo\ncurl http://127.0.0.1:9121/metrics\n```',
    list([
      'Each node reports only its own view, so collect the numbers from all nodes.',
      'Counters begin at 0 when the node starts.',
      'A node that runs without a cluster bus lacks most fields about other nodes, and all metrics about them.',
    ]),
    '## Fields of INFO',
    paragraph(`\`INFO\` has the sections and fields of Redis, so existing tools can read it. A field for a feature that
      Gramme lacks, such as forks or defragmentation, has the value that means "none".`),
    paragraph(`In these tables, a metric whose name ends in \`_total\` is a counter, and any other is a gauge. A metric has
      the unit that its name says: seconds where the field has milliseconds, and a ratio from 0 to 1 where the field has a
      percentage.`),
    ...fieldBlocks(),
    '## Other metrics',
    paragraph(`These metrics match none of the fields above. Labels are shown in braces. A node also has the usual
      \`process_*\` and \`nodejs_*\` metrics of a Node.js process.`),
    ...otherMetricBlocks(),
  ]);
}
