/**
 * Maps keys to key groups and slots. A *key group* (`linearizable-keys`) is a set of keys behind one replicated log.
 *
 * A key belongs to a group if its name, or else its hash tag, begins with one of the group's prefixes. All keys of a
 * group get the slot of the group's name. No other key gets that slot: a key that hashes to it is moved to the
 * neighbouring slot. A slot therefore identifies its group, and code that works by slot needs no other information.
 *
 * While the list changes, a slot may be *reserved* for a group that is about to be added or has just been removed. No
 * key has such a slot (`key-move.ts`).
 *
 * The list also has the colocated set (`colocation.ts`), which gives its slot to keys that belong to no group.
 */
import { putText } from '../base/bytes.ts';
import { GrammeError } from '../base/errors.ts';
import { hash52 } from '../base/hash.ts';
import { COMMON_SLOT, Colocation } from './colocation.ts';
import { SLOTS, slotOf, slotOfBytes } from './slots.ts';

export const MAX_GROUPS = 64;
/** A command can't make the list's text longer than this, because the members exchange the whole list. */
export const MAX_LIST_BYTES = 64 * 1024;
/** In the directive's text, `BETWEEN` separates two groups, and the prefix `ALL_KEYS` matches every key. */
const BETWEEN = ';';
const ALL_KEYS = '*';
const RESERVED = 0xff;

export interface KeyGroup {
  readonly name: string;
  /** The prefixes of the group's keys, as latin1 strings with one character for each byte. */
  readonly prefixes: readonly string[];
  readonly slot: number;
}

/** `slotOf` copies keys of up to this many bytes here, which is faster than making a buffer for each. */
const SHORT_KEY = Buffer.alloc(256);

const hashOfList = (text: string) => (text === '' ? 0 : hash52(Buffer.from(text).latin1Slice()));
const problem = (why: string) => new GrammeError('CONFIG', `linearizable-keys: ${why}`);

export class KeyGroups {
  /** The groups, sorted by name. */
  readonly list: readonly KeyGroup[];
  /** True if there is no group. */
  readonly isEmpty: boolean;
  readonly colocation: Colocation;
  /** The canonical text of the list and its hash, which do not depend on the order; '' and 0 for an empty list. */
  readonly text: string;
  readonly hash: number;
  /** The same for the groups alone, without the colocated set. */
  readonly groupsText: string;
  readonly groupsHash: number;
  /** The sorted names of the groups whose slots are reserved. They are in neither `list` nor `text`. */
  readonly reserved: readonly string[];
  /** True if every key has the slot that Redis gives it. */
  private readonly isPlain: boolean;
  /** For each slot, the index of its group in `list` plus 1, `RESERVED`, or 0 if the slot is an ordinary one. */
  private readonly bySlot: Uint8Array;
  /** The prefixes, indexed by their first byte. The empty prefix, which matches all keys, is in every list. */
  private readonly byFirstByte: { prefix: string; slot: number }[][] = Array.from({ length: 256 }, () => []);

  /**
   * Parses the groups. Throws CONFIG if they are invalid or overlap.
   * @param text each group's name and prefixes, with `;` between groups
   */
  constructor(text: string, reserved: readonly string[] = []) {
    const lines = text === '' ? [] : splitGroups(text);
    this.colocation = Colocation.ofLines(lines.filter(Colocation.hasLine));
    const prefixesByName = parse(joinGroups(lines.filter((line) => !Colocation.hasLine(line))));
    const names = [...prefixesByName.keys()].sort();
    const wordsOf = (name: string) => [...prefixesByName.get(name)!].sort();
    const bytesOf = (word: string) => (word === ALL_KEYS ? '' : Buffer.from(word).latin1Slice());
    this.list = names.map((name) => ({ name, prefixes: wordsOf(name).map(bytesOf), slot: slotOf(name) }));
    this.isEmpty = names.length === 0;
    this.groupsText = joinGroups(names.map((name) => [name, ...wordsOf(name)].join(' ')));
    this.text = joinGroups([this.groupsText, ...this.colocation.lines]);
    [this.hash, this.groupsHash] = [this.text, this.groupsText].map(hashOfList);
    this.reserved = reserved.toSorted();
    this.isPlain = this.text === '' && reserved.length === 0;
    this.bySlot = new Uint8Array(this.isPlain ? 0 : SLOTS);
    for (const name of reserved) {
      for (const group of this.list) expectApart(group, { name, prefixes: [], slot: slotOf(name) });
      this.bySlot[slotOf(name)] = RESERVED;
    }
    for (const [i, group] of this.list.entries()) {
      for (const other of this.list.slice(0, i)) expectApart(other, group);
      this.bySlot[group.slot] = i + 1;
      for (const prefix of group.prefixes)
        for (const list of prefix === '' ? this.byFirstByte : [this.byFirstByte[prefix.charCodeAt(0)]])
          list.push({ prefix, slot: group.slot });
    }
  }

  /** Parses the text that `stored` gives. */
  static ofStored(stored: string): KeyGroups {
    const reserved = /^\+(\S+) /.exec(stored);
    return new KeyGroups(stored.slice(reserved?.[0].length), reserved?.[1].split(','));
  }

  /** The text with the reserved names before it. Without such names it equals `text`, as in the files of 0.6.0. */
  get stored(): string {
    return this.reserved.length === 0 ? this.text : `+${this.reserved.join(',')} ${this.text}`;
  }

  at(slot: number): KeyGroup | null {
    return this.isEmpty || this.bySlot[slot] === 0 ? null : (this.list[this.bySlot[slot] - 1] ?? null);
  }

  named(name: string): KeyGroup | undefined {
    return this.list.find((group) => group.name === name);
  }

