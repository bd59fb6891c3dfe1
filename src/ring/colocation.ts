/**
 * The *colocated set* (`colocated-keys`): the keys whose hash tag, or else whose name, begins with one of some prefixes.
 * They all get the *common slot*, as if they had one hash tag, and are ordinary keys in every other way.
 *
 * The prefixes are lines of the list of key groups (`key-groups.ts`), so they are stored, compared and changed with it.
 * Keys enter and leave the set in steps, each of which holds only a few keys back. A list between two steps has a
 * *passage*, which says how far the keys of the changing prefixes have come.
 *
 *     @colocated bull: queue ; @entering:3/50 user:
 */
import { GrammeError } from '../base/errors.ts';
import { firstPositionOfSlot, type PositionRange, positionOf } from './position.ts';
import { SLOTS, slotOf, slotOfBytes } from './slots.ts';

export const COMMON_SLOT = slotOf('colocated-keys');
/** A step takes at least a pair of neighbouring slots, because a group may push a key from one of them to the other. */
export const MAX_STEPS = SLOTS / 2;
/** Every key is compared with the prefixes that have its first byte, so their number is limited. */
export const MAX_COLOCATED_PREFIXES = 256;

/** No group can have these names, so release 0.11.0 refuses such a list. */
const SETTLED = '@colocated';
const PASSAGE = /^@(entering|leaving):(\d+)\/(\d+)$/;
const [OPEN, CLOSE] = [0x7b, 0x7d];
const SLOT_SPAN = firstPositionOfSlot(1);

const problem = (why: string) => new GrammeError('CONFIG', `colocated-keys: ${why}`);

export interface Passage {
  readonly direction: 'entering' | 'leaving';
  readonly prefixes: readonly string[];
  /** The steps that are done, of all `steps`. A change is named by the passage with which it begins, at step 0. */
  readonly done: number;
  readonly steps: number;
}

/** Returns true if a word can be a prefix of the set. */
export const isPrefixWord = (word: string) => /^[^ \p{Cc}]+$/u.test(word) && word !== ';' && !word.endsWith('*');

export class Colocation {
  /** The sorted prefixes whose keys are all in the set, as text. */
  readonly prefixes: readonly string[];
  readonly passage: Passage | null;
  readonly lines: readonly string[];
  readonly isEmpty: boolean;
  /** The bytes of the prefixes, indexed by the first of them. Those of the passage come last. */
  private readonly byFirstByte: { bytes: Buffer; isPassing: boolean }[][] = Array.from({ length: 256 }, () => []);

  /** Throws CONFIG if a prefix is invalid. */
  constructor(prefixes: readonly string[], passage: Passage | null = null) {
    this.prefixes = [...new Set(prefixes)].sort();
    this.passage = passage && { ...passage, prefixes: [...new Set(passage.prefixes)].sort() };
    const all = [...this.prefixes, ...(this.passage?.prefixes ?? [])];
    if (all.length > MAX_COLOCATED_PREFIXES) throw problem(`there may be at most ${MAX_COLOCATED_PREFIXES} prefixes`);
    for (const [i, word] of all.entries()) {
      if (/.\*$/.test(word)) throw problem(`it takes prefixes, not patterns: write ${word.slice(0, -1)}`);
      if (!isPrefixWord(word))
        throw problem("a prefix must not be empty, be ';' or '*', or have a space or a control character in it");
      const bytes = Buffer.from(word);
      this.byFirstByte[bytes[0]].push({ bytes, isPassing: i >= this.prefixes.length });
    }
    const lines = this.prefixes.length === 0 ? [] : [[SETTLED, ...this.prefixes].join(' ')];
    if (this.passage !== null) {
      const { direction, done, steps, prefixes: passing } = this.passage;
      lines.push([`@${direction}:${done}/${steps}`, ...passing].join(' '));
    }
    this.lines = lines;
    this.isEmpty = lines.length === 0;
  }

  /** Returns true if a line of the list belongs to the set. */
  static hasLine(line: string): boolean {
    const [name] = line.split(' ', 1);
    return name === SETTLED || PASSAGE.test(name);
  }

  static ofLines(lines: readonly string[]): Colocation {
    const words = lines.map((line) => line.split(' '));
    const [name, ...prefixes] = words.find(([first]) => first !== SETTLED) ?? [''];
    const [, direction, done, steps] = PASSAGE.exec(name) ?? [];
    const passage = direction && { direction, prefixes, done: Number(done), steps: Number(steps) };
    return new Colocation(words.find(([first]) => first === SETTLED)?.slice(1) ?? [], (passage || null) as Passage);
  }

  equals(other: Colocation): boolean {
    return this.lines.join() === other.lines.join();
  }

