/**
 * The table of everything whose number a client chooses. `growth.test.ts` grows each row on a server, and checks its
 * memory, the cost of commands beside it, and its limit.
 */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { openFilesLimit } from '../../src/platform/os/system.ts';
import { info, Pipeline } from '../harness/pipeline.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually } from '../harness/waiting.ts';

export type Words = string[];

export interface Structure {
  name: string;
  /** So many items take 10 to 30 MB. With 0, their memory is too small to measure. */
  count: number;
  /** The number of items beside which commands are measured, after a tenth of it. By default `MEASURED_ITEMS`. */
  measured?: number;
  /** What the growing connection sends first. */
  setUp?: Words[];
  /** Returns the commands that add one item with this name. */
  add(name: string, i: number): Words[];
  /** True if each item is a connection of its own. `field` of `INFO` counts the connections that have begun to wait. */
  connections?: { field?: string };
  /** What `FT.INFO index` replies once the server has finished its work on `count` items. */
  infoAtCount?: RegExp;
  /** Commands of another connection, whose cost must not grow with the number of items. */
  probes?: Words[];
  /** What is refused with `-OOM` when its memory is full, and what the growing connection sends to make room. */
  limit?: { error: RegExp; release: Words[] };
}

export const MEASURED_ITEMS = 10_000;
/** Both ends of the connections to two servers may be in the test's process. */
const CONNECTIONS = Math.min(1500, Math.floor(openFilesLimit() / 5));
const OF_CLIENTS = /^-OOM the subscriptions, watched keys, blocked keys and queued commands of all clients would/;
const OF_ONE_KEY = /^-OOM the key/;

const words = (...lines: string[]): Words[] => lines.map((line) => line.split(' '));
const hundred = (name: string) => Array.from({ length: 100 }, (_, i) => `${name}:${i}:`);
const TAG_FIELDS = Array.from({ length: 1000 }, (_, i) => [`field${i}`, 'TAG']).flat();
const library = (name: string, i: number) =>
  `#!lua name=lib${i}\nfor n = 1, 100 do redis.register_function('f${i}_' .. n, function() return '${name}' end) end`;

const subscriptions = (name: string, command: string, probes: Words[]): Structure => ({
  name,
  count: 80_000,
  add: (channel) => [[command, channel]],
  probes: [...words('CLIENT LIST', 'PUBSUB NUMSUB a b', 'PUBSUB SHARDNUMSUB a', 'PUBSUB NUMPAT'), ...probes],
  limit: { error: OF_CLIENTS, release: words('RESET') },
});

const inStream = (name: string, count: number, add: Structure['add']): Structure => ({
  name,
  count,
  measured: 5000,
  setUp: words('XGROUP CREATE key group 0 MKSTREAM'),
  add,
  probes: words(
    'XADD key * f v',
    'XREADGROUP GROUP group one COUNT 1 STREAMS key >',
    'XPENDING key group - + 1',
    'XLEN key',
  ),
  limit: { error: OF_ONE_KEY, release: words('DEL key', 'XGROUP CREATE key group 0 MKSTREAM') },
});

