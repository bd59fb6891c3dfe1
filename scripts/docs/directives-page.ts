/** Generates docs/reference/DIRECTIVES.md from the table of directives. */
import { ALIKE_DIRECTIVES, CLUSTER_DIRECTIVES } from '../../src/config/cluster-directives.ts';
import { DIRECTIVES, SECTIONS } from '../../src/config/directives.ts';
import { FOREIGN, RENAMED, UNSUPPORTED } from '../../src/config/ignored-directives.ts';
import * as forms from '../../src/config/value-forms.ts';
import { code, list, pageOf, paragraph, plain, table } from './markdown.ts';

type Directive = forms.Directive;

/** Directives that the page shows under another subject than that of their section in the table. */
const MOVED: [subject: string, names: RegExp][] = [
  ['TLS', /^tls-/],
  [
    'Replicas and guarantees',
    /^(cluster-[nrw]|\w+-min-nodes|min-replicas-.*|durable-writes|(majority|linearizable)-keys)$/,
  ],
  ['Cluster and Sentinel clients', /^(cluster-(enabled|commands|redirects|preferred.*)|sentinel-.*|availability-.*)$/],
  ['Clients', /^shortest-doubles$/],
  ['Files of Redis', /^(preload-file|dbfilename|append(file|dir)name|aof-load-.*|rdbchecksum)$/],
];

/** The subjects in the order of the page, each with the sentence that introduces it. */
const SUBJECTS: Record<string, string> = {
  Network: '[DEPLOYING.md](../DEPLOYING.md) shows how to run a node on a server or in a container.',
  TLS: '[SECURITY.md](../SECURITY.md) shows how to set up TLS for clients and between nodes.',
  General: 'These directives concern the process and its log.',
  Security: '[SECURITY.md](../SECURITY.md) explains passwords and users.',
  Data: 'These directives say where a node keeps its data, and for how long.',
  'Files of Redis':
    'These directives matter only when a server [takes over the directory](../MIGRATING.md#take-over-a-directory) of a Redis. `appendonly` then chooses between the snapshot and the append-only files.',
  Memory: '[CLUSTER.md](../CLUSTER.md#which-machine) helps you to size a machine.',
  Clients: '[LIMITS.md](LIMITS.md) lists the other limits that a client can meet.',
  Scripts: '[CONSISTENCY.md](../CONSISTENCY.md) says what a script can rely on.',
  Search: '[SEARCH.md](../SEARCH.md) explains queries and their dialects.',
  Observation: '[MONITORING.md](../MONITORING.md) shows how to watch a cluster.',
  Cluster: '[CLUSTER.md](../CLUSTER.md) shows how to form a cluster.',
  'Replicas and guarantees': '[CONSISTENCY.md](../CONSISTENCY.md) helps you to choose these values.',
  'Cluster and Sentinel clients':
    '[OTHER-CLIENTS.md](OTHER-CLIENTS.md) says which client library needs which of these.',
  Sites: '[SITES.md](../SITES.md) shows how to link clusters in several data centres.',
  Encodings: 'These limits shape replies as they do in Redis. Gramme stores values in its own formats.',
};

const FORMS = new Map<forms.Form, string>([
  [forms.yesNo, '`yes` or `no`'],
  [forms.octal, 'an octal number up to 777'],
  [forms.memoryOrShare, 'a size, or a percentage'],
  [forms.hostname, 'a host name'],
  [forms.tlsProtocols, 'any of `TLSv1`, `TLSv1.1`, `TLSv1.2` and `TLSv1.3`'],
  [forms.positiveDecimal, 'a number above 0, up to 1000'],
  [forms.powerOfTwo, 'a power of two, up to 16384'],
  [forms.outputLimits, '`CLASS HARD SOFT SECONDS`, where the class is `normal`, `replica` or `pubsub`'],
  [forms.keyspaceEvents, "Redis's letters for classes of events, such as `KEA`"],
  [forms.percentiles, 'numbers from 0 to 100'],
  [forms.colocatedPrefixes, '`PREFIX [PREFIX ...]`'],
  [forms.keyGroups, '`NAME PREFIX [PREFIX ...]`'],
  [forms.siteName, 'up to 64 letters, digits, dots, hyphens and underscores'],
  [forms.siteAddress, '`HOST` or `HOST:PORT`'],
  [forms.siteOwners, '`PATTERN SITE`'],
  [forms.nodeName, 'a name without spaces'],
  [forms.slotMetrics, '`yes`, `no`, or any of `cpu`, `net` and `mem`'],
  [forms.preloadFile, '`rdb:PATH` or `aof:PATH`'],
  [forms.locale, 'the name of a locale'],
  [forms.savePoints, 'pairs of `SECONDS CHANGES`, or empty'],
]);

