/**
 * Parses paths in Redis's dialect of JSONPath. `$`, and what begins with `$.` or `$[`, asks for all matches. Any other
 * is a *legacy* path, which asks for one value. Both have the same steps.
 */
import { isUtf8 } from 'node:buffer';
import { OwnError, ReplyError } from '../base/errors.ts';
import { canonical } from './scanner.ts';
import { quote } from './text.ts';

export const MAX_PATH_BYTES = 64 * 1024;
/** Filters and parentheses within one another. */
export const MAX_NESTING = 32;

export type Selector =
  /** A canonical string. */
  | { is: 'name'; name: string }
  | { is: 'index'; index: number }
  | { is: 'slice'; start: number; end: number; step: number }
  | { is: 'all' }
  | { is: 'filter'; test: Test };

export interface Step {
  /** After `..`: it applies to a value and to all that are inside it. */
  isDeep: boolean;
  selectors: Selector[];
}

/** A canonical text, or a path from the root (`$`) or from the value that is tested (`@`). */
export type Operand = string | { isFromRoot: boolean; steps: Step[] };
export type Comparison = '==' | '!=' | '<' | '<=' | '>' | '>=' | '=~';

export type Test =
  | { is: 'any' | 'every'; tests: Test[] }
  | { is: 'exists'; operand: Operand }
  | { is: 'compare'; left: Operand; by: Comparison; right: Operand };

export interface Path {
  text: string;
  isLegacy: boolean;
  steps: Step[];
}