export const STRUCTURES: Structure[] = [
  subscriptions('channels', 'SUBSCRIBE', words('PUBLISH other x')),
  subscriptions('patterns', 'PSUBSCRIBE', words('SPUBLISH other x')),
  subscriptions('sharded channels', 'SSUBSCRIBE', words('SPUBLISH other x')),
  {
    name: 'watched keys',
    count: 50_000,
    add: (key) => [['WATCH', key]],
    probes: words('CLIENT LIST', 'SET other x', 'WATCH other', 'UNWATCH'),
    limit: { error: OF_CLIENTS, release: words('UNWATCH') },
  },
  {
    name: 'queued commands',
    count: 40_000,
    setUp: words('MULTI'),
    add: () => words('PING'),
    probes: words('CLIENT LIST'),
    limit: { error: OF_CLIENTS, release: words('DISCARD', 'MULTI') },
  },
  {
    name: 'tracked keys',
    count: 200_000,
    setUp: words('HELLO 3', 'CLIENT TRACKING ON'),
    add: (key) => [['EXISTS', key]],
    probes: words('CLIENT LIST', 'SET other x'),
  },
  {
    name: 'prefixes of client-side caching',
    count: 400,
    measured: 200,
    connections: {},
    add: (name) => [['CLIENT', 'TRACKING', 'ON', 'BCAST', ...hundred(name).flatMap((prefix) => ['PREFIX', prefix])]],
    probes: words('SET other x'),
  },
  {
    name: 'blocked keys',
    count: 200,
    measured: 100,
    connections: { field: 'blocked_clients' },
    add: (name) => [['BLPOP', ...hundred(name), '0']],
    probes: words('RPUSH other x', 'BLPOP other 0'),
  },
  {
    name: 'clients that are blocked on one key',
    count: CONNECTIONS,
    measured: CONNECTIONS,
    connections: { field: 'blocked_clients' },
    add: () => words('BLPOP jobs 0'),
    probes: words('MULTI', 'RPUSH jobs x', 'DEL jobs', 'EXEC'),
  },
  {
    name: 'scripts',
    // Lua begins with 16 MB, which count at once but become resident only when used. The scripts must outgrow them.
    count: 120_000,
    measured: 5000,
    add: (name) => [['SCRIPT', 'LOAD', `return '${name}'`]],
    probes: [['EVAL', 'return 1', '0'], ...words('SCRIPT EXISTS a')],
    limit: { error: /^-OOM the loaded scripts would/, release: words('SCRIPT FLUSH') },
  },
  {
    name: 'libraries of functions',
    count: 300,
    measured: 100,
    add: (name, i) => [['FUNCTION', 'LOAD', library(name, i)]],
    probes: words('FCALL f0_1 0', 'FUNCTION STATS'),
    limit: { error: /^-OOM the libraries of functions would/, release: words('FUNCTION DELETE lib0') },
  },
  {
    name: 'users',
    count: 6000,
    measured: 3000,
    add: (name, i) => [['ACL', 'SETUSER', `user${i}`, 'on', '>secret', `~${name}*`, '+@read']],
    probes: words('ACL GETUSER user0', 'ACL SETUSER user0 on', 'ACL DRYRUN user0 PING', 'ACL DELUSER nobody'),
    limit: { error: /^-OOM the users would/, release: words('ACL DELUSER user0') },
  },
  {
    name: 'search indexes',
    count: 20,
    measured: 10,
    add: (_, i) => [['FT.CREATE', `index${i}`, 'PREFIX', '1', `${i}:`, 'SCHEMA', ...TAG_FIELDS]],
    probes: words('FT.SEARCH index0 *'),
  },
  {
    name: 'aliases of indexes',
    // The process grows more by the garbage of saving them than by the aliases themselves.
    count: 0,
    measured: 300,
    setUp: words('FT.CREATE index SCHEMA tag TAG'),
    add: (name) => [['FT.ALIASADD', name, 'index']],
    probes: words('FT.SEARCH index *', 'FT._LIST'),
  },
  {
    name: 'indexed documents',
    count: 12_000,
    measured: 3000,
    setUp: words('FT.CREATE index SCHEMA number NUMERIC tag TAG text TEXT'),
    add: (key, i) => [['HSET', key, 'number', `${i}`, 'tag', `t${i}`, 'text', `some words ${i}x`]],
    probes: words('FT.INFO index', 'FT._LIST', 'FT.SEARCH index @tag:{t1}'),
  },
  {
    name: 'vectors of an HNSW graph',
    count: 11_000,
    measured: 2000,
    setUp: words('FT.CREATE index SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 128 DISTANCE_METRIC L2 EF_CONSTRUCTION 16'),
    add: (key) => [['HSET', key, 'v', hash('sha256', key).replace(/./g, 'ab$&?').repeat(2)]],
    infoAtCount: /HNSW\r\n$/,
    probes: words('FT.INFO index'),
  },
  {
    name: 'cursors',
    count: 50,
    measured: 30,
    setUp: [
      ...words('FT.CREATE index SCHEMA tag TAG'),
      ...Array.from({ length: 300 }, (_, i) => ['HSET', `key${i}`, 'tag', 'a', 'text', 'x'.repeat(1000)]),
    ],
    add: () => words('FT.AGGREGATE index * LOAD 1 text WITHCURSOR COUNT 1'),
    probes: words('FT.INFO index', 'FT.AGGREGATE index @tag:{b} WITHCURSOR'),
  },
  inStream('consumers', 60_000, (name) => words(`XGROUP CREATECONSUMER key group ${name}`)),
  inStream('consumer groups', 15_000, (name) => words(`XGROUP CREATE key ${name} $`)),
  inStream('pending entries', 15_000, (name) =>
    words('XADD key * f v', `XREADGROUP GROUP group ${name} STREAMS key >`),
  ),
  inStream('idempotent producers', 25_000, (name) => words(`XADD key MAXLEN 1 IDMP ${name} message * f v`)),
  {
    name: 'TTLs of hash fields',
    count: 80_000,
    measured: 5000,
    add: (name) => words(`HSETEX key EX 9999 FIELDS 1 ${name} v`),
    probes: words('HSET key f 1', 'HEXPIRE key 99 FIELDS 1 f', 'HTTL key FIELDS 1 f', 'HDEL key f', 'HLEN key'),
  },
  {
    name: 'members of a JSON document',
    count: 50_000,
    measured: 5000,
    setUp: words('JSON.SET key $ {}'),
    add: (name) => words(`JSON.SET key $["${name}"] 1`),
    probes: words('JSON.SET key $.m 1', 'JSON.GET key $.m', 'JSON.DEL key $.m', 'TYPE key', 'MEMORY USAGE key'),
    limit: { error: OF_ONE_KEY, release: words('JSON.CLEAR key') },
  },
  {
    name: 'keys with a TTL',
    count: 50_000,
    add: (key) => [['SET', key, 'a value of some length, as a cache has it', 'EX', '1000']],
    probes: words('DBSIZE', 'RANDOMKEY', 'SET other x EX 1000'),
  },
];

