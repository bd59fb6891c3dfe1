/**
 * The counter CRDT for the items of collections, as used by `HINCRBY` and `ZINCRBY` (docs/internals/CAUSALITY.md,
 * *Counters*). It merges an item's siblings into one value: the latest value that was set, then `ZADD GT` and `LT` in
 * timestamp order, then every increment that no *reset* (overwrite or removal) has seen.
 *
 * A *run* is a series of increments by one actor (writer), stored as their sum. A *record* is the sum of a run that a
 * reset saw, and is subtracted from the run. An entry has its value in `data`, a type-specific number in `num`, and its
 * runs and records in `aux`, which is usually empty. There are four sorts of entries:
 *
 * - A *base* is a value that was set, with the records of that reset.
 * - A *records-only* entry is left by a removal. Clients do not see an item that has nothing else (`ITEM_RECORDS`).
 * - A *step* holds the sum of one run, which is the item's value if the step has no siblings. A step with siblings also
 *   keeps the result that its command returned. That result is the value while the siblings stay the same, because
 *   floats are rounded after each increment.
 * - A *result* entry copies the base and all runs. It is written for the counts of streams. The files of releases
 *   before 0.7.0 may have it for other items too.
 *
 * In a sorted set the values are scores, which are stored in `num` and added as doubles.
 *
 * A JSON document adds by the rules of JSON numbers. It has two weaker bases, which lose to any value that was set. The
 * weakest is the number in the document's text. Above it ranks the marker of a removed member, which counts as 0
 * (`crdt/documents/layout`).
 */

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { hash32 } from '../../base/hash.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import { laterDot } from '../../causality/dot.ts';
import { addNumbers, isNumber, subtractNumbers, within64Bits } from '../../json/numbers.ts';
import { addDecimals, subtractDecimals } from './decimals.ts';
import { compareWrites, Entry } from './entry.ts';
import type { Addition } from './event.ts';
import type { Item, ShownItem } from './items.ts';
import { DOCUMENT_ITEMS, FIELD_DEADLINE, FOUND, SIBLING_RULES, ZSET_ITEMS } from './kinds.ts';

interface Run {
  /** `at` is the timestamp of the run's last increment, and `sum` is the run's total at that time. */
  at: number;
  sum: string;
  /**
   * `seenAt` and `seen` are the timestamp and total of the run when an overwrite last saw it, or when the run
   * restarted. `seenAt` is 0 if neither has happened.
   */
  seenAt: number;
  seen: string;
  /** The timestamp of the overwrite or removal that recorded `seen`. */
  born: number;
}

interface Sums {
  /** `actor` and `hlc` are the dot of the last write that set the value, and `base` is that value. */
  actor: number;
  hlc: number;
  base: string;
  /** The runs of increments, by name. A name is the actor plus a timestamp at or before the run's first increment. */
  runs: Map<string, Run>;
  /**
   * Present if the entry is a step (the sum of one run). It holds the run's name, the fingerprint of the entry's
   * siblings (`basisOf`), and the result that the command returned.
   */
  step: { run: string; basis: string; result: string } | undefined;
}

/** The writer of an increment. */
export interface Author {
  actor: number;
  /** The timestamp of the write. */
  hlc: number;
  /** Runs that began at or before this timestamp must not continue, because a crash may have lost their last steps. */
  since: number;
  /** The writer's causal context of the key. */
  context?: Context | undefined;
}

/**
 * The first byte of `aux`. `OWN_BASE` means that the entry's own value is the base value. `GIVEN_BASE` means that the
 * base value, if any, follows in `aux`. `ONLY_RECORDS` means that the entry has no value, only counter records.
 */
const OWN_BASE = 0;
const GIVEN_BASE = 1;
export const ONLY_RECORDS = 2;

/** The `data` of a sorted set's entry that `ZADD GT` (`RAISES`) or `ZADD LT` (`LOWERS`) has written. */
export const RAISES = '>';
export const LOWERS = '<';

const TIMESTAMP_BYTES = 7;
const SCORED = ZSET_ITEMS.charCodeAt(0);
const scratch = ByteWriter.scratch(256);

function isScored(field: string): boolean {
  return field.charCodeAt(0) === SCORED;
}

/** Returns a score as text. Unlike `String`, it keeps the sign of -0, which clients see in replies. */
function scoreText(score: number): string {
  return Object.is(score, -0) ? '-0' : String(score);
}

const DECIMALS = {
  add: addDecimals,
  subtract: subtractDecimals,
  isNumber: (text: string) => parseLongDouble(text) !== null,
};
const JSON_NUMBERS = { add: addNumbers, subtract: subtractNumbers, isNumber };

