/**
 * What the siblings of a collection's item show together: the latest of them, plus every increment that it has not
 * seen.
 *
 * An item's payload is its value (`data`), the type's own number (`num`), and what is known of its increments (`aux`,
 * usually nothing): the *base* that was last set, and for each *run* the latest sum of one actor's increments, and the
 * sum that an overwrite saw of it. It is the latest sum and not the highest, because steps may be negative. While an
 * item has no siblings, its value is exactly what the last increment returned.
 *
 * A removal leaves no record, and a concurrent increment brings back every run that it has seen. So an actor that
 * counts anew gives its run the same name as before: the new sum is the latest, and takes the place of the removed one.
 *
 * The values of a sorted set are its scores. They are in `num`, and are added as doubles.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import { laterDot } from '../../causality/dot.ts';
import { addDecimals, subtractDecimals } from './decimals.ts';
import type { Entry } from './entry.ts';
import type { ShownItem } from './items.ts';
import { FIELD_DEADLINE, ZSET_ITEMS } from './kinds.ts';

interface Run {
  /** The time of the last increment, and the sum. */
  at: number;
  sum: string;
  /** The same when an overwrite saw it, or when the run began anew; 0 for never. */
  seenAt: number;
  seen: string;
}

interface Sums {
  /** The dot and value of the last plain write. */
  actor: number;
  hlc: number;
  base: string;
  /** By the actor's name and a stamp at or before the run's first increment. */
  runs: Map<string, Run>;
}

/** The writer of an increment. */
export interface Author {
  actor: number;
  /** The event's stamp. */
  hlc: number;
  /** Runs that began at or before this can't continue, because a crash may have lost their last steps. */
  since: number;
  /** What the writer has seen of the key. Left out if what is missing there may come back, as after an expiry. */
  context?: Context | undefined;
}

const STAMP_BYTES = 7;
const SCORED = ZSET_ITEMS.charCodeAt(0);
const scratch = new ByteWriter(256);

function isScored(field: string): boolean {
  return field.charCodeAt(0) === SCORED;
}

/** `own`: the base is the entry itself. */
function encodeSums(sums: Sums, own: boolean): string {
  const w = scratch;
  w.reset();
  w.u8(own ? 0 : 1);
  if (!own) {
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
  return w.latin1();
}

function decodeSums(e: Entry): Sums {
  const { actor, hlc } = e;
  const base = isScored(e.field) ? String(e.num) : e.data;
  const sums: Sums = { actor, hlc, base, runs: new Map() };
  if (e.aux === '') return sums;
  const r = ByteReader.latin1(e.aux);
  if (r.u8() === 1) {
    const name = r.rawStr(ACTOR_BYTES);
    sums.hlc = r.u53();
    sums.actor = sums.hlc === 0 ? 0 : actorNumber(name);
    sums.base = r.str();
  }
  for (let n = r.varint(); n > 0; n--) {
    const name = r.rawStr(ACTOR_BYTES + STAMP_BYTES);
    sums.runs.set(name, { at: r.u53(), sum: r.str(), seenAt: r.u53(), seen: r.str() });
  }
  return sums;
}

/** Combines what all siblings know. */
function mergeSiblings(head: Entry): Sums {
  const all = decodeSums(head);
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
      if (b.seenAt > a.seenAt) [a.seenAt, a.seen] = [b.seenAt, b.seen];
    }
  }
  return all;
}

