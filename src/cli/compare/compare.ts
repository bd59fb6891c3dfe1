/**
 * Implements `gramme compare`, which reads two servers and names what differs. It writes to neither.
 *
 * An import may be following meanwhile, so the target may lag. Whatever differs is therefore read again after each of a
 * few pauses, and is reported only if it has differed every time.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { textOf } from '../../config/file-text.ts';
import { readableAt } from '../client/any-node.ts';
import { addressIn, noAddress, print, printLine, sayJson } from '../client/node-options.ts';
import { showProgress } from '../client/progress.ts';
import { titleOf } from '../copy/index-writer.ts';
import { inBatches } from '../copy/target-limits.ts';
import { type SourceTlsOptions, sourceTls } from '../migrate/import.ts';
import { keyName } from '../redis-files/omissions.ts';
import { compareDefinitions, type Difference, ONLY_AT_SOURCE, ONLY_AT_TARGET } from './definitions.ts';
import { type Allowances, type Facts, readFacts } from './key-facts.ts';
import { Side } from './side.ts';

/** The pauses before a difference is read again, in ms. The last is only for what an import copies that seldom. */
const PAUSES_MS = [200, 800, 2000];
const LONG_PAUSE_MS = 9000;
/** An import may delay the changes of a key of this many bytes. */
const LARGE_BYTES = 64 * 1024;
/** At most this many keys wait to be read again, and at most this many differences are listed in JSON. */
const MAX_SUSPECTS = 100_000;
const MAX_LISTED = 10_000;
/** The size of the keys that are read at once, at most 200 of them. A large key counts with the size of its pages. */
const BYTES_AT_ONCE = 8 * 1024 * 1024;
const MIN_KEY_BYTES = BYTES_AT_ONCE / 200;
const PAGE_BYTES = 2 * 1024 * 1024;
/**
 * A server before Redis 7.0 shows and replicates TTLs only as durations, so its deadlines may be off by this many ms.
 */
const INEXACT_MS = 2000;
/** Matches the errors for a key that has changed while it was read. */
const HAS_CHANGED = /^(WRONGTYPE|NOGROUP|ERR (no such key|not found))/;
const KEEPS_CHANGING = "keeps changing at the source, and can't be compared";

export interface CompareOptions extends SourceTlsOptions {
  match?: string;
  json?: boolean;
}

/** A key as one side has it. The type of a missing key is `none`. */
interface Reading {
  type: string;
  deadline: number;
  facts: Facts;
}

const MISSING: Reading = { type: 'none', deadline: 0, facts: {} };

interface Suspect {
  key: string;
  /** The key's approximate size at the source and at the target. */
  sizes: number[];
  /** What the source has shown so far. A target that shows any of it has merely lagged. */
  shown: Reading[];
  how: string | null;
}

class Comparison {
  keys = 0;
  differences = 0;
  readonly listed: Difference[] = [];
  private readonly sides: readonly Side[];
  private readonly options: CompareOptions;
  private readonly allowances: Allowances;
  /** The keys of the current database that have differed so far, by their names. */
  private readonly suspects = new Map<string, Suspect>();
  /** For each side, true if it has the current database. */
  private hasDatabase: boolean[] = [];

  constructor(sides: readonly Side[], options: CompareOptions) {
    this.sides = sides;
    this.options = options;
    this.allowances = {
      hasFieldTtls: sides.every((side) => side.hasFieldTtls),
      packsFloats: sides.some((side) => !side.isGramme),
    };
  }

  async run(): Promise<void> {
    const databases = new Set((await Promise.all(this.sides.map((side) => side.databases()))).flat());
    for (const db of [...databases].sort((a, b) => a - b)) await this.compareDatabase(db);
    let found = this.options.match === undefined ? await compareDefinitions(this.sides) : [];
    for (const pause of [...PAUSES_MS, LONG_PAUSE_MS]) {
      if (found.length === 0 || (pause === LONG_PAUSE_MS && found.every(({ kind }) => kind !== 'index'))) break;
      await sleep(pause);
      found = await compareDefinitions(this.sides);
    }
    for (const difference of found) this.report(difference);
    for (const side of this.sides) await side.expectWhole();
  }

  private async compareDatabase(db: number): Promise<void> {
    const [source, target] = this.sides;
    this.hasDatabase = await Promise.all(this.sides.map((side) => side.select(db)));
    for await (const names of source.names(db, this.options.match)) await this.compareKeys(db, names);
    const exists = async (key: string) =>
      this.hasDatabase[0] && (await source.masterOf(key).server.call('EXISTS', key));
    for await (const names of target.names(db, this.options.match)) {
      const known = await Promise.all(names.map(exists));
      await this.compareKeys(
        db,
        names.filter((_, i) => !known[i]),
      );
    }
    await this.settle(db);
  }

  private async compareKeys(db: number, names: readonly string[]): Promise<void> {
    const sizeOf = (key: string, i: number) =>
      this.hasDatabase[i] ? this.sides[i].masterOf(key).reader.sizeOf(key) : 0;
    const suspectOf = async (key: string): Promise<Suspect> => ({
      key,
      sizes: await Promise.all([sizeOf(key, 0), sizeOf(key, 1)]),
      shown: [],
      how: null,
    });
    const batch = await Promise.all(names.map(suspectOf));
    await this.readAll(batch);
    this.keys += batch.length;
    if (this.suspects.size >= MAX_SUSPECTS) await this.settle(db);
  }

