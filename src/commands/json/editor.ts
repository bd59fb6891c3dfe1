/**
 * Translates a command's changes to a JSON document into changes of the stored items (`crdt/documents/layout`). All
 * changes of a command form one event. Nothing is written until `done`, so reads return the document as it was before
 * the command.
 */
import { OwnError } from '../../base/errors.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { Document, isInserted } from '../../crdt/documents/document.ts';
import {
  DELETION_MARKER,
  END,
  isEmptyContainer,
  itemsOf,
  joinableId,
  MEMBER,
  PART,
  PREFIX_BYTES,
  ROOT,
  SUFFIX_AT,
  sharedId,
  u32,
  uniqueId,
  weakened,
} from '../../crdt/documents/layout.ts';
import { orphansOf } from '../../crdt/documents/leftovers.ts';
import { alignedWith } from '../../crdt/documents/twins.ts';
import { type Part, Value } from '../../crdt/documents/value.ts';
import { addNumbers, isNumber } from '../../json/numbers.ts';
import { MAX_LEVELS, TOO_DEEP } from '../../json/scanner.ts';
import { isContainer, isObject } from '../../json/text.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { UNLIMITED } from '../../store/write/key-size-limit.ts';
import type { CommandContext } from '../core/command.ts';
import { type Input, inputOf, scalarInput } from './input.ts';
import { fieldsBetween } from './places.ts';

/** The most bytes that a path's matches may write in addition to the first match. Each item counts ITEM_BYTES more. */
export const MAX_MULTIPLIED_BYTES = 64 * 1024 * 1024;
const ITEM_BYTES = 256;
const TOO_MUCH = new OwnError('ERR the path has too many matches for one write; use several commands');
/**
 * On average, one write in this many per item of a document collects the orphaned items. Only documents of up to
 * MAX_SWEPT_ITEMS items are checked.
 */
const WRITES_PER_SWEPT_ITEM = 8;
const MAX_SWEPT_ITEMS = 4096;
const SWEPT_ITEM_BYTES = 1024;

export class Editor {
  /** True if the key had a document before the command. */
  readonly exists: boolean;
  /**
   * True if new containers are weak, and so lose against a concurrently written plain value. `NX` and merges set this,
   * because they would have kept that value if they had seen it.
   */
  makesWeak = false;
  private readonly c: CommandContext;
  private readonly change: CollectionChange;
  private known: Document | null = null;
  /** The fields of containers that this command has removed or replaced. */
  private gone: Set<string> | null = null;
  private writtenBytes = 0;

  /**
   * @param i the position of the key
   * @param anew true to replace the whole key. The key must hold a document without a deadline, and `setRoot` must
   * follow
   */
  constructor(c: CommandContext, i: number, anew = false) {
    this.c = c;
    this.change = c.change(i, DOCUMENT, anew);
    this.exists = anew || this.change.size > 0;
  }

  get itemCount(): number {
    return this.change.size;
  }

  /** Returns the document as it was before the command. The key must exist. */
  get document(): Document {
    return (this.known ??= new Document(this.change.items!));
  }

  /** True if this command has removed or replaced a container that is the value, or that encloses it. */
  isGone(value: Value | null): boolean {
    return value !== null && this.gone !== null && (this.gone.has(value.field) || this.isGone(value.parent));
  }

  /**
   * Runs `write` for each match. Throws if the writes after the first exceed MAX_MULTIPLIED_BYTES together.
   * @param bytes the length of the text that each write processes
   */
  forEach<T>(matches: readonly Value[], write: (value: Value) => T, bytes = 0): T[] {
    if ((matches.length - 1) * (ITEM_BYTES + bytes) > MAX_MULTIPLIED_BYTES) throw TOO_MUCH;
    let most = Number.POSITIVE_INFINITY;
    return matches.map((value) => {
      if (this.writtenBytes > most) throw TOO_MUCH;
      const result = write(value);
      most = Math.min(most, this.writtenBytes + MAX_MULTIPLIED_BYTES);
      return result;
    });
  }

  /** Replaces the whole document, but keeps the key's deadline. Returns the new root. */
  setRoot(input: Input): Value {
    const { change, exists } = this;
    for (let rank = change.size - 1; rank > 0; rank--) change.remove(change.items!.fieldAt(rank)!);
    return this.write(null, ROOT, 0, input, !exists);
  }

  replace(value: Value, input: Input): void {
    if (this.isGone(value)) return;
    if (value.parent === null) this.setRoot(input);
    else {
      this.discard(value);
      this.write(value.parent, value.field, numOf(value), input, false);
    }
  }