const isInDocument = (field: string) => field.startsWith(DOCUMENT_ITEMS);
const numbersOf = (field: string) => (isInDocument(field) ? JSON_NUMBERS : DECIMALS);
const isDeletionMarker = ({ field, data }: Entry) => data === '' && isInDocument(field);

/**
 * Artificial timestamps for the number in a JSON document's text and for the marker of a removed member. They are so
 * low that any real write wins over both.
 */
const TEXT_TIMESTAMP = 1;
const MARKER_TIMESTAMP = 2;

/** Returns a field's entries, preceded by an artificial base entry for the number in the JSON document's text. */
export function withTextBase(field: string, number: string, head: Entry | null): Entry {
  const base = new Entry(field, 0, TEXT_TIMESTAMP, number);
  base.next = head;
  return base;
}

/** Returns true if none of the siblings carries increments or records of increments. */
export function hasOnlyPlainEntries(head: Entry | null): boolean {
  for (let e = head; e !== null; e = e.next) if (e.aux !== '') return false;
  return true;
}

export function isOnlyRecords({ aux }: { aux: string }): boolean {
  return aux.charCodeAt(0) === ONLY_RECORDS;
}

function isBound({ field, data }: Entry): boolean {
  return data !== '' && isScored(field);
}

/** Returns counter data that has no base value, and only these runs. */
function noSums(runs = new Map<string, Run>()): Sums {
  return { actor: 0, hlc: 0, base: '0', runs, step: undefined };
}

/** Encodes the counter data as an entry's `aux`. The parts that the entries of 0.4.0 lack come last. */
function encodeSums(sums: Sums, form: number): string {
  const w = scratch;
  w.reset();
  w.u8(form);
  if (form === GIVEN_BASE) {
    w.rawStr(sums.hlc === 0 ? '\0'.repeat(ACTOR_BYTES) : actorName(sums.actor));
    w.u53(sums.hlc);
    w.str(sums.base);
  }
  w.varint(sums.runs.size);
  for (const [name, run] of sums.runs) {
    w.rawStr(name);
    w.u53(run.at);
    w.str(run.sum);
    w.u53(run.seenAt);
    w.str(run.seen);
  }
  for (const { born } of sums.runs.values()) w.varint(born);
  if (sums.step !== undefined) {
    w.varint([...sums.runs.keys()].indexOf(sums.step.run));
    w.str(sums.step.basis);
    w.str(sums.step.result);
  }
  return w.latin1();
}

function decodeSums(e: Entry): Sums {
  const { actor, hlc } = e;
  const base = isScored(e.field) ? scoreText(e.num) : e.data;
  const sums: Sums = isOnlyRecords(e) || isBound(e) ? noSums() : { actor, hlc, base, runs: new Map(), step: undefined };
  if (isDeletionMarker(e) && !isOnlyRecords(e)) sums.hlc = MARKER_TIMESTAMP;
  if (e.aux === '') return sums;
  const r = ByteReader.latin1(e.aux);
  if (r.u8() === GIVEN_BASE) {
    const name = r.rawStr(ACTOR_BYTES);
    sums.hlc = r.u53();
    sums.actor = sums.hlc === 0 ? 0 : actorNumber(name);
    sums.base = r.str();
  }
  for (let n = r.varint(); n > 0; n--) {
    const name = r.rawStr(ACTOR_BYTES + TIMESTAMP_BYTES);
    sums.runs.set(name, { at: r.u53(), sum: r.str(), seenAt: r.u53(), seen: r.str(), born: hlc });
  }
  if (!r.done) for (const run of sums.runs.values()) run.born = r.varint();
  if (!r.done) sums.step = { run: [...sums.runs.keys()][r.varint()], basis: r.str(), result: r.str() };
  return sums;
}

/** Merges the counter data of all siblings: the latest base value, and the latest sum and record of each run. */
function mergeSiblings(head: Entry): Sums {
  const all = decodeSums(head);
  all.step = undefined;
  for (let e = head.next; e !== null; e = e.next) {
    const one = decodeSums(e);
    if (laterDot(one.actor, one.hlc, all.actor, all.hlc)) {
      all.actor = one.actor;
      all.hlc = one.hlc;
      all.base = one.base;
    }
    for (const [name, b] of one.runs) {
      const a = all.runs.get(name);
      if (a === undefined) {
        all.runs.set(name, b);
        continue;
      }
      if (b.at > a.at) [a.at, a.sum] = [b.at, b.sum];
      if (b.seenAt > a.seenAt) [a.seenAt, a.seen, a.born] = [b.seenAt, b.seen, b.born];
    }
  }
  return all;
}

