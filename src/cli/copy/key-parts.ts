/**
 * Splits a key that is too large for one command into a small value for `RESTORE` and commands that add the rest.
 * `target-writer` sends these parts. The parts are generated one at a time, so a large key is never decoded as a whole.
 */

import { ByteReader, type ByteWriter, encode, TruncatedError } from '../../base/bytes.ts';
import { formatDouble } from '../../base/double.ts';
import { decodeParts, FIRST_ID, idIn, idText, type StreamId } from '../../crdt/collections/stream.ts';
import { HASH, LIST, SET, ZSET } from '../../crdt/core/kinds.ts';
import { type Element, type Elements, readElements } from '../../rdb/elements.ts';
import { readLength, readString, skipString, writeLength, writeString } from '../../rdb/encoding.ts';
import { OF_MODULE } from '../../rdb/modules.ts';
import { streamEntries } from '../../rdb/stream-nodes.ts';
import { EMPTY_STREAM, readStreamEnd, readTrailer, withReleased, writeStreamEnd } from '../../rdb/streams.ts';
import { kindOf, RDB, STREAMS } from '../../rdb/values.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';
import { partsOfModuleValue } from './module-parts.ts';
import type { KeyParts, PartRules } from './part-rules.ts';
import { groupChanges, setPosition } from './stream-groups.ts';
import { inBatches, WORD_BYTES } from './target-limits.ts';

const TYPES: Readonly<Record<number, { kind: number; add: string }>> = {
  [LIST]: { kind: RDB.list, add: 'RPUSH' },
  [SET]: { kind: RDB.set, add: 'SADD' },
  [ZSET]: { kind: RDB.zset, add: 'ZADD' },
  [HASH]: { kind: RDB.hash, add: 'HSET' },
};

/**
 * Splits a dumped value into parts. Returns null for a hash whose fields have all expired. A damaged value throws
 * `TruncatedError`, either here or while the commands are generated.
 */
export function partsOfValue(value: Buffer, version: number, rules: PartRules): KeyParts | null {
  const r = new ByteReader(value, 1);
  const kind = kindOf(value[0], version);
  if (kind === RDB.string) return partsOfString(readString(r), rules);
  if (kind === OF_MODULE) return partsOfModuleValue(value, rules);
  if (STREAMS.includes(kind)) return partsOfStream(value, STREAMS.indexOf(kind), rules);
  return partsOfElements(readElements(r, kind), rules);
}

export function partsOfString(text: string, { key, partBytes }: PartRules): KeyParts {
  function* commands() {
    for (let at = 0; at < text.length; at += partBytes) yield ['APPEND', key, text.slice(at, at + partBytes)];
  }
  return { seed: Buffer.of(RDB.string, 0), commands: commands(), length: text.length };
}

/** Splits the elements of a collection into parts. Returns null if all elements have expired. */
export function partsOfElements({ type, all }: Elements, rules: PartRules): KeyParts | null {
  const rest = unexpired(all, rules);
  const next = rest.next();
  if (next.done) return null;
  const first = next.value;
  const seed = encode((w) => {
    w.u8(TYPES[type].kind);
    writeLength(w, 1);
    writeElement(w, first);
  });
  function* commands() {
    const bytesOf = ({ name, value = '' }: Element) => name.length + value.length + 2 * WORD_BYTES;
    for (const batch of inBatches(rest, bytesOf, rules.partBytes)) yield* addAll(type, rules.key, batch);
    yield* expireFields(rules.key, [first]);
  }
  return { seed, commands: commands() };
}

/** Writes an element in the plain (not packed) form of Redis's format. */
export function writeElement(w: ByteWriter, { name, value, score }: Element): void {
  writeString(w, name);
  if (value !== undefined) writeString(w, value);
  if (score !== undefined) w.f64(score);
}

function* unexpired(all: Iterable<Element>, { fieldDeadline }: PartRules): Generator<Element> {
  for (const element of all) {
    if (!element.deadline) yield element;
    else {
      const deadline = fieldDeadline(element.deadline);
      if (deadline === 0 || deadline > Date.now()) yield { ...element, deadline };
    }
  }
}

