/** Collects the public names that running servers show: commands, fields of replies, directives and metrics. */
import assert from 'node:assert/strict';
import type { Directives } from '../../src/index.ts';
import { HOST } from '../harness/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { isAggregate, parseReply, type Reply, textOf } from '../harness/reply.ts';
import { ManualScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

/** Makes the state without which some fields are absent. Arguments are separated by spaces; `~` is one within them. */
const PREPARE = [
  'CONFIG SET slowlog-log-slower-than 0',
  'SET k v',
  'SET other v EX 1000',
  'XADD s 1-1 f v',
  'XGROUP CREATE s g 0',
  'XREADGROUP GROUP g c STREAMS s >',
  "FUNCTION LOAD #!lua~name=lib\nredis.register_function('f',function()end)",
  'ACL SETUSER u (+get~allkeys)',
  'AUTH nobody wrong',
];

/** Commands whose replies have fields. What follows a `|` is sent too, and is no part of the name. */
const SINGLE = [
  'HELLO|3',
  'ACL GETUSER|u',
  'ACL LOG',
  'CLIENT INFO',
  'CLIENT LIST',
  'CLIENT TRACKINGINFO',
  'COMMAND INFO|set',
  'DEBUG OBJECT|k',
  'DYNAMO EXPLAIN|k',
  'DYNAMO RING',
  'DYNAMO PROBE',
  'FUNCTION LIST|WITHCODE',
  'FUNCTION STATS',
  'LATENCY HISTOGRAM|set',
  'LCS|k other IDX',
  'MEMORY STATS',
  'XINFO CONSUMERS|s g',
  'XINFO GROUPS|s',
  'XINFO STREAM|s',
  'XINFO STREAM|s FULL',
];
const CLUSTER = ['CLUSTER INFO', 'CLUSTER LINKS', 'CLUSTER SHARDS', 'CLUSTER SLOTS', 'DYNAMO EXPLAIN|k', 'DYNAMO RING'];
const SENTINEL = ['SENTINEL MASTERS', 'SENTINEL SENTINELS|main'];
const SITE = ['DYNAMO SITES'];

const itemsOf = (reply: Reply | undefined): Reply[] => (reply !== undefined && isAggregate(reply) && reply.items) || [];

function entriesOf(map: Reply | undefined): Map<string, Reply> {
  const items = itemsOf(map);
  return new Map(items.flatMap((item, i) => (i % 2 === 0 ? [[textOf(item), items[i + 1]] as const] : [])));
}

/** The keys of all maps in a reply, each behind those that lead to it. */
function fieldsOf(reply: Reply): string[] {
  if (reply.type !== '%') return itemsOf(reply).flatMap(fieldsOf);
  return [...entriesOf(reply)].flatMap(([key, value]) => {
    // the buckets of a histogram, and ids of nodes
    const name = /^(\d+|[\da-f]{40})$/.test(key) ? '*' : key;
    return [name, ...fieldsOf(value).map((inner) => `${name} ${inner}`)];
  });
}

/** The fields of a text such as `a=1 b=2` or lines of `a:1`. */
const fieldsOfText = (text: string) =>
  [...text.replace(/^txt:/, '').matchAll(/(?<=^|\s)([a-z][\w-]*)[=:]/g)].map(([, name]) => name);

function fieldsOfJson(value: unknown): string[] {
  if (Array.isArray(value)) return value.flatMap(fieldsOfJson);
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([key, inner]) => [key, ...fieldsOfJson(inner).map((x) => `${key} ${x}`)]);
}

