/**
 * Generates the clients' operations from the seed, and records their history.
 *
 * The first letter of a key's name gives its class. Each class gets only certain commands, so that a checker can judge
 * its history precisely. A few keys of each class are hot.
 *
 * These classes are used by default:
 * - `r`: registers (SET, GET, SET NX, DEL, GETDEL, MSET); `c`: counters (only INCR); `x`: both at once.
 * - `d`: versioned values (DGET, DSET, DDEL); `a`: appended strings; `e`: values with short TTLs.
 *
 * These classes are used only on request:
 * - `m`: families of keys under multi-key commands (MSETNX, RENAME, COPY, BITOP, LCS ...).
 * - `h` and `z`: counters in hash fields and in scores; `f`: hash fields with short TTLs.
 * - `l`, `s` and `o`: lists, sets and streams that are only added to.
 * - `t`: accounts between which transactions and scripts move amounts.
 * - `q`: queues with blocking consumers; `j`: queues whose jobs are moved to a second list.
 * - `g`: streams with a consumer group; `p`: numbers that are announced in messages (`messages`).
 * - `n` and `u`: JSON documents (`documents`).
 */

import type { FamilyOp, Op, OpName } from '../checkers/history.ts';
import { NO_SUCH_KEY } from '../checkers/isolation.ts';
import { DELIVERED_AT_ONCE } from '../checkers/jobs.ts';
import { type Ground, type Machine, mix } from '../cluster.ts';
import type { Outcome, Reply, SimClient } from '../world/client.ts';
import { SeededRandom } from '../world/random.ts';
import { addElement, HOT_DOCUMENT, increment, readDocument } from './documents.ts';
import { Messages, readNumber } from './messages.ts';

export type KeyClass =
  'r' | 'c' | 'x' | 'd' | 'a' | 'e' | 'm' | 'h' | 'f' | 'l' | 't' | 'q' | 'z' | 's' | 'o' | 'p' | 'j' | 'g' | 'n' | 'u';

export interface WorkloadOptions {
  clients: number;
  /** Mean ms that a client waits between two operations. */
  thinkMs: number;
  timeoutMs: number;
  hotKeys: number;
  coldKeys: number;
  /** Share of operations that go to hot keys. */
  hotShare: number;
  /** Classes and their weights. */
  classes: Partial<Record<KeyClass, number>>;
  /** Share of DSETs with context that use the one a DSET gave back, not one that DGET did. */
  writeTokens: number;
  /** Share of operations that go straight to the key's first home replica, as those of a cluster client do. */
  direct: number;
  /** Share of increments that come as several at once, in a pipeline. */
  bursts: number;
  /** After a timeout a client keeps its connection open, so that a reply which never comes is noticed. */
  awaitsLateReplies?: boolean;
}

export const USUAL: WorkloadOptions = {
  clients: 5,
  thinkMs: 25,
  timeoutMs: 4000,
  hotKeys: 2,
  coldKeys: 60,
  hotShare: 0.3,
  classes: { r: 40, c: 15, x: 10, d: 20, a: 5, e: 10 },
  writeTokens: 0,
  direct: 0.2,
  bursts: 0,
};

/** Returns the weights of `classes` with the class `kind` added at the given share. */
export function withShare(kind: KeyClass, share: number, classes = USUAL.classes): WorkloadOptions['classes'] {
  const others = Object.values(classes).reduce((sum, x) => sum + x, 0);
  return { ...classes, [kind]: (others * share) / (1 - share) };
}

/** Increments that are sent at once. */
const BURST = 4;

/** Families at a time, and the keys of one. */
const FAMILIES = 3;
const FAMILY = ['a', 'b', 'c'];

/** Queues of jobs, and streams with a group. */
const QUEUES = 4;
const STREAMS = 2;
/** Every third job has at least this many bytes. */
const LARGE_BYTES = 5000;

/** Share of a client's operations that go to the node which it asked last. */
const STAY_SHARE = 0.8;
/** Longest wait at a queue, in seconds. */
const WAIT_SECONDS = '0.3';
const TTLS_MS = [50, 200, 1000, 3000];