  /** Reads the keys from both sides. Those that differ become suspects, and the others cease to be. */
  private async readAll(list: readonly Suspect[]): Promise<void> {
    const bytesOf = ({ sizes }: Suspect) => Math.min(PAGE_BYTES, Math.max(sizes[0], sizes[1], MIN_KEY_BYTES));
    for (const batch of inBatches(list, bytesOf, BYTES_AT_ONCE))
      await Promise.all(batch.map((one) => this.readBoth(one)));
  }

  private async readBoth(suspect: Suspect): Promise<void> {
    const [source, target] = await Promise.all([this.read(suspect, 0), this.read(suspect, 1)]);
    if (source !== null) suspect.shown.push(source);
    if (target !== null && suspect.shown.some((shown) => this.howTheyDiffer(shown, target) === null)) {
      this.suspects.delete(suspect.key);
      return;
    }
    const before = suspect.shown.at(-2);
    const isSteady = source !== null && (before === undefined || this.howTheyDiffer(before, source) === null);
    suspect.how = isSteady && target !== null ? this.howTheyDiffer(source, target) : KEEPS_CHANGING;
    this.suspects.set(suspect.key, suspect);
  }

  /** Returns null if the key has changed its type or has gone while it was read. */
  private async read({ key, sizes }: Suspect, side: number): Promise<Reading | null> {
    if (!this.hasDatabase[side]) return MISSING;
    const { server, reader } = this.sides[side].masterOf(key);
    const [type, deadline] = await Promise.all([server.call('TYPE', key).then(String), reader.deadline(key)]);
    if (type === 'none' || deadline === null) return MISSING;
    try {
      const facts = await readFacts((...args) => server.call(...args), key, type, sizes[side], this.allowances);
      return { type, deadline, facts };
    } catch (error) {
      if (HAS_CHANGED.test((error as Error).message)) return null;
      throw new Error(`${keyName(key)} can't be read: ${(error as Error).message}`);
    }
  }

  private howTheyDiffer(a: Reading, b: Reading): string | null {
    if (a.type !== b.type)
      return a === MISSING
        ? ONLY_AT_TARGET
        : b === MISSING
          ? ONLY_AT_SOURCE
          : `is a ${a.type} at the source, and a ${b.type} at the target`;
    const parts = Object.keys(a.facts).filter((name) => a.facts[name] !== b.facts[name]);
    const isExact = this.sides.every((side) => side.masters.every(({ reader }) => reader.tellsDeadlines));
    if (Math.abs(a.deadline - b.deadline) > (isExact ? 0 : INEXACT_MS)) parts.push('its TTL');
    return parts.length === 0 ? null : `differs in ${parts.join(' and ')}`;
  }

  /** Reads the suspects again after each pause, and reports those that are left. */
  private async settle(db: number): Promise<void> {
    const { suspects } = this;
    const isLarge = ({ sizes }: Suspect) => sizes[0] >= LARGE_BYTES && sizes[1] > 0;
    for (const pause of [...PAUSES_MS, LONG_PAUSE_MS]) {
      const list = [...suspects.values()].filter((suspect) => pause !== LONG_PAUSE_MS || isLarge(suspect));
      if (list.length === 0) break;
      await sleep(pause);
      await this.readAll(list);
    }
    for (const { key, how } of suspects.values())
      this.report({ kind: 'key', db, name: key, how: how!, title: titleOf({ db, name: key }) });
    suspects.clear();
  }

  private report(difference: Difference): void {
    this.differences++;
    if (!this.options.json) printLine(`${difference.title} ${difference.how}`);
    else if (this.listed.length < MAX_LISTED) this.listed.push(difference);
  }
}

/** Resolves with the exit code, which is 0 only if nothing differs. */
export async function compare(from: string, to: string, options: CompareOptions): Promise<number> {
  const addresses = [from, to].map((url, i) => {
    const address = addressIn(url);
    if (address === null) throw noAddress(url);
    return { ...address, tls: i === 0 ? sourceTls(options) : options, named: address.host };
  });
  const began = performance.now();
  const sides = [new Side(), new Side()];
  try {
    for (const [i, side] of sides.entries()) await side.connect(await readableAt(addresses[i]));
    const match = options.match === undefined ? undefined : Buffer.from(options.match).latin1Slice();
    const comparison = new Comparison(sides, { ...options, match });
    {
      using _progress = showProgress(() => `${comparison.keys} keys, ${comparison.differences} differences so far`);
      await comparison.run();
    }
    const { keys, differences, listed } = comparison;
    const seconds = ((performance.now() - began) / 1000).toFixed(1);
    const list = listed.map(({ title: _, name, ...rest }) => ({ ...rest, name: textOf(name) }));
    if (options.json) sayJson({ keys, differences, seconds, list });
    else print({}, { keys, differences, seconds });
    return differences === 0 ? 0 : 1;
  } finally {
    for (const side of sides) side.close();
  }
}
