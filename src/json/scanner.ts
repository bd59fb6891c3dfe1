/**
 * Validates JSON and converts it to the *canonical* form, which is what `JSON.GET` prints: no white space, no duplicate
 * names, and one way to write each number and character. Most input is already canonical, and is not copied.
 *
 * `JSON.parse` is unsuitable: it rounds large integers, turns 1.0 into 1, and reorders members whose names are numbers.
 */
import { isUtf8 } from 'node:buffer';
import { ReplyError } from '../base/errors.ts';
import { atOnce, type Work } from '../base/time-slices.ts';
import { fits64Bits, floatText } from './numbers.ts';
import {
  BACKSLASH,
  CLOSE_ARRAY,
  CLOSE_OBJECT,
  COLON,
  COMMA,
  endOf,
  endOfString,
  OPEN_ARRAY,
  OPEN_OBJECT,
  QUOTE,
  quote,
} from './text.ts';

/** The deepest allowed nesting of objects and arrays. */
export const MAX_LEVELS = 128;
export const TOO_DEEP = new ReplyError(`ERR recursion limit exceeded: a document has at most ${MAX_LEVELS} levels`);
/** Members of one object in one text. */
export const MAX_NAMES = 10_000_000;
/** Bytes of text that are scanned in one time slice. */
export const SLICE_BYTES = 32 * 1024;
/** Up to this many names are compared one by one. */
const FEW_NAMES = 16;
/** A decimal of up to this many characters is the shortest form of its double, unless it ends in 0. */
const SHORT_DECIMAL = 16;
const [PLUS, MINUS, POINT, ZERO, NINE, SMALL_E, LARGE_E] = Buffer.from('+-.09eE');
const WORDS: Record<string, string> = { t: 'true', f: 'false', n: 'null' };
const LONE_SURROGATE = /\p{Surrogate}/u;

export interface Scanned {
  text: string;
  /** Its levels of containers. */
  depth: number;
}

class Scanner {
  depth = 0;
  hasDuplicates = false;
  private readonly input: string;
  private at = 0;
  /** The result for input[0, copied): what earlier slices have made, and the pieces of this one. */
  private made = '';
  private pieces: string[] = [];
  private copied = 0;
  /** The open containers: the names of an object so far, or null for an array. */
  private readonly open: (string[] | Set<string> | null)[] = [];
  private isAscii = true;

  constructor(input: string) {
    this.input = input;
  }

  /** Reads a slice. Returns the text if that was the last. */
  step(): string | null {
    const { input } = this;
    const until = this.at + SLICE_BYTES;
    let isDone = false;
    while (!isDone && this.at < until) isDone = this.value() && this.closeContainers();
    if (this.pieces.length > 0) {
      this.made += this.pieces.join('');
      this.pieces = [];
    }
    if (!isDone) return null;
    if (this.at < input.length) this.fail('trailing characters');
    if (!this.isAscii && !isUtf8(Buffer.from(input, 'latin1'))) throw new ReplyError('ERR JSON must be valid UTF-8');
    return this.made + input.slice(this.copied);
  }

  /** Throws the error of malformed JSON. As in Redis, its text has no error code. */
  private fail(what: string): never {
    const { input, at } = this;
    let line = 1;
    let start = 0;
    for (let i = input.indexOf('\n'); i >= 0 && i < at; i = input.indexOf('\n', start), line++) start = i + 1;
    throw new ReplyError(`${what} at line ${line} column ${at - start + 1}`);
  }

  private replace(start: number, by: string): void {
    this.pieces.push(this.input.slice(this.copied, start), by);
    this.copied = this.at;
  }

  /** The present character; -1 at the end. */
  private peek(): number {
    return this.at < this.input.length ? this.input.charCodeAt(this.at) : -1;
  }

  /** Skips white space and returns the next character, or -1 at the end. */
  private skipBlanks(): number {
    const start = this.at;
    let c = this.peek();
    for (; c === 32 || c === 10 || c === 13 || c === 9; c = this.peek()) this.at++;
    if (this.at > start) this.replace(start, '');
    return c;
  }

  /** Returns false if it has only opened a container, up to its first value. */
  private value(): boolean {
    const c = this.skipBlanks();
    if (c === QUOTE) this.string();
    else if (c === MINUS || (c >= ZERO && c <= NINE)) this.number();
    else if (c === OPEN_ARRAY || c === OPEN_OBJECT) {
      this.depth = Math.max(this.depth, this.open.push(c === OPEN_OBJECT ? [] : null));
      if (this.depth > MAX_LEVELS) throw TOO_DEEP;
      this.at++;
      if (this.skipBlanks() === (c === OPEN_OBJECT ? CLOSE_OBJECT : CLOSE_ARRAY)) return true;
      if (c === OPEN_OBJECT) this.name();
      return false;
    } else {
      const word = WORDS[this.input.charAt(this.at)];
      if (word === undefined || !this.input.startsWith(word, this.at)) this.fail('expected value');
      this.at += word.length;
    }
    return true;
  }