type Fields = Partial<Pick<Op, 'value' | 'ttlMs' | 'seenOp'>>;

interface Client {
  index: number;
  sim: SimClient;
  random: SeededRandom;
  machine: Machine;
  /** The latest operation on each key that gave back a context. */
  reads: Map<string, Op>;
  writes: Map<string, Op>;
}

export class Workload {
  readonly history: Op[] = [];
  /** Commands on families. */
  readonly families: FamilyOp[] = [];
  /** The commands that have had neither a reply nor the end of their connection (`awaitsLateReplies`). */
  readonly overdue = new Set<string>();
  /** What others were told of. */
  readonly messages: Messages;
  /** Families from before this start are not used again: their content is not known for certain. */
  private generation = 0;
  readonly options: WorkloadOptions;
  private readonly cluster: Ground;
  private readonly clients: Client[] = [];
  private nextId = 1;
  private stopped = false;
  private groups: Promise<void> | null = null;
  private documents: Promise<void> | null = null;
  private running: Promise<void>[] = [];

  constructor(cluster: Ground, seed: number, options: WorkloadOptions) {
    this.cluster = cluster;
    this.options = options;
    this.messages = new Messages(cluster.sites[0], seed);
    for (let i = 0; i < options.clients; i++) {
      const random = new SeededRandom(mix(seed, 5000 + i));
      const sim = cluster.client();
      sim.overdue = options.awaitsLateReplies ? this.overdue : null;
      sim.onMessage = (reply) => cluster.problems.push(`client ${i} got a reply too many: ${JSON.stringify(reply)}`);
      this.clients.push({
        index: i,
        sim,
        random,
        machine: cluster.machines[0],
        reads: new Map(),
        writes: new Map(),
      });
    }
  }

  /**
   * Starts the clients.
   * @param classes weights of the key classes, if they differ from those in the options
   */
  start(classes = this.options.classes, readOnly: readonly KeyClass[] = []): void {
    this.stopped = false;
    if (this.generation++ === 0 && this.options.classes.p) this.messages.listen();
    if (classes.g) this.groups ??= this.makeGroups();
    if (classes.n || classes.u) this.documents ??= this.makeDocuments();
    this.running = this.clients.map((c) => this.client(c, classes, readOnly));
  }

  /** Resolves when each client has had its last answer. */
  async stop(): Promise<void> {
    this.stopped = true;
    await Promise.all(this.running);
  }

  /** Every key that was ever named. */
  keys(): string[] {
    const families = this.families.flatMap((o) => FAMILY.map((k) => o.family + k));
    const told = this.messages.told.map((t) => t.key);
    return [...new Set([...this.history.map((o) => o.key), ...families, ...told])].sort();
  }

  private async client(c: Client, classes: WorkloadOptions['classes'], readOnly: readonly KeyClass[]): Promise<void> {
    const { cluster, options } = this;
    if (this.documents !== null) await this.documents;
    while (!this.stopped) {
      await cluster.time.sleep(-Math.log(1 - c.random.next()) * options.thinkMs);
      if (this.stopped) return;
      if (c.random.next() >= STAY_SHARE) c.machine = cluster.machines[c.random.int(cluster.machines.length)];
      const kind = weighted(c.random, classes);
      c.machine = cluster.machineFor(kind, c.machine);
      if (kind === 'p') {
        await this.messages.tell(c.index, c.sim, c.machine, c.random);
        continue;
      }
      if (kind === 'm' || kind === 't') {
        await (kind === 'm' ? this.family(c) : this.transfer(c));
        continue;
      }
      if (kind === 'j' || kind === 'g') {
        await (kind === 'j' ? this.job(c) : this.entry(c));
        continue;
      }
      const hot = c.random.next() < options.hotShare;
      const key = `${kind}${hot ? 'h' : ''}${c.random.int(hot ? options.hotKeys : options.coldKeys)}`;
      c.machine = cluster.machineFor(key, c.machine);
      if (c.random.next() < options.direct) c.machine = cluster.homes(key, c.machine)[0] ?? c.machine;
      await this.one(c, kind, key, readOnly.includes(kind));
    }
  }