  /** Returns true if all keys with this prefix are in the set. */
  covers(prefix: string): boolean {
    return this.prefixes.some((own) => prefix.startsWith(own));
  }

  /** Returns the set with these prefixes too. */
  with(prefixes: readonly string[]): Colocation {
    return new Colocation([...this.atEnd.prefixes, ...prefixes]);
  }

  /** Returns the set without these prefixes, or without any if none are given. Throws CONFIG if it lacks one. */
  without(prefixes: readonly string[]): Colocation {
    const own = new Set(this.atEnd.prefixes);
    for (const prefix of new Set(prefixes)) if (!own.delete(prefix)) throw problem(`${prefix} is not in the list`);
    return new Colocation(prefixes.length === 0 ? [] : [...own]);
  }

  /** Returns the name of the change to a set that has only more prefixes than this one, or only fewer. */
  changeTo({ prefixes: wanted }: Colocation, steps: number): Colocation {
    const [before, after] = [new Set(this.prefixes), new Set(wanted)];
    const direction = after.isSubsetOf(before) ? 'leaving' : 'entering';
    const prefixes = [...before.symmetricDifference(after)];
    return new Colocation([...before.intersection(after)], { direction, prefixes, done: 0, steps });
  }

  /** Returns the set when this many steps of the passage are done. */
  private at(done: number): Colocation {
    const { prefixes, passage } = this;
    if (passage === null) return this;
    if (done > 0 && done < passage.steps) return new Colocation(prefixes, { ...passage, done });
    const areInside = (done === 0) === (passage.direction === 'leaving');
    return new Colocation(areInside ? [...prefixes, ...passage.prefixes] : prefixes);
  }

  /** The set that the passage leads to. */
  get atEnd(): Colocation {
    return this.at(MAX_STEPS);
  }

  /** The name of the change that has led to this set and is not over, or null. */
  get unfinishedChange(): Colocation | null {
    return this.passage && new Colocation(this.prefixes, { ...this.passage, done: 0 });
  }

  /** Returns the set after the next step of this change from `present`, or null if the change is over. */
  after(present: Colocation): Colocation | null {
    return present.equals(this.atEnd) ? null : this.at((present.passage?.done ?? 0) + 1);
  }

  /**
   * Returns the positions that keys may leave when `to` replaces this set, or null if that may be any. Keys enter in the
   * order of their slots, and leave in the order of their positions, so that a step reads only the names of its own range.
   * @param common the slot that the set has
   */
  sourceOf(to: Colocation, common: number): PositionRange | null {
    const first = firstPositionOfSlot(common);
    const passage = this.passage ?? to.passage;
    const done = this.passage?.done ?? 0;
    const change = passage === this.passage ? this : to;
    if (passage !== null && change.at(done).equals(this) && change.at(done + 1).equals(to)) {
      const [from, end] = [done, done + 1].map((step) => borderOf({ ...passage, done: step }));
      return passage.direction === 'leaving' ? [first + from, first + end] : [from * SLOT_SPAN, end * SLOT_SPAN];
    }
    return to.passage === null && to.prefixes.every((x) => this.covers(x)) ? [first, first + SLOT_SPAN] : null;
  }

  /** Returns true if the key at buf[start, end) is in the set, unless a group has it. */
  has(buf: Buffer, start: number, end: number): boolean {
    let [from, to] = [start, end];
    let open = start;
    while (open < end && buf[open] !== OPEN) open++;
    let close = open + 1;
    while (close < end && buf[close] !== CLOSE) close++;
    if (close < end && close > open + 1) [from, to] = [open + 1, close];
    const list = this.byFirstByte[from < to ? buf[from] : 0];
    for (let k = 0; k < list.length; k++) {
      const { bytes, isPassing } = list[k];
      let i = 1;
      while (i < bytes.length && from + i < to && buf[from + i] === bytes[i]) i++;
      if (i === bytes.length) return !isPassing || this.isInsideYet(buf, start, end);
    }
    return false;
  }

  private isInsideYet(buf: Buffer, start: number, end: number): boolean {
    const border = borderOf(this.passage!);
    if (this.passage!.direction === 'entering') return slotOfBytes(buf, start, end) < border;
    return positionOf(0, buf.latin1Slice(start, end)) >= border;
  }
}

/** Returns the first slot whose keys have not entered yet, or the first position within a slot that has not left. */
function borderOf({ direction, done, steps }: Passage): number {
  const share = done / steps;
  return direction === 'entering' ? 2 * Math.floor(share * MAX_STEPS) : Math.floor(share * SLOT_SPAN);
}

export const NO_COLOCATION = new Colocation([]);

/** Returns the part of a key that decides its slot: its hash tag, or else its name. */
export function hashedPartOf(key: string): string {
  return /^[^{]*\{([^}]+)\}/s.exec(key)?.[1] ?? key;
}
