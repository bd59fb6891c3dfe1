/** Makes the reply of a command that has run in parts from the replies of these parts (`scatter`, `split-reads`). */
import { copyBytes, putText } from '../../base/bytes.ts';
import { parseInteger } from '../../base/integer.ts';
import { sumOf } from '../../base/lists.ts';
import type { Joined } from '../../commands/core/table.ts';

const CR = 13;
/** The first character of a bulk string: '$'. */
const BULK = 36;

/**
 * Returns the reply of the whole command. No part may have failed.
 * @param partOfKey For each key of the command, the index of its part in `replies`.
 */
export function joinReplies(how: Joined, replies: readonly Buffer[], partOfKey: readonly number[]): Buffer {
  if (how === 'ok') return Buffer.from('+OK\r\n');
  if (how === 'sum') return Buffer.from(`:${sumOf(replies, (reply) => parseInteger(reply, 1, reply.length - 2))}\r\n`);
  const head = `*${partOfKey.length}\r\n`;
  const next = replies.map((reply) => endOfLine(reply, 0) + 2);
  const joined = Buffer.allocUnsafe(head.length + sumOf(replies, ({ length }) => length) - sumOf(next, (at) => at));
  let at = putText(joined, 0, head);
  for (const part of partOfKey) {
    const end = endOfElement(replies[part], next[part]);
    at = copyBytes(joined, at, replies[part], next[part], end);
    next[part] = end;
  }
  return joined;
}

function endOfLine(buf: Buffer, at: number): number {
  while (at < buf.length && buf[at] !== CR) at++;
  return at;
}

/** Returns the end of the element at `at`, which is a bulk string or has one line. */
function endOfElement(buf: Buffer, at: number): number {
  const lineEnd = endOfLine(buf, at);
  const length = buf[at] === BULK ? parseInteger(buf, at + 1, lineEnd) : -1;
  return lineEnd + 2 + (length < 0 ? 0 : length + 2);
}