function fieldsOfInfo(text: string): string[] {
  let section = '';
  return text.split('\r\n').flatMap((line) => {
    section = /^(?:txt:)?# (\w+)/.exec(line)?.[1].toLowerCase() ?? section;
    const [, field, value] = /^([^#:]+):(?!#)(.*)/.exec(line) ?? [];
    if (field === undefined) return [];
    const name = `${section} ${field.replace(/^(cmdstat_|errorstat_|latency_percentiles_usec_).*/, '$1*')}`;
    return [name, ...[...value.matchAll(/(?:^|,)([\w.-]+)=/g)].map(([, part]) => `${name} ${part}`)];
  });
}

/** The words among the arguments that COMMAND DOCS gives. */
function wordsOf(described: Reply): string[] {
  return itemsOf(entriesOf(described).get('arguments')).flatMap((argument) => {
    const token = entriesOf(argument).get('token');
    return [...(token === undefined ? [] : [textOf(token)]), ...wordsOf(argument)];
  });
}

function commandsOf(docs: Reply | undefined): string[] {
  return [...entriesOf(docs)].flatMap(([name, described]) => [
    name,
    ...wordsOf(described).map((word) => `${name} ${word}`),
    ...commandsOf(entriesOf(described).get('subcommands')),
  ]);
}

interface Node {
  call(line: string): Promise<Reply>;
  /** The address of its metrics port. */
  readonly pages: string;
}

class Survey {
  readonly names = new Set<string>();
  /** The scope of the servers that are running. */
  scope = new ManualScope();

  add(kind: string, names: Iterable<string>): void {
    for (const name of names) this.names.add(`${kind} ${name}`);
  }

  async start(directives: Directives): Promise<Node> {
    const metrics = await freePort();
    const server = await startNode(this.scope, {
      directives: { 'enable-debug-command': true, 'metrics-port': metrics, 'cluster-partitions': 16, ...directives },
    });
    return { call: await this.connect(server.port), pages: `http://${HOST}:${metrics}` };
  }

  async connect(port: number): Promise<Node['call']> {
    const connection = await RawConnection.connect(HOST, port);
    this.scope.after(() => connection.close());
    const call = async (line: string) => {
      const args = line.split(' ').map((arg) => arg.replaceAll('~', ' '));
      connection.write(encodeCommand(args));
      return parseReply(await connection.next());
    };
    // in RESP3 a map can be told from a list
    await call('HELLO 3');
    return call;
  }

  async replies(node: Pick<Node, 'call'>, lines: readonly string[]): Promise<void> {
    for (const line of lines) {
      const reply = await node.call(line.replace('|', ' '));
      if (reply.type === '-') continue;
      this.add(`reply ${line.split('|')[0]}:`, isAggregate(reply) ? fieldsOf(reply) : fieldsOfText(textOf(reply)));
    }
  }

  /** What every kind of node has, each with names of its own. @param fields those of `INFO` that count */
  async monitoring(kind: string, node: Node, fields = /./): Promise<void> {
    for (const line of PREPARE) await node.call(line);
    const info = [...fieldsOfInfo(textOf(await node.call('INFO everything')))].filter((name) => fields.test(name));
    this.add(`info ${kind}:`, info);
    const page = await (await fetch(`${node.pages}/metrics`)).text();
    // the others are those of the library, and depend on the system
    for (const [, name] of page.matchAll(/^# TYPE (gramme_\w+)/gm)) this.add('metric', [name]);
    for (const [, name, labels] of page.matchAll(/^(gramme_\w+)\{(.*)\}/gm))
      for (const [, label] of labels.matchAll(/(\w+)="/g)) this.add('metric', [`${name} ${label}`]);
  }
}

const says = (node: Pick<Node, 'call'>, line: string, text: RegExp) =>
  eventually(async () => assert.match(JSON.stringify(await node.call(line)), text));

async function single(survey: Survey): Promise<void> {
  const dir = temporaryDirectory(survey.scope);
  // with files and a bus, as `gramme-server` runs
  const node = await survey.start({ engine: 'sqlite', dir, 'cluster-port': await freePort() });
  await survey.monitoring('single', node);
  await survey.replies(node, SINGLE);
  survey.add('command', commandsOf(await node.call('COMMAND DOCS')));
  const help = itemsOf(await node.call('DEBUG HELP')).slice(1);
  for (const line of help) survey.add('command debug', /^[A-Z-]+/.exec(textOf(line)) ?? []);
  survey.add('directive', entriesOf(await node.call('CONFIG GET *')).keys());
  const api = await node.call('EVAL local~t={}for~k~in~pairs(redis)do~t[#t+1]=k~end~return~t 0');
  survey.add('lua redis', itemsOf(api).map(textOf));
  for (const page of ['/', '/alive', '/metrics', '/ready', '/ring.json', '/writable']) {
    const answer = await fetch(node.pages + page);
    const body = await answer.text();
    if (answer.ok) survey.add('page', [page]);
    if (answer.ok && page.endsWith('.json')) survey.add(`page ${page}`, fieldsOfJson(JSON.parse(body)));
  }
}

async function cluster(survey: Survey): Promise<void> {
  const [bus, otherBus, sentinelPort] = [await freePort(), await freePort(), await freePort()];
  const both = { 'cluster-enabled': true, 'sentinel-master-name': 'main' };
  const node = await survey.start({ ...both, 'cluster-port': bus, 'sentinel-port': sentinelPort });
  await survey.start({
    ...both,
    'cluster-port': otherBus,
    'sentinel-port': await freePort(),
    'cluster-seeds': `${HOST}:${bus}`,
  });
  await eventually(async () => assert.equal((await node.call('DYNAMO PLAN')).type, '%'));
  await survey.replies(node, ['DYNAMO PLAN']);
  await node.call('DYNAMO COMMIT');
  await says(node, 'CLUSTER INFO', /cluster_size:2/);
  await says(node, 'DYNAMO RING', /"moving"},{[^}]*"0"},{[^}]*"imbalance"/);
  await survey.monitoring('cluster', node);
  await survey.replies(node, CLUSTER);
  const sentinel = { call: await survey.connect(sentinelPort) };
  for (const line of SENTINEL) await says(sentinel, line.replace('|', ' '), /runid/);
  await survey.replies(sentinel, SENTINEL);
  const help = itemsOf(await sentinel.call('SENTINEL HELP')).map(textOf);
  const subcommands = help.slice(1).flatMap((line) => /^[A-Z-]+/.exec(line) ?? []);
  survey.add('command', ['sentinel', ...subcommands.map((name) => `sentinel|${name.toLowerCase()}`)]);
}

async function groups(survey: Survey): Promise<void> {
  const node = await survey.start({
    'cluster-port': await freePort(),
    'linearizable-keys': 'locks lock:',
    'colocated-keys': 'queue:',
  });
  await says(node, 'DYNAMO GROUPS', /serving/);
  await survey.monitoring('groups', node, /^dynamo (group|colocated)/);
  await survey.replies(node, ['DYNAMO GROUPS', 'DYNAMO GROUPS COLOCATED', 'DYNAMO EXPLAIN|lock:1']);
}

async function site(survey: Survey): Promise<void> {
  const ports = [await freePort(), await freePort()];
  const siteOf = async (i: number) =>
    survey.start({
      'cluster-port': await freePort(),
      'cluster-secret': 'secret',
      'site-name': 'ab'[i],
      'site-port': ports[i],
      'site-seeds': `${HOST}:${ports[1 - i]}`,
    });
  const node = await siteOf(0);
  await siteOf(1);
  await says(node, 'DYNAMO SITES', /in-step/);
  await survey.monitoring('site', node);
  await survey.replies(node, SITE);
}

export async function servedNames(): Promise<Set<string>> {
  const survey = new Survey();
  // Each kind of node is stopped before the next one starts.
  for (const part of [single, cluster, groups, site]) {
    survey.scope = new ManualScope();
    await part(survey).finally(() => survey.scope.end());
  }
  return survey.names;
}