/** Merges a field's siblings, given as a linked list, into the one item that clients see. */
export function shownOf(head: Entry): ShownItem {
  if (head.next === null) return head;
  const { field } = head;
  const own = SIBLING_RULES.get(field.charAt(0))?.(head) ?? null;
  if (own !== null) return own;
  const all = listOf(head);
  const latest =
    all
      .filter((e) => !isOnlyRecords(e) && !isDeletionMarker(e))
      .sort(compareWrites)
      .at(-1) ?? head;
  if (all.every((e) => e.aux === '' && !isBound(e)))
    return field.startsWith(FIELD_DEADLINE) ? latestDeadline(head) : latest;
  const { actor, hlc } = latest;
  const { step } = decodeSums(latest);
  const value = step?.basis === basisOf(all.filter((e) => e !== latest)) ? step.result : sumOf(head, all);
  if (!isScored(field)) return { field, data: value, num: latest.num, actor, hlc };
  return { field, data: '', num: Number.isNaN(Number(value)) ? latest.num : Number(value), actor, hlc };
}

export function listOf(head: Entry | null): Entry[] {
  const all: Entry[] = [];
  for (let e = head; e !== null; e = e.next) all.push(e);
  return all;
}

/** Returns a fingerprint of a set of entries, computed from their dots and independent of their order. */
function basisOf(entries: readonly Entry[]): string {
  if (entries.length === 0) return '';
  const dots = entries.map(({ actor, hlc }) => hlc + actorName(actor));
  return hash32(dots.sort().join()).toString(36);
}

function sumOf(head: Entry, all: readonly Entry[]): string {
  const { hlc, base, runs } = mergeSiblings(head);
  // Floats are rounded after each addition, so all replicas must add the runs in the same order.
  const inOrder = [...runs].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, run]) => run);
  const counting = inOrder.filter(({ at, seenAt }) => at > seenAt);
  if (isScored(head.field)) {
    let score = hlc === 0 ? null : Number(base);
    for (const { data, num } of all.filter(isBound).sort(compareWrites))
      score = (data === RAISES ? Math.max : Math.min)(score ?? num, num);
    // The neutral element of addition is -0, because 0 + -0 is 0.
    score ??= counting.length === 0 ? 0 : -0;
    return scoreText(counting.reduce((n, { sum, seen }) => n + (Number(sum) - Number(seen)), score));
  }
  const { add, subtract, isNumber } = numbersOf(head.field);
  const isMarked = hlc === MARKER_TIMESTAMP;
  // If the base value is not a number, the increments stay in the state, but clients see only the base value.
  if (isMarked ? counting.length === 0 : !isNumber(base)) return base;
  if (!isInDocument(head.field)) return counting.reduce((n, { sum, seen }) => subtract(add(n, sum), seen), base);
  return within64Bits(counting.reduce((n, { sum, seen }) => add(n, subtract(sum, seen)), isMarked ? '0' : base));
}

/**
 * Picks the winner among concurrent expiry times of a hash field. A time that was set explicitly wins over a time that
 * was only carried along (`FOUND`). Otherwise the later time wins.
 */
function latestDeadline(head: Entry): Entry {
  let last = head;
  for (let e = head.next; e !== null; e = e.next) {
    const order = Number(last.data === FOUND) - Number(e.data === FOUND) || e.num - last.num;
    if (order > 0 || (order === 0 && laterDot(e.actor, e.hlc, last.actor, last.hlc))) last = e;
  }
  return last;
}

/** Returns true if the siblings include the increment with this dot, and no overwrite has cancelled it. */
export function hasIncrement(head: Entry, actor: number, hlc: number): boolean {
  const me = actorName(actor);
  for (const [name, run] of mergeSiblings(head).runs)
    if (name.startsWith(me) && startOf(name) <= hlc && hlc <= run.at && run.seenAt < hlc) return true;
  return false;
}

/**
 * Computes the undo of an increment of `by`. Returns the opposite increment, and the item's value after applying it.
 */
export function withoutIncrement(
  { field, data, num }: ShownItem,
  by: string,
): { delta: string; data: string; num: number } {
  if (isScored(field)) return { delta: String(-Number(by)), data, num: num - Number(by) };
  const { subtract, isNumber } = numbersOf(field);
  return { delta: subtract('0', by), data: isNumber(data) ? subtract(data, by) : data, num };
}

