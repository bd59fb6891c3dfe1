/**
 * Parses one command of an append-only file, in either of two grammars. `gramme import` accepts only well-formed
 * commands. A takeover accepts what Redis's own loader does, because Redis's idea of where the damage begins decides
 * which commands count and whether `aof-load-corrupt-tail-max-size` forgives the rest.
 */
import { type ByteReader, TruncatedError } from '../../base/bytes.ts';

const STAR = 0x2a;
const DOLLAR = 0x24;
const HASH = 0x23;
const NEWLINE = 0x0a;
/** Redis reads a longer line in pieces of this many bytes. */
const REDIS_LINE_BYTES = 1023;

/** Thrown where the bytes do not follow the grammar. */
export class FormatError extends Error {}

/** Reads the next command. Returns an empty list for an annotation, such as a timestamp. */
export function readCommand(r: ByteReader): string[] {
  const kind = r.u8();
  if (kind === HASH) {
    readLine(r);
    return [];
  }
  if (kind !== STAR) throw new FormatError();
  const args: string[] = [];
  const count = numberIn(readLine(r));
  if (count === 0) throw new FormatError();
  for (let left = count; left > 0; left--) {
    if (r.u8() !== DOLLAR) throw new FormatError();
    args.push(r.rawStr(numberIn(readLine(r))));
    if (r.rawStr(2) !== '\r\n') throw new FormatError();
  }
  return args;
}

function readLine(r: ByteReader): string {
  const end = r.buf.indexOf(NEWLINE, r.pos);
  if (end < 0) throw new TruncatedError();
  return r.rawStr(end + 1 - r.pos);
}

function numberIn(text: string): number {
  if (!/^\d+\r\n$/.test(text)) throw new FormatError();
  return Number(text);
}

/**
 * Reads the next command as `loadSingleAppendOnlyFile` in Redis's `aof.c` does. That function ignores whatever follows
 * the digits of a number, and skips the two bytes behind an argument without looking at them.
 * @param restBytes the number of bytes that the file has from the reader's position on
 */
export function readCommandAsRedis(r: ByteReader, restBytes: number): string[] {
  const fileEnd = r.pos + restBytes;
  const line = () => {
    if (r.pos >= fileEnd) throw new TruncatedError();
    const most = Math.min(fileEnd, r.pos + REDIS_LINE_BYTES);
    let end = r.pos;
    while (end < most && end < r.buf.length && r.buf[end] !== NEWLINE) end++;
    return r.rawStr(Math.min(end + 1, most) - r.pos);
  };
  const numberOf = (text: string) => Number.parseInt(text.slice(1), 10) || 0;
  const head = line();
  if (head[0] === '#') return [];
  if (head[0] !== '*') throw new FormatError();
  if (head.length === 1 || head[1] === '\0') {
    // Redis takes a count that is missing for a failed read, which it forgives only at the end of the file.
    if (r.pos === fileEnd && !head.endsWith('\n') && head.length < REDIS_LINE_BYTES) throw new TruncatedError();
    throw new Error('it is damaged: a command lacks the number of its arguments');
  }
  const count = numberOf(head);
  if (count < 1) throw new FormatError();
  const args: string[] = [];
  while (args.length < count) {
    const text = line();
    const length = numberOf(text);
    if (text[0] !== '$' || length < 0) throw new FormatError();
    args.push(r.rawStr(length));
    r.skip(2);
  }
  return args;
}
