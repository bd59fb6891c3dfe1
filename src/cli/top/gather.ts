/**
 * Gathers the hot keys, large keys and sizes by prefix of a whole cluster, for `gramme top` and the console.
 *
 * Each node measures its own keys (`DYNAMO TOP`), and this file adds up the results. `notes` lists what is missing or
 * estimated.
 */
import { maxOf, pushAll } from '../../base/lists.ts';
import { MAX_ROWS } from '../../services/stats/top-limits.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { type Fields, pairs } from '../client/node-options.ts';

/** A node has this long for its answer, beyond the time that it was given, in ms. */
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
  /** For how long commands are counted, and for how long at most keys are measured; 0 leaves that part out. */
  hotMs: number;
  sizesMs: number;
  /** Rows of each list. */
  count: number;
  /** As bytes. */
  separator: string;
  depth: number;
}

/** Names of keys and prefixes are bytes, one a character, and end after 1,024. */
export interface HotKey {
  db: number;
  key: string;
  calls: number;
  cpuMicroseconds: number;
  netBytes: number;
  /** Of the node that has run most of its commands. */
  address: string;
}

export interface HotKeys extends Omit<HotKey, 'db' | 'key' | 'address'> {
  seconds: number;
  /** Ordered by their largest share of calls, time or bytes. */
  keys: HotKey[];
}

/** Of one replica. `memoryBytes` are those of `bytes` that are in memory now. */
export interface Size {
  bytes: number;
  memoryBytes: number;
}

export interface Sizes extends Size {
  keys: number;
  /** If this is less than `keys`, all sums are estimates, and a larger key may exist. */
  measuredKeys: number;
  /** The type is '' if it is not known. */
  largest: (Size & { db: number; key: string; type: string })[];
  /** The prefix is '' for keys without the separator. */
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
const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);

/**
 * Measures all nodes and combines their results. Rejects if no node answers.
 * @param nodes the members, in any state
 * @param partitions the cluster's number of partitions, as `DYNAMO RING` reports it
 */
export async function gatherTop(nodes: readonly TopNode[], partitions: number, options: TopOptions): Promise<Top> {
  const { hotMs, sizesMs, count, separator, depth } = options;
  const rows = String(Math.min(MAX_ROWS, SPARE * count));
  const notes: string[] = [];
  // this also finds out which nodes can share the measuring
  const counted = await askAll(nodes, notes, hotMs, ['HOT', String(hotMs), rows]);
  const hot = hotMs === 0 ? null : hotKeysOf(counted, count);
  if (sizesMs === 0) return { hot, sizes: null, notes };
  const able = counted.map(({ node }) => node);
  const ids = able.map(({ id }) => id);
  const measured = await askAll(able, notes, sizesMs, ['SIZES', `${sizesMs}`, rows, separator, `${depth}`, ...ids]);
  const sizes = sizesOf(measured, count);
  const covered = sum(measured.map(({ fields }) => Number(fields['partitions'])));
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
    const why = String(answer.reason.message).replace(/^ERR unknown subcommand.*/, 'it needs release 0.5.0 or later');
    // an error may name a key
    return [`${nodes[i].address} is left out: ${why.replace(/[^ -~]/g, '?')}`];
  });
  if (parts.length === 0) throw new Error(failures.join('; ') || 'the node belongs to no cluster yet');
  pushAll(notes, failures);
  return parts;
}

function hotKeysOf(parts: readonly Part[], count: number): HotKeys {
  const totals = [0, 1, 2].map((i) => sum(parts.map(({ fields }) => (fields['totals'] as number[])[i])));
  const keys = new Map<string, HotKey>();
  const told = parts.flatMap(({ node, fields }) => rowsOf(fields['keys']).map((row) => ({ node, row })));
  // the node with most calls comes first, and is named
  for (const { node, row } of told.sort((a, b) => Number(b.row[2]) - Number(a.row[2]))) {
    const [db, key, calls, us, bytes] = row as [number, string, number, number, number];
    const hot = keys.get(`${db}:${key}`) ?? {
      db,
      key,
      calls: 0,
      cpuMicroseconds: 0,
      netBytes: 0,
      address: node.address,
    };
    keys.set(`${db}:${key}`, hot);
    hot.calls += calls;
    hot.cpuMicroseconds += us;
    hot.netBytes += bytes;
  }
  const share = (x: HotKey) => maxOf([x.calls, x.cpuMicroseconds, x.netBytes].map((n, i) => n / (totals[i] || 1)));
  return {
    seconds: sum(parts.map(({ fields }) => Number(fields['ms']))) / parts.length / 1000,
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
    // keys that a node has not measured are taken to be like those that it has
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
      if (!prefixes.has(prefix)) prefixes.set(prefix, { prefix, keys: 0, bytes: 0, memoryBytes: 0 });
      add(prefixes.get(prefix)!, sums);
    }
  }
  const largest = parts
    .flatMap(({ fields }) => fields['largest'] as [number, string, string, number, number][])
    .map(([db, key, type, bytes, memoryBytes]) => ({ db, key, type, bytes, memoryBytes }));
  const first = <T extends Size>(list: T[]) => list.sort((a, b) => b.bytes - a.bytes).slice(0, count);
  return { ...all, measuredKeys, largest: first(largest), prefixes: first([...prefixes.values()]) };
}