  private async one(c: Client, kind: KeyClass, key: string, readOnly: boolean): Promise<void> {
    const id = this.nextId;
    const dice = c.random.next();
    // This number is always drawn, so that earlier outcomes do not change the later sequence of operations.
    const other = c.random.int(this.options.coldKeys);
    const ttl = TTLS_MS[c.random.int(TTLS_MS.length)];
    const useWrite = c.random.next() < this.options.writeTokens;
    const value = `v${id}`;
    if (kind === 'd') {
      if (readOnly || dice < 0.4) return this.run(c, 'dget', key, ['DGET', key]);
      const seen = (useWrite ? c.writes.get(key) : null) ?? c.reads.get(key);
      if (dice < 0.6 || seen === undefined) return this.run(c, 'dset', key, ['DSET', key, value], { value });
      const args = ['CONTEXT', seen.token!];
      if (dice < 0.95) return this.run(c, 'dset', key, ['DSET', key, value, ...args], { value, seenOp: seen.id });
      return this.run(c, 'ddel', key, ['DDEL', key, ...args], { seenOp: seen.id });
    }
    if (kind === 'h') {
      if (readOnly || dice < 0.4) return this.run(c, 'get', key, ['HGET', key, 'n']);
      return this.run(c, 'incr', key, ['HINCRBY', key, 'n', '1']);
    }
    if (kind === 'f') {
      const field = ['FIELDS', '1', 'n'];
      if (readOnly || dice < 0.3) return this.run(c, 'get', key, ['HGET', key, 'n']);
      if (dice < 0.6) {
        const args = ['HSETEX', key, 'PX', String(ttl), ...field, value];
        return this.run(c, 'set', key, args, { value, ttlMs: ttl });
      }
      if (dice < 0.7) return this.run(c, 'set', key, ['HSET', key, 'n', value], { value });
      if (dice < 0.9) return this.run(c, 'pexpire', key, ['HPEXPIRE', key, String(ttl), ...field], { ttlMs: ttl });
      return this.run(c, 'getdel', key, ['HGETDEL', key, ...field]);
    }
    if (kind === 'q') {
      if (dice < 0.5) return this.run(c, 'push', key, ['RPUSH', key, value], { value });
      return this.run(c, 'pop', key, ['BLPOP', key, WAIT_SECONDS]);
    }
    if (kind === 'z') {
      if (readOnly || dice < 0.4) return this.run(c, 'get', key, ['ZSCORE', key, 'n']);
      return this.run(c, 'incr', key, ['ZINCRBY', key, '1', 'n']);
    }
    if (kind === 'n') {
      if (readOnly || dice < 0.4) return this.run(c, 'get', key, readDocument(key));
      return this.run(c, 'incr', key, increment(key, dice));
    }
    if (isAddedTo(key)) {
      const text = `<${id}>`;
      if (kind === 'u') return this.run(c, 'append', key, addElement(key, text, dice), { value: text });
      const [name, ...rest] =
        kind === 's' ? ['SADD'] : kind === 'o' ? ['XADD', '*', 't'] : [dice < 0.5 ? 'LPUSH' : 'RPUSH'];
      return this.run(c, 'append', key, [name, key, ...rest, text], { value: text });
    }
    if (readOnly || dice < 0.4) return this.run(c, 'get', key, ['GET', key]);
    if (kind === 'c') {
      const { bursts } = this.options;
      if (bursts > 0 && c.random.next() < bursts) return this.burst(c, key);
      return this.run(c, 'incr', key, ['INCR', key]);
    }
    if (kind === 'a') {
      const text = `<${id}>`;
      return this.run(c, 'append', key, ['APPEND', key, text], { value: text });
    }
    if (kind === 'e') {
      if (dice < 0.8) return this.run(c, 'set', key, ['SET', key, value, 'PX', String(ttl)], { value, ttlMs: ttl });
      return this.run(c, 'pexpire', key, ['PEXPIRE', key, String(ttl)], { ttlMs: ttl });
    }
    if (kind === 'x') {
      if (dice < 0.75) return this.run(c, 'incr', key, ['INCR', key]);
      if (dice < 0.85) return this.run(c, 'del', key, ['DEL', key]);
      if (dice < 0.92) return this.run(c, 'getdel', key, ['GETDEL', key]);
      const number = String(id * 1000);
      return this.run(c, 'set', key, ['SET', key, number], { value: number });
    }
    if (dice < 0.7) return this.run(c, 'set', key, ['SET', key, value], { value });
    if (dice < 0.78) return this.run(c, 'setnx', key, ['SET', key, value, 'NX'], { value });
    if (dice < 0.86) return this.run(c, 'del', key, ['DEL', key]);
    if (dice < 0.92) return this.run(c, 'getdel', key, ['GETDEL', key]);
    const keys = [...new Set([key, `r${other}`, `r${(other * 7 + 1) % this.options.coldKeys}`])];
    return this.several(
      c,
      keys.filter((x) => this.cluster.machineFor(x, c.machine) === c.machine),
    );
  }

