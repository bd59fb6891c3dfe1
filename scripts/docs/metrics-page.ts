/**
 * Generates docs/reference/METRICS.md from the figures of `INFO` (`src/commands/admin/figures.ts`) and the other
 * metrics (`src/status/metrics.ts`). A figure gets one row, which also names its metric.
 */
import { allFigures, OTHER_METRICS } from '../../src/status/metrics.ts';
import { code, list, pageOf, paragraph, table } from './markdown.ts';

/** The topics of the figures in the order of the page, each with its section of `INFO` and its introduction. */
// biome-ignore format: the formatter would give each part of a long row a line of its own
const TOPICS = [
  ['The process', 'server', 'These fields identify the node.'],
  ['Paused clients', 'clients', 'These fields show the effect of `CLIENT PAUSE`.'],
  ['Waiting commands', 'clients',
    'Each field counts the commands that wait for one thing now, including those that other nodes have forwarded. The ordinary wait of a reply for its replicas is not counted.'],
  ['Sessions', 'clients', 'A node counts the verdicts that it has given, wherever their sessions were.'],
  ['The heap', 'memory', 'Gramme adds one field to those of Redis.'],
  ['Health', 'persistence',
    'A field that gives a reason is empty while all is well. A node without a disk lacks the four fields and metrics that measure it.'],
  ['Peers and the bus', 'cluster', 'The bus is the set of connections over which nodes talk to each other.'],
  ['The ring', 'dynamo', 'A partition is a range of slots, and is the unit in which nodes hold keys.'],
  ['Commands', 'dynamo', "A node runs a command itself, or forwards it to the coordinator of the command's key."],
  ['Leases', 'dynamo',
    'A command whose keys have several coordinators runs on one node, which acquires leases on the other keys. A split read usually needs none. The names of these fields call a lease a "lend".'],
  ['Replication', 'dynamo', 'In a healthy cluster, `acks_with_news`, `writes_undone` and `reruns` stay at 0.'],
  ['Repair', 'dynamo',
    'A replica that has missed writes gets them through hints, read repair, and anti-entropy, which compares the Merkle trees of two replicas.'],
  ['Key groups', 'dynamo', 'Only a node with [key groups](../GROUPS.md) reports these fields.'],
  ['Linked sites', 'dynamo',
    'Only a node with [sites](../SITES.md) reports these fields. They leave out forgotten sites.'],
  ['Settings', 'dynamo',
    '`gramme status` uses these fields to find [settings](../SETTINGS.md) that differ between nodes.'],
  ['Secrets and TLS', 'dynamo',
    '`gramme status` uses these fields to follow [a change of the secret or of TLS](../SECURITY.md#changes-node-by-node). Links are listed by the bus or site address of their other end.'],
  ['Storage', 'dynamo', 'A write goes to the journal first, and a checkpoint later moves it into the data file.'],
  ['Latency and background work', 'dynamo',
    "Latencies are measured within the node, so they leave out the client's network. Percentiles are accurate to an eighth. Each `wait_*` field has `count` and `ms` since the start, and `recent_count`, `recent_ms` and `recent_longest_ms` for the last 5 minutes ([Why is it slow?](../MONITORING.md#why-is-it-slow))."],
  ['Events', 'events', 'You must ask for this section by name. `INFO everything` leaves it out.'],
];

/** The headings and introductions of the other metrics, by what a node needs to have them. */
const FEATURES = {
  nothing: ['Every node', "The histograms' buckets double from 128 µs to 17 s."],
  cluster: ['Nodes of a cluster', 'A node that runs without a cluster bus lacks these metrics.'],
  groups: [
    'Nodes with key groups',
    "The label `group` is a [group's](../GROUPS.md) name. Its prefixes are never shown, because the port has no password.",
  ],
  sites: ['Nodes with sites', 'Two [sites](../SITES.md) may have the same name, so the label `id` tells them apart.'],
};

/** Replaces the number of siblings in a name by `<n>`, so that those figures share one row. */
const generalName = (name: string) => name.replace(/_[2-9]_siblings/, '_<n>_siblings');

export const INFO_TOPICS = TOPICS.map(([title, section, introduction]) => {
  const figures = allFigures().filter(({ topic }) => topic === title);
  return { title, section, introduction, fields: Object.fromEntries(figures.map((x) => [generalName(x.name), x])) };
});

function fieldBlocks(): string[] {
  return INFO_TOPICS.flatMap(({ title, section, introduction, fields }) => {
    const hasMetrics = Object.values(fields).some(({ metric }) => metric !== undefined);
    const row = (field: string, metric: string, meaning: string) =>
      hasMetrics ? [field, metric, meaning] : [field, meaning];
    const rows = Object.entries(fields).map(([name, { metric, text }]) =>
      row(code(name), metric === undefined ? '' : code(generalName(metric.name)), text),
    );
    const titles = row(`field of ${code(`INFO ${section}`)}`, 'metric', 'meaning');
    return [`### ${title}`, paragraph(introduction), table(titles, rows)];
  });
}

function otherMetricBlocks(): string[] {
  return Object.entries(FEATURES).flatMap(([feature, [title, introduction]]) => {
    const rows = OTHER_METRICS.filter(({ needs }) => needs === feature).map(({ name, labels, kind, text }) => [
      code(labels.length === 0 ? name : `${name}{${labels.join(',')}}`),
      kind,
      text,
    ]);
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