const NAME = /[\w\-+:$#%^~`/@\x80-\xff]+/y;
const INTEGER = /-?\d+/y;
const LITERAL = /-?\d+(\.\d+)?([eE][-+]?\d+)?|true|false|null/y;
const COMPARISON = /==|!=|<=|>=|=~|<|>/y;
const ESCAPE = /\\(u[\da-fA-F]{4}|.)|[^ !#-\xff]/gs;

/**
 * The syntax of Redis 8.10 that Gramme lacks, with its name. Each pattern is tried at the position where parsing has
 * failed. For a call such as `$.a.length()`, that position is behind the function's name.
 */
const UNSUPPORTED: readonly [RegExp, (found: RegExpExecArray) => string][] = [
  [/(n?in|subsetof|anyof|noneof|sizeof|size|empty)\b/y, ([word]) => `the operator \`${word}\``],
  [/([a-z]{1,16})\(|(?<=\b([a-z]{1,16}))\(/y, ([, ahead, behind]) => `the function \`${ahead ?? behind}()\``],
  [/!(?!=)|~|[-+*/%](?=[ @$(])/y, ([sign]) => `the operator \`${sign}\``],
  [/(?<=[=<>?(&|] *)[[{]/y, () => 'an array or object literal'],
  [/\(/y, () => 'an expression in parentheses'],
];

export const unsupportedInPath = (what: string) => new ReplyError(`ERR ${what} is not supported in a path`);

class Parser {
  private readonly text: string;
  private at = 0;
  private nesting = 0;

  constructor(text: string) {
    this.text = text;
  }

  path(): Path {
    const { text } = this;
    const isLegacy = !/^\$($|[.[])/.test(text);
    if (!isLegacy || text === '.') this.at++;
    const first = isLegacy && !/^[.[]/.test(text) ? [{ isDeep: false, selectors: this.afterDot() }] : [];
    const steps = this.steps(first);
    if (this.at < text.length) this.fail('`.` or `[`');
    return { text, isLegacy, steps };
  }

  /** Throws an error that names the unsupported syntax at this position, or else says what was expected. */
  private fail(expected: string): never {
    for (const [pattern, nameOf] of UNSUPPORTED) {
      pattern.lastIndex = this.at;
      const found = pattern.exec(this.text);
      if (found !== null) throw unsupportedInPath(nameOf(found));
    }
    return this.invalid(expected);
  }

  /** Throws the error of a malformed path. As in Redis, its text has no error code. */
  private invalid(expected: string): never {
    throw new ReplyError(`Error occurred on position ${this.at + 1} of the path, expected ${expected}`);
  }

  private skipBlanks(): void {
    while (this.text[this.at] === ' ') this.at++;
  }

  private take(word: string): boolean {
    this.skipBlanks();
    if (!this.text.startsWith(word, this.at)) return false;
    this.at += word.length;
    return true;
  }

  private match(pattern: RegExp): string | null {
    this.skipBlanks();
    const start = this.at;
    pattern.lastIndex = start;
    if (!pattern.test(this.text)) return null;
    this.at = pattern.lastIndex;
    return this.text.slice(start, this.at);
  }

  private steps(steps: Step[] = []): Step[] {
    while (this.at < this.text.length) {
      const isDeep = this.take('..');
      if (isDeep || this.take('.')) steps.push({ isDeep, selectors: this.afterDot() });
      else if (this.take('[')) steps.push({ isDeep, selectors: this.inBrackets() });
      else break;
    }
    return steps;
  }

  private afterDot(): Selector[] {
    if (this.take('[')) return this.inBrackets();
    if (this.take('*')) return [{ is: 'all' }];
    return [{ is: 'name', name: `"${this.match(NAME) ?? this.fail('a name, `*` or `[`')}"` }];
  }

  private inBrackets(): Selector[] {
    const selectors = [this.selector()];
    while (this.take(',')) selectors.push(this.selector());
    return this.take(']') ? selectors : this.fail('`,` or `]`');
  }

  private selector(): Selector {
    if (this.take('*')) return { is: 'all' };
    if (this.take('?')) return { is: 'filter', test: this.test() };
    const name = this.string();
    if (name !== null) return { is: 'name', name };
    const first = this.match(INTEGER);
    if (!this.take(':'))
      return { is: 'index', index: Number(first ?? this.fail('a string, a number, `:`, `*` or `?`')) };
    const end = Number(this.match(INTEGER) ?? Number.POSITIVE_INFINITY);
    const step = this.take(':') ? Number(this.match(INTEGER) ?? 1) : 1;
    return step > 0 ? { is: 'slice', start: Number(first ?? 0), end, step } : this.fail('a step above 0');
  }

  /**
   * Returns a canonical string. JSON's escapes apply, and any other backslash stands for itself.
   * @param isPattern only backslashes and quotes are escaped, since `\b` means something else there
   */
  private string(isPattern = false): string | null {
    if (!this.take('"') && !this.take("'")) return null;
    const { text, at: start } = this;
    for (; text[this.at] !== text[start - 1]; this.at += text[this.at] === '\\' ? 2 : 1)
      if (this.at >= text.length) this.fail('the end of the string');
    const inner = text.slice(start, this.at++).replace(ESCAPE, (all, escaped?: string) => {
      if (escaped === "'") return escaped;
      const isKnown =
        escaped !== undefined && (escaped.length > 1 || (isPattern ? '"\\' : '"\\/bfnrt').includes(escaped));
      return isKnown ? all : quote(all).slice(1, -1);
    });
    return canonical(`"${inner}"`);
  }

  private test(): Test {
    if (++this.nesting > MAX_NESTING) this.invalid(`at most ${MAX_NESTING} levels of filters`);
    const test = this.joined('any', '||', () => this.joined('every', '&&', () => this.comparison()));
    this.nesting--;
    return test;
  }

  private joined(is: 'any' | 'every', word: string, next: () => Test): Test {
    const tests = [next()];
    while (this.take(word)) tests.push(next());
    return tests.length === 1 ? tests[0] : { is, tests };
  }

  private comparison(): Test {
    if (this.take('(')) {
      const test = this.test();
      return this.take(')') ? test : this.fail('a comparison, `&&`, `||` or `)`');
    }
    const left = this.operand();
    const by = this.match(COMPARISON) as Comparison | null;
    return by === null
      ? { is: 'exists', operand: left }
      : { is: 'compare', left, by, right: this.operand(by === '=~') };
  }

  private operand(isPattern = false): Operand {
    const isFromRoot = this.take('$');
    if (isFromRoot || this.take('@')) return { isFromRoot, steps: this.steps() };
    return (
      this.string(isPattern) ??
      canonical(this.match(LITERAL) ?? this.fail('`@`, `$`, a string, a number, true, false or null'))
    );
  }
}

/** Throws a `ReplyError` that says what was expected, and where. */
export function parsePath(text: string): Path {
  if (text.length > MAX_PATH_BYTES) throw new OwnError(`ERR a path has at most ${MAX_PATH_BYTES} bytes`);
  if (/[\x80-\xff]/.test(text) && !isUtf8(Buffer.from(text, 'latin1')))
    throw new ReplyError('ERR a path must be valid UTF-8');
  return new Parser(text).path();
}

/** Returns true if the step selects exactly one place, by a name or an index. */
export function isStatic({ isDeep, selectors }: Step): boolean {
  return !isDeep && selectors.length === 1 && (selectors[0].is === 'name' || selectors[0].is === 'index');
}