  /** A job is pushed, moved to the queue's second list, or popped from either. */
  private job(c: Client): Promise<void> {
    const key = `j${c.random.int(QUEUES)}`;
    const dice = c.random.next();
    const wait = c.random.next() < 0.2 ? [WAIT_SECONDS] : [];
    const b = wait.length > 0 ? 'B' : '';
    const value = `v${this.nextId}`;
    if (dice < 0.45) return this.run(c, 'push', key, ['RPUSH', key, padded(value)], { value });
    if (dice < 0.8) return this.run(c, 'move', key, [`${b}LMOVE`, key, secondOf(key), 'LEFT', 'RIGHT', ...wait]);
    const list = dice < 0.88 ? key : secondOf(key);
    return this.run(c, 'pop', list, [`${b}LPOP`, list, ...wait]);
  }

  private async makeDocuments(): Promise<void> {
    const { cluster } = this;
    for (let i = 0; i < this.options.hotKeys; i++)
      for (const key of [`nh${i}`, `uh${i}`])
        await cluster.sites[0].ask(cluster.machines[0], ['JSON.SET', key, '$', HOT_DOCUMENT]);
    // a write into a document that has not arrived is an error
    for (const { machines } of cluster.sites.slice(1))
      await cluster.client().call(machines[0].address, ['DYNAMO', 'SITES', 'SYNC', '0'], this.options.timeoutMs);
  }

  private async makeGroups(): Promise<void> {
    const { cluster } = this;
    for (let i = 0; i < STREAMS; i++)
      await cluster.sites[0].ask(cluster.machines[0], ['XGROUP', 'CREATE', `g${i}`, 'all', '0', 'MKSTREAM']);
  }

  /** An entry is added; or the group's next ones are read, and mostly acknowledged. */
  private async entry(c: Client): Promise<void> {
    await this.groups;
    const key = `g${c.random.int(STREAMS)}`;
    const dice = c.random.next();
    const value = `v${this.nextId}`;
    if (dice < 0.55) return this.run(c, 'push', key, ['XADD', key, '*', 'job', padded(value)], { value });
    const read = this.begin(c, 'deliver', key, {});
    const how = ['COUNT', String(DELIVERED_AT_ONCE), ...(dice < 0.65 ? ['BLOCK', '300'] : [])];
    await this.record(c, [read], ['XREADGROUP', 'GROUP', 'all', `c${c.index}`, ...how, 'STREAMS', key, '>']);
    for (const [id] of dice < 0.95 ? (read.values ?? []).map((x) => x.split('=')) : [])
      await this.run(c, 'ack', key, ['XACK', key, 'all', id], { value: id });
  }

