/**
 * `gramme recover`: lists what only an expelled node's directory holds, and writes it to the cluster when asked to.
 *
 * Nothing is merged silently. The other nodes may have deleted a value long ago and forgotten the delete. So each
 * sibling of a string and each item of a collection is compared with what the cluster knows of its key *now*, by the
 * dots of the writes that made it:
 *
 *   has       the cluster has the value
 *   replaced  the cluster has seen the write, and replaced it
 *   deleted   the cluster has seen the write, and deleted what it wrote
 *   lacks     the cluster knows the key but has never seen the write: `--yes` writes it
 *   no trace  the cluster knows nothing of the key: it never got there, or its delete has been forgotten
 *   expired   its expiry time has passed
 *   by hand   another value is there and leaves no room: a changed counter, a field that both sides wrote
 *   unknown   a replica of the key does not answer, so nothing is certain
 *
 * A written value replaces nothing. For a string it becomes a sibling, by a DSET without a context; clients see it with
 * DGET and resolve it. For a collection it is an item that does not exist there (`item-kinds`).
 *
 * Each line of the output describes one key, with `siblings` for a string and `items` for a collection. Their field
 * `cluster` has the outcome. Bytes that are not UTF-8 are printed as `{"base64": "..."}`. A JSON document is a single
 * item, its text, and so is a Bloom filter, its `DUMP`. A stream has one more item, with `lastId` and `groups`, if it
 * is empty, has consumer groups, or has lost its last entry.
 */
