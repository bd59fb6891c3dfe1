/**
 * The intersection, union and difference of sets, plain and sorted ones. Members have the same order in all of them. So
 * one walk through all sets finds the result, and a member only becomes an object when it is shown.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { orderOf } from '../../base/sorting.ts';
import type { Leaf } from '../btree/leaf.ts';
import { Walker } from '../btree/walker.ts';
import { scoreOrderOf } from '../collections/zset.ts';
import { BulkItems } from '../core/bulk-items.ts';
import { ENTRY_CODEC, type Entry, encodePayload } from '../core/entry.ts';
import { nameIn } from '../core/hashed-fields.ts';
import { auxOfWrite } from '../core/item-counter.ts';
import { type Item, type Items, numberShown } from '../core/items.ts';

/** Goes from member to member. */
export class MemberCursor extends Walker<Entry> {
  readonly items: Items | null;

  /** @param items null for a missing set */
  constructor(items: Items | null) {
    super(items?.leaves ?? null);
    this.items = items;
  }

  get size(): number {
    return this.items?.size ?? 0;
  }

  get field(): string {
    const { buffer, fieldAt, fieldEnd } = this.leaf!;
    return buffer.latin1Slice(fieldAt, fieldEnd);
  }

  get score(): number {
    return numberShown(this.leaf!);
  }
}

/**
 * Reads the present members again, since others may have used the leaves. If several are the same set and share its
 * leaves, the first is ahead, so it reads last.
 */
export function resumeCursors(sets: readonly MemberCursor[]): void {
  for (let i = sets.length - 1; i >= 0; i--) sets[i].resume();
}

/**
 * Visits members until `visit` returns false. When it is called again, it continues behind that one.
 * @param visit gets the sets that have the member, in their order
 */
export type SetOperation = <M extends MemberCursor>(
  sets: readonly M[],
  visit: (having: readonly M[]) => unknown,
) => void;

export const union: SetOperation = (sets, visit) => {
  const having: (typeof sets)[number][] = [];
  for (;;) {
    having.length = 0;
    for (const set of sets) {
      if (set.leaf === null) continue;
      const order = having.length === 0 ? 0 : set.leaf.compareTo(having[0].leaf!, 1);
      if (order < 0) having.length = 0;
      if (order <= 0) having.push(set);
    }
    if (having.length === 0) return;
    const goesOn = visit(having) !== false;
    for (const set of having) set.next();
    if (!goesOn) return;
  }
};

export const intersection: SetOperation = (sets, visit) => {
  // the smallest set leads
  const [first, ...others] = [...sets].sort((a, b) => a.size - b.size);
  for (let goesOn = true; goesOn && first.leaf !== null; first.next())
    if (others.every((set) => set.advanceTo(first.leaf!))) goesOn = visit(sets) !== false;
};

export const difference: SetOperation = ([first, ...others], visit) => {
  for (let goesOn = true; goesOn && first.leaf !== null; first.next())
    if (!others.some((set) => set.advanceTo(first.leaf!))) goesOn = visit([first]) !== false;
};

/** The most members that the result can have. */
export function largestResultOf(operation: SetOperation, sets: readonly MemberCursor[]): number {
  const sizes = sets.map((set) => set.size);
  if (operation === union) return sizes.reduce((a, b) => a + b);
  return operation === intersection ? sizes.reduce((a, b) => Math.min(a, b)) : sizes[0];
}

/** Adds members in order until `add` returns false. When it is called again, it continues behind that one. */
export type MemberSource = (add: (leaf: Leaf, score: number) => unknown) => void;

/** Is it less work to look up this many members one by one than to go through the whole set? */
export function isLookupCheaper(count: number, { size }: MemberCursor): boolean {
  return count < size / 16;
}

/** All members of a sorted set to which `pick` gives a score. */
export function pickMembers(set: MemberCursor, pick: (score: number) => number | null): MemberSource {
  return (add) => {
    for (let goesOn = true; goesOn && set.leaf !== null; set.next()) {
      const score = pick(set.score);
      if (score !== null) goesOn = add(set.leaf, score) !== false;
    }
  };
}

/** The members of a sorted set between two ranks. */
export function membersInRange(set: MemberCursor, from: number, to: number): MemberSource {
  if (from >= to) return () => undefined;
  const items = set.items!;
  const order = scoreOrderOf(items);
  if (isLookupCheaper(to - from, set)) {
    const found = order.slice(from, to);
    const places = orderOf(found.map((item) => item.field));
    let next = 0;
    return (add) => {
      for (let goesOn = true; goesOn && next < places.length; next++) {
        const { field, num } = found[places[next]];
        goesOn = add(items.leaves.leafWith(field)!, num) !== false;
      }
    };
  }
  const first = order.at(from)!;
  const last = order.at(to - 1)!;
  const isWithin = (score: number) => {
    if (score < first.num || score > last.num) return false;
    if (score !== first.num && score !== last.num) return true;
    const name = nameIn(set.field);
    return (score !== first.num || name >= nameIn(first.field)) && (score !== last.num || name <= nameIn(last.field));
  };
  return pickMembers(set, (score) => (isWithin(score) ? score : null));
}

/** Collects the members of a new set, in order. */
export class MemberWriter {
  private count = 0;
  private readonly w = new ByteWriter();
  private readonly kind: number;
  private readonly replaced: Items | null;
  private readonly seen: MemberCursor;

  /** @param replaced what the new set replaces, if that may have been incremented elsewhere; otherwise null */
  constructor(kind: string, replaced: Items | null) {
    this.kind = kind.charCodeAt(0);
    this.replaced = replaced;
    this.seen = new MemberCursor(replaced);
  }

  /** Adds one with the name that a leaf has read. */
  add(leaf: Leaf, score: number): void {
    const { w, seen } = this;
    const { buffer, fieldAt, fieldEnd } = leaf;
    const aux = seen.advanceTo(leaf) ? auxOfWrite(ENTRY_CODEC.read(seen.leaf!, null)) : '';
    w.varint(fieldEnd - fieldAt);
    w.u8(this.kind);
    w.copy(buffer, fieldAt + 1, fieldEnd);
    encodePayload(w, '', score, aux);
    this.count++;
  }

  addItem({ field, num }: Item): void {
    this.w.str(field);
    encodePayload(this.w, '', num, auxOfWrite(this.replaced?.entry(field) ?? null));
    this.count++;
  }

  toBulk(): BulkItems {
    return new BulkItems([this.w.buf.subarray(0, this.w.pos)], this.count);
  }
}
