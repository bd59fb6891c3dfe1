/**
 * A client of a single node that swaps and flushes databases of its own, and deletes and rebuilds large hashes in them.
 * It hurries while a checkpoint runs, because the rows and the journal must then agree on which of them has a change.
 *
 * The client sends one command at a time, so a simple model knows what the databases hold. A command without a reply
 * doubles the possible contents, and the next reading must find one of them.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import { until } from '../processes.ts';
import type { Outcome, SimClient } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';
import { FLUSHED_DATABASE } from './ballast.ts';

/** The databases of this client. They follow those of all other clients. */
export const REWRITTEN_DATABASES = [1, 2, 3].map((i) => FLUSHED_DATABASE + i);

const KEYS = ['large0', 'large1'];
/** A hash with most of its fields exceeds `INLINE_STATE_BYTES`, so its entries get rows of their own. */
const FIELDS = Array.from({ length: 80 }, (_, i) => `f${i}`);
const VALUE_BYTES = 200;
/** The longest pause between two commands outside of a checkpoint, and the timeout of a command, in ms. */
const PAUSE_MS = 300;
const TIMEOUT_MS = 2000;
/** How long the client waits for a late reply, in ms. It outlasts a pause, and a disk that hangs. */
const LATE_MS = 120_000;
/** The client pauses after this many changes, even during a checkpoint. */
const MAX_HURRIED = 12;
const MAX_CONTENTS = 4;

/** For each database, its hashes by key. */
type Content = Record<number, Record<string, Record<string, string>>>;

interface Change {
  db: number;
  words: string[];
  apply(content: Content): void;
}

export class Rewriter {
  private readonly verdict = verdict('databases match their model');
  private readonly cluster: SimCluster;
  private readonly machine: Machine;
  private readonly random: SeededRandom;
  private readonly client: SimClient;
  private readonly overdue = new Set<string>();
  /** What the databases may hold now. */
  private contents: Content[] = [Object.fromEntries(REWRITTEN_DATABASES.map((db) => [db, {}]))];
  /** The database that the present connection has selected, or -1. */
  private selected = -1;
  private fills = 0;
  private isStopped = false;
  private running: Promise<void> = Promise.resolve();

  constructor(cluster: SimCluster, random: SeededRandom) {
    this.cluster = cluster;
    this.machine = cluster.machines[0];
    this.random = random;
    this.client = cluster.client();
    this.client.overdue = this.overdue;
    this.client.onLost = () => (this.selected = -1);
  }

