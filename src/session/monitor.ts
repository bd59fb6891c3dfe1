/** Formats the lines of `MONITOR` as Redis does: time, database, client address and the quoted arguments. */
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

/** Quotes a text of latin1 characters as Redis does. */
export function quote(text: string): string {
  return `"${Array.from(text, (c) => QUOTED[c.charCodeAt(0)]).join('')}"`;
}

/**
 * Returns a line as a RESP simple string. It is built as bytes, because a long value would not fit into the heap as text.
 * @param from the source that the line shows; by default the client's address
 */
export function formatMonitorLine(nowMs: number, client: Client, argv: Argv, from = client.connection.remote): Buffer {
  const seconds = Math.floor(nowMs / 1000);
  const micros = String(Math.floor((nowMs % 1000) * 1000)).padStart(6, '0');
  const head = `+${seconds}.${micros} [${client.db} ${from}]`;
  const { buf, offsets, argc } = argv;
  let length = head.length + 3 * argc + 2;
  for (let i = 0; i < argc; i++)
    for (let p = offsets[2 * i]; p < offsets[2 * i + 1]; p++) length += QUOTED[buf[p]].length;
  const line = Buffer.allocUnsafe(length);
  let at = 0;
  const put = (text: string) => {
    for (let i = 0; i < text.length; i++) line[at++] = text.charCodeAt(i);
  };
  put(head);
  for (let i = 0; i < argc; i++) {
    put(' "');
    for (let p = offsets[2 * i]; p < offsets[2 * i + 1]; p++) put(QUOTED[buf[p]]);
    put('"');
  }
  put('\r\n');
  return line;
}