  /** Returns the list with these prefixes added to a group, which may be new. Throws CONFIG if that list is invalid. */
  with(name: string, prefixes: readonly string[]): KeyGroups {
    if ([name, ...prefixes].some((word) => word === '' || word === BETWEEN || word.includes(' ')))
      throw problem(`a name or prefix must not be empty, be '${BETWEEN}', or have a space in it`);
    const line = [name, ...prefixes].join(' ');
    parse(line);
    return withinLimit(new KeyGroups(joinGroups([this.text, line])));
  }

  /** Returns the same groups with another colocated set. */
  withColocation({ lines }: Colocation): KeyGroups {
    return new KeyGroups(joinGroups([this.groupsText, ...lines]));
  }

  /**
   * Returns the list without these prefixes of a group, or without the whole group if none are given or none remain.
   * Throws CONFIG if the list lacks the group or a prefix.
   */
  without(name: string, prefixes: readonly string[]): KeyGroups {
    const groups = parse(this.groupsText);
    const own = groups.get(name);
    if (own === undefined) throw problem('no group has that name');
    for (const prefix of new Set(prefixes)) if (!own.delete(prefix)) throw problem(`${name} has no prefix ${prefix}`);
    if (prefixes.length === 0 || own.size === 0) groups.delete(name);
    const lines = [...groups].map(([group, words]) => [group, ...words].join(' '));
    return new KeyGroups(joinGroups([...lines, ...this.colocation.lines]));
  }

  /** Returns the slot of a key that is given as a latin1 string. */
  slotOf(key: string): number {
    if (this.isPlain) return slotOf(key);
    const bytes = key.length <= SHORT_KEY.length ? SHORT_KEY : Buffer.allocUnsafe(key.length);
    return this.slotAmongGroups(bytes, 0, putText(bytes, 0, key));
  }

  /** Returns the slot of the key at buf[start, end). */
  slotOfBytes(buf: Buffer, start: number, end: number): number {
    return this.isPlain ? slotOfBytes(buf, start, end) : this.slotAmongGroups(buf, start, end);
  }

  private slotAmongGroups(buf: Buffer, start: number, end: number): number {
    const byName = this.slotOfPrefix(buf, start, end);
    if (byName >= 0) return byName;
    let open = start;
    while (open < end && buf[open] !== OPEN) open++;
    let close = open + 1;
    while (close < end && buf[close] !== CLOSE) close++;
    const byTag = close < end ? this.slotOfPrefix(buf, open + 1, close) : -1;
    if (byTag >= 0) return byTag;
    const { colocation } = this;
    const isColocated = !colocation.isEmpty && colocation.has(buf, start, end);
    return this.besideGroups(isColocated ? COMMON_SLOT : slotOfBytes(buf, start, end));
  }

  private besideGroups(slot: number): number {
    return this.isPlain || this.bySlot[slot] === 0 ? slot : slot ^ 1;
  }

  /** The slot of the colocated set. */
  get commonSlot(): number {
    return this.besideGroups(COMMON_SLOT);
  }

  /** Returns the slot of the group that has a prefix of buf[start, end), or -1 if no group has. */
  private slotOfPrefix(buf: Uint8Array, start: number, end: number): number {
    const list = this.byFirstByte[start < end ? buf[start] : 0];
    for (let k = 0; k < list.length; k++) {
      const { prefix, slot } = list[k];
      let i = 0;
      while (i < prefix.length && start + i < end && buf[start + i] === prefix.charCodeAt(i)) i++;
      if (i === prefix.length) return slot;
    }
    return -1;
  }
}

const [OPEN, CLOSE] = [0x7b, 0x7d];

export const NO_GROUPS = new KeyGroups('');

/** Returns the list. Throws CONFIG if it is too long for a command to install. */
export function withinLimit(list: KeyGroups): KeyGroups {
  if (Buffer.byteLength(list.text) > MAX_LIST_BYTES) throw problem(`the list would exceed ${MAX_LIST_BYTES} bytes`);
  return list;
}

/** Joins the values of several `linearizable-keys` lines into one text. */
export function joinGroups(lines: readonly string[]): string {
  return lines.filter((line) => line !== '').join(` ${BETWEEN} `);
}

export function splitGroups(text: string): string[] {
  return text.split(` ${BETWEEN} `);
}

function parse(text: string): Map<string, Set<string>> {
  const groups = new Map<string, Set<string>>();
  for (const line of text === '' ? [] : splitGroups(text)) {
    const [name = '', ...prefixes] = line.split(' ').filter((word) => word !== '');
    if (!/^[\w.-]{1,64}$/.test(name) || prefixes.length === 0 || prefixes.includes(BETWEEN))
      throw problem("expected a name of up to 64 letters, digits, '.', '-' and '_', and then its prefixes");
    const pattern = prefixes.find((prefix) => prefix !== ALL_KEYS && prefix.endsWith('*'));
    if (pattern !== undefined) throw problem(`it takes prefixes, not patterns: write ${pattern.slice(0, -1)}`);
    groups.set(name, new Set([...(groups.get(name) ?? []), ...prefixes]));
  }
  if (groups.size > MAX_GROUPS) throw problem(`there may be at most ${MAX_GROUPS} groups`);
  return groups;
}

function expectApart(a: KeyGroup, b: KeyGroup): void {
  if (a.slot >> 1 === b.slot >> 1) throw problem(`${a.name} and ${b.name} would share a slot: rename one of them`);
  if (a.prefixes.some((x) => b.prefixes.some((y) => x.startsWith(y) || y.startsWith(x))))
    throw problem(`a prefix of ${a.name} and one of ${b.name} match the same keys`);
}
