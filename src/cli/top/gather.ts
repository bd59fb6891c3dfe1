/**
 * Gathers the hot keys, large keys and sizes by prefix of a whole cluster, for `gramme top` and the console.
 *
 * Each node measures its own keys (`DYNAMO TOP`), and this file adds up the results. `notes` lists what is missing or
 * estimated.
 */
import { maxOf, pushAll, sumOf } from '../../base/lists.ts';
import { MAX_ROWS } from '../../services/stats/top-limits.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { type Fields, pairs } from '../client/node-options.ts';

/** The timeout for a node's reply, in addition to the duration of the measurement, in ms. */
const ANSWER_MS = 10_000;
/**
 * Each node returns this many times as many rows as are shown, because a row with a large total may be small at one
 * node.
 */
const SPARE = 5;

export interface TopNode {
  id: string;
  address: string;
  /**
   * The connection to the node, or an error if the node is unreachable. The connection must use binary strings
   * (`connectTo` with `binary`). It is busy during the whole measurement, so nothing else should use it.
   */
  connection: Pick<ToolConnection, 'ask'> | Error;
}

export interface TopOptions {
  /** How long commands are counted, and how long at most keys are measured, in ms. A value of 0 skips that part. */
  hotMs: number;
  sizesMs: number;
  /** The number of rows in each list. */
  count: number;
  /** The separator that ends a prefix, with one character per byte. */
  separator: string;
  depth: number;
}

/** A key with many commands. Names of keys and prefixes have one character per byte, and are cut after 1,024 bytes. */
export interface HotKey {
  db: number;
  key: string;
  calls: number;
  cpuMicroseconds: number;
  netBytes: number;
  /** The address of the node that has run most of the key's commands. */
  address: string;
}

export interface HotKeys extends Omit<HotKey, 'db' | 'key' | 'address'> {
  seconds: number;
  /** The keys, ordered by their largest share of calls, time or bytes. */
  keys: HotKey[];
}

/** The size of one replica. `memoryBytes` is the part of `bytes` that is in memory now. */
export interface Size {
  bytes: number;
  memoryBytes: number;
}

export interface Sizes extends Size {
  keys: number;
  /**
   * The number of keys that were measured. If it is less than `keys`, all sums are estimates, and a larger key may
   * exist.
   */
  measuredKeys: number;
  /** The largest keys. A key's type is '' if it is not known. */
  largest: (Size & { db: number; key: string; type: string })[];
  /** The sizes by prefix. The prefix is '' for keys without the separator. */
  prefixes: (Size & { prefix: string; keys: number })[];
}

export interface Top {
  hot: HotKeys | null;
  sizes: Sizes | null;
  /** Why the result is not exact or not complete. */
  notes: string[];
}

interface Part {
  node: TopNode;
  fields: Fields;
}

const rowsOf = (reply: Reply) => reply as (string | number)[][];

/**
 * Measures all nodes and combines their results. Rejects if no node answers.
 * @param nodes the members, in any state
 * @param partitions the cluster's number of partitions, as `DYNAMO RING` reports it
 */
export async function gatherTop(nodes: readonly TopNode[], partitions: number, options: TopOptions): Promise<Top> {
  const { hotMs, sizesMs, count, separator, depth } = options;
  const rows = String(Math.min(MAX_ROWS, SPARE * count));
  const notes: string[] = [];
  // This request is sent even if `hotMs` is 0, because it shows which nodes can take part in measuring the sizes.
  const counted = await askAll(nodes, notes, hotMs, ['HOT', String(hotMs), rows]);
  const hot = hotMs === 0 ? null : hotKeysOf(counted, count);
  if (sizesMs === 0) return { hot, sizes: null, notes };
  const able = counted.map(({ node }) => node);
  const ids = able.map(({ id }) => id);
  const measured = await askAll(able, notes, sizesMs, ['SIZES', `${sizesMs}`, rows, separator, `${depth}`, ...ids]);
  const sizes = sizesOf(measured, count);
  const covered = sumOf(measured, ({ fields }) => Number(fields['partitions']));
  if (covered < partitions) notes.push(`sizes lack the keys of ${partitions - covered} of ${partitions} partitions`);
  if (covered > partitions) notes.push('sizes count some keys twice: partitions are in transfer');
  if (sizes.measuredKeys < sizes.keys)
    notes.push(
      `the time was enough for ${sizes.measuredKeys} of about ${sizes.keys} keys: sums are estimates, and larger keys may exist`,
    );
  return { hot, sizes, notes };
}