/** What a field's entries show. */
export function shownOf(head: Entry): ShownItem {
  if (head.next === null) return head;
  let latest = head;
  let plain = true;
  for (let e: Entry | null = head; e !== null; e = e.next) {
    if (e.aux !== '') plain = false;
    if (laterDot(e.actor, e.hlc, latest.actor, latest.hlc)) latest = e;
  }
  const { field } = head;
  if (plain) return field.startsWith(FIELD_DEADLINE) ? latestDeadline(head) : latest;
  const { actor, hlc } = latest;
  const { base, runs } = mergeSiblings(head);
  // floats are rounded at each step, so all replicas add them in the same order
  const inOrder = [...runs].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, run]) => run);
  if (isScored(field)) {
    const score = inOrder.reduce((n, { sum, seen }) => n + (Number(sum) - Number(seen)), Number(base));
    return { field, data: '', num: Number.isNaN(score) ? latest.num : score, actor, hlc };
  }
  let data = base;
  // if the base is no number, increments are kept and not shown
  if (parseLongDouble(base) !== null)
    for (const run of inOrder) data = subtractDecimals(addDecimals(data, run.sum), run.seen);
  return { field, data, num: latest.num, actor, hlc };
}

/** If two sides have set a deadline for a field, the later one applies. */
function latestDeadline(head: Entry): Entry {
  let last = head;
  for (let e = head.next; e !== null; e = e.next)
    if (e.num > last.num || (e.num === last.num && laterDot(e.actor, e.hlc, last.actor, last.hlc))) last = e;
  return last;
}

/** Do these entries include an increment? */
export function hasIncrement(head: Entry, actor: number, hlc: number): boolean {
  const me = actorName(actor);
  for (const [name, run] of mergeSiblings(head).runs)
    if (name.startsWith(me) && startOf(name) <= hlc && hlc <= run.at && run.seenAt < hlc) return true;
  return false;
}

/** What an item shows without an increment, and the increment that leads back to it. */
export function withoutIncrement(
  { field, data, num }: ShownItem,
  by: string,
): { delta: string; data: string; num: number } {
  if (isScored(field)) return { delta: String(-Number(by)), data, num: num - Number(by) };
  const delta = subtractDecimals('0', by);
  return { delta, data: parseLongDouble(data) === null ? data : subtractDecimals(data, by), num };
}

/** No increment of the run lies before this stamp. */
function startOf(name: string): number {
  return ByteReader.latin1(name.slice(ACTOR_BYTES)).u53();
}

/** What one entry must record to stand for these, under another dot. */
export function auxOfAll(head: Entry): string {
  return encodeSums(mergeSiblings(head), false);
}

/** What a plain write over these entries must record: the increments that it has seen. */
export function auxOfWrite(head: Entry | null): string {
  let plain = true;
  for (let e = head; e !== null; e = e.next) if (e.aux !== '') plain = false;
  if (head === null || plain) return '';
  const sums = mergeSiblings(head);
  for (const run of sums.runs.values()) [run.seenAt, run.seen] = [run.at, run.sum];
  return encodeSums(sums, true);
}

/**
 * The first stamp of the writer's present chain for the key. It has seen all of its own steps from there on, so if the
 * item lacks them, they were removed. Steps before a gap may only be missing, and keep a run of their own.
 */
function firstOfChain({ actor, hlc, since, context }: Author): number {
  const last = context?.actors.lastIndexOf(actor) ?? -1;
  return last < 0 || context!.tos[last] <= since ? hlc : Math.max(context!.froms[last], since) + 1;
}

/** What an increment of a field must record. */
export function auxOfIncrement(field: string, head: Entry | null, delta: string, by: Author): string {
  const sums: Sums = head === null ? { actor: 0, hlc: 0, base: '0', runs: new Map() } : mergeSiblings(head);
  const me = actorName(by.actor);
  let name = '';
  for (const run of sums.runs.keys()) if (run.startsWith(me) && startOf(run) > by.since) name = run;
  if (name === '') {
    scratch.reset();
    scratch.u53(firstOfChain(by));
    name = me + scratch.latin1();
  }
  // what an overwrite saw of a removed run says nothing about the new one
  const run = sums.runs.get(name) ?? { at: 0, sum: '0', seenAt: startOf(name) < by.hlc ? by.hlc - 1 : 0, seen: '0' };
  const sum = isScored(field) ? String(Number(run.sum) + Number(delta)) : addDecimals(run.sum, delta);
  sums.runs.set(name, { ...run, at: by.hlc, sum });
  return encodeSums(sums, false);
}
