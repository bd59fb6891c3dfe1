/** Reads the arguments of the search commands. They are plain strings, so other nodes can parse them too. */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';

/** An error quotes at most this many bytes of a client's text. */
const SHOWN_BYTES = 64;

export const shown = (text: string) => text.slice(0, SHOWN_BYTES).replace(/[\r\n]/g, ' ');
export const notBuilt = (what: string) => new ReplyError(`ERR ${what} is not built into Gramme's search`);
/** Redis's error for a word that it does not know either. `notBuilt` is only for names that Redis has. */
export const unknownArgument = (word: string) => new ReplyError(`Unknown argument \`${shown(word)}\``);
export const badValue = (what: string, value: string) => new ReplyError(`ERR bad value for ${what}: '${shown(value)}'`);

export function wholeNumber(what: string, text: string, least: number, most: number): number {
  if (/^\d+$/.test(text) && Number(text) >= least && Number(text) <= most) return Number(text);
  throw new ReplyError(`ERR ${what} must be a whole number from ${least} to ${most}`);
}

export function finiteNumber(what: string, text: string, least = -Infinity): number {
  const n = parseDouble(text);
  if (!Number.isFinite(n) || n < least) throw badValue(what, text);
  return n;
}

export class Arguments {
  private readonly list: readonly string[];
  private at = 0;

  constructor(list: readonly string[]) {
    this.list = list;
  }

  get isDone(): boolean {
    return this.at === this.list.length;
  }

  /** The argument that was read last, as the client has written it. */
  get last(): string {
    return this.list[this.at - 1];
  }

  next(what: string): string {
    if (this.isDone) throw new ReplyError(`ERR an argument is missing for ${what}`);
    return this.list[this.at++];
  }

  keyword(what: string): string {
    return shown(this.next(what)).toUpperCase();
  }

  /** Takes the next argument if it is this keyword. */
  take(keyword: string): boolean {
    if (this.isDone || shown(this.list[this.at]).toUpperCase() !== keyword) return false;
    this.at++;
    return true;
  }

  integer(what: string, least: number, most: number): number {
    return wholeNumber(what, this.next(what), least, most);
  }

  number(what: string, least = -Infinity): number {
    return finiteNumber(what, this.next(what), least);
  }

  /** Takes `ASC` or `DESC` if that comes next. Returns -1 for `DESC`, and otherwise 1. */
  direction(): number {
    return !this.take('ASC') && this.take('DESC') ? -1 : 1;
  }

  /** Reads a count, and then that many arguments. */
  counted(what: string, most: number): string[] {
    return Array.from({ length: this.integer(`the count of ${what}`, 0, most) }, () => this.next(what));
  }
}