import * as fs from 'node:fs';
import { addressOf, hostAndPort } from '../../base/address.ts';
import { ACTOR_BYTES, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { intervalsOf } from '../../commands/cluster/agreement.ts';
import type { Item } from '../../crdt/core/items.ts';
import { NONE, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { PRIVATE_FILE_MODE } from '../../platform/os/backup-permissions.ts';
import type { Reply, ToolConnection, Words } from '../client/connection.ts';
import {
  addressIn,
  connectTo,
  listOf,
  pairs,
  printable,
  printProgress,
  type Target,
  targetIn,
} from '../client/node-options.ts';
import { UsageError } from '../client/usage-error.ts';
import { askForAllKeys } from '../copy/key-reader.ts';
import { type Comparison, type Described, isOnlyListed, KINDS, siblingCommand } from './item-kinds.ts';
import { exitAtSignals } from './restore.ts';
import {
  openSalvage,
  type PinnedKey,
  type SalvagedCollection,
  type SalvagedItem,
  type SalvagedKey,
  type SalvagedString,
  type WriteInfo,
} from './salvage.ts';

/** A batch of keys is compared at once, and ends at either of these sizes. A large collection is compared alone. */
const BATCH_KEYS = 64;
const BATCH_BYTES = 4 * 1024 * 1024;
/** How long the cluster may take for a command, in ms. */
const BATCH_MS = 60_000;

export interface RecoverOptions extends Omit<Target, 'host' | 'port'> {
  out?: string;
  to?: string;
  yes?: boolean;
  since?: string;
  includeDeleted?: boolean;
  work?: string;
}

export const OUTCOMES = ['has', 'replaced', 'deleted', 'lacks', 'no trace', 'expired', 'by hand', 'unknown'] as const;
export type Outcome = (typeof OUTCOMES)[number];

// ---------------------------------------------------------------------- lines

/** Applies `printable` to all strings of an object. */
function printableFields(fields: Described): object {
  const value = (x: string | number | string[]) =>
    typeof x === 'string' ? printable(x) : Array.isArray(x) ? x.map(printable) : x;
  return Object.fromEntries(Object.entries(fields).map(([name, x]) => [name, value(x)]));
}

function timeOf({ at }: WriteInfo): string {
  return new Date(at).toISOString();
}

function lineOf(k: SalvagedString, outcomes: readonly Outcome[] | null): string {
  return JSON.stringify({
    db: k.db,
    key: printable(k.key),
    ...(k.counter && { counter: true }),
    doubt: k.isInDoubt,
    siblings: k.siblings.map((s, i) => ({
      value: printable(s.value),
      written: timeOf(s),
      deadline: s.deadline || null,
      cluster: outcomes?.[i],
    })),
    deadline: k.deadline || null,
  });
}

/** Returns the beginning of a collection's line, up to its first item. */
function lineStartOf({ db, key, type, isInDoubt: doubt }: SalvagedCollection): string {
  return `${JSON.stringify({ db, key: printable(key), type: TYPE_NAMES[type], doubt }).slice(0, -1)},"items":[`;
}

function itemText({ type }: SalvagedCollection, x: SalvagedItem, cluster: Outcome | undefined): string {
  const fields = printableFields(KINDS[type].describe(x.item));
  return JSON.stringify({ ...fields, deadline: x.ownDeadline || undefined, written: timeOf(x), cluster });
}

// ---------------------------------------------------------------------- what the cluster knows

/** What the replicas that answer have seen of a key. */
export interface ReplicaContext {
  context: Context;
  /** True if all replicas have answered. */
  allAnswered: boolean;
}

function replicaContextIn(explained: Reply): ReplicaContext {
  const contexts = listOf(pairs(explained)['context']).map((x) => x['context']);
  const context = new Context();
  for (const text of contexts)
    for (const { actor, from, to } of intervalsOf(String(text ?? '')))
      context.add(actorNumber(Buffer.from(actor, 'hex').latin1Slice(0, ACTOR_BYTES)), from, to);
  return { context, allAnswered: !contexts.includes(null) };
}

/**
 * Decides the outcome for a salvaged value.
 * @param since the time of `--since`, from which on writes never reached the cluster; null if it is not given
 */
export function outcomeOf(
  w: WriteInfo,
  there: Comparison,
  { context, allAnswered }: ReplicaContext,
  now: number,
  since: number | null,
): Outcome {
  if (there === 'same') return 'has';
  if (w.deadline !== 0 && w.deadline <= now) return 'expired';
  if (w.dots.every((dot) => context.has(dot.actor, dot.hlc))) return there === 'nothing' ? 'deleted' : 'replaced';
  if (!allAnswered) return 'unknown';
  if (there === 'instead') return 'by hand';
  if (context.size > 0) return 'lacks';
  return since !== null && w.at >= since ? 'lacks' : 'no trace';
}

class ClusterConnection {
  readonly node: ToolConnection;
  private db = 0;

  private constructor(node: ToolConnection) {
    this.node = node;
  }

  static async open(to: string, options: RecoverOptions): Promise<ClusterConnection> {
    const { host, port } = hostAndPort(to);
    const isUrl = addressIn(to) !== null;
    if (!isUrl && (host === '' || port === 0)) throw new UsageError(`--to takes HOST:PORT or a URL, not '${to}'`);
    const target = { ...options, ...(isUrl ? targetIn(to) : { host, port: String(port) }) };
    const node = await connectTo(target, undefined, true);
    await askForAllKeys(node);
    // A TLS port accepts a plain connection, and closes it at the first command.
    if (node.failure !== null) {
      const hint = target.tls ? '' : '. If that is a TLS port, give --to a rediss:// URL';
      throw new Error(`can't use ${addressOf(target)}: ${node.failure.message}${hint}`);
    }
    return new ClusterConnection(node);
  }

  async use(db: number): Promise<void> {
    if (db === this.db) return;
    await this.ask('SELECT', String(db));
    this.db = db;
  }

  readonly ask = (...args: Words[]): Promise<Reply> => this.node.ask(BATCH_MS, ...args);

  /** Runs commands in one transaction, which is a single write for the cluster, and returns their replies. */
  async transact(commands: readonly string[][]): Promise<Reply[]> {
    const all = [['MULTI'], ...commands, ['EXEC']];
    return (await Promise.all(all.map((command) => this.ask(command)))).at(-1) as Reply[];
  }

  /**
   * Fetches the contexts of a key's replicas. A busy replica may miss its timeout of a second, so it is asked twice.
   */
  readonly seen = async (key: string): Promise<ReplicaContext> => {
    const explain = async () => replicaContextIn(await this.ask('DYNAMO', 'EXPLAIN', key));
    const first = await explain();
    return first.allAnswered ? first : explain();
  };
}

// ---------------------------------------------------------------------- the command

function parseSince(text: string | undefined): number | null {
  if (text === undefined) return null;
  const ms = Date.parse(text);
  if (Number.isNaN(ms)) throw new UsageError(`--since takes a time as in 2026-01-31T12:00:00Z, not '${text}'`);
  return ms;
}

/** Writes to standard output or to a file. The file gets its final name only when it is complete. */
class LineWriter {
  private readonly file: string | null;
  private readonly fd: number;

  constructor(file: string | undefined) {
    this.file = file ?? null;
    // The draft of an interrupted run would keep its mode.
    if (file !== undefined) fs.rmSync(`${file}.part`, { force: true });
    this.fd = file === undefined ? 1 : fs.openSync(`${file}.part`, 'wx', PRIVATE_FILE_MODE);
  }

  write(text: string): void {
    if (this.file === null) process.stdout.write(text);
    else fs.writeFileSync(this.fd, text);
  }

  end(): void {
    if (this.file === null) return;
    fs.fsyncSync(this.fd);
    fs.closeSync(this.fd);
    fs.renameSync(`${this.file}.part`, this.file);
  }
}

/**
 * Runs the command, and resolves with the exit code, which is 1 if something could not be read, compared or written.
 */
export async function recover(directory: string, options: RecoverOptions): Promise<number> {
  exitAtSignals();
  const since = parseSince(options.since);
  if (options.yes && options.to === undefined) throw new UsageError('--yes needs --to');
  const cluster = options.to === undefined ? null : await ClusterConnection.open(options.to, options);
  try {
    const salvage = await openSalvage(directory, options.work);
    try {
      const run = new Recovery(cluster, options, since);
      const batch: PinnedKey[] = [];
      for await (const key of salvage.keys()) {
        if (batch[0]?.db !== key.db || key.isLarge) await run.recoverBatch(batch.splice(0));
        batch.push(key);
        const bytes = batch.reduce((sum, k) => sum + k.bytes, 0);
        if (batch.length === BATCH_KEYS || bytes >= BATCH_BYTES || key.isLarge) await run.recoverBatch(batch.splice(0));
      }
      await run.recoverBatch(batch);
      for (const line of salvage.damage) printProgress(`damage: ${line}`);
      if (salvage.inDoubt.size > 0)
        printProgress(
          `${salvage.inDoubt.size} keys are in doubt: their latest writes were read from the log of a group, and may not have been acknowledged (docs/reference/COPYING.md#writes-to-groups)`,
        );
      return run.printTotals() && salvage.damage.length === 0 ? 0 : 1;
    } finally {
      await salvage.close();
    }
  } finally {
    cluster?.node.close();
  }
}

/** Returns true if the value is missing in the cluster. A value that was replaced there does not count as missing. */
function isMissing(o: Outcome): boolean {
  return o !== 'has' && o !== 'replaced';
}

function nullIfWrongType(error: Error): null {
  if (error.message.startsWith('WRONGTYPE')) return null;
  throw error;
}

/** What the cluster has of a collection. */
interface KnownCollection {
  seen: ReplicaContext;
  isAbsent: boolean;
  look(items: readonly Item[]): Promise<Comparison[]>;
}

async function readKnownCollection(
  { key, type }: SalvagedCollection,
  cluster: ClusterConnection,
): Promise<KnownCollection> {
  const [shows, seen] = await Promise.all([cluster.ask('TYPE', key), cluster.seen(key)]);
  const isAbsent = shows === TYPE_NAMES[NONE];
  if (shows === TYPE_NAMES[type]) return { seen, isAbsent, look: await KINDS[type].readFromCluster(cluster.ask, key) };
  const look = async (items: readonly Item[]) =>
    items.map((x) => (isAbsent && !isOnlyListed(type, x) ? 'nothing' : 'instead'));
  return { seen, isAbsent, look };
}

function unknownCollection(error: Error): KnownCollection {
  return { seen: { context: new Context(), allAnswered: false }, isAbsent: false, look: () => Promise.reject(error) };
}

class Recovery {
  private readonly cluster: ClusterConnection | null;
  private readonly options: RecoverOptions;
  private readonly since: number | null;
  private readonly lines: LineWriter;
  private readonly counts = new Map<Outcome, number>();
  private keys = 0;
  private siblings = 0;
  private items = 0;
  private wanted = 0;
  private written = 0;
  private failed = 0;

  constructor(cluster: ClusterConnection | null, options: RecoverOptions, since: number | null) {
    this.cluster = cluster;
    this.options = options;
    this.since = since;
    this.lines = new LineWriter(options.out);
  }

  /** Compares and writes keys of one database, all at once. */
  async recoverBatch(batch: readonly PinnedKey[]): Promise<void> {
    if (batch.length === 0) return;
    await this.cluster?.use(batch[0].db);
    await Promise.all(batch.map((k) => ('siblings' in k ? this.recoverString(k) : this.recoverCollection(k))));
    for (const k of batch) k.unpin();
  }

  private async recoverString(k: SalvagedString): Promise<void> {
    this.keys++;
    this.siblings += k.siblings.length;
    const outcomes = this.cluster && (await this.compare(k, this.cluster));
    if (outcomes === null || outcomes.some(isMissing)) this.lines.write(`${lineOf(k, outcomes)}\n`);
    // The oldest sibling is written first, so that `GET` shows the latest.
    const wanted = k.siblings.filter((_, i) => this.isWanted(outcomes?.[i])).reverse();
    const commands = wanted.map((s) => siblingCommand(k.key, s));
    await this.add(k, commands);
  }

  private async compare(k: SalvagedString, { ask, seen }: ClusterConnection): Promise<Outcome[]> {
    try {
      const [got, known] = await Promise.all([ask('DGET', k.key).catch(nullIfWrongType), seen(k.key)]);
      // `got` is null if the key now has another type.
      const values = got === null ? null : ((got as Reply[])[1] as string[]);
      // A number in the cluster may be a counter, whose increments would be added to the salvaged value.
      const isLone = values === null || k.counter || (values.length === 1 && /^-?[\d.]+$/.test(values[0]));
      const other = values?.length === 0 ? 'nothing' : isLone ? 'instead' : 'beside';
      const there = k.siblings.map((s) => (values?.includes(s.value) ? 'same' : other));
      return this.judgeAll(k, k.siblings, there, known);
    } catch (error) {
      return this.reportNotCompared(k, k.siblings, error as Error);
    }
  }

  private async recoverCollection(k: SalvagedCollection): Promise<void> {
    this.keys++;
    const known = this.cluster && (await readKnownCollection(k, this.cluster).catch(unknownCollection));
    let [line, listed] = ['', 0];
    for (const items of k.batches()) {
      this.items += items.length;
      const outcomes = known && (await this.compareItems(k, items, known));
      for (const [i, x] of items.entries())
        if (outcomes === null || isMissing(outcomes[i]))
          line += (listed++ === 0 ? lineStartOf(k) : ',') + itemText(k, x, outcomes?.[i]);
      // The line of a large key is written in pieces, as it may be longer than a string can be.
      if (k.isLarge) {
        this.lines.write(line);
        line = '';
      }
      const wanted = items.filter((_, i) => this.isWanted(outcomes?.[i]));
      const commands = wanted.map(({ item, ownDeadline }) => KINDS[k.type].addCommand(k.key, item, ownDeadline));
      await this.add(k, commands, known?.isAbsent ? k.deadline : 0);
    }
    if (listed > 0) this.lines.write(`${line}],"deadline":${k.deadline || null}}\n`);
  }

  private async compareItems(k: SalvagedKey, items: SalvagedItem[], known: KnownCollection): Promise<Outcome[]> {
    try {
      return this.judgeAll(k, items, await known.look(items.map(({ item }) => item)), known.seen);
    } catch (error) {
      return this.reportNotCompared(k, items, error as Error);
    }
  }

  private judgeAll(
    k: SalvagedKey,
    all: readonly WriteInfo[],
    there: readonly Comparison[],
    seen: ReplicaContext,
  ): Outcome[] {
    const now = Date.now();
    const outcomes = all.map((w, i) => outcomeOf(w, there[i], seen, now, this.since));
    // The key group may have discarded a write that is in doubt, so `--yes` alone never restores such a write.
    const unseen: Outcome = seen.context.size > 0 ? 'by hand' : 'no trace';
    return this.countOutcomes(outcomes.map((o) => (k.isInDoubt && o === 'lacks' ? unseen : o)));
  }

  private reportNotCompared(k: SalvagedKey, all: readonly WriteInfo[], error: Error): Outcome[] {
    this.failed++;
    printProgress(`${JSON.stringify(printable(k.key))} can't be compared: ${error.message}`);
    return this.countOutcomes(all.map(() => 'unknown'));
  }

  private countOutcomes(outcomes: Outcome[]): Outcome[] {
    for (const o of outcomes) this.counts.set(o, (this.counts.get(o) ?? 0) + 1);
    return outcomes;
  }

  private isWanted(o: Outcome | undefined): boolean {
    return o === 'lacks' || (this.options.includeDeleted === true && (o === 'deleted' || o === 'no trace'));
  }

  /**
   * Sends commands that each add one value.
   * @param deadline the expiry time of the key that they create; 0 for none, or if the key exists
   */
  private async add(k: SalvagedKey, commands: string[][], deadline = 0): Promise<void> {
    this.wanted += commands.length;
    if (!this.options.yes || commands.length === 0) return;
    const dated = deadline === 0 ? [] : [['PEXPIREAT', k.key, String(deadline), 'NX']];
    try {
      const replies = await this.cluster!.transact([...commands, ...dated]);
      // A reply of 0 or null means that another client has written a value there meanwhile.
      this.written += replies
        .slice(0, commands.length)
        .filter((r) => r !== 0 && r !== null && !(r instanceof Error)).length;
      const error = replies.find((r) => r instanceof Error);
      if (error !== undefined) throw error;
    } catch (error) {
      this.failed++;
      printProgress(`${JSON.stringify(printable(k.key))} can't be written: ${(error as Error).message}`);
    }
  }

  /** Prints the totals. Returns false when something has failed. */
  printTotals(): boolean {
    this.lines.end();
    printProgress(`${this.keys} keys with ${this.siblings} siblings and ${this.items} items`);
    if (this.cluster === null) return true;
    for (const o of OUTCOMES) if (this.counts.has(o)) printProgress(`${o.padEnd(8)}  ${this.counts.get(o)}`);
    if (this.options.yes) printProgress(`${this.written} of ${this.wanted} written`);
    else printProgress(`${this.wanted} to write; nothing is written without --yes`);
    return this.failed === 0 && !this.counts.has('unknown');
  }
}