  /** Adds to the history what is left in queues of jobs and in streams with a group. */
  async readRest(): Promise<void> {
    const [c] = this.clients;
    c.machine = this.cluster.members[0];
    for (let i = 0; i < QUEUES && this.options.classes.j; i++)
      for (const key of [`j${i}`, secondOf(`j${i}`)]) await this.run(c, 'rest', key, readAll(key));
    for (let i = 0; i < STREAMS && this.options.classes.g; i++) {
      const key = `g${i}`;
      await this.run(c, 'deliver', key, ['XREADGROUP', 'GROUP', 'all', 'last', 'STREAMS', key, '>']);
      await this.run(c, 'pending', key, ['XPENDING', key, 'all', '-', '+', '1000000']);
      await this.run(c, 'rest', key, readAll(key));
    }
  }

  /** A command on a family, mostly over several of its keys. */
  private async family(c: Client): Promise<void> {
    const { op, a, b, d } = this.beginFamily(c, 'm');
    const value = `v${op.id}`;
    const dice = c.random.next();
    if (dice < 0.2) op.args = ['msetnx', a, value, b, value, ...(c.random.next() < 0.5 ? [d, value] : [])];
    else if (dice < 0.4) op.args = ['rename', a, b];
    else if (dice < 0.45) op.args = ['renamenx', a, b];
    else if (dice < 0.5) op.args = ['copy', a, b];
    else if (dice < 0.55) op.args = ['bitop', 'or', a, b, d];
    else if (dice < 0.65) op.args = ['lcs', a, b, 'LEN'];
    else if (dice < 0.75) op.args = ['get', a];
    else if (dice < 0.82) op.args = ['set', a, value];
    else if (dice < 0.85) op.args = ['append', a, value];
    else op.args = ['del', a];
    await this.runFamily(c, op, [op.args.map((x) => (FAMILY.includes(x) ? op.family + x : x))]);
  }

  /** A transaction or a script that moves an amount from one account to another, or looks at all of them. */
  private async transfer(c: Client): Promise<void> {
    const { op, a, b } = this.beginFamily(c, 't');
    const amount = String(1 + c.random.int(9));
    const dice = c.random.next();
    const key = (k: string) => op.family + k;
    const commands =
      dice < 0.3
        ? FAMILY.map((k) => ['get', key(k)])
        : [
            ['decrby', key(a), amount],
            ['incrby', key(b), amount],
          ];
    op.args = dice < 0.3 ? ['look'] : ['transfer', a, b, amount];
    if (dice < 0.8) await this.runFamily(c, op, [['multi'], ...commands, ['exec']]);
    else {
      const script = "return {redis.call('decrby', KEYS[1], ARGV[1]), redis.call('incrby', KEYS[2], ARGV[1])}";
      await this.runFamily(c, op, [['eval', script, '2', key(a), key(b), amount]]);
    }
  }

  /** An operation on a family, and the family's keys in some order. */
  private beginFamily(c: Client, kind: KeyClass): { op: FamilyOp; a: string; b: string; d: string } {
    const family = `${kind}${this.generation}x${c.random.int(FAMILIES)}`;
    const first = c.random.int(FAMILY.length);
    const [a, b, d] = [0, 1, 2].map((k) => FAMILY[(first + k) % FAMILY.length]);
    const op: FamilyOp = {
      id: this.nextId++,
      client: c.index,
      node: c.machine.index,
      family,
      args: [],
      invokeMs: this.cluster.time.monotonic(),
      respondMs: Number.POSITIVE_INFINITY,
      result: 'unknown',
      reply: null,
    };
    return { op, a, b, d };
  }

