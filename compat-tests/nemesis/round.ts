/** One round of the nemesis: it starts a cluster with a load, causes faults for a time, and checks the result. */
import { sleep } from '../durability/server.ts';
import { Prng } from '../harness/prng.ts';
import { converged, differingKeys, violations } from './check.ts';
import { reasonOf, TestCluster } from './cluster.ts';
import { type Fault, inflict, STRICT_FAULTS } from './faults.ts';
import { Ledger } from './ledger.ts';
import { Load } from './load.ts';

export interface RoundOptions {
  nodes: number;
  /** The faults: first each in turn, and then at random until the time is up. */
  faults: readonly Fault[];
  seconds: number;
  seed: number;
  /** Each client rests so long after each step. Without that they take all the time that the nodes have. */
  restMs?: number;
  directives?: readonly string[];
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

const WARM_UP_MS = 1000;
const REST_MS = 1500;
/** If the replicas take longer than this to agree, in ms, the differences are reported. */
const SLOW_MS = 3000;
const CONVERGE_MS = 30_000;

export async function round(options: RoundOptions): Promise<RoundResult> {
  const { nodes, faults, seconds, seed, restMs, directives = [], say = () => {} } = options;
  const prng = new Prng(seed);
  const ledger = new Ledger();
  const cluster = await TestCluster.start(nodes, ...directives);
  const load = new Load(ledger, prng.int(0x7fff_ffff), restMs);
  const began = performance.now();
  const tell = (text: string) => say(`${((performance.now() - began) / 1000).toFixed(1)} s: ${text}`);
  const result: RoundResult = { violations: [], acks: 0, unknown: 0, faults: 0, convergedMs: 0, errors: ledger.errors };
  try {
    for (const m of cluster.members) load.attach(m);
    await sleep(WARM_UP_MS);
    const until = performance.now() + seconds * 1000;
    for (let i = 0; i < faults.length || performance.now() < until; i++) {
      const fault = i < faults.length ? faults[i] : prng.pick(faults);
      const done = await inflict(fault, { cluster, load, prng, say: tell }).catch((error) => {
        throw new Error(`${fault}: ${reasonOf(error)}`);
      });
      if (done === null) continue;
      result.faults++;
      tell(done);
      await sleep(prng.int(REST_MS));
    }
    await load.stop();
    const slow = setTimeout(async () => {
      for (const text of await differingKeys(ledger, cluster).catch((error) => [reasonOf(error)]))
        tell(`still: ${text}`);
    }, SLOW_MS);
    result.convergedMs = await converged(cluster, CONVERGE_MS).finally(() => clearTimeout(slow));
    tell(`all replicas agree ${result.convergedMs.toFixed(0)} ms after the last command`);
  } catch (error) {
    result.violations.push(reasonOf(error));
    await load.stop();
  }
  try {
    const strict = faults.every((f) => STRICT_FAULTS.includes(f));
    result.violations.push(...(await violations(ledger, cluster, strict)));
  } catch (error) {
    result.violations.push(`the data can not be checked: ${reasonOf(error)}`);
  } finally {
    await cluster.end();
  }
  result.acks = ledger.acks;
  result.unknown = ledger.unknown;
  return result;
}
