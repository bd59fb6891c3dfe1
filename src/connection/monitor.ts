/** Formats the lines of `MONITOR` as Redis does: time, database, client address and the quoted arguments. */
import { putText } from '../base/bytes.ts';
import type { Argv } from '../resp/argv.ts';
import type { Client } from './client.ts';

const NAMED: Record<string, string> = {
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\x07': '\\a',
  '\b': '\\b',
  '"': '\\"',
  '\\': '\\\\',
};

/** What stands for each byte between quotes, as in Redis (sdscatrepr). */
const QUOTED = Array.from({ length: 256 }, (_, code) => {
  const c = String.fromCharCode(code);
  return NAMED[c] ?? (code >= 32 && code < 127 ? c : `\\x${code.toString(16).padStart(2, '0')}`);
});
const WIDTHS = Uint8Array.from(QUOTED, (text) => text.length);

/** Quotes a text of latin1 characters as Redis does. */
export function quote(text: string): string {
  return `"${Array.from(text, (c) => QUOTED[c.charCodeAt(0)]).join('')}"`;
}

/**
 * Returns a line as a RESP simple string. It is built as bytes, because a long value would not fit into the heap as
 * text.
 * @param from the source that the line shows; by default the client's address
 */
export function formatMonitorLine(nowMs: number, client: Client, argv: Argv, from = client.connection.remote): Buffer {
  const seconds = Math.floor(nowMs / 1000);
  const micros = String(Math.floor((nowMs % 1000) * 1000)).padStart(6, '0');
  const head = `+${seconds}.${micros} [${client.db} ${from}]`;
  const { buf, offsets, argc } = argv;
  let length = head.length + 3 * argc + 2;
  for (let i = 0; i < argc; i++) length += quotedLength(buf, offsets[2 * i], offsets[2 * i + 1]);
  const line = Buffer.allocUnsafe(length);
  let at = putText(line, 0, head);
  for (let i = 0; i < argc; i++) {
    at = putText(line, at, ' "');
    at = putQuoted(line, at, buf, offsets[2 * i], offsets[2 * i + 1]);
    at = putText(line, at, '"');
  }
  putText(line, at, '\r\n');
  return line;
}

function quotedLength(buf: Buffer, start: number, end: number): number {
  let length = 0;
  for (let p = start; p < end; p++) length += WIDTHS[buf[p]];
  return length;
}

/** Writes buf[start, end) with its escapes into `line` at `at`, and returns where they end. */
function putQuoted(line: Buffer, at: number, buf: Buffer, start: number, end: number): number {
  for (let p = start; p < end; p++) {
    const byte = buf[p];
    if (WIDTHS[byte] === 1) line[at++] = byte;
    else at = putText(line, at, QUOTED[byte]);
  }
  return at;
}