  /** Sends the commands of an operation on a family, and records the outcome of the last command. */
  private async runFamily(c: Client, op: FamilyOp, commands: readonly (readonly string[])[]): Promise<void> {
    const { cluster } = this;
    this.families.push(op);
    const { machine } = c;
    cluster.trace.note(`c${c.index} > ${machine.name} ${commands.map((words) => words.join(' ')).join('; ')}`);
    const outcome = (await c.sim.persist(machine.address, commands, this.options.timeoutMs)).at(-1)!;
    cluster.trace.note(`c${c.index} < ${machine.name} ${JSON.stringify(outcome)}`);
    op.result = outcome.kind;
    if (outcome.kind === 'unknown' && /internal error/.test(outcome.message))
      cluster.problems.push(`${machine.name}: ${commands[0][0]}: ${outcome.message}`);
    if (outcome.kind !== 'unknown') op.respondMs = cluster.time.monotonic();
    if (outcome.kind === 'ok') op.reply = outcome.reply === null ? null : String(outcome.reply);
    else if (outcome.kind === 'error' && /no such key/.test(outcome.message)) {
      op.result = 'ok';
      op.reply = NO_SUCH_KEY;
    }
  }

  /** Runs one command on one key and records its outcome. */
  private async run(c: Client, name: OpName, key: string, args: string[], fields: Fields = {}): Promise<void> {
    await this.record(c, [this.begin(c, name, key, fields)], args);
  }

  private async several(c: Client, keys: string[]): Promise<void> {
    const ops = keys.map((key) => {
      const op = this.begin(c, 'set', key, {});
      op.value = `v${op.id}`;
      return op;
    });
    await this.record(c, ops, ['MSET', ...ops.flatMap((o) => [o.key, o.value!])]);
  }

  private async burst(c: Client, key: string): Promise<void> {
    const ops = Array.from({ length: BURST }, () => this.begin(c, 'incr', key, {}));
    const { machine } = c;
    this.cluster.trace.note(`c${c.index} > ${machine.name} ${BURST} times INCR ${key}`);
    const script = ['EVAL', "return redis.call('incr', KEYS[1])", '1', key];
    const commands = ops.map(({ id }) => (id % 3 === 0 ? script : ['INCR', key]));
    const outcomes = await c.sim.persist(machine.address, commands, this.options.timeoutMs);
    for (const [i, op] of ops.entries()) this.note(c, [op], ['INCR', key], outcomes[i]);
  }

  private begin(c: Client, name: OpName, key: string, fields: Fields): Op {
    const op: Op = {
      id: this.nextId++,
      client: c.index,
      node: c.machine.index,
      key,
      name,
      value: null,
      invokeMs: this.cluster.time.monotonic(),
      respondMs: Number.POSITIVE_INFINITY,
      result: 'unknown',
      reply: null,
      values: null,
      token: null,
      ttlMs: null,
      seenOp: null,
      ...fields,
    };
    this.history.push(op);
    return op;
  }

  private async record(c: Client, ops: Op[], args: string[]): Promise<void> {
    const { cluster } = this;
    const { machine } = c;
    if (cluster.trace.isOn) cluster.trace.note(`c${c.index} > ${machine.name} ${unpadded(args.join(' '))}`);
    const [outcome] = await c.sim.persist(machine.address, [args], this.options.timeoutMs);
    this.note(c, ops, args, outcome);
  }

  /** Records the outcome of a command in the history. */
  private note(c: Client, ops: Op[], args: readonly string[], outcome: Outcome): void {
    const { cluster } = this;
    const { machine } = c;
    if (cluster.trace.isOn) cluster.trace.note(`c${c.index} < ${machine.name} ${unpadded(JSON.stringify(outcome))}`);
    if (outcome.kind === 'unknown' && /internal error/.test(outcome.message))
      cluster.problems.push(`${machine.name}: ${args[0]}: ${outcome.message}`);
    // A command on several keys may run in parts. When one part finds a full disk, the others may have written.
    const sure = ops.length === 1 || outcome.kind === 'ok' || !outcome.message.startsWith('MISCONF');
    for (const o of ops) {
      o.result = sure ? outcome.kind : 'unknown';
      if (o.result !== 'unknown') o.respondMs = cluster.time.monotonic();
      if (outcome.kind !== 'ok') continue;
      const { reply } = outcome;
      if (o.name === 'dget' && Array.isArray(reply)) {
        o.token = String(reply[0]);
        o.values = (reply[1] as string[]).map(String);
        c.reads.set(o.key, o);
      } else if (o.name === 'dset' || o.name === 'ddel') {
        o.token = String(reply);
        c.writes.set(o.key, o);
      } else if (o.name === 'pop' || o.name === 'move')
        o.reply = reply === null ? null : unpadded(String(Array.isArray(reply) ? reply[1] : reply));
      else if (o.name === 'rest') o.values = valuesOf(o.key, reply);
      else if (o.name === 'deliver') o.values = valuesOf(o.key, (reply as Reply[][] | null)?.[0][1] ?? []);
      else if (o.name === 'pending') o.values = (reply as string[][]).map(([id]) => id);
      else if (o.name === 'setnx') o.reply = reply === null ? '0' : '1';
      // to the checkers a counter does not exist before its first increment
      else if (o.key.startsWith('nh') && reply === '0') o.reply = null;
      else {
        // of commands about fields there is a list
        const [first] = Array.isArray(reply) ? reply : [reply];
        o.reply = first === null ? null : String(first);
      }
    }
  }

