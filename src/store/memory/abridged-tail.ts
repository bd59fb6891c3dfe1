/**
 * A short form for the *tail* of a packed string, which is its causal context and its entries (`packed-context`,
 * `packed-entries`).
 *
 * In a cluster, `EXPIRE` and `GETEX` add an entry to a string, so a cache with sliding expiry times has a tail of about
 * 100 bytes on every key. If one actor has written the value and then the expiry time, nearly all of that tail follows
 * from the record's header, value and expiry time. The *abridged* tail keeps only the rest: the timestamp of the value,
 * and the expiry time with which the value was set. Readers get the full tail back, byte for byte.
 */
import { ByteWriter, compareBytes, f64At, u53At } from '../../base/bytes.ts';
import { actorAt, actorName } from '../../causality/actors.ts';
import { beginPayload, HLC_BYTES } from '../../crdt/core/entry.ts';
import { DEADLINE, REGISTER } from '../../crdt/core/kinds.ts';
import { ENCODING_AT, LatestInterval, packedContextBytes, packInterval } from './packed-context.ts';
import {
  beginEntries,
  DEADLINE_CODE,
  finishEntries,
  HAS_THE_VALUE,
  MAX_VALUE_BYTES,
  PackedEntries,
  REGISTER_CODE,
  writeDigits,
} from './packed-entries.ts';

export const ABRIDGED_TAIL_BYTES = HLC_BYTES + 8;

/** The only interval (from, to] of the context of a string with an abridged tail. The record's header holds it. */
export interface Interval {
  actor: number;
  from: number;
  to: number;
}

/** The content of the abridged tail that is being read or written: the timestamp and expiry time of the `SET`. */
const first = { timestamp: 0, deadline: 0 };
const entries = new PackedEntries();
const latest = new LatestInterval();
const found: Interval = { actor: 0, from: 0, to: 0 };
const restored = new ByteWriter();

/** Writes the full tail of a string whose value is buf[start, end), and whose abridged tail follows the value. */
export function restoreTail(
  w: ByteWriter,
  interval: Interval,
  deadline: number,
  buf: Buffer,
  start: number,
  end: number,
): void {
  first.timestamp = u53At(buf, end);
  first.deadline = f64At(buf, end + HLC_BYTES);
  writeTail(w, interval, deadline, buf, start, end);
}

function writeTail(
  w: ByteWriter,
  { actor, from, to }: Interval,
  deadline: number,
  buf: Buffer,
  start: number,
  end: number,
): void {
  const name = actorName(actor);
  const omitsValue = end - start > MAX_VALUE_BYTES;
  packInterval(w, actor, from, to);
  const at = beginEntries(w);

  w.str(REGISTER);
  w.rawStr(name);
  w.u53(first.timestamp);
  beginPayload(w, first.deadline, false);
  w.varint(omitsValue ? 0 : end - start);
  if (!omitsValue) w.copy(buf, start, end);

  w.str(DEADLINE);
  w.rawStr(name);
  w.u53(to);
  beginPayload(w, deadline, true);
  const note = w.pos;
  w.u8(0);
  w.rawStr(name);
  writeDigits(w, first.timestamp, 36);
  w.buf[note] = w.pos - note - 1;
  w.varint(0);
  finishEntries(w, at, omitsValue ? 1 + HAS_THE_VALUE : 1);
}

/**
 * Abridges the tail in `w`, which holds a string's value of `valueBytes` bytes, its context and its entries. Returns the
 * interval for the record's header, which is valid until the next call. Returns null, and leaves the bytes as they are,
 * if `restoreTail` would not restore them.
 */
export function abridgeTail(w: ByteWriter, valueBytes: number, deadline: number): Interval | null {
  if (w.buf[valueBytes + ENCODING_AT] !== 1) return null;
  entries.read(w.buf, valueBytes + packedContextBytes(w.buf, valueBytes));
  if (entries.count !== 2 || entries.kind(0) !== REGISTER_CODE || entries.kind(1) !== DEADLINE_CODE) return null;
  found.actor = actorAt(w.buf, entries.dotAt(0));
  if (!latest.find(w.buf, valueBytes, found.actor)) return null;
  found.from = latest.from;
  found.to = latest.to;
  first.timestamp = entries.hlc(0);
  first.deadline = entries.num(0);
  restored.reset();
  writeTail(restored, found, deadline, w.buf, 0, valueBytes);
  if (compareBytes(restored.buf, 0, restored.pos, w.buf, valueBytes, w.pos) !== 0) return null;
  w.pos = valueBytes;
  w.u53(first.timestamp);
  w.f64(first.deadline);
  return found;
}
