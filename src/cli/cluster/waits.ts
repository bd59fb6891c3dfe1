/** Why is it slow? What commands have waited for lately, for `gramme status` and the console. */
import { CAUSES, type Cause, LATELY_MINUTES, type Lately } from '../../session/vitals/delays.ts';
import { count } from '../../status/health.ts';
import type { NodeStatus, Wait } from './status-model.ts';

/** Less than this in all of the last minutes is not worth a line. */
const NAMED_FROM_MS = 250;

const WORDS: Record<Cause, { did: string; counted: [string, string]; advice: string }> = {
  stall: {
    did: 'stood still',
    counted: ['stall', 'stalls'],
    advice: 'look for slow commands (SLOWLOG GET), and at the processors and swap of its machine',
  },
  disk: {
    did: 'waited for its disk',
    counted: ['command', 'commands'],
    advice: 'a faster disk helps; so does more maxmemory if keys are read from it, or appendfsync everysec',
  },
  replicas: {
    did: 'waited for replicas',
    counted: ['command', 'commands'],
    advice: 'look at the network, and at the load and the disks of the other nodes',
  },
  borrowing: {
    did: 'waited for borrowed keys',
    counted: ['command', 'commands'],
    advice: 'give keys that are used together one {hash tag}, or declare a group',
  },
};

/** Empty for a node of 0.4.0. */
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

export const duration = (ms: number) => (ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`);

/** For each cause the node that has waited longest. The largest comes first. */
export function largestWaits(nodes: readonly NodeStatus[]): Wait[] {
  const worst = CAUSES.flatMap((cause) => {
    const msOf = (n: NodeStatus) => n.waits[cause]?.ms ?? 0;
    const [node] = [...nodes].sort((a, b) => msOf(b) - msOf(a));
    if (node === undefined || msOf(node) < NAMED_FROM_MS) return [];
    const { count: n, ms, longestMs } = node.waits[cause]!;
    const { did, counted, advice } = WORDS[cause];
    const detail = `${count(n)} ${counted[n === 1 ? 0 : 1]}, at most ${duration(longestMs)}`;
    const what = `${node.address} ${did} for ${duration(ms)} of the last ${LATELY_MINUTES} minutes (${detail})`;
    return [{ cause, address: node.address, ms, what, advice }];
  });
  return worst.sort((a, b) => b.ms - a.ms);
}