const refusalOf = (directive: Directive, text: string) => forms.readValue(directive, text).refusal ?? '';
const names = (all: readonly string[]) => all.map(code).join(', ');

/** Describes a number's range, which the parser states when it refuses an extreme value. */
function rangeOf(directive: Directive): string {
  const refusals = ['0', `${forms.LLONG_MAX}`, `${-forms.LLONG_MAX}`].map((text) => refusalOf(directive, text));
  const [, min, max] = /between (\S+) and (\S+)/.exec(refusals.join(' ')) ?? [];
  if (min === undefined) return '';
  return BigInt(max) >= forms.INT_MAX && BigInt(min) > forms.INT_MIN ? `, at least ${min}` : ` from ${min} to ${max}`;
}

function formOf(directive: Directive): string {
  if (directive.schema === forms.text) {
    if (directive.file && !/-(pass|secret)$/.test(directive.name)) return 'a path';
    return directive.words ? 'a list, separated by spaces' : 'text';
  }
  const known = FORMS.get(directive.schema);
  if (known !== undefined) return known;
  const refusal = refusalOf(directive, '?');
  if (refusal.endsWith('an integer')) return `an integer${rangeOf(directive)}`;
  if (refusal.endsWith('a memory value')) return `a size${rangeOf(directive)}`;
  const choices = /one of the following: (.*)/.exec(refusal)?.[1];
  if (choices === undefined) throw new Error(`the form of ${directive.name} has no description`);
  return names(choices.split(', ')).replace(/, (?=[^,]*$)/, ' or ');
}

/** Returns the words of the column "change", which the page's introduction explains. */
function scopeOf({ name, changeable }: Directive): string {
  // The password is part of the default user, and users are shared.
  const isShared = CLUSTER_DIRECTIVES.includes(name) || name === 'requirepass';
  if (isShared && changeable === 'run') return 'cluster';
  const change = changeable === 'run' ? 'node' : 'restart';
  const mustBeEqual = ALIKE_DIRECTIVES.includes(name) || /^(linearizable-keys|cluster-(new-)?secret)$/.test(name);
  return isShared || mustBeEqual ? `${change}, all alike` : change;
}

/** Formats a description, with the names of directives as code. */
function prose(text: string): string {
  return plain(text).replace(/\b[a-z]+(-[a-z]+)+\b/g, (word) =>
    DIRECTIVES.some(({ name }) => name === word) ? code(word) : word,
  );
}

function otherNames({ name, aliases }: Directive): string[] {
  return [...aliases, ...Object.keys(RENAMED).filter((later) => RENAMED[later] === name)];
}

function rowOf(directive: Directive): string[] {
  const { name, initial, about } = directive;
  return [
    names([name, ...otherNames(directive)]),
    initial === '' ? 'empty' : code(initial),
    formOf(directive),
    scopeOf(directive),
    prose(about),
  ];
}

const tableOf = (directives: readonly Directive[]) =>
  table(['directive', 'default', 'value', 'change', 'meaning'], directives.map(rowOf));

