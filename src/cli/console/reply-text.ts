/** Formats a reply as `redis-cli` does on a terminal. Control characters in values never reach the output. */
import { quote } from '../../connection/monitor.ts';
import type { Value } from '../client/bounded-connection.ts';

/** Matches the commands whose reply is a readable report, which is shown without quotes. */
export const REPORTS =
  /^(info|lolwut|client (list|info)|cluster (nodes|info)|memory (doctor|malloc-stats)|latency (doctor|graph))( |$)/;

/** Decodes bytes as UTF-8, and writes invisible characters as escapes such as `\x1b`. */
function plain(bytes: string): string {
  const text = Buffer.from(bytes, 'latin1').toString('utf8').replaceAll('\r\n', '\n');
  return text.replace(/(?![\n\t])[\p{Cc}\p{Cf}]/gu, (c) => quote(Buffer.from(c).latin1Slice()).slice(1, -1));
}

function linesOf(value: Value): string[] {
  switch (value.kind) {
    case 'nil':
      return ['(nil)'];
    case 'status':
      return [plain(value.text)];
    case 'error':
    case 'integer':
      return [`(${value.kind}) ${plain(value.text)}`];
    case 'string':
      return [quote(value.text)];
    case 'array': {
      if (value.length === 0) return ['(empty array)'];
      const width = `${value.length}) `.length;
      return value.items.flatMap((item, i) =>
        linesOf(item).map((line, row) => (row === 0 ? `${i + 1}) ` : '').padStart(width) + line),
      );
    }
  }
}

/**
 * Formats a command's reply.
 * @param command the command's first two words, in lower case
 */
export function replyText(command: string, value: Value): string {
  return value.kind === 'string' && REPORTS.test(command) ? plain(value.text).trimEnd() : linesOf(value).join('\n');
}
