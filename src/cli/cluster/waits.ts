/**
 * Helps to explain latency in `gramme status`: reports which nodes are busy, what commands have recently waited for,
 * and how much time background work takes.
 */
import { BUSY_PERCENT, BUSY_WINDOW_SECONDS } from '../../services/stats/busy-share.ts';
import { CAUSES, type Cause, LATELY_MINUTES, type Lately } from '../../services/stats/delays.ts';
import { count, type Problem } from '../../status/health.ts';
import type { Background, NodeStatus, Wait } from './status-model.ts';

/** A wait or a kind of work is reported only if it has taken at least this many ms. */
const NAMED_FROM_MS = 250;

const WORDS: Record<Cause, { did: string; counted: [string, string]; advice: string }> = {
  stall: {
    did: 'was stalled',
    counted: ['stall', 'stalls'],
    advice: 'look for slow commands (SLOWLOG GET), and at the processors and swap of its machine',
  },
  disk: {
    did: 'waited for its disk',
    counted: ['command', 'commands'],
    // A weaker `appendfsync` would help only under `always`, and would take the durable profile's guarantee away.
    advice: 'a faster disk helps; so does more maxmemory if keys are read from it',
  },
  replicas: {
    did: 'waited for replicas',
    counted: ['command', 'commands'],
    advice: 'look at the network, and at the load and the disks of the other nodes',
  },
  borrowing: {
    did: 'waited for leases on keys of other nodes',
    counted: ['command', 'commands'],
    advice: 'colocate the keys that are used together (docs/GROWING.md)',
  },
};

/** Parses the waits in a node's `INFO`. A node that has not answered has an empty `INFO`, and so no waits. */
export function waitsOf(info: Record<string, string>): Partial<Record<Cause, Lately>> {
  const waits: Partial<Record<Cause, Lately>> = {};
  for (const cause of CAUSES) {
    const line = info[`wait_${cause}`];
    if (line === undefined) continue;
    const recent = (name: string) => Number(new RegExp(`recent_${name}=(\\d+)`).exec(line)?.[1] ?? 0);
    waits[cause] = { count: recent('count'), ms: recent('ms'), longestMs: recent('longest_ms') };
  }
  return waits;
}

const time = (ms: number) => (ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`);

/** Returns for each cause the node that has waited longest. The largest wait comes first. */
export function largestWaits(nodes: readonly NodeStatus[]): Wait[] {
  const worst = CAUSES.flatMap((cause) => {
    const msOf = (n: NodeStatus) => n.waits[cause]?.ms ?? 0;
    const [node] = [...nodes].sort((a, b) => msOf(b) - msOf(a));
    if (node === undefined || msOf(node) < NAMED_FROM_MS) return [];
    const { count: n, ms, longestMs } = node.waits[cause]!;
    const { did, counted, advice } = WORDS[cause];
    const detail = `${count(n)} ${counted[n === 1 ? 0 : 1]}, at most ${time(longestMs)}`;
    const what = `${node.address} ${did} for ${time(ms)} of the last ${LATELY_MINUTES} minutes (${detail})`;
    return [{ cause, address: node.address, ms, what, advice }];
  });
  return worst.sort((a, b) => b.ms - a.ms);
}

export function busyWarnings(nodes: readonly NodeStatus[]): Problem[] {
  return nodes
    .filter(({ busyPercent }) => (busyPercent ?? 0) > BUSY_PERCENT)
    .map(({ address, busyPercent }) => ({
      what: `${address} is busy: its main thread has run or waited for a core for ${Math.round(busyPercent!)} % of the last ${BUSY_WINDOW_SECONDS} s`,
      advice: 'gramme top finds the keys that take its time; docs/CLUSTER.md#when-a-node-is-full says what else helps',
    }));
}

/** At most this many kinds of work are listed for a node. */
const MAX_NAMED = 4;

export function backgroundOf(info: Record<string, string>): Background {
  const worked = [...(info['background_worked_ms'] ?? '').matchAll(/(\w+)=(\d+)/g)];
  return {
    share: Number(info['background_share'] ?? 1),
    workedMs: Object.fromEntries(worked.map(([, name, ms]) => [name, Number(ms)])),
    takeoverPercent: Number(info['takeover_percent'] ?? 100),
  };
}

export function backgroundLines(address: string, { share, workedMs, takeoverPercent }: Background): string[] {
  const largest = Object.entries(workedMs)
    .filter(([, ms]) => ms >= NAMED_FROM_MS)
    .sort((a, b) => b[1] - a[1])
    .slice(0, MAX_NAMED)
    .map(([name, ms]) => `${name} ${time(ms)}`);
  return [
    ...(largest.length > 0
      ? [
          `${address} may use ${Math.round(100 * share)} % of its time for background work; so far ${largest.join(', ')}`,
        ]
      : []),
    ...(takeoverPercent < 100
      ? [`${address} is a warming node, and has taken over ${takeoverPercent} % of its keys`]
      : []),
  ];
}