/** Returns the start timestamp in a run's name. No increment of the run is older. */
function startOf(name: string): number {
  let start = 0;
  for (let i = ACTOR_BYTES + TIMESTAMP_BYTES - 1; i >= ACTOR_BYTES; i--) start = start * 256 + name.charCodeAt(i);
  return start;
}

/**
 * Returns the `aux` for a write that sets an item's value, when increments are written as results and not as steps. The
 * `aux` records every increment in the replaced entries as seen, which cancels those increments.
 */
export function auxOfWrite(head: Entry | null): string {
  if (head === null || hasOnlyPlainEntries(head)) return '';
  const sums = mergeSiblings(head);
  for (const run of sums.runs.values()) [run.seenAt, run.seen] = [run.at, run.sum];
  return encodeSums(sums, OWN_BASE);
}

/** A writer that resets or increments an item. */
export interface Writer extends Author {
  context: Context;
  /** Runs that began at or before this timestamp are not continued. The next increment starts a new run. */
  runsSince: number;
  /**
   * Returns true if all replicas have had the write with this timestamp for so long that its records can be dropped.
   */
  isOld(timestamp: number): boolean;
}

/**
 * Returns the records that an overwrite or removal of these entries must keep, to cancel the increments that it saw.
 * Runs that have ended need no record, and old records are dropped.
 */
function recordsOf(head: Entry | null, { actor, hlc, since, context, isOld }: Writer): Map<string, Run> {
  const records = new Map<string, Run>();
  if (head === null || hasOnlyPlainEntries(head)) return records;
  const { runs } = mergeSiblings(head);
  const me = actorName(actor);
  for (const [name, run] of runs) {
    const isLive = run.at > run.seenAt;
    const hasEnded = name.startsWith(me) ? startOf(name) > since : hasSuccessor(name, run, runs, context);
    if (hasEnded || (!isLive && isOld(run.born))) continue;
    records.set(name, isLive ? { ...run, seenAt: run.at, seen: run.sum, born: hlc } : run);
  }
  return records;
}

/**
 * Returns true if the run's actor has begun a later run, and the context has no gap between the two runs. An actor adds
 * to one run at a time, so the context then covers every increment of this run.
 */
function hasSuccessor(name: string, { at }: Run, runs: Map<string, Run>, { actors, froms, tos }: Context): boolean {
  const owner = name.slice(0, ACTOR_BYTES);
  const i = actors.findIndex((actor, k) => actorName(actor) === owner && froms[k] < at && at <= tos[k]);
  return i >= 0 && [...runs.keys()].some((x) => x.startsWith(owner) && startOf(x) > at && startOf(x) <= tos[i]);
}

/** Returns the `aux` for a value that overwrites these entries: the records that cancel the increments it has seen. */
export function auxOfReset(head: Entry | null, by: Writer): string {
  const runs = recordsOf(head, by);
  return runs.size === 0 ? '' : encodeSums(noSums(runs), OWN_BASE);
}

/** Returns the records-only entry that a removal leaves to cancel the increments it saw, or null if none is needed. */
export function recordsOfRemoval(head: Entry | null, by: Writer): Addition | null {
  const runs = recordsOf(head, by);
  if (runs.size === 0) return null;
  return { field: head!.field, data: '', num: 0, aux: encodeSums(noSums(runs), ONLY_RECORDS) };
}

/** Returns the entry that holds the sum of the writer's current run, or null if the writer must begin a new run. */
export function ownStep(head: Entry | null, by: Writer): Entry | null {
  return decodeOwnStep(head, by)?.entry ?? null;
}

function decodeOwnStep(head: Entry | null, { actor, runsSince }: Writer): { entry: Entry; sums: Sums } | null {
  for (let entry = head; entry !== null; entry = entry.next) {
    if (entry.actor !== actor) continue;
    const sums = decodeSums(entry);
    const run = sums.step?.run;
    if (run?.startsWith(actorName(actor)) && startOf(run) > runsSince) return { entry, sums };
  }
  return null;
}

/**
 * Builds the entry (the step) for an increment by `delta`, and lists the entries that it replaces. Normally it replaces
 * only the previous step of the writer's run.
 * @param result The item as clients see it after the increment.
 * @param isAnew True if the existing entries have expired. The increment then replaces all of them.
 */
