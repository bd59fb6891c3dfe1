/** One round of the nemesis: it puts a load on a cluster, causes faults for a time, and checks the result. */
import assert from 'node:assert/strict';
import type { ProcessCluster } from '../harness/cluster.ts';
import { Prng } from '../harness/prng.ts';
import { eventually, reasonOf, sleep } from '../harness/waiting.ts';
import { differingKeys, violations } from './check.ts';
import { type Fault, inflict, STRICT_FAULTS, timeToAgree } from './faults.ts';
import { Ledger } from './ledger.ts';
import { Load } from './load.ts';

export interface RoundOptions {
  /** The faults: first each in turn, and then at random until the time is up. */
  faults: readonly Fault[];
  seconds: number;
  seed: number;
  /** Each client rests so long after each step. Without that they take all the time that the nodes have. */
  restMs?: number;
  /** The longest time for which a fault lasts, in ms. The calm between two faults is shorter. */
  longestMs?: number;
  say?: (text: string) => void;
}

export interface RoundResult {
  /** Descriptions of what is wrong; empty if the round has passed. */
  violations: string[];
  acks: number;
  unknown: number;
  faults: number;
  convergedMs: number;
  /** Error replies and broken connections, by node and text. */
  errors: Map<string, number>;
}

/** The first fault comes after this many replies, and the load goes on until it has had `LEAST_ACKS`. */
const WARM_UP_ACKS = 300;
const LEAST_ACKS = 1000;
const LONGEST_MS = 2000;
/** The longest calm between two faults, as a share of the longest fault. */
const CALM_SHARE = 0.75;
/** If the replicas take longer than this to agree, in ms, the differences are reported. */
const SLOW_MS = 3000;

/** @param cluster must hold no keys of an earlier round */
export async function round(cluster: ProcessCluster, options: RoundOptions): Promise<RoundResult> {
  const { faults, seconds, seed, restMs, longestMs = LONGEST_MS, say = () => {} } = options;
  const prng = new Prng(seed);
  const ledger = new Ledger();
  const answered = (acks: number) =>
    eventually(() => assert.ok(ledger.acks > acks, `only ${ledger.acks} commands were answered`));
  const load = new Load(ledger, prng.int(0x7fff_ffff), restMs);
  const began = performance.now();
  const tell = (text: string) => say(`${((performance.now() - began) / 1000).toFixed(1)} s: ${text}`);
  const result: RoundResult = { violations: [], acks: 0, unknown: 0, faults: 0, convergedMs: 0, errors: ledger.errors };
  try {
    for (const m of cluster.nodes) load.attach(m);
    await answered(WARM_UP_ACKS);
    const until = performance.now() + seconds * 1000;
    for (let i = 0; i < faults.length || performance.now() < until; i++) {
      const fault = i < faults.length ? faults[i] : prng.pick(faults);
      const done = await inflict(fault, { cluster, load, prng, longestMs, say: tell }).catch((error) => {
        throw new Error(`${fault}: ${reasonOf(error)}`);
      });
      if (done === null) continue;
      result.faults++;
      tell(done);
      await sleep(prng.int(CALM_SHARE * longestMs));
    }
    await answered(LEAST_ACKS);
    await load.stop();
    const slow = setTimeout(async () => {
      for (const text of await differingKeys(ledger, cluster).catch((error) => [reasonOf(error)]))
        tell(`still: ${text}`);
    }, SLOW_MS);
    result.convergedMs = await timeToAgree(cluster).finally(() => clearTimeout(slow));
    tell(`all replicas agree ${result.convergedMs} ms after the last command`);
  } catch (error) {
    result.violations.push(reasonOf(error));
    await load.stop();
  }
  try {
    const strict = faults.every((f) => STRICT_FAULTS.includes(f));
    result.violations.push(...(await violations(ledger, cluster, strict)));
  } catch (error) {
    result.violations.push(`the data can not be checked: ${reasonOf(error)}`);
  }
  result.acks = ledger.acks;
  result.unknown = ledger.unknown;
  return result;
}
