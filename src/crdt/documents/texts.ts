/**
 * Looks up members in the original text of a JSON document's containers. Later writes are stored as *items* that
 * override this text (see `layout.ts`); only `ordinalsLeft` takes them into account. A long container's text is split
 * into *parts*, and an *ordinal* is a member's index in the original text.
 */
import type { Items } from '../core/items.ts';
import { ALL_ORDINALS, DELETION_MARKER, END, isStub, MEMBER, ordinalsOf, PART, u32 } from './layout.ts';
import { Names, type Outline, Outlines, Spans } from './outline.ts';
import { Part, type Value } from './value.ts';

/** A short array with at most this many replaced or deleted elements gets no cached index (`Outline`). */
const FEW_ITEMS = 32;
/** The cost of finding and scanning one part, as an equivalent number of item lookups. */
const PART_LOOKS = 8;

export class Texts {
  /** The number of item lookups so far, which counts towards the limit on the work of a command's paths. */
  looks = 0;
  private readonly items: Items;
  /** The most recently used part, cached for the next lookup. */
  private last: Part | null = null;

  constructor(items: Items) {
    this.items = items;
  }

  /** Returns the rank range of the items whose fields are in [low, high). The range must not include the root. */
  ranks(low: string, high: string): [from: number, to: number] {
    const { items } = this;
    if (items.size === 1) return [0, 0];
    this.looks += 2;
    return [items.rank(low), items.rank(high)];
  }

  *parts(container: Value): Generator<Part> {
    if (!isStub(container.text)) yield this.whole(container);
    else {
      const [from, to] = this.ranks(container.prefix + PART, container.prefix + END);
      for (let rank = from; rank < to; rank++) yield new Part(container, this.items.at(rank));
    }
  }

  private whole(container: Value): Part {
    if (this.last?.container !== container) this.last = new Part(container, null);
    return this.last;
  }

  /**
   * Returns the rank of the last part that starts at or before `ordinal`. If the container has no such part, the rank
   * is that of an unrelated earlier item.
   */
  private rankOfPart({ prefix }: Value, ordinal: number): number {
    return this.items.rank(prefix + PART + u32(ordinal + 1)) - 1;
  }

  /** Returns the part that contains the member at `ordinal`; null if that part was removed with all its members. */
  partWith(container: Value, ordinal: number): Part | null {
    if (!isStub(container.text)) return this.whole(container);
    const { last } = this;
    if (last?.container === container && last.first <= ordinal && ordinal < last.end) return last;
    this.looks += PART_LOOKS;
    const item = this.items.at(this.rankOfPart(container, ordinal))!;
    if (!item.field.startsWith(container.prefix + PART) || ordinalsOf(item.field)[1] <= ordinal) return null;
    return (this.last = new Part(container, item));
  }

  named(object: Value, name: string): Value | null {
    if (!isStub(object.text)) return this.whole(object).named(name);
    const outline = this.outlineOf(object);
    if (outline.names === null) {
      const counts: number[] = [];
      this.eachPart(object, 0, ALL_ORDINALS, (from, to) => counts.push(to - from));
      outline.names = new Names(
        counts.reduce((sum, n) => sum + n, 0),
        counts.length,
      );
      for (const part of this.parts(object)) outline.names.add(part);
      this.measure(outline);
    }
    for (const first of outline.names.candidates(name)) {
      const found = this.partWith(object, first)?.named(name);
      if (found) return found;
    }
    return null;
  }

  /** Returns the indexes of an array's original elements that have not been deleted. Replaced elements count. */
  ordinalsLeft(array: Value): Spans {
    const outline = this.outlineOf(array);
    if (outline.spans === null) outline.stale = [[0, ALL_ORDINALS]];
    const spans = (outline.spans ??= new Spans());
    for (const [low, high] of outline.stale.splice(0)) {
      spans.set(low, high, false);
      this.eachPart(array, low, high, (from, to) => spans.set(Math.max(low, from), Math.min(high, to), true));
      if (outline.items > 0) this.layItemsOver(spans, array, low, high);
    }
    this.measure(outline);
    return spans;
  }

  /** Calls `visit` with the member index range [from, to) of each part that may overlap [low, high). */
  private eachPart(container: Value, low: number, high: number, visit: (from: number, to: number) => void): void {
    if (!isStub(container.text)) {
      visit(0, this.whole(container).count);
      return;
    }
    const [start, end] = [container.prefix + PART, container.prefix + PART + u32(high)];
    this.items.leaves.visit(this.rankOfPart(container, low), 1, ({ buffer, fieldAt, fieldEnd }) => {
      const field = buffer.latin1Slice(fieldAt, fieldEnd);
      if (field > start && field < end) visit(...ordinalsOf(field));
      return field < end;
    });
  }

  private layItemsOver(spans: Spans, { prefix }: Value, low: number, high: number): void {
    let [rank, end] = this.ranks(prefix + MEMBER + u32(low), prefix + MEMBER + u32(high));
    if (rank === end) return;
    this.looks += end - rank;
    this.items.walk(rank, 1, ({ field, data }) => {
      spans.set(...ordinalsOf(field), data !== DELETION_MARKER);
      return ++rank < end;
    });
  }

  private outlineOf({ prefix, text }: Value): Outline {
    const [from, to] = this.ranks(prefix + MEMBER, prefix + END);
    const outline: Outline = { items: to - from, names: null, spans: null, stale: [], bytes: 0 };
    if (outline.items <= (isStub(text) ? 0 : FEW_ITEMS)) return outline;
    const { outlines } = this;
    if (!outlines.byPrefix.has(prefix)) {
      outlines.byPrefix.set(prefix, outline);
      outlines.measure(outline);
    }
    return outlines.byPrefix.get(prefix)!;
  }

  private get outlines(): Outlines {
    return this.items.indexOf(() => new Outlines());
  }

  /** Counts the memory of an outline again, if it is one that the document keeps. */
  private measure(outline: Outline): void {
    if (outline.bytes > 0) this.outlines.measure(outline);
  }
}