export function stepOf(
  result: Item,
  head: Entry | null,
  delta: string,
  by: Writer,
  isAnew: boolean,
): { step: Addition; replaces: Entry[] } {
  const { field } = result;
  const found = isAnew ? null : decodeOwnStep(head, by);
  const own = found?.entry ?? null;
  const sums = found === null ? noSums(recordsOf(isAnew ? head : null, by)) : found.sums;
  const others = isAnew ? [] : listOf(head).filter((e) => e !== own);
  const shown = isScored(field) ? scoreText(result.num) : result.data;
  const name = sums.step?.run ?? runName(by.actor, by.hlc);
  const before = sums.runs.get(name)?.sum ?? '0';
  const isAlone = others.length === 0 && sums.runs.size <= (own === null ? 0 : 1);
  const sum = isAlone
    ? shown
    : isScored(field)
      ? String(Number(before) + Number(delta))
      : numbersOf(field).add(before, delta);
  for (const [other, { born }] of sums.runs) if (other !== name && by.isOld(born)) sums.runs.delete(other);
  sums.runs.set(name, { at: by.hlc, sum, seenAt: 0, seen: '0', born: 0 });
  sums.step = { run: name, basis: basisOf(others), result: others.length === 0 ? '' : shown };
  const value =
    others.length === 0 ? result : isScored(field) ? { data: '', num: Number(sum) } : { ...result, data: sum };
  const step = { field, data: value.data, num: value.num, aux: encodeSums(sums, GIVEN_BASE) };
  return { step, replaces: isAnew ? listOf(head) : own === null ? [] : [own] };
}

/**
 * Builds the first step of a new run with the given sum, in the same field as the given entry. No command has returned
 * this sum, so the step stores no result (`store/write/flush-survivors`).
 */
export function stepBeside({ field, num }: Entry, sum: string, { actor, hlc }: Author): Addition {
  const run = runName(actor, hlc);
  const runs = new Map([[run, { at: hlc, sum, seenAt: 0, seen: '0', born: 0 }]]);
  const aux = encodeSums({ ...noSums(runs), step: { run, basis: '-', result: '' } }, GIVEN_BASE);
  return isScored(field) ? { field, data: '', num: Number(sum), aux } : { field, data: sum, num, aux };
}

/** Returns the actor's steps among an item's entries, each with the part of its sum that no reset has cancelled. */
export function liveRunsOf(head: Entry, actor: number): { entry: Entry; start: number; at: number; sum: string }[] {
  const { runs } = mergeSiblings(head);
  return listOf(head).flatMap((entry) => {
    const name = decodeSums(entry).step?.run;
    if (!name?.startsWith(actorName(actor))) return [];
    const { at, sum, seen } = runs.get(name)!;
    const added = isScored(entry.field)
      ? String(Number(sum) - Number(seen))
      : numbersOf(entry.field).subtract(sum, seen);
    return [{ entry, start: startOf(name), at, sum: added }];
  });
}

/** Returns the timestamp at which the entry's run of increments began, or `hlc` if the entry is not a step. */
export function firstTimestampOf(field: string, hlc: number, aux: string): number {
  if (aux.charCodeAt(0) !== GIVEN_BASE) return hlc;
  const { step } = decodeSums(new Entry(field, 0, hlc, '', 0, aux));
  return step === undefined ? hlc : startOf(step.run);
}

function runName(actor: number, start: number): string {
  scratch.reset();
  scratch.u53(start);
  return actorName(actor) + scratch.latin1();
}

/**
 * Returns the first timestamp of the writer's current gapless sequence of writes to the key. The writer has seen all of
 * its own increments from then on, so any that the item lacks were removed. Increments before a gap may merely be
 * missing on this replica, so they keep a separate run.
 */
function firstOfChain({ actor, hlc, since, context }: Author): number {
  const last = context?.actors.lastIndexOf(actor) ?? -1;
  return last < 0 || context!.tos[last] <= since ? hlc : Math.max(context!.froms[last], since) + 1;
}

/** Returns the `aux` for an increment that is written as a result entry: the base and all runs, with `delta` added. */
export function auxOfIncrement(field: string, head: Entry | null, delta: string, by: Author): string {
  const sums: Sums = head === null ? noSums() : mergeSiblings(head);
  const me = actorName(by.actor);
  let name = '';
  for (const run of sums.runs.keys()) if (run.startsWith(me) && startOf(run) > by.since) name = run;
  if (name === '') name = runName(by.actor, firstOfChain(by));
  // A new run may reuse the name of a removed run. The new `seenAt` supersedes any record of the removed run.
  const run = sums.runs.get(name) ?? {
    at: 0,
    sum: '0',
    seenAt: startOf(name) < by.hlc ? by.hlc - 1 : 0,
    seen: '0',
    born: by.hlc,
  };
  const sum = isScored(field) ? String(Number(run.sum) + Number(delta)) : numbersOf(field).add(run.sum, delta);
  sums.runs.set(name, { ...run, at: by.hlc, sum });
  return encodeSums(sums, GIVEN_BASE);
}