  /** Goes on to the next value. Returns true if all containers are closed. */
  private closeContainers(): boolean {
    const { open } = this;
    for (let c = this.skipBlanks(); open.length > 0; c = this.skipBlanks()) {
      const isObject = open[open.length - 1] !== null;
      if (c !== COMMA && c !== (isObject ? CLOSE_OBJECT : CLOSE_ARRAY))
        this.fail(`expected \`,\` or \`${isObject ? '}' : ']'}\``);
      this.at++;
      if (c === COMMA) {
        if (isObject) this.name();
        return false;
      }
      open.pop();
    }
    return true;
  }

  private name(): void {
    if (this.skipBlanks() !== QUOTE) this.fail('key must be a string');
    const { open, at } = this;
    const name = this.string() ?? this.input.slice(at, this.at);
    const names = open[open.length - 1]!;
    if (Array.isArray(names)) {
      if (names.includes(name)) this.hasDuplicates = true;
      else if (names.push(name) > FEW_NAMES) open[open.length - 1] = new Set(names);
    } else if (names.size === names.add(name).size) this.hasDuplicates = true;
    else if (names.size > MAX_NAMES) this.fail(`an object has more than ${MAX_NAMES} members`);
    if (this.skipBlanks() !== COLON) this.fail('expected `:`');
    this.at++;
  }

  /** Returns the canonical form if that may differ. */
  private string(): string | null {
    const { input, at: start } = this;
    let isCanonical = true;
    let i = start + 1;
    for (let c = input.charCodeAt(i); c !== QUOTE; c = input.charCodeAt(++i)) {
      if (c === BACKSLASH) isCanonical = '"\\nrtbf'.includes(input.charAt(++i)) && isCanonical;
      else if (c > 127) this.isAscii = false;
      else if (!(c >= 32)) {
        this.at = Math.min(i, input.length);
        this.fail(i < input.length ? 'control character in a string' : 'EOF while parsing a string');
      }
    }
    const fixed = isCanonical ? null : this.unescaped(input.slice(start, i + 1));
    this.at = i + 1;
    if (fixed !== null) this.replace(start, fixed);
    return fixed;
  }

  private unescaped(string: string): string {
    let characters: string;
    try {
      characters = JSON.parse(Buffer.from(string, 'latin1').toString());
    } catch {
      this.fail('invalid escape in the string');
    }
    if (LONE_SURROGATE.test(characters)) this.fail('lone surrogate in the string');
    return quote(Buffer.from(characters).latin1Slice());
  }

  private take(c: number): boolean {
    if (this.peek() !== c) return false;
    this.at++;
    return true;
  }

  private digits(): void {
    const start = this.at;
    for (let c = this.peek(); c >= ZERO && c <= NINE; c = this.peek()) this.at++;
    if (this.at === start) this.fail('invalid number');
  }

  private number(): void {
    const { input, at: start } = this;
    const isNegative = this.take(MINUS);
    const isBelowOne = this.take(ZERO);
    if (!isBelowOne) this.digits();
    const point = this.at;
    if (this.take(POINT)) this.digits();
    const isShort = this.at - start <= SHORT_DECIMAL;
    if (this.take(SMALL_E) || this.take(LARGE_E)) {
      if (!this.take(PLUS)) this.take(MINUS);
      this.digits();
    } else if (this.at === point) {
      if (isShort ? !(isNegative && isBelowOne) : fits64Bits(input.slice(start, point))) return;
    } else if (isShort && input.charCodeAt(this.at - 1) !== ZERO && !input.startsWith('.00000', point)) return;
    const given = input.slice(start, this.at);
    const n = Number(given);
    if (!Number.isFinite(n)) this.fail('number out of range');
    const fixed = floatText(n);
    if (fixed !== given) this.replace(start, fixed);
  }
}

/** Of members with the same name, the last value takes the first place. */
function* withoutDuplicates(text: string): Work<Scanned> {
  let at = 0;
  let rested = 0;
  function* value(): Work<Scanned> {
    const start = at;
    const isObject = text[at] === '{';
    if (at - rested > SLICE_BYTES) {
      rested = at;
      yield;
    }
    if (!isObject && text[at] !== '[') {
      at = endOf(text, at);
      return { text: text.slice(start, at), depth: 0 };
    }
    const close = isObject ? '}' : ']';
    const places = new Map<string, number>();
    const members: string[] = [];
    const depths: number[] = [];
    for (at++; text[at] !== close; at += Number(text[at] === ',')) {
      const name = isObject ? text.slice(at, endOfString(text, at) + 1) : '';
      const i = places.get(name) ?? members.length;
      if (isObject) places.set(name, i);
      at += name.length;
      const inner = yield* value();
      members[i] = name + inner.text;
      depths[i] = inner.depth;
    }
    at++;
    return { text: text[start] + members.join() + close, depth: 1 + depths.reduce((a, b) => Math.max(a, b), 0) };
  }
  return yield* value();
}

/** Throws a `ReplyError` that says what is wrong, and where. */
export function* scan(input: string): Work<Scanned> {
  const scanner = new Scanner(input);
  for (;;) {
    const text = scanner.step();
    if (text !== null) return scanner.hasDuplicates ? yield* withoutDuplicates(text) : { text, depth: scanner.depth };
    yield;
  }
}

export function canonical(input: string): string {
  return atOnce(scan(input)).text;
}