  /** Reads all versions of every key, from a node of the seed's choosing; null where no answer is to be had. */
  async final(seed: number): Promise<Map<string, string[] | null>> {
    const random = new SeededRandom(mix(seed, 77));
    const client = this.cluster.client();
    const found = new Map<string, string[] | null>();
    for (const key of this.keys()) {
      const machines = this.cluster.members;
      const machine = machines[random.int(machines.length)];
      const outcome = await client.call(machine.address, readAll(key), this.options.timeoutMs);
      this.cluster.trace.note(`final ${key} ${unpadded(JSON.stringify(outcome))}`);
      found.set(key, outcome.kind === 'ok' ? valuesOf(key, outcome.reply) : null);
    }
    return found;
  }
}

/** Is it a collection that has only been added to? */
export function isAddedTo(key: string): boolean {
  return /^[lsou]/.test(key);
}

/** Where a queue's jobs are moved to. For every other queue that is in the same slot. */
function secondOf(key: string): string {
  return Number(key.slice(1)) % 2 === 0 ? `${key}:{${key}}` : `${key}:moved`;
}

function padded(value: string): string {
  const n = Number(value.slice(1));
  return n % 3 === 0 ? value.padEnd(LARGE_BYTES * (1 + (n % 4)), '~') : value;
}

/** Strips the padding from jobs. A damaged job stays recognisably different, so that no checker accepts it. */
function unpadded(text: string): string {
  return text.replace(/(v\d+)~+/g, (all, value) => (all === padded(value) ? value : `${value}~`));
}

/** Returns the command that reads the whole content of a key. */
function readAll(key: string): string[] {
  if (key.startsWith('p')) return readNumber(key);
  if (/^[nu]/.test(key)) return readDocument(key);
  if (/^[hf]/.test(key)) return ['HGET', key, 'n'];
  if (key.startsWith('z')) return ['ZSCORE', key, 'n'];
  if (key.startsWith('s')) return ['SMEMBERS', key];
  if (/^[og]/.test(key)) return ['XRANGE', key, '-', '+'];
  return /^[lqj]/.test(key) ? ['LRANGE', key, '0', '-1'] : ['DGET', key];
}

function valuesOf(key: string, reply: unknown): string[] {
  if (/^[hfzpn]/.test(key)) return reply === null ? [] : [String(reply)];
  if (isAddedTo(key)) return [String(reply)];
  if (/^[qj]/.test(key)) return (reply as string[]).map(unpadded);
  if (key.startsWith('g')) return (reply as [string, string[]][]).map(([id, [, job]]) => `${id}=${unpadded(job)}`);
  return ((reply as [string, string[]])[1] ?? []).map(String);
}

function weighted(random: SeededRandom, weights: Partial<Record<KeyClass, number>>): KeyClass {
  const list = Object.entries(weights) as [KeyClass, number][];
  let at = random.next() * list.reduce((sum, [, w]) => sum + w, 0);
  for (const [name, w] of list) {
    at -= w;
    if (at < 0) return name;
  }
  return list[list.length - 1][0];
}