async function askAll(nodes: readonly TopNode[], notes: string[], ms: number, args: string[]): Promise<Part[]> {
  const ask = async (node: TopNode): Promise<Part> => {
    if (node.connection instanceof Error) throw node.connection;
    return { node, fields: pairs(await node.connection.ask(ms + ANSWER_MS, 'DYNAMO', 'TOP', args)) };
  };
  const answers = await Promise.allSettled(nodes.map(ask));
  const parts = answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []));
  const failures = answers.flatMap((answer, i) => {
    if (answer.status === 'fulfilled') return [];
    const why = String(answer.reason.message);
    // An error may contain a key's name, so its unprintable characters are replaced.
    return [`${nodes[i].address} is left out: ${why.replace(/[^ -~]/g, '?')}`];
  });
  if (parts.length === 0) throw new Error(failures.join('; ') || 'the node belongs to no cluster yet');
  pushAll(notes, failures);
  return parts;
}

function hotKeysOf(parts: readonly Part[], count: number): HotKeys {
  const totals = [0, 1, 2].map((i) => sumOf(parts, ({ fields }) => (fields['totals'] as number[])[i]));
  const keys = new Map<string, HotKey>();
  const told = parts.flatMap(({ node, fields }) => rowsOf(fields['keys']).map((row) => ({ node, row })));
  // The row with the most calls comes first, so that its node becomes the key's `address`.
  for (const { node, row } of told.sort((a, b) => Number(b.row[2]) - Number(a.row[2]))) {
    const [db, key, calls, us, bytes] = row as [number, string, number, number, number];
    const uncounted = { db, key, calls: 0, cpuMicroseconds: 0, netBytes: 0, address: node.address };
    const hot = keys.getOrInsertComputed(`${db}:${key}`, () => uncounted);
    hot.calls += calls;
    hot.cpuMicroseconds += us;
    hot.netBytes += bytes;
  }
  const share = (x: HotKey) => maxOf([x.calls, x.cpuMicroseconds, x.netBytes].map((n, i) => n / (totals[i] || 1)));
  return {
    seconds: sumOf(parts, ({ fields }) => Number(fields['ms'])) / parts.length / 1000,
    calls: totals[0],
    cpuMicroseconds: totals[1],
    netBytes: totals[2],
    keys: [...keys.values()].sort((a, b) => share(b) - share(a)).slice(0, count),
  };
}

function sizesOf(parts: readonly Part[], count: number): Sizes {
  const all = { keys: 0, bytes: 0, memoryBytes: 0 };
  const prefixes = new Map<string, Sizes['prefixes'][number]>();
  let measuredKeys = 0;
  for (const { fields } of parts) {
    const [totals, unmeasured] = [fields['totals'] as number[], Number(fields['unmeasured'])];
    // The keys that a node has not measured are assumed to be like those that it has measured.
    const scale = totals[0] === 0 ? 0 : 1 + unmeasured / totals[0];
    const add = (to: typeof all, [keys, bytes, memory]: readonly number[]) => {
      to.keys += Math.round(keys * scale);
      to.bytes += Math.round(bytes * scale);
      to.memoryBytes += Math.round(memory * scale);
    };
    measuredKeys += totals[0];
    add(all, totals);
    if (scale === 0) all.keys += unmeasured;
    for (const [prefix, ...sums] of fields['prefixes'] as [string, ...number[]][]) {
      const total = prefixes.getOrInsertComputed(prefix, () => ({ prefix, keys: 0, bytes: 0, memoryBytes: 0 }));
      add(total, sums);
    }
  }
  const largest = parts
    .flatMap(({ fields }) => fields['largest'] as [number, string, string, number, number][])
    .map(([db, key, type, bytes, memoryBytes]) => ({ db, key, type, bytes, memoryBytes }));
  const first = <T extends Size>(list: T[]) => list.sort((a, b) => b.bytes - a.bytes).slice(0, count);
  return { ...all, measuredKeys, largest: first(largest), prefixes: first([...prefixes.values()]) };
}