function* addAll(type: number, key: string, batch: readonly Element[]): Generator<string[]> {
  const wordsOf = ({ name, value, score }: Element) =>
    score !== undefined ? [formatDouble(score), name] : value !== undefined ? [name, value] : [name];
  yield [TYPES[type].add, key, ...batch.flatMap(wordsOf)];
  yield* expireFields(key, batch);
}

function* expireFields(key: string, batch: readonly Element[]): Generator<string[]> {
  const timed = batch.filter(({ deadline }) => deadline);
  for (const [at, fields] of Map.groupBy(timed, ({ deadline }) => deadline))
    yield ['HPEXPIREAT', key, String(at), 'FIELDS', String(fields.length), ...fields.map(({ name }) => name)];
}

/** Returns a key without a stream's trailer (`rdb/streams.ts`), which only one whole `RESTORE` at Gramme passes on. */
export function withoutTrailer(key: SnapshotKey): SnapshotKey {
  if (key.value === null || !STREAMS.includes(kindOf(key.value[0], key.version))) return key;
  const r = new ByteReader(key.value, 1);
  for (let n = 2 * readLength(r); n > 0; n--) skipString(r);
  const { groups } = readStreamEnd(r, STREAMS.indexOf(key.value[0]));
  const value = key.value.subarray(0, r.pos);
  const rewound = readTrailer(r, groups, String).flatMap(({ name, late }) => (late.length > 0 ? [name] : []));
  return rewound.length === 0 ? key : { ...key, value, rewound };
}

/**
 * Splits a stream into parts. `XCLAIM` can only make an existing entry pending, so a pending entry that was deleted is
 * added without its content, and then deleted again.
 */
function partsOfStream(value: Buffer, edition: number, { key, hasLatestStreams }: PartRules): KeyParts {
  const behind = new ByteReader(value, 1);
  for (let n = 2 * readLength(behind); n > 0; n--) skipString(behind);
  const { length, last, deleted, added, groups, producers } = readStreamEnd(behind, edition);
  const pending = groups.flatMap(withReleased).flatMap((one) => one.pending.map(({ id }) => id));
  function* commands() {
    const wanted = [...new Set(pending)].sort().reverse();
    const standIns: StreamId[] = [];
    function* standInsUpTo(limit: StreamId | null) {
      while (wanted.length > 0 && (limit === null || wanted.at(-1)! <= limit)) {
        const id = wanted.pop()!;
        if (id === limit) return;
        standIns.push(id);
        yield ['XADD', key, idText(id), '', ''];
      }
    }
    let first: StreamId | null = null;
    let count = 0;
    for (const { field, data } of streamEntries(new ByteReader(value, 1))) {
      first ??= idIn(field);
      count++;
      yield* standInsUpTo(idIn(field));
      yield ['XADD', key, idText(idIn(field)), ...decodeParts(data)];
    }
    if (count !== length) throw new TruncatedError();
    yield* standInsUpTo(null);
    const uncounted = groups.map((group) => ({ ...group, read: null }));
    yield* groupChanges(key, [], uncounted, hasLatestStreams);
    // Unlike `XDEL`, trimming does not change the stream's highest deleted id.
    if (standIns.length > 0) yield ['XTRIM', key, ...(first === null ? ['MAXLEN', '0'] : ['MINID', idText(first)])];
    for (const id of standIns) if (first !== null && id > first) yield ['XDEL', key, idText(id)];
    const highest = deleted === FIRST_ID ? [] : ['MAXDELETEDID', idText(deleted)];
    yield ['XSETID', key, idText(last), 'ENTRIESADDED', String(added), ...highest];
    // Consumer groups get their progress only now, because a group cannot have read more entries than were added.
    for (const group of groups) yield setPosition(key, group);
  }
  const kept = hasLatestStreams ? producers : null;
  const seed = encode((w) => {
    w.u8(kept === null ? RDB.stream2 : RDB.stream5);
    writeLength(w, 0);
    writeStreamEnd(w, { ...EMPTY_STREAM, producers: kept });
  });
  return { seed, commands: commands(), hasLostProducers: kept !== producers };
}
