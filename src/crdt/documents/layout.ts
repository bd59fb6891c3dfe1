/**
 * Defines how a JSON document is stored as CRDT *items*: records with a `field` (their key within the document), `data`
 * and a number `num`. A document is the JSON text that was first written, plus an overlay of items for later writes. A
 * write to a path therefore replicates only the value that it changes.
 *
 * The value that one command writes at one location is one item. If the value is a *container* (an object or array),
 * the item's data is a flag byte (`PLAIN` or `WEAK`), an *id* and the JSON text. Each container in that text is
 * identified by a *prefix*, made of the id and the container's offset in the text. An *ordinal* is the index of a
 * member in the container's text as it was written.
 *
 * The field of an overlay item is its container's prefix, followed by one of these:
 *
 * - `MEMBER`, and a member's name or an array element's ordinal. The item holds the member's current value. Empty data
 *   is a *deletion marker* (`DELETION_MARKER`), which hides the member in the text.
 * - `INSERTED`, and a position identifier as in `crdt/collections/list`. The item is an added array element.
 * - `PART`, a first ordinal and a number of members. The item holds the offset and the text of these members.
 *
 * A long container is *cut* into such *parts*, and a *stub* that holds only its length replaces it in the text. So
 * following a path reads little text, however large the document is.
 *
 * The `num` of an object member's item orders the object's members. It is the member's ordinal, or the timestamp at
 * which the member was added.
 */
import { hash } from 'node:crypto';
import type { Work } from '../../base/time-slices.ts';
import { ACTOR_BYTES, actorName } from '../../causality/actors.ts';
import { SLICE_BYTES } from '../../json/scanner.ts';
import { endOf, endOfString, isContainer } from '../../json/text.ts';
import type { Item } from '../core/items.ts';
import { DOCUMENT_ITEMS } from '../core/kinds.ts';

/**
 * A container whose text has at least this many bytes is split into parts of about `PART_BYTES` each. A member that is
 * longer than `PART_BYTES` gets a part of its own.
 */
const CUT_BYTES = 4096;
const PART_BYTES = 1024;

export const ROOT = DOCUMENT_ITEMS;
export const [INSERTED, MEMBER, PART, END] = 'impq';
export const DELETION_MARKER = '';

const ID_BYTES = ACTOR_BYTES + 7;
export const U32_BYTES = 4;
/**
 * The length of the prefix that identifies a container in the fields of its items. The member's name, ordinal or
 * position starts at `SUFFIX_AT`, after one byte for the kind of item.
 */
export const PREFIX_BYTES = 1 + ID_BYTES + U32_BYTES;
export const SUFFIX_AT = PREFIX_BYTES + 1;
/**
 * The spacing of an array's original elements: element i has position (i + 1) * PLACE_GAP, which leaves room for
 * insertions. Positions are never renumbered, because concurrent writes to the old positions would be lost.
 */
export const PLACE_GAP = 2 ** 20;
/** A bound above every ordinal (a member's index in its text) and below every timestamp. */
export const ALL_ORDINALS = 2 ** 30;

export const u32 = (n: number) => String.fromCharCode(n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255);

export function u32At(s: string, at: number): number {
  return (s.charCodeAt(at) << 24) | (s.charCodeAt(at + 1) << 16) | (s.charCodeAt(at + 2) << 8) | s.charCodeAt(at + 3);
}

export const prefixOf = (id: string, offset: number) => ROOT + id + u32(offset);

export function uniqueId(actor: number, timestamp: number): string {
  return actorName(actor) + u32(timestamp / 2 ** 32).slice(1) + u32(timestamp);
}

/** Returns a deterministic container id: every node that writes this text at this field gets the same id. */
export function sharedId(field: string, text: string): string {
  return hash('sha256', Buffer.from(field + text, 'latin1'), 'buffer').latin1Slice(0, ID_BYTES);
}

/** The first bytes of the id of a container that can be merged with concurrently created ones (see `twins.ts`). */
const JOINABLE = '\xffjoin';

/**
 * Returns the id for an empty or weak container (see `WEAK`) that is written where no value existed. Such a container
 * is merged with containers that other nodes created there concurrently (see `twins.ts`).
 * @param origin makes the id differ from the ids of all containers that the writer has seen
 */
export function joinableId(field: string, text: string, origin: string): string {
  return JOINABLE + sharedId(field, `${text} ${origin}`).slice(JOINABLE.length);
}