  /**
   * Appends a member to an object, and returns the member.
   * @param name the member's name as a canonical JSON string. The object must not have this member yet
   */
  add(object: Value, name: string, input: Input): Value {
    return this.write(object, object.prefix + MEMBER + name, this.change.drawTimestamp(), input, true);
  }

  /** Inserts elements between two neighbours. A null neighbour means that end of the array. */
  insert(array: Value, before: Value | null, after: Value | null, inputs: readonly Input[]): void {
    const fieldOf = fieldsBetween(array, before, after, this.c.keys.actor, this.change.drawTimestamp());
    for (const [k, input] of inputs.entries()) this.write(array, fieldOf(k), 0, input, false);
  }

  increment(number: Value, by: string, result: string): void {
    const { isSoleMember } = this.c.keys;
    const isJoined = isInTwins(number.parent, number.field);
    if (isJoined && isSoleMember) {
      this.replace(number, scalarInput(result));
      return;
    }
    // The increments of all twins add up, so one of them takes the step as if it were alone.
    const own = isJoined ? this.ownMembers(number).find((x) => x !== null && isNumber(x.text))! : number;
    this.writtenBytes += ITEM_BYTES;
    const base = isSoleMember ? null : this.document.baseOf(own.parent, own.field);
    this.change.increment(own.field, by, isJoined ? addNumbers(own.text, by) : result, numOf(number), base);
  }

  /** Returns the value that the member's container and each of its twins hold at the member's place, or null. */
  private ownMembers({ parent, field }: Value): (Value | null)[] {
    return alignedWith(parent!).map((container) => this.document.ownMember(container, field.slice(SUFFIX_AT)));
  }

  /**
   * Removes members from a container and from its twins.
   * @param members all members that the command removes from this one container, each listed once
   */
  remove(members: readonly Value[]): void {
    const byTwin: Value[][] = [];
    for (const member of members) {
      if (this.isGone(member)) continue;
      this.discard(member);
      const owns = isInTwins(member.parent, member.field) ? this.ownMembers(member) : [member];
      for (const [i, own] of owns.entries()) if (own !== null) (byTwin[i] ??= []).push(own);
    }
    const hasTwins = members.some(({ parent }) => parent!.twins.length > 0);
    for (const owns of Object.values(byTwin)) this.removeOwn(owns, hasTwins);
  }

  /**
   * Removes members from one container, but not from its twins (concurrent versions of the container).
   * @param keepsMarkers true to keep an emptied part, because its deletion markers may hide members in a twin's text
   */
  private removeOwn(members: readonly Value[], keepsMarkers: boolean): void {
    const { change, document } = this;
    const byPart = new Map<number, { part: Part; ordinals: Set<number> }>();
    for (const member of members) {
      const { part, position } = (member.part === null && document.beneath(member.parent!, member.field)) || member;
      if (part === null) change.remove(member.field);
      else if (!byPart.get(part.first)?.ordinals.add(position))
        byPart.set(part.first, { part, ordinals: new Set([position]) });
    }
    for (const { part, ordinals } of byPart.values())
      if (part.field !== null && !keepsMarkers && this.isEmptied(part, ordinals)) {
        change.remove(part.field);
        for (const field of this.fieldsOver(part)) change.remove(field);
      } else for (const ordinal of ordinals) change.put(part.at(ordinal).field, DELETION_MARKER);
  }

  /** Yields the fields of the items that may override the members of a part. */
  private *fieldsOver(part: Part): Generator<string> {
    const { container, first, end } = part;
    if (isObject(container.text)) for (let ordinal = first; ordinal < end; ordinal++) yield part.at(ordinal).field;
    else {
      const { texts, items } = this.document;
      const [from, to] = texts.ranks(container.prefix + MEMBER + u32(first), container.prefix + MEMBER + u32(end));
      for (let rank = from; rank < to; rank++) yield items.fieldAt(rank)!;
    }
  }

  /**
   * Returns true if each member of the part is in `removed` or has a deletion marker, so that the part can be removed.
   */
  private isEmptied(part: Part, removed: Set<number>): boolean {
    const isRemoved = (ordinal: number) =>
      removed.has(ordinal) || this.change.get(part.at(ordinal).field)?.data === DELETION_MARKER;
    // A queue is emptied from the front, so checking the last member first usually ends the test at once.
    if (!isRemoved(part.end - 1)) return false;
    for (let ordinal = part.first; ordinal < part.end; ordinal++) if (!isRemoved(ordinal)) return false;
    return true;
  }

