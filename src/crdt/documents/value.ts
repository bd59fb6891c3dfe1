/**
 * Temporary handles into a JSON document, which live for one command. A `Value` is one JSON value. A `Part` is a run of
 * consecutive members in a container's original text. Later writes are stored as *items* that override that text, and
 * an *ordinal* is a member's index in that text (see `layout.ts`).
 */
import { endOf, endOfString, isObject } from '../../json/text.ts';
import type { Item } from '../core/items.ts';
import { idIn, MEMBER, ordinalsOf, prefixOf, textIn, U32_BYTES, u32, u32At } from './layout.ts';

const NO_TWINS: readonly Value[] = [];

export class Value {
  /** The value's JSON as first written, or a stub if it was split into parts. Later writes inside are not included. */
  readonly text: string;
  readonly parent: Value | null;
  /** The member's name as a canonical JSON string, with quotes; '' if the value is not a member of an object. */
  readonly name: string;
  /** The value's sort key within its container. For a member of the container's original text, this is its index. */
  readonly position: number;
  /** The id of the written JSON text that contains this value. `offset` is where the value starts in that text. */
  readonly id: string;
  readonly offset: number;
  /** The run of the parent's text that this value was read from; null if the value is stored in its own item. */
  part: Part | null = null;
  /** The containers that were created concurrently at this location, whose writes also apply to this value. */
  twins = NO_TWINS;
  private ownField: string | null = null;
  private ownPrefix: string | null = null;

  constructor(text: string, parent: Value | null, name: string, position: number, id: string, offset: number) {
    this.text = text;
    this.parent = parent;
    this.name = name;
    this.position = position;
    this.id = id;
    this.offset = offset;
  }

  static ofItem(field: string, data: string, parent: Value | null, name: string, position: number): Value {
    const value = new Value(textIn(data), parent, name, position, idIn(data), 0);
    value.ownField = field;
    return value;
  }

  /** Returns the field of the item that stores this value, or of the item that a write to this value would create. */
  get field(): string {
    return (this.ownField ??= this.parent!.prefix + MEMBER + (this.name || u32(this.position)));
  }

  /** Returns the prefix that the fields of all items of this container share. */
  get prefix(): string {
    return (this.ownPrefix ??= prefixOf(this.id, this.offset));
  }

  /** Returns the number of containers that enclose this value; 0 for the root. */
  get depth(): number {
    return this.parent === null ? 0 : this.parent.depth + 1;
  }
}

/**
 * A run of consecutive members in a container's original text: one stored part of a long container, or all members of a
 * short one. The text is scanned lazily, only as far as needed.
 */
export class Part {
  readonly container: Value;
  /** The field of the item that stores this part; null if the container is short and was not split into parts. */
  readonly field: string | null;
  /** The members' JSON, separated by commas. `offset` is where this text starts in the originally written text. */
  readonly text: string;
  readonly offset: number;
  /** The index of this part's first member within the container's original text. */
  readonly first: number;
  /** True if it is known that no later write affects this part's members, or anything nested in them. */
  isBare = false;
  private knownCount: number;
  private readonly starts = [0];

  constructor(container: Value, item: Item | null) {
    const [from, to] = item === null ? [0, -1] : ordinalsOf(item.field);
    this.container = container;
    this.field = item?.field ?? null;
    this.text = item === null ? container.text.slice(1, -1) : item.data.slice(U32_BYTES);
    this.offset = item === null ? container.offset + 1 : u32At(item.data, 0);
    this.first = from;
    this.knownCount = to - from;
    // Do not scan a part's only member to find its end: the member may be long, or a stub that is not valid JSON.
    if (this.knownCount === 1) this.starts.push(this.text.length + 1);
  }

  get count(): number {
    if (this.knownCount < 0)
      for (this.knownCount = 0; this.startOf(this.knownCount) < this.text.length;) this.knownCount++;
    return this.knownCount;
  }

  /** Returns the index, within the container's original text, just after this part's last member. */
  get end(): number {
    return this.first + this.count;
  }

  /** Returns the offset in `text` at which this part's k-th member starts, counting from 0. */
  startOf(k: number): number {
    const { starts } = this;
    while (starts.length <= k) starts.push(endOf(this.text, starts[starts.length - 1]) + 1);
    return starts[k];
  }

  at(ordinal: number): Value {
    const { text, container } = this;
    const start = this.startOf(ordinal - this.first);
    const end = this.startOf(ordinal - this.first + 1) - 1;
    const name = isObject(container.text) ? text.slice(start, endOfString(text, start)) : '';
    const from = name === '' ? start : start + name.length + 1;
    const value = new Value(text.slice(from, end), container, name, ordinal, container.id, this.offset + from);
    value.part = this;
    return value;
  }

  named(name: string): Value | null {
    const { text } = this;
    for (let k = 0; this.startOf(k) < text.length; k++)
      if (text.startsWith(name, this.starts[k])) return this.at(this.first + k);
    return null;
  }
}
