// @isolation simulated
/**
 * Rate limiters as people write them, on one key that two sites use without a pause. Every reset then meets writes
 * that are under way. The windows must still begin anew, and the key must not grow.
 */
import assert from 'node:assert/strict';
import { ByteWriter } from '../../../base/bytes.ts';
import { encodeState } from '../../../crdt/state/encoding.ts';
import { slotOf } from '../../../ring/slots.ts';
import type { SimCluster } from '../../cluster.ts';
import { cases, effort, scaledTest } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

const WINDOWS = effort(8, 500);
const STEP_MS = 35;
const WINDOW_STEPS = 6;
const WINDOW_MS = WINDOW_STEPS * STEP_MS;
/** The second site's requests come this much later. */
const LATE_MS = 10;
/** Those of both sites, with one request each that is under way at either end of the window. */
const MAX_REQUESTS = 2 * (WINDOW_STEPS + 2);
const MAX_BYTES = 1500;
/** One for each site, and one for the reviver. */
const MAX_INTERVALS = 3;

interface Limiter {
  /** Sent before the first request of each window. */
  reset?: string;
  /** One request. The last reply is the count. NOW is the time, OLD a window before, and ID is unique. */
  request: string[];
  /** Sent when the count is 1. */
  onFirst?: string;
  /** The highest count that a client may see. */
  most?: number;
}

const EXPIRE = `PEXPIRE k ${WINDOW_MS}`;
const LIMITERS: Record<string, Limiter> = {
  'INCR, and PEXPIRE on the first': { request: ['INCR k'], onFirst: EXPIRE },
  'SET NX PX and INCR': { request: [`SET k 0 NX PX ${WINDOW_MS}`, 'INCR k'], onFirst: EXPIRE },
  'INCR and DEL': { reset: 'DEL k', request: ['INCR k'] },
  'INCR and SET': { reset: 'SET k 0', request: ['INCR k'] },
  'HINCRBY and HSET': { reset: 'HSET k f 0', request: ['HINCRBY k f 1'] },
  // for a round trip, the other site's increments bring back the window before
  'HINCRBY and HDEL': { reset: 'HDEL k f', request: ['HINCRBY k f 1'], most: 2 * MAX_REQUESTS },
  'HINCRBY and DEL': { reset: 'DEL k', request: ['HINCRBY k f 1'], most: 2 * MAX_REQUESTS },
  'ZINCRBY and ZREM': { reset: 'ZREM k m', request: ['ZINCRBY k 1 m'], most: 2 * MAX_REQUESTS },
  'a sliding window': { request: ['ZREMRANGEBYSCORE k 0 OLD', 'ZADD k NOW ID', EXPIRE, 'ZCARD k'] },
};

/** Sends one site's requests, and returns the counts that they got. */
async function send(s: SiteScene, site: SimCluster, { reset, request, onFirst }: Limiter): Promise<number[]> {
  const client = site.client();
  const call = async (line: string) => {
    const now = Math.floor(s.time.monotonic());
    const values: Record<string, unknown> = { NOW: now, OLD: now - WINDOW_MS, ID: s.nameOf(site) + now };
    const words = line.split(' ').map((word) => String(values[word] ?? word));
    const outcome = await client.call(site.machines[0].address, words, 1000);
    assert.ok(outcome.kind === 'ok', line);
    return Number(outcome.reply);
  };
  const counts: number[] = [];
  const one = async (step: number) => {
    if (reset !== undefined && step % WINDOW_STEPS === 0) await call(reset);
    for (const line of request) counts[step] = await call(line);
    if (onFirst !== undefined && counts[step] === 1) await call(onFirst);
  };
  await s.time.sleep(s.sites.indexOf(site) * LATE_MS);
  for (let step = 0; step < WINDOWS * WINDOW_STEPS; step++) await Promise.all([one(step), s.time.sleep(STEP_MS)]);
  client.drop();
  return counts;
}

for (const [name, limiter] of cases(Object.entries(LIMITERS).slice(0, 2), Object.entries(LIMITERS).slice(2)))
  scaledTest(`${name}: the windows begin anew, both sites count, and the key stays small`, () => {
    const s = new SiteScene({ seed: 1, sizes: [1, 1] });
    return s.play(async () => {
      await s.startAll();
      for (const counts of await Promise.all(s.sites.map((site) => send(s, site, limiter)))) {
        assert.ok(Math.min(...counts) >= 1 && Math.max(...counts) <= (limiter.most ?? MAX_REQUESTS), counts.join());
        assert.ok(Math.max(...counts.slice(-3 * WINDOW_STEPS)) > WINDOW_STEPS + 1, counts.join());
      }
      for (const { server } of s.machines) {
        const { keys } = server!.store;
        const state = keys.shard(keys.databases[0], slotOf('k')).peek('k')!.toState();
        const w = new ByteWriter(MAX_BYTES);
        encodeState(w, state, false);
        assert.ok(w.pos <= MAX_BYTES, `${w.pos} bytes`);
        assert.ok(state.context.size <= MAX_INTERVALS, `${state.context.size} intervals`);
      }
    });
  });