function subjectOf({ name }: Directive): string {
  const section = Object.keys(SECTIONS).find((title) => SECTIONS[title].some((row) => row[0] === name))!;
  const subject = MOVED.find(([, pattern]) => pattern.test(name))?.[0] ?? section.split(':')[0];
  if (!(subject in SUBJECTS)) throw new Error(`the subject of ${name}, ${subject}, has no introduction`);
  return subject;
}

const isIgnored = ({ about }: Directive) => about.startsWith('Accepted');
const isFixed = ({ about }: Directive) => /^(Always|Only the default)/.test(about);

function fixedItem(directive: Directive): string {
  const { name, initial, tolerated } = directive;
  const why = refusalOf(directive, initial === 'yes' ? 'no' : 'yes');
  const value = initial === '' ? 'empty' : code(initial);
  const exception = tolerated ? ` In a file, ${code(`${name} ${tolerated.values[0]}`)} is ignored with a warning.` : '';
  return `${code(name)} must be ${value}, because ${prose(why)}.${exception}`;
}

export function directivesPage(): string {
  const effective = DIRECTIVES.filter((directive) => !isIgnored(directive) && !isFixed(directive));
  const ignored = DIRECTIVES.filter(isIgnored).flatMap((directive) => [directive.name, ...otherNames(directive)]);
  return pageOf('Directives', 'scripts/docs/directives-page.ts', [
    paragraph(`This page lists every directive that configures a Gramme node, with its default and the values that it
      takes. For a configuration to start from, see [CLUSTER.md](../CLUSTER.md#one-whole-configuration).`),
    'As in Redis, you can set a directive in a file, on the command line, or while the node runs:',
    [
      '```sh',
      "echo 'maxmemory 2gb' >> gramme.conf",
      'gramme-server gramme.conf --maxmemory 2gb',
      'redis-cli CONFIG SET maxmemory 2gb',
      '```',
    ].join('\n'),
    list([
      'A *size* is a number of bytes, with an optional unit. `1k` is 1000 bytes and `1kb` is 1024; `m`, `mb`, `g` and `gb` follow the same rule.',
      'Where a row has several names, they all mean the same directive.',
      'A file can also have the lines `include FILE`, `user NAME RULES` and `rename-command NAME NEW-NAME`, as in Redis.',
    ]),
    'The column *change* says how a directive gets a new value:',
    list([
      '*restart*: a change needs a restart.',
      '*node*: `CONFIG SET` changes the directive on one node. The change lasts until that node stops, unless you save it with `CONFIG REWRITE`.',
      '*cluster*: `CONFIG SET` changes the directive for the whole cluster. The change reaches all nodes and survives restarts. [SETTINGS.md](../SETTINGS.md) says which value wins when a file disagrees.',
      '*all alike*: give all nodes the same value.',
    ]),
    ...Object.entries(SUBJECTS).flatMap(([subject, introduction]) => [
      `## ${subject}`,
      introduction,
      tableOf(effective.filter((directive) => subjectOf(directive) === subject)),
    ]),
    '## Ignored directives',
    paragraph(`Gramme accepts these directives so that an existing \`redis.conf\` works, but they have no effect. Most
      concern snapshots, replication from a master, or the memory allocator, none of which Gramme has.`),
    paragraph(`${names(ignored.sort())}.`),
    paragraph(`These directives are ignored in a file, whatever their values. They belong to Valkey, to older releases
      and special builds of Redis, and to its cuckoo filters and time series.`),
    paragraph(`${names([...FOREIGN])}.`),
    '## Refused directives',
    paragraph(`Gramme refuses a setting that you might rely on and that it cannot honour. A node with such a line in its
      file prints the reason and does not start, except where this list says that the line is ignored.`),
    list([
      ...DIRECTIVES.filter(isFixed).map(fixedItem),
      ...Object.entries(UNSUPPORTED).map(([name, why]) => `${code(name)} is refused, because ${prose(why)}.`),
    ]),
    paragraph(`A \`loadmodule\` line that names \`rejson.so\`, \`redisbloom.so\` or \`redisearch.so\` is ignored. One that
      names \`redistimeseries.so\` is ignored with a warning.`),
  ]);
}
