/**
 * A random run of programs on the real client core, with sessions. A seed draws the cluster, the kinds of keys, and one
 * of three kinds of trouble:
 *
 * - `single`: one node or connection fails at a time. No program or subscriber must notice.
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
import { keepChangingSet } from '../faults/set-operator.ts';
import { until } from '../processes.ts';
import { SeededRandom } from '../world/random.ts';

const EPISODES = 3;
const NEMESIS_MS = 15_000;
/** A program may notice a fault only this many ms after its end, if its socket has died in silence. */
const NOTICE_MS = 3500;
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
  /** True for the server's defaults, under which each side of a partition writes. False for the durable profile. */
  readonly isCache: boolean;
  readonly limits: Limits;
  /** The one fault of a run that is not left to the seed. */
  readonly only?: SessionFault;
  readonly episodes?: number;
  /** True if the ordinary keys keep entering and leaving the colocated set. */
  readonly movesSet?: boolean;
}

export function drawSessionPlan(seed: number): SessionPlan {
  const random = new SeededRandom(mix(seed, 41));
  const nodes = random.pick([1, 3, 3, 3, 3, 5, 5, 7]);
  const trouble = random.pick(['single', 'aimed', 'aimed', 'nemesis'] as const);
  const prefixes = random.pick([[GROUP], [ORDINARY], [GROUP, ORDINARY]]);
  const coordinators = random.pick(['one', 'each']);
  const isTiny = trouble !== 'single' && random.next() < 0.3;
  const limits = Object.entries(drawLimits(random)).filter(([name]) => isTiny && OF_RECORDS.test(name));
  const isCache = random.next() < 0.5;
  return { seed, nodes, trouble, prefixes, coordinators, isCache, limits: Object.fromEntries(limits) };
}

/** Returns the plan of a run in which only the links of one node fail. */
export function drawCutPlan(seed: number): SessionPlan {
  return {
    ...drawSessionPlan(seed),
    nodes: [3, 5, 5, 7][seed % 4],
    trouble: 'single',
    only: 'links',
    episodes: 1,
    limits: {},
  };
}

/** Returns the plan of a run in which a node fails while keys enter or leave the colocated set. */
export function drawMovePlan(seed: number): SessionPlan {
  const plan = drawSessionPlan(seed);
  const prefixes = [...new Set([...plan.prefixes, ORDINARY])];
  const [nodes, only] = [
    [3, 3, 4, 5, 6][seed % 5],
    (['kill', 'freeze', 'power', 'vanish', 'isolate', 'kill'] as const)[seed % 6],
  ];
  return { ...plan, nodes, prefixes, trouble: 'single', only, episodes: 2, limits: {}, movesSet: true };
}

export function runSessions(plan: SessionPlan, print?: (line: string) => void): Promise<Verdict[]> {
  return withLimits(plan.limits, () => run(plan, print));
}

async function run(plan: SessionPlan, print?: (line: string) => void): Promise<Verdict[]> {
  const { seed, nodes, trouble, prefixes, coordinators, isCache } = plan;
  const settings: string[][] = [];
  if (prefixes.includes(GROUP)) settings.push(['linearizable-keys', 'g', GROUP]);
  if (nodes > 1) settings.push(['cluster-coordinators', coordinators]);
  const isDurable = nodes > 1 && prefixes.includes(ORDINARY) && !isCache;
  if (isDurable) settings.push(['write-min-nodes', '2'], ['read-min-nodes', '2']);
  const cluster = new SimCluster({
    seed,
    nodes,
    partitions: 8,
    // Several faults together would lose acknowledged writes otherwise.
    appendfsync: isCache && trouble === 'single' ? 'everysec' : 'always',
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
    await workload.start();
    if (isDurable) workload.publishPlainly(cluster);
    const stopMoves = plan.movesSet ? keepChangingSet(cluster, new SeededRandom(mix(seed, 43)), [ORDINARY]) : null;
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
      for (let i = 0; i < (plan.episodes ?? EPISODES); i++) {
        const fault = plan.only ?? (trouble === 'single' && nodes === 1 ? 'reset' : random.pick(kinds));
        cluster.trace.note(`fault: ${fault}`);
        await faults.strike(fault, random.pick(workload.processes));
        if (trouble === 'single') await cluster.time.sleep(NOTICE_MS);
        await mustBeWhole();
        await cluster.time.sleep(1500);
      }
    }
    if (stopMoves !== null) {
      await stopMoves();
      const hasEnded = async () => !cluster.members.some(({ server }) => server?.listChanges.isUnderWay);
      if (!(await until(cluster, hasEnded, READY_MS, 100))) alive.problems.push('the keys have not finished moving');
    }
    await workload.stop();
    await mustBeWhole();
    const haveAgreed = async () => checkConvergence(await cluster.copies(workload.keys)).problems.length === 0;
    if (!(await until(cluster, haveAgreed, 2 * READY_MS, 1000))) alive.problems.push('the replicas do not agree');
    // The last messages may be on their way to a subscriber that has moved.
    await cluster.time.sleep(1000);
    verdicts.push(...(await workload.judge(isCache && trouble !== 'single')));
    if (trouble !== 'single') return;
    unnoticed.judged++;
    unnoticed.problems.push(
      // The reply of a read travels with the write behind it only if both have run at one node.
      ...workload.errors
        .filter(({ isOvertaken, prefix }) => !isOvertaken || prefix === GROUP || nodes === 1)
        .map(({ prefix, code }) => `${code} for ${prefix}`),
      ...workload.lostItems.map((item) => `${item} is lost`),
      ...workload.lostMessages.map((text) => `the message ${text} is lost`),
      ...workload.lateMessages.map((text) => `the message ${text} is out of order`),
      ...workload.listeners.flatMap(({ gaps }) => (gaps > 0 ? ['a subscriber was told of a gap'] : [])),
    );
  };
  await cluster.time
    .until(work(), RUN_MS)
    .catch((error: Error) => alive.problems.push(`the run broke off: ${error.stack}`));
  alive.judged = cluster.machines.length;
  alive.problems.push(...cluster.problems);
  return verdicts;
}
