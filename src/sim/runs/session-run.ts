/**
 * A random run of programs on the real client core, with sessions. A seed draws the cluster, the kinds of keys, and one
 * of three kinds of trouble:
 *
 * - `single`: one node or connection fails at a time. A program that uses a group must not notice.
 * - `aimed`: several faults meet in the ways that could make a verdict false.
 * - `nemesis`: the faults of all other random runs, among them changes of the members.
 */
import { checkConvergence } from '../checkers/convergence.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { GROUP, ORDINARY, SessionWorkload } from '../clients/session-workload.ts';
import { mix, SimCluster } from '../cluster.ts';
import { drawLimits, type Limits, withLimits } from '../faults/limits.ts';
import { FAULTS, Nemesis } from '../faults/nemesis.ts';
import { COMPOUND_FAULTS, type SessionFault, SessionFaults, SINGLE_FAULTS } from '../faults/session-faults.ts';
import { until } from '../processes.ts';
import { SeededRandom } from '../world/random.ts';

const EPISODES = 3;
const NEMESIS_MS = 15_000;
const NOTICE_MS = 600;
const READY_MS = 90_000;
const RUN_MS = 1_200_000;
/** The limits on what a node remembers. */
const OF_RECORDS = /^(reply-cache-|group-receipt|group-riders)/;

export interface SessionPlan {
  readonly seed: number;
  readonly nodes: number;
  readonly trouble: 'single' | 'aimed' | 'nemesis';
  readonly prefixes: readonly string[];
  readonly coordinators: string;
  readonly limits: Limits;
  /** The one fault of a run that is not left to the seed. */
  readonly only?: SessionFault;
}

export function drawSessionPlan(seed: number): SessionPlan {
  const random = new SeededRandom(mix(seed, 41));
  const nodes = random.pick([1, 3, 3, 3, 3, 3, 5, 5]);
  const trouble = random.pick(['single', 'aimed', 'aimed', 'nemesis'] as const);
  const prefixes = random.pick([[GROUP], [ORDINARY], [GROUP, ORDINARY]]);
  const coordinators = random.pick(['one', 'each']);
  const isTiny = trouble !== 'single' && random.next() < 0.3;
  const limits = Object.entries(drawLimits(random)).filter(([name]) => isTiny && OF_RECORDS.test(name));
  return { seed, nodes, trouble, prefixes, coordinators, limits: Object.fromEntries(limits) };
}

export function runSessions(plan: SessionPlan, print?: (line: string) => void): Promise<Verdict[]> {
  return withLimits(plan.limits, () => run(plan, print));
}

async function run(plan: SessionPlan, print?: (line: string) => void): Promise<Verdict[]> {
  const { seed, nodes, trouble, prefixes, coordinators } = plan;
  const settings: string[][] = [];
  if (prefixes.includes(GROUP)) settings.push(['linearizable-keys', 'g', GROUP]);
  if (nodes > 1) settings.push(['cluster-coordinators', coordinators]);
  if (nodes > 1 && prefixes.includes(ORDINARY)) settings.push(['write-min-nodes', '2'], ['read-min-nodes', '2']);
  const cluster = new SimCluster({
    seed,
    nodes,
    partitions: 8,
    appendfsync: 'always',
    settings,
    ...(print && { print }),
  });
  const [alive, unnoticed] = [verdict('no process fails'), verdict('one failure goes unnoticed')];
  const verdicts = [alive, unnoticed];
  const mustBeWhole = async () => {
    if (!(await cluster.ready(READY_MS))) throw new Error(`the cluster is not whole: ${cluster.unready()}`);
  };
  const work = async () => {
    const random = new SeededRandom(mix(seed, 42));
    await cluster.startAll();
    await mustBeWhole();
    await cluster.time.sleep(1000);
    const workload = new SessionWorkload(cluster, seed, prefixes, 3);
    workload.start();
    await cluster.time.sleep(500);
    if (trouble === 'nemesis') {
      const options = { everyWriteSynced: true, mixed: random.next() < 0.5, siteFaults: null };
      const nemesis = new Nemesis(cluster, random, random.subset([...FAULTS, 'link', 'busy'], 0.3), options);
      await nemesis.run(cluster.time.monotonic() + NEMESIS_MS);
      nemesis.heal();
    } else {
      // A single server survives no fault but that of a connection.
      const kinds = trouble === 'aimed' ? [...SINGLE_FAULTS, ...COMPOUND_FAULTS, ...COMPOUND_FAULTS] : SINGLE_FAULTS;
      const faults = new SessionFaults(cluster, random);
      for (let i = 0; i < EPISODES; i++) {
        const fault = plan.only ?? (trouble === 'single' && nodes === 1 ? 'reset' : random.pick(kinds));
        cluster.trace.note(`fault: ${fault}`);
        await faults.strike(fault, random.pick(workload.processes));
        // The nodes may notice a short fault only after its end, and the next one must not overlap with that.
        if (trouble === 'single') await cluster.time.sleep(NOTICE_MS);
        await mustBeWhole();
        await cluster.time.sleep(1500);
      }
    }
    await workload.stop();
    await mustBeWhole();
    const haveAgreed = async () => checkConvergence(await cluster.copies(workload.keys)).problems.length === 0;
    if (!(await until(cluster, haveAgreed, 2 * READY_MS, 1000))) alive.problems.push('the replicas do not agree');
    verdicts.push(...(await workload.judge()));
    if (trouble !== 'single') return;
    const isCovered = (prefix: string) => nodes === 1 || prefix === GROUP;
    unnoticed.judged++;
    for (const { prefix, code } of workload.errors)
      if (isCovered(prefix)) unnoticed.problems.push(`${code} for ${prefix}`);
    for (const item of workload.lostItems) if (isCovered(item.slice(0, 2))) unnoticed.problems.push(`${item} is lost`);
  };
  await cluster.time
    .until(work(), RUN_MS)
    .catch((error: Error) => alive.problems.push(`the run broke off: ${error.stack}`));
  alive.judged = cluster.machines.length;
  alive.problems.push(...cluster.problems);
  return verdicts;
}