  start(): void {
    this.running = this.work();
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  /** Reads the databases a last time. All faults must have been healed. */
  async judge(): Promise<Verdict> {
    if (!(await this.compare())) this.verdict.problems.push("the databases can't be read");
    this.client.drop();
    return this.verdict;
  }

  private async work(): Promise<void> {
    const { cluster, machine, random } = this;
    const isCheckpointing = () => machine.server?.store.checkpointer.running === true;
    for (let readIn = machine.incarnation; !this.isStopped;) {
      const wasCheckpointing = isCheckpointing();
      await until(cluster, () => !wasCheckpointing && isCheckpointing(), random.next() * PAUSE_MS, 1);
      const { incarnation } = machine;
      // A reading loads the keys, so some changes come first, and meet keys that are only on disk.
      const mustRead = this.contents.length >= MAX_CONTENTS;
      if (mustRead || random.next() < (incarnation === readIn ? 0.05 : 0.7)) {
        if (await this.compare()) readIn = incarnation;
        continue;
      }
      for (let i = 0; i === 0 || (i < MAX_HURRIED && isCheckpointing()); i++)
        for (const change of this.drawChanges()) if (this.contents.length < MAX_CONTENTS) await this.change(change);
    }
  }

  private drawChanges(): Change[] {
    const { random } = this;
    const [db, other] = random.shuffled(REWRITTEN_DATABASES);
    const key = random.pick(KEYS);
    const fields = random.shuffled(FIELDS).slice(0, random.pick([3, 50, 50, 70]));
    const fill = filling(db, key, fields, String(this.fills++));
    const remove: Change = { db, words: [random.pick(['DEL', 'UNLINK']), key], apply: (c) => delete c[db][key] };
    const dice = random.next();
    if (dice < 0.3) return [swapping(db, other)];
    if (dice < 0.55) return [fill];
    if (dice < 0.8) return [remove, fill];
    if (dice < 0.85) return [remove];
    if (dice < 0.93) return [trimming(db, key, fields)];
    return [{ db, words: ['FLUSHDB'], apply: (c) => (c[db] = {}) }];
  }

  /** Sends a change, and applies it to the model. */
  private async change({ db, words, apply }: Change): Promise<void> {
    const { kind } = await this.ask(db, words);
    if (kind === 'error') return;
    const unchanged = kind === 'unknown' ? structuredClone(this.contents) : [];
    for (const content of this.contents) apply(content);
    this.contents = this.contents.concat(unchanged);
  }

  /** Reads all databases, and compares them with the model. Resolves with false if a read has failed. */
  private async compare(): Promise<boolean> {
    const { verdict: v } = this;
    const found: Content = {};
    for (const db of REWRITTEN_DATABASES) {
      found[db] = {};
      for (const key of KEYS) {
        const outcome = await this.ask(db, ['HGETALL', key]);
        if (outcome.kind !== 'ok') return false;
        const flat = outcome.reply as string[];
        for (let i = 0; i < flat.length; i += 2) (found[db][key] ??= {})[flat[i]] = unpadded(flat[i + 1]);
      }
      const size = await this.ask(db, ['DBSIZE']);
      if (size.kind !== 'ok') return false;
      const keys = Object.keys(found[db]).length;
      if (size.reply !== keys) v.problems.push(`database ${db} has ${keys} keys, and counts ${size.reply}`);
    }
    v.judged++;
    if (!this.contents.some((content) => isDeepStrictEqual(content, found))) {
      const [atMs, expected] = [this.cluster.time.monotonic().toFixed(1), this.contents.map(show).join(' or ')];
      v.problems.push(`at ${atMs} the databases hold ${show(found)}, and not ${expected}`);
    }
    this.contents = [found];
    return true;
  }

  /** Sends a command in a database. When this resolves, the command has run or never will. */
  private async ask(db: number, words: readonly string[]): Promise<Outcome> {
    const { cluster, machine, client, overdue } = this;
    if (this.selected !== db) {
      this.selected = db;
      if ((await client.call(machine.address, ['SELECT', String(db)], TIMEOUT_MS)).kind !== 'ok') this.selected = -1;
      // A flush must never reach another database.
      if (this.selected !== db) return { kind: 'error', message: 'not sent' };
    }
    const { time } = machine;
    overdue.clear();
    cluster.trace.note(`rewriter > ${db} ${words.slice(0, 3).join(' ')}`);
    const outcome = await client.call(machine.address, words, TIMEOUT_MS);
    cluster.trace.note(`rewriter < ${outcome.kind === 'ok' ? 'ok' : outcome.message}`);
    if (outcome.kind !== 'ok') this.selected = -1;
    await until(cluster, () => overdue.size === 0 || time === null || machine.time !== time, LATE_MS);
    return outcome;
  }
}

function swapping(db: number, other: number): Change {
  return { db, words: ['SWAPDB', `${db}`, `${other}`], apply: (c) => ([c[db], c[other]] = [c[other], c[db]]) };
}

function filling(db: number, key: string, fields: readonly string[], value: string): Change {
  const words = ['HSET', key, ...fields.flatMap((field) => [field, padded(value)])];
  const written = Object.fromEntries(fields.map((field) => [field, value]));
  return { db, words, apply: (c) => (c[db][key] = { ...c[db][key], ...written }) };
}

function trimming(db: number, key: string, fields: readonly string[]): Change {
  const apply = (c: Content) => {
    for (const field of fields) delete c[db][key]?.[field];
    if (Object.keys(c[db][key] ?? {}).length === 0) delete c[db][key];
  };
  return { db, words: ['HDEL', key, ...fields], apply };
}

function padded(value: string): string {
  return value.padEnd(VALUE_BYTES, '~');
}

/** Strips the padding. A damaged value stays different from every value of the model. */
function unpadded(text: string): string {
  const [value] = text.split('~');
  return text === padded(value) ? value : `${value}~`;
}

/** Describes each hash by its number of fields, and by the numbers of the writes that they come from. */
function show(content: Content): string {
  const hashes = Object.entries(content).flatMap(([db, keys]) =>
    Object.entries(keys).map(([key, hash]) => {
      const values = Object.values(hash);
      return `${db}:${key} with ${values.length} fields of ${[...new Set(values)].sort()}`;
    }),
  );
  return `[${hashes.sort().join('; ')}]`;
}
