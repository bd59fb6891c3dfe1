/** Generates docs/reference/COMMANDS.md from the command table and the lists of differences from Redis. */
import { KEPT_EFFECTS, KEPT_REPLIES, type KeptDifference } from '../../compat-tests/redis/kept-differences.ts';
import type { CommandSpec } from '../../src/commands/core/command.ts';
import { plainSyntax } from '../../src/commands/core/syntax.ts';
import { COMMANDS } from '../../src/commands/index.ts';
import { CORNERS, DIFFERENCES, type Topics } from './differences.ts';
import { code, list, pageOf, paragraph, table } from './markdown.ts';

const TITLES: Record<string, string> = {
  string: 'Strings and counters',
  bitmap: 'Bitmaps',
  hash: 'Hashes',
  list: 'Lists',
  set: 'Sets',
  'sorted-set': 'Sorted sets',
  geo: 'Geographical indexes',
  stream: 'Streams',
  hyperloglog: 'HyperLogLogs',
  json: 'JSON',
  bf: 'Bloom filters',
  search: 'Search',
  generic: 'Keys',
  pubsub: 'Pub/sub',
  transactions: 'Transactions',
  scripting: 'Scripts',
  connection: 'Connections',
  server: 'Server',
  cluster: 'Cluster',
  sentinel: 'Sentinel',
};
/** Commands for which Redis's manual would mislead, so the page has their summaries. */
const EXPLAINED = [
  /^(BGREWRITEAOF|BGSAVE|LASTSAVE|SAVE|ROLE|REPLICAOF|ASKING|READONLY|UNLINK)$/,
  /^(ACL LOAD|MEMORY PURGE|OBJECT IDLETIME|SCRIPT DEBUG)$/,
  /^CLUSTER (COUNT-FAILURE-REPORTS|FORGET|MEET|MYSHARDID|NODES|REPLICAS|SAVECONFIG)$/,
  /^SENTINEL (CKQUORUM|MASTER|REPLICAS|SENTINELS)$/,
];

/** The command, or each of its subcommands, under its full name. */
function formsOf(spec: CommandSpec): CommandSpec[] {
  const forms = spec.subcommands?.map((sub) => ({ ...sub, name: `${spec.name} ${sub.name}` })) ?? [spec];
  return forms.map((form) => ({ ...form, name: form.name.toUpperCase() }));
}

function isRefused(spec: CommandSpec): boolean {
  return /^(Refuses|Is refused)/.test(spec.summary);
}

function nameOf(spec: CommandSpec): string {
  return `\`${spec.name.toUpperCase()}\``;
}

function withSubcommands(spec: CommandSpec): string {
  const served = spec.subcommands?.filter((sub) => !isRefused(sub)) ?? [];
  return served.length === 0 ? nameOf(spec) : `${nameOf(spec)} (${served.map(nameOf).sort().join(', ')})`;
}

function summaries(forms: readonly CommandSpec[]): string {
  return table(
    ['command', 'what it does'],
    forms.map(({ name, syntax, summary }) => [code(`${name} ${plainSyntax(syntax)}`.trimEnd()), summary]),
  );
}

const reasonsOf = (kept: readonly KeptDifference[]) => [...new Set(kept.map(({ reason }) => reason))];

const topics = (all: Topics) => Object.entries(all).flatMap(([title, items]) => [`### ${title}`, list(items)]);

export function commandsPage(): string {
  const specs = COMMANDS.filter((spec) => spec.internal === undefined).sort((a, b) => (a.name < b.name ? -1 : 1));
  const inGroup = (group: string) => specs.filter((spec) => spec.group === group);
  const unlisted = specs.find(({ group }) => group !== 'dynamo' && !(group in TITLES));
  if (unlisted !== undefined) throw new Error(`the group ${unlisted.group} has no title`);
  const forms = specs.flatMap(formsOf);
  const refused = specs
    .filter((spec) => spec.subcommands !== undefined)
    .flatMap(formsOf)
    .filter(isRefused);
  return pageOf('Commands', 'scripts/docs/commands-page.ts', [
    paragraph(`This page lists the commands that Gramme has, and the ways in which they differ from those of Redis. Look
      here before you move an application, or when a reply surprises you.`),
    paragraph(`Gramme follows Redis 8.8, and \`INFO\` and \`HELLO\` report that version. The tests in \`compat-tests\`
      compare its replies and errors byte for byte with those of a real Redis, on one node and on three.`),
    paragraph(`[JSON, Bloom filters](../JSON.md) and [search](../SEARCH.md) are not part of that comparison, and
      [JSON.md](../JSON.md#differences-from-redis) and [SEARCH.md](../SEARCH.md#differences-from-redis) say what differs. Gramme lacks the arrays, vector sets, time series and other sketches of Redis 8.`),
    "## Redis's commands",
    "Redis's manual applies to these commands. `COMMAND DOCS name` shows the arguments of each.",
    table(
      ['subject', 'commands'],
      Object.entries(TITLES).map(([group, title]) => [title, inGroup(group).map(withSubcommands).join(', ')]),
    ),
    'Gramme also has these additions from Valkey:',
    list([
      'The commands `DELIFEQ`, `SCRIPT SHOW` and `CLIENT CAPA`. The last accepts any word, and two have an effect until `RESET`. With `goodbye`, a node that stops or is cut off sends the push `goodbye` before it closes the connection, if it is certain that no command without a reply has run. `CLIENT REPLY OFF` and `SKIP` end that. With `message-ids`, each Pub/Sub message follows a push of `id` and a name that is the same at all nodes. Sentinel messages, and keyspace events under `notify-keyspace-scope node`, have no id. Both pushes begin with `>` in RESP2 too.',
      'The options `NX` and `XX` of `HSETEX`, and `NOSCORES` of `ZSCAN`.',
      'The further filters of `CLIENT LIST` and `CLIENT KILL`.',
      'The name `server` for the table `redis` in scripts.',
    ]),
    paragraph(`The cluster manages slots and failover itself, and cannot load modules. It therefore refuses
      ${refused.map(nameOf).join(', ')}.`),
    'The following commands have a meaning of their own in Gramme:',
    summaries(forms.filter(({ name }) => EXPLAINED.some((pattern) => pattern.test(name)))),
    "## Dynamo's own",
    paragraph(`Redis lacks these commands. \`DGET\`, \`DSET\` and \`DDEL\` let an application read and resolve
      [concurrent versions](../MERGING.md) of a value. The subcommands of \`DYNAMO\` inspect and manage the cluster, and are
      what [the \`gramme\` tool](TOOL.md) uses.`),
    summaries(inGroup('dynamo').flatMap(formsOf)),
    '## Differences that are kept on purpose',
    'These differences apply to a single node as well as to a cluster.',
    ...topics({
      ...DIFFERENCES,
      'Keyspace events, client-side caching and WATCH': reasonsOf(KEPT_EFFECTS),
      'Smaller differences': reasonsOf(KEPT_REPLIES),
    }),
    paragraph(`In the repository, \`compat-tests/redis/kept-differences.ts\` also names the tests of Redis's own suite
      that Gramme fails, with the reasons.`),
    '## Corners in a cluster',
    paragraph(`This section describes the edge cases of single commands in a cluster. Read
      [CONSISTENCY.md](../CONSISTENCY.md) first for the guarantees, and [GROUPS.md](../GROUPS.md) for what differs in a key group.
      A key's *coordinator* is the replica that runs its commands. A *lease* lets another node use the key for one
      command. [ERRORS.md](ERRORS.md) says when each error of a cluster occurs.`),
    ...topics(CORNERS),
  ]);
}
