/**
 * Implements `gramme top`, which connects to all members and prints what `gather` finds. Key names are escaped, so that
 * they cannot inject terminal control sequences.
 */

import { bytesOf } from '../../config/file-text.ts';
import { quote } from '../../connection/monitor.ts';
import { percent } from '../../ring/plan.ts';
import { ToolConnection } from '../client/connection.ts';
import {
  CONNECT_MS,
  connectTo,
  listOf,
  pairs,
  printable,
  printLine,
  printProgress,
  size,
  type Target,
  table,
  withNode,
} from '../client/node-options.ts';
import { gatherTop, type HotKeys, type Sizes, type Top, type TopNode, type TopOptions } from './gather.ts';

/** Tables truncate key names after this many bytes. */
const SHOWN_BYTES = 120;

export interface TopCommandOptions extends Target, Pick<TopOptions, 'count' | 'separator' | 'depth'> {
  seconds: number;
  scan: number;
}

/** Formats a name as `redis-cli` shows and reads it, but without quotes where none are needed. */
function shown(name: string): string {
  if (name.length > SHOWN_BYTES) return `${quote(name.slice(0, SHOWN_BYTES))}...`;
  return /^[!#-&*-[\]-~]+$/.test(name) ? name : quote(name);
}

const shareOf = (part: number, whole: number) => percent(whole === 0 ? 0 : part / whole).padStart(7);
const column = (bytes: number) => size(bytes).padStart(9);

function hotLines({ seconds, calls, cpuMicroseconds, netBytes, keys }: HotKeys): string[] {
  const title = `hot keys: ${Math.round(calls / seconds)} calls/s on all keys, counted for ${seconds.toFixed(1)} s`;
  const rows = keys.map((x) => [
    Math.round(x.calls / seconds),
    shareOf(x.calls, calls),
    shareOf(x.cpuMicroseconds, cpuMicroseconds),
    shareOf(x.netBytes, netBytes),
    x.address,
    x.db,
    shown(x.key),
  ]);
  const head = ['calls/s', '  calls', '    cpu', 'traffic', 'mostly at', 'db', 'key'];
  return rows.length === 0 ? [title] : [title, table(head, rows)];
}

function sizeLines({ keys, measuredKeys, bytes, memoryBytes, largest, prefixes }: Sizes): string[] {
  const about = measuredKeys < keys ? 'about ' : '';
  const title = `large keys: ${about}${keys} keys take ${about}${size(bytes)} a replica, ${size(memoryBytes)} of it in memory`;
  if (largest.length === 0) return [title];
  const large = largest.map((x) => [column(x.bytes), column(x.memoryBytes), x.type || '?', x.db, shown(x.key)]);
  const rest = { keys, bytes, memoryBytes };
  for (const x of prefixes) for (const field of ['keys', 'bytes', 'memoryBytes'] as const) rest[field] -= x[field];
  const named = prefixes.map((x) => ({ ...x, name: x.prefix === '' ? '(none)' : shown(x.prefix) }));
  // The estimates are rounded, so the remainder may fall outside of its possible range.
  rest.memoryBytes = Math.max(0, Math.min(rest.memoryBytes, rest.bytes));
  if (rest.keys > (about === '' ? 0 : prefixes.length) && rest.bytes > 0)
    named.push({ ...rest, prefix: '', name: '(others)' });
  const sums = named.map((x) => [column(x.bytes), column(x.memoryBytes), shareOf(x.bytes, bytes), x.keys, x.name]);
  return [
    title,
    table(['     size', 'in memory', 'type', 'db', 'key'], large),
    '',
    table(['     size', 'in memory', '  share', 'keys', 'prefix'], sums),
  ];
}

/** Formats the result as JSON. A name that is not UTF-8 becomes `{ base64 }`, and invisible characters are escaped. */
function jsonOf(top: Top): string {
  const named = (field: string, value: unknown) =>
    field === 'key' || field === 'prefix' ? printable(value as string) : value;
  const escaped = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(top, named, 2).replace(/(?!\n)[\p{Cc}\p{Cf}]/gu, (c) => c.split('').map(escaped).join(''));
}

/** Connects to all members, for as long as `gatherTop` needs them. */
export async function topOf(options: Target, asked: TopOptions): Promise<Top> {
  const ring = await withNode(options, async (node) => pairs(await node.ask(CONNECT_MS, 'DYNAMO', 'RING')));
  const members = listOf(ring['nodes']).filter((node) => node['member'] === 1);
  const nodes = await Promise.all(
    members.map(async ({ id, address, state }): Promise<TopNode> => {
      const connecting = connectTo(options, state === 'self' ? undefined : String(address), true);
      return { id: String(id), address: String(address), connection: await connecting.catch((error: Error) => error) };
    }),
  );
  try {
    return await gatherTop(nodes, Number(ring['partitions']), asked);
  } finally {
    for (const { connection } of nodes) if (connection instanceof ToolConnection) connection.drop();
  }
}

export async function top(options: TopCommandOptions): Promise<void> {
  const { seconds, scan, count, depth } = options;
  const separator = bytesOf(options.separator);
  if (separator === '') throw new Error('--separator is empty');
  if (process.stderr.isTTY)
    printProgress(`counting commands for ${seconds} s, then measuring keys for up to ${scan} s`);
  const found = await topOf(options, { hotMs: seconds * 1000, sizesMs: scan * 1000, count, separator, depth });
  const { hot, sizes, notes } = found;
  const blocks = [hot ? hotLines(hot) : [], sizes ? sizeLines(sizes) : [], notes.map((note) => `note: ${note}`)];
  const text = blocks.filter((lines) => lines.length > 0).map((lines) => lines.join('\n'));
  printLine(options.json ? jsonOf(found) : text.join('\n\n'));
}
