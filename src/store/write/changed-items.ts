/**
 * Buffers for the items that a command writes to or removes from a collection. They keep the items in order until
 * `collection-change.ts` turns them into one event.
 */

import { compareBytes } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';
import { type Arguments, REMOVED_ITEM } from '../../crdt/collections/argv-fields.ts';
import type { Addition } from '../../crdt/core/event.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { LIST } from '../../crdt/core/kinds.ts';
import type { InPlaceEdits } from '../in-place/in-place-edits.ts';
import { ITEM_BYTES } from '../memory/stored-key.ts';

/** `mayInclude` compares at most this many items. With more items it assumes a match. */
const MAX_COMPARED_ITEMS = tunable('compared-items', 32, 1);
/** `FieldItems` searches up to this many fields linearly. With more fields it builds a map. */
const FEW_FIELDS = tunable('linear-search-fields', 8, 1);

/**
 * Changed items, stored as indexes into the command's arguments, so that a typical `HSET`, `SADD` or `LPUSH` allocates
 * no strings.
 *
 * Each item is three numbers: the index of the argument with its name, the index of the argument with its data (or
 * `NO_DATA` or `REMOVED_ITEM`), and its numeric value, such as a score. For a list element, the first and third numbers
 * encode its position instead, and the third is negative at the left end.
 */
export class ArgvItems {
  count = 1;
  /** The first item has fields of its own, because most commands have only one item and then need no array. */
  private readonly firstName: number;
  private readonly firstData: number;
  private readonly firstNum: number;
  private others: number[] | null = null;

  constructor(name: number, data: number, num: number) {
    this.firstName = name;
    this.firstData = data;
    this.firstNum = num;
  }

  add(name: number, data: number, num: number): void {
    if (this.others === null) this.others = [name, data, num];
    else this.others.push(name, data, num);
    this.count++;
  }

  nameAt(k: number): number {
    // The array holds doubles, which are slow as indexes, so `| 0` converts them to integers.
    return k === 0 ? this.firstName : this.others![3 * k - 3] | 0;
  }

  dataAt(k: number): number {
    return k === 0 ? this.firstData : this.others![3 * k - 2] | 0;
  }

  numAt(k: number): number {
    return k === 0 ? this.firstNum : this.others![3 * k - 1];
  }

  /**
   * Returns true if the item named by argument `i` may already be in this buffer. With more than `MAX_COMPARED_ITEMS`
   * items it returns true without comparing.
   */
  mayInclude({ buf, offsets }: Arguments, i: number): boolean {
    if (MAX_COMPARED_ITEMS.isExceededBy(this.count)) return true;
    for (let k = 0; k < this.count; k++) {
      const at = 2 * this.nameAt(k);
      if (compareBytes(buf, offsets[at], offsets[at + 1], buf, offsets[2 * i], offsets[2 * i + 1]) === 0) return true;
    }
    return false;
  }

  writeTo(edits: InPlaceEdits, argv: Arguments, type: number): void {
    for (let k = 0; k < this.count; k++) {
      const data = this.dataAt(k);
      if (type !== LIST) edits.writeNamed(argv, this.nameAt(k), data, this.numAt(k));
      else if (data === REMOVED_ITEM) edits.pop(this.numAt(k) < 0);
      else edits.push(argv, this.nameAt(k), data, this.numAt(k));
    }
  }
}

/** Changed items, identified by their fields as strings. Unlike `ArgvItems`, this form can hold any change. */
export class FieldItems {
  /** For each change, either the new item or the field of the removed item. */
  private readonly changes: (Addition | string)[];
  /** The index in `changes` of each field. It is built only when there are more than `FEW_FIELDS` fields. */
  private indexes: Map<string, number> | null = null;

  /** Starts with one item, because pushing it onto an empty array would make V8 allocate room for sixteen more. */
  constructor(field: string, item: Addition | null) {
    this.changes = [item ?? field];
  }

  get count(): number {
    return this.changes.length;
  }

  /** Appends a change to a field that is not in this buffer yet. A null `item` removes the field. */
  add(field: string, item: Addition | null): void {
    this.changes.push(item ?? field);
  }

  replaceAt(i: number, item: Addition | null): void {
    this.changes[i] = item ?? this.fieldAt(i);
  }

  fieldAt(i: number): string {
    const change = this.changes[i];
    return typeof change === 'string' ? change : change.field;
  }

  /** Returns the item that change `i` writes, or null if the change removes its field. */
  itemAt(i: number): Addition | null {
    const change = this.changes[i];
    return typeof change === 'string' ? null : change;
  }

  /** Returns the index of the change to `field`, or -1 if there is none. */
  indexOf(field: string): number {
    const { count } = this;
    if (!FEW_FIELDS.isExceededBy(count)) {
      for (let i = 0; i < count; i++) if (this.fieldAt(i) === field) return i;
      return -1;
    }
    this.indexes ??= new Map();
    for (let i = this.indexes.size; i < count; i++) this.indexes.set(this.fieldAt(i), i);
    return this.indexes.get(field) ?? -1;
  }

  /** Returns the items that are written, leaving out the removals. */
  additions(): Addition[] {
    const adds: Addition[] = [];
    for (const change of this.changes) if (typeof change !== 'string') adds.push(change);
    return adds;
  }

  /** Returns by about how many bytes these changes make a collection larger, whose items are `before`. */
  addedBytes(before: Items | null): number {
    const bytesOf = (item: Item | null) => (item === null ? 0 : ITEM_BYTES + item.field.length + item.data.length);
    let bytes = 0;
    for (let i = 0; i < this.count; i++)
      bytes += bytesOf(this.itemAt(i)) - bytesOf(before?.get(this.fieldAt(i)) ?? null);
    return bytes;
  }

  writeTo(edits: InPlaceEdits): void {
    for (let i = 0; i < this.count; i++) edits.write(this.fieldAt(i), this.itemAt(i));
  }
}
