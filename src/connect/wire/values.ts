/**
 * Encodes requests, and decodes the few requests and replies that the core must understand. All text is latin1, so that
 * it keeps its bytes. The input is always one whole value, which a framer has checked.
 */

export const [BULK, ARRAY, ERROR, SIMPLE, INTEGER, NULL, PUSH, MAP, SET, ATTRIBUTE, VERBATIM, BULK_ERROR] =
  Buffer.from('$*-+:_>%~|=!');
export const [CR, LF] = Buffer.from('\r\n');

/** An error that a node has sent, as opposed to one of the connection. */
export class NodeError extends Error {}

export type Value = string | number | null | NodeError | Value[];
export type Words = readonly string[];

export const bytesOf = (text: string): Buffer => Buffer.from(text, 'latin1');

/** Returns a command as RESP. The tool passes `utf8` for words that are text and not bytes. */
export function encode(words: Words, encoding: 'latin1' | 'utf8' = 'latin1'): Buffer {
  const bulks = words.map((word) => `$${Buffer.byteLength(word, encoding)}\r\n${word}\r\n`);
  return Buffer.from(`*${words.length}\r\n${bulks.join('')}`, encoding);
}

/** Returns the value at `start`. A map becomes a flat list, as in RESP2. */
export function decode(buf: Buffer, start = 0): Value {
  let at = start;
  const next = (): Value => {
    const type = buf[at];
    const end = buf.indexOf(LF, at) + 1;
    const line = buf.toString('latin1', at + 1, end - 2);
    const n = Number(line);
    at = end;
    if (type === BULK || type === VERBATIM || type === BULK_ERROR) {
      if (n < 0) return null;
      at += n + 2;
      const text = buf.toString('latin1', end, end + n);
      return type === BULK_ERROR ? new NodeError(text) : text;
    }
    if (type === ARRAY || type === PUSH || type === SET || type === MAP)
      return n < 0 ? null : Array.from({ length: type === MAP ? 2 * n : n }, next);
    if (type === ATTRIBUTE) return Array.from({ length: 2 * n + 1 }, next).at(-1)!;
    if (type === ERROR) return new NodeError(line);
    return type === INTEGER ? n : type === NULL ? null : line;
  };
  return next();
}

/** Returns a field of a flat list of names and values, or undefined. */
export function fieldOf(pairs: Value, name: string): Value | undefined {
  if (!Array.isArray(pairs)) return undefined;
  const at = pairs.findIndex((x, i) => i % 2 === 0 && x === name);
  return at < 0 ? undefined : pairs[at + 1];
}

/** No name of a command or of a kind of push message is longer than this many bytes. */
const NAME_BYTES = 32;

/** Returns the first element of the array or push message at `start` if that is a short string, and otherwise ''. */
export function firstWord(buf: Buffer, start: number, end: number): string {
  let at = start;
  while (buf[at++] !== LF);
  if (at >= end || buf[at++] !== BULK) return '';
  let length = 0;
  for (; buf[at] >= 48; at++) length = 10 * length + buf[at] - 48;
  return length > NAME_BYTES ? '' : buf.toString('latin1', at + 2, at + 2 + length);
}

/** `wordAt` decodes no longer word, in bytes. A request may have words that are longer than a string can be. */
export const MAX_WORD_BYTES = 4 * 1024 * 1024;

/** Returns where the word at this position begins and ends in a request, or null if there is none. */
function rangeOf(buf: Buffer, start: number, end: number, position: number): [from: number, to: number] | null {
  let at = buf.indexOf(LF, start) + 1;
  for (let i = 0; at < end; i++) {
    let length = 0;
    for (at++; buf[at] !== CR; at++) length = 10 * length + buf[at] - 48;
    if (i === position) return [at + 2, at + 2 + length];
    at += length + 4;
  }
  return null;
}

/** Returns one word of a request without decoding the others, or '' if there is none or it is too long. */
export function wordAt(buf: Buffer, start: number, end: number, position: number): string {
  const range = rangeOf(buf, start, end, position);
  return range === null || range[1] - range[0] > MAX_WORD_BYTES ? '' : buf.toString('latin1', range[0], range[1]);
}

/** Returns a request with other words in place of its first ones. The rest is not decoded. */
export function withFirstWords(request: Buffer, words: Words): Buffer {
  const [head, [, to]] = [encode(words), rangeOf(request, 0, request.length, words.length - 1)!];
  return Buffer.concat([
    request.subarray(0, request.indexOf(LF)),
    head.subarray(head.indexOf(LF)),
    request.subarray(to + 2),
  ]);
}