/** One structure on one server. */
export class Growth {
  /** The number of items so far. */
  items = 0;
  private readonly scope: Scope;
  private readonly port: number;
  private readonly structure: Structure;
  /** The connection that grows the structure, and another. */
  owner!: Pipeline;
  other!: Pipeline;

  private constructor(scope: Scope, port: number, structure: Structure) {
    this.scope = scope;
    this.port = port;
    this.structure = structure;
  }

  static async begin(scope: Scope, port: number, structure: Structure): Promise<Growth> {
    const growth = new Growth(scope, port, structure);
    [growth.owner, growth.other] = [await growth.connect(), await growth.connect()];
    await expectNoError(growth.owner, structure.setUp ?? []);
    return growth;
  }

  private async connect(): Promise<Pipeline> {
    const connection = await Pipeline.connect(this.port);
    atEnd(this.scope, () => connection.close());
    return connection;
  }

  /**
   * Adds items until there are `count`, or until a command is refused. Returns that error, or null.
   * @param nameBytes the least length of the items' names
   */
  async growTo(count: number, nameBytes = 0): Promise<string | null> {
    const { add, connections, infoAtCount } = this.structure;
    let error: string | null = null;
    const check = (reply: string | null) => {
      if (reply === null || reply[0] === '-') error ??= reply ?? 'the connection has ended';
    };
    for (; this.items < count && error === null; this.items++) {
      const connection = connections === undefined ? this.owner : await this.connect();
      for (const command of add(`item-${this.items}`.padEnd(nameBytes, '.'), this.items))
        connection.send(command, check);
      if (connections?.field === undefined && (connections !== undefined || connection.pending >= 500))
        await connection.drained();
    }
    await this.owner.drained();
    // A search lets the index catch up with the writes. Most rows have no index, and get an error.
    await this.other.call('FT.SEARCH', 'index', '*', 'LIMIT', '0', '0');
    if (infoAtCount !== undefined && count === this.structure.count)
      await eventually(async () => assert.match(await this.other.call('FT.INFO', 'index'), infoAtCount));
    const field = connections?.field;
    if (field !== undefined)
      await eventually(async () => assert.equal((await info(this.other, 'clients')).get(field), String(count)));
    return error;
  }
}

/** Sends commands in one pipeline, and fails if any of them gets an error. */
export async function expectNoError(connection: Pipeline, commands: readonly Words[]): Promise<void> {
  const replies = await Promise.all(commands.map((command) => connection.call(...command)));
  for (const [i, reply] of replies.entries()) if (reply[0] === '-') assert.fail(`${commands[i].join(' ')}: ${reply}`);
}