  /** Removes all members. In a cluster the container itself stays, so that concurrent additions to it survive. */
  clear(container: Value): void {
    const [from, to] = this.document.texts.ranks(container.prefix + PART, container.prefix + END);
    if (this.c.keys.isSoleMember) this.replace(container, inputOf(isObject(container.text) ? '{}' : '[]'));
    else if (from < to) for (const one of [container, ...container.twins]) this.removeItemsWithin(one);
    else this.remove(this.document.list(container));
  }

  /** @param isNew true if no value existed at this place */
  private write(parent: Value | null, field: string, num: number, input: Input, isNew: boolean): Value {
    const { change } = this;
    const { text, depth } = input;
    if (parent !== null && parent.depth + 1 + depth > MAX_LEVELS) throw TOO_DEEP;
    const isWeak = isNew && this.makesWeak && isContainer(text);
    const isCreation = isWeak || (isNew && isEmptyContainer(text));
    // A container that is split into parts is not shared, because one node's parts would bring back members that
    // another node has removed.
    const isShared = isCreation && input.parts.length === 0;
    const id = isContainer(text) ? this.idOf(field, text, isCreation, isShared) : '';
    const [own, ...parts] = itemsOf(input, id, field, num);
    const value = Value.ofItem(field, own.data, parent, '', num);
    // A concurrent write may have left items in an earlier container with the same id. They must not reappear.
    if (isShared && change.items !== null) this.removeItemsWithin(value);
    // Every twin gets the value, so that none keeps an older one.
    const fields = isInTwins(parent, field)
      ? alignedWith(parent!).map(({ prefix }) => prefix + field.slice(PREFIX_BYTES))
      : [field];
    for (const one of fields) change.put(one, isWeak ? weakened(own.data) : own.data, num);
    for (const part of parts) change.insert(part.field, part.data);
    this.writtenBytes += fields.length * (ITEM_BYTES + field.length + input.bytes);
    return value;
  }

  /**
   * Returns the id for a new container.
   * @param isCreation true if the container is weak or empty, and nothing was there before
   * @param isShared true if another node may concurrently give the same id to the same text
   */
  private idOf(field: string, text: string, isCreation: boolean, isShared: boolean): string {
    const { change } = this;
    const { keys, db } = this.c;
    const unique = () => uniqueId(keys.actor, change.drawTimestamp());
    if (!isCreation) return unique();
    if (keys.isSoleMember) return isShared ? sharedId(field, text) : unique();
    // Nodes that have seen the same writes choose the same id, so they fill one container and create no twins. A
    // deletion or a flush changes the id.
    const origin = isShared ? `${db.floor} ${change.contextOrTombstone()?.hash() ?? 0}` : unique();
    return joinableId(field, text, origin);
  }

  private discard(value: Value): void {
    if (!isContainer(value.text)) return;
    (this.gone ??= new Set()).add(value.field);
    for (const one of [value, ...value.twins]) this.removeItemsWithin(one);
  }

  private removeItemsWithin(container: Value): void {
    const { items } = this.document;
    const [from, to] = this.document.ranksWithin(container);
    for (let rank = from; rank < to; rank++) {
      const field = items.fieldAt(rank)!;
      this.change.remove(field);
      for (let e = field[PREFIX_BYTES] === PART ? null : items.entry(field); e !== null; e = e.next) {
        const inner = Value.ofItem(field, e.data, null, '', 0);
        if (inner.id !== '') this.removeItemsWithin(inner);
      }
    }
  }

  /** @param event the name of the event in keyspace notifications */
  done(event: string): void {
    if (this.known !== null && this.writtenBytes > 0) this.sweepOrphans(this.known);
    if (this.writtenBytes === 0) this.change.maxShare = UNLIMITED;
    this.change.done(event);
  }

  private sweepOrphans(document: Document): void {
    const { change } = this;
    const { keys, random } = this.c;
    const { size } = document.items;
    if (keys.isSoleMember || size === 1 || size > MAX_SWEPT_ITEMS) return;
    const dice = random.next() * WRITES_PER_SWEPT_ITEM;
    // A document with long texts is swept as rarely as one with an item for every SWEPT_ITEM_BYTES bytes.
    if (dice * size > 1 || dice * document.bytes > SWEPT_ITEM_BYTES) return;
    for (const field of orphansOf(document, (timestamp) => keys.isBehindHorizon(timestamp)))
      if (!change.hasWritten(field)) change.remove(field);
  }
}

/** Returns true if the container's twins have this place too. An inserted element belongs to only one of them. */
function isInTwins(container: Value | null, field: string): boolean {
  return container !== null && container.twins.length > 0 && !isInserted(field);
}

/**
 * Returns the position that is stored with an object's member, or 0 for an array element, whose field encodes its
 * position.
 */
function numOf({ name, position }: Value): number {
  return name === '' ? 0 : position;
}