/**
 * Returns true if the field addresses a member of a joinable container. A concurrently created container may then hold
 * another item for the same member (see `twins.ts`).
 */
export const isInJoinable = (field: string) => field.startsWith(ROOT + JOINABLE) && field[PREFIX_BYTES] === MEMBER;

/**
 * The flag byte that starts a container's data. A container is *weak* if a command created it only because no value
 * existed, as `JSON.SET ... NX` does. A weak container loses against a concurrently written plain value.
 */
const [PLAIN, WEAK] = '\0\x01';

export const isWeak = (data: string) => data[0] === WEAK;
export const weakened = (data: string) => WEAK + data.slice(1);
export const withoutWeakness = (data: string) => PLAIN + data.slice(1);
export const idIn = (data: string) => (data[0] <= WEAK ? data.slice(1, 1 + ID_BYTES) : '');
export const textIn = (data: string) => (data[0] <= WEAK ? data.slice(1 + ID_BYTES) : data);

export const isEmptyContainer = (text: string) => text === '{}' || text === '[]';
/**
 * Returns true if an item's data is a container that can be merged with concurrently created ones. The id alone does
 * not decide this: a copy of a weak root keeps the id, but counts as an ordinary value.
 */
export const isJoinable = (data: string) =>
  idIn(data).startsWith(JOINABLE) && (isWeak(data) || isEmptyContainer(textIn(data)));

export const isStub = (text: string) => text[1] === '\0';
/** Returns the length of a value's text as it was written. For a stub, this is the length of the replaced text. */
export const lengthOf = (text: string) => (isStub(text) ? u32At(text, 2) : text.length);

/**
 * Returns the range [from, to) of original member indexes that a field covers: all members of a `PART` item, or the one
 * array element that a `MEMBER` item replaces.
 */
export function ordinalsOf(field: string): [from: number, to: number] {
  const from = u32At(field, SUFFIX_AT);
  return [from, from + (field[PREFIX_BYTES] === PART ? u32At(field, SUFFIX_AT + U32_BYTES) : 1)];
}

/** A JSON value whose long containers have been split into parts, ready to be stored as items. */
export interface CutText {
  /** The value's JSON text, or a stub that stands for the text if the value was split. */
  text: string;
  /** The parts, sorted by field. These fields still lack their first bytes, `ROOT` and the value's id. */
  parts: { field: string; data: string }[];
}

export function* cut(text: string): Work<CutText> {
  if (text.length < CUT_BYTES || !isContainer(text)) return { text, parts: [] };
  const containers: CutText['parts'][] = [];
  let read = 0;

  /** Splits the container at offset `start` into parts, recursively. Returns the stub that replaces it. */
  function* container(start: number): Work<string> {
    const parts: CutText['parts'] = [];
    containers.push(parts);
    // These describe the part being filled: its offset in the text, its first ordinal and its number of members.
    let from = start + 1;
    let first = 0;
    let count = 0;
    const finish = (end: number, members = text.slice(from, end)) => {
      if (count > 0) parts.push({ field: u32(start) + PART + u32(first) + u32(count), data: u32(from) + members });
      [from, first, count] = [end + 1, first + count, 0];
    };
    let end = start;
    do {
      const at = end + 1;
      const value = text[start] === '{' ? endOfString(text, at) + 1 : at;
      end = endOf(text, value, value + CUT_BYTES);
      read += end - at;
      if (end - from > PART_BYTES) finish(at - 1);
      count++;
      if (read > SLICE_BYTES) {
        read = 0;
        yield;
      }
      if (end - value < CUT_BYTES || !isContainer(text[value])) continue;
      const stub = yield* container(value);
      end = value + lengthOf(stub);
      finish(end, text.slice(at, value) + stub);
    } while (text[end] === ',');
    finish(end);
    return `${text[start]}\0${u32(end + 1 - start)}`;
  }

  return { text: yield* container(0), parts: containers.flat() };
}

export const plainData = (id: string, text: string) => PLAIN + id + text;

/** Returns the items that store a value at `field`: one for the value itself, and one for each of its parts. */
export function itemsOf({ text, parts }: CutText, id: string, field: string, num: number): Item[] {
  const items = [{ field, data: isContainer(text) ? plainData(id, text) : text, num }];
  for (const part of parts) items.push({ field: ROOT + id + part.field, data: part.data, num: 0 });
  return items;
}
