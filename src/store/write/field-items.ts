/**
 * The items that a command writes or removes, in order, by their fields as strings. Any change can be kept this way;
 * `argv-items` is the faster way for the usual ones.
 */
import type { Addition } from '../../crdt/core/event.ts';
import type { InPlaceEdits } from './in-place-edits.ts';

/** Up to this many fields of a command are searched one by one. */
const FEW_FIELDS = 8;

export class FieldItems {
  /** A new item, or the field of a removed one. */
  private readonly changes: (Addition | string)[];
  /** The index of each field, when there are many. */
  private indexes: Map<string, number> | null = null;

  /** Begins with one item: pushing it to an empty array would make room for sixteen more. */
  constructor(field: string, item: Addition | null) {
    this.changes = [item ?? field];
  }

  get count(): number {
    return this.changes.length;
  }

  /** Adds a field that is not among these. @param item null if it is removed */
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

  /** Null for a removed item. */
  itemAt(i: number): Addition | null {
    const change = this.changes[i];
    return typeof change === 'string' ? null : change;
  }

  /** -1 if the field is not among these. */
  indexOf(field: string): number {
    const { count } = this;
    if (count <= FEW_FIELDS) {
      for (let i = 0; i < count; i++) if (this.fieldAt(i) === field) return i;
      return -1;
    }
    this.indexes ??= new Map();
    for (let i = this.indexes.size; i < count; i++) this.indexes.set(this.fieldAt(i), i);
    return this.indexes.get(field) ?? -1;
  }

  /** The new items. */
  additions(): Addition[] {
    const adds: Addition[] = [];
    for (const change of this.changes) if (typeof change !== 'string') adds.push(change);
    return adds;
  }

  writeTo(edits: InPlaceEdits): void {
    for (let i = 0; i < this.count; i++) edits.write(this.fieldAt(i), this.itemAt(i));
  }
}
