/**
 * Runs one seed: a cluster starts, clients work, faults happen, everything heals, and the checkers look at the result.
 */
import { CLOCK_TOLERANCE_MS } from '../../base/limits.ts';
import { checkBounded, type Gauges } from '../checkers/bounded.ts';
import { checkConvergence, checkSameContextSameState } from '../checkers/convergence.ts';
import type { Op } from '../checkers/history.ts';
import { checkIsolation } from '../checkers/isolation.ts';
import { checkGroups, checkJobs } from '../checkers/jobs.ts';
import {
  checkAppends,
  checkIncrements,
  checkNothingLost,
  checkPushes,
  checkQueues,
  checkTransfers,
} from '../checkers/lost.ts';
import { checkHeard, checkMessages } from '../checkers/messages.ts';
import { checkOrder, type Window } from '../checkers/order.ts';
import { checkSiblingReads, checkSiblings } from '../checkers/siblings.ts';
import { checkNothingUndead } from '../checkers/undead.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { type CommandOptions, CommandWorkload, DATABASES } from '../clients/command-workload.ts';
import { ARRIVAL_MS, type Contest, GROUP_PREFIX } from '../clients/contest.ts';
import { Fates } from '../clients/fates.ts';
import { REWRITTEN_DATABASES, Rewriter } from '../clients/rewriter.ts';
import { isAddedTo, USUAL, Workload, type WorkloadOptions } from '../clients/workload.ts';
import { type ClusterOptions, type Ground, mix, SimCluster, START_STEP_MS } from '../cluster.ts';
import { ALL_EVENTS } from '../commands/listening.ts';
import { type Limits, withLimits } from '../faults/limits.ts';
import { CONTEST_GROUP } from '../faults/list-operator.ts';
import { AIMED_FAULTS, type Fault, Nemesis, ORDERLY } from '../faults/nemesis.ts';
import { SiteFaults } from '../faults/site-faults.ts';
import { isOwned, LinkedSites, SimSites } from '../sites.ts';
import { GroupWatch } from '../watches/group-watch.ts';
import { SiteWatch } from '../watches/site-watch.ts';
import { auditStores } from '../watches/store-audit.ts';
import { SeededRandom } from '../world/random.ts';
import { SOCKET_BUFFER_BYTES } from '../world/transport.ts';
import { ListChanging } from './list-changing.ts';

export interface RunOptions {
  seed: number;
  /** Of the cluster; or of each of several sites. */
  nodes: number | readonly number[];
  /** Virtual seconds of trouble. */
  seconds: number;
  faults: readonly Fault[];
  cluster?: Partial<ClusterOptions>;
  workload?: Partial<WorkloadOptions>;
  /** Clients that send generated commands, beside those of `workload`. */
  commands?: CommandOptions;
  /** Judge order over the whole run, whatever the faults; by default only where it is promised. */
  strict?: boolean;
  /** All keys are in one group. That is judged strictly, and anything may die at any time. */
  linearizable?: boolean;
  /** Nodes join and leave while other things go wrong, and not by themselves. */
  mixed?: boolean;
  /** An operator changes the list of groups during the trouble. This excludes `linearizable`. */
  regroup?: boolean;
  /** Most of these changes are of the colocated set, if there is only one site. */
  colocates?: boolean;
  /** Values that replace those of a real server's limits. */
  limits?: Limits;
  print?: (line: string) => void;
  /** The result has a digest of the trace. That costs some percent of a run's time. */
  hasDigest?: boolean;
}

export interface RunResult {
  seed: number;
  /** Null unless `hasDigest` was asked for. */
  digest: string | null;
  verdicts: Verdict[];
  passed: boolean;
  stats: {
    operations: number;
    acknowledged: number;
    unknown: number;
    messages: number;
    steps: number;
    episodes: number;
    virtualMs: number;
    /** From healing until all replicas agreed; negative when they never did. */
    convergedAfterMs: number;
  };
  history: Op[];
}

/** Virtual ms of undisturbed work before the trouble and after it. */
const CALM_MS = 2500;
const READY_MS = 60_000;
const CONVERGE_MS = 180_000;
/**
 * A connection carries one socket buffer per round trip. `READY_MS` holds for sites whose sockets buffer at least this
 * many bytes. With smaller buffers, the sites need proportionally longer to exchange the same backlog.
 */
const SITE_BUFFER_BYTES = 1024;
/** How often the replicas are compared while things go wrong. */
const SAMPLE_MS = 1000;
/** The highest value that each gauge may have in an idle cluster. */
const FLOORS: Gauges = {
  'journal backlog bytes': 64 * 1024,
  'dirty keys': 100,
  hints: 0,
  'waiting commands': 0,
  'frames queued': 0,
  'bytes in flight to a site': 4096,
  'bytes waiting from a site': 0,
};

export async function runSeed(options: RunOptions): Promise<RunResult> {
  const { result, judgeContests } = await withLimits(options.limits ?? {}, () => run(options));
  // The model of this checker has the limits of a real server.
  if (judgeContests !== null) result.verdicts.push(...(await judgeContests()));
  return { ...result, passed: result.verdicts.every((v) => v.problems.length === 0) };
}

/** Returns the directives that the options imply. */
function directivesOf(options: RunOptions): string[][] {
  const { nodes, linearizable, regroup, commands } = options;
  const directives = commands === undefined ? [] : [['databases', String(DATABASES)]];
  if (commands?.listens) directives.push(ALL_EVENTS);
  if (linearizable) directives.push(['linearizable-keys', 'all', '*']);
  else if (commands?.placements.includes('group')) {
    directives.push(['linearizable-keys', CONTEST_GROUP, GROUP_PREFIX]);
    if (typeof nodes !== 'number') directives.push(['site-owner', `${GROUP_PREFIX}*`, 'a']);
  }
  if (regroup) directives.push(...ListChanging.directives(typeof nodes !== 'number'));
  if (hasRewriter(options)) directives.push(['databases', String(REWRITTEN_DATABASES.at(-1)! + 1)]);
  return directives;
}

/** True if a client swaps databases, which only a single node allows. */
function hasRewriter({ nodes, faults }: RunOptions): boolean {
  return nodes === 1 && faults.includes('checkpoint');
}

async function run(options: RunOptions) {
  const { seed } = options;
  const dice = new SeededRandom(mix(seed, 3));
  const appendfsync = options.cluster?.appendfsync ?? (dice.next() < 0.5 ? 'always' : 'everysec');
  const { nodes, linearizable = false, print, hasDigest } = options;
  const strict = linearizable || options.strict;
  const settings = { seed, print, hasDigest, startStepMs: START_STEP_MS, ...options.cluster, appendfsync };
  settings.settings = [...(settings.settings ?? []), ...directivesOf(options)];
  const cluster: Ground =
    typeof nodes === 'number'
      ? new SimCluster({ nodes, ...settings })
      : new LinkedSites(new SimSites({ sizes: nodes, ...settings }));
  const linked = cluster instanceof LinkedSites ? cluster : null;
  const siteFaults = linked && new SiteFaults(linked, new SeededRandom(mix(seed, 5)));
  const isAimed = AIMED_FAULTS.some((fault) => options.faults.includes(fault));
  const watch = linked && new SiteWatch(linked, new SeededRandom(mix(seed, 6)), isAimed);
  const hasOrder = (o: Op) => linked === null || isOwned(o.key);
  const workload = new Workload(cluster, seed, { ...USUAL, ...options.workload });
  const hasGroup = linearizable || options.commands?.placements.includes('group');
  const changing = options.regroup
    ? new ListChanging(cluster, seed, hasGroup ?? false, options.colocates ?? false)
    : null;
  const nemesis = new Nemesis(cluster, new SeededRandom(mix(seed, 4)), options.faults, {
    everyWriteSynced: linearizable || appendfsync === 'always',
    mixed: options.mixed ?? false,
    siteFaults,
    aim: changing === null ? undefined : () => changing.reachStep(),
  });
  const commands = options.commands && new CommandWorkload(cluster, seed, options.commands);
  const groupWatch = hasGroup ? new GroupWatch(cluster, nemesis, `${GROUP_PREFIX}watched`) : null;
  const fates = isAimed ? new Fates(cluster, new SeededRandom(mix(seed, 27))) : null;
  const rewriter = hasRewriter(options) ? new Rewriter(cluster.sites[0], new SeededRandom(mix(seed, 28))) : null;
  /** True if small limits or other clients may delay a command, so that its latency proves nothing. */
  const isSlowedDown = Object.keys(options.limits ?? {}).length > 0 || (options.commands?.longScripts ?? 0) > 0;
  const allKeys = () => [...workload.keys(), ...(commands?.keys() ?? [])];
  /** When nothing was wrong. It is known at the end of the run. */
  let calm: Window[] = [];
  const verdicts: Verdict[] = [];
  const alive = verdict('no process fails');
  const same = verdict('same context, same state');
  const times = verdict('agreed times are right');
  let convergedAfterMs = -1;

  const work = async () => {
    if (!(await cluster.startAll(READY_MS))) {
      alive.problems.push(`no cluster of ${options.nodes} after ${READY_MS} ms: ${cluster.unready()}`);
      return;
    }
    cluster.trace.note('ready');
    if (changing) await changing.prepare();
    workload.start();
    commands?.start();
    watch?.traveller.start();
    groupWatch?.start();
    fates?.start();
    rewriter?.start();
    await cluster.time.sleep(CALM_MS);
    const troubleMs = cluster.time.monotonic();
    changing?.start();
    const sampler = cluster.time.every(SAMPLE_MS, () => {
      const one = checkSameContextSameState(
        cluster.residentCopies([...workload.keys(), ...(commands?.keys().slice(-8) ?? [])]),
      );
      same.judged += one.judged;
      watch?.sampleQueues();
      judgeTimes(times, cluster, nemesis.clockErrorMs);
      for (const p of one.problems) if (!same.problems.includes(p)) same.problems.push(p);
    });
    if (options.faults.length > 0) await nemesis.run(troubleMs + options.seconds * 1000);
    else await cluster.time.sleep(options.seconds * 1000);
    sampler.cancel();
    nemesis.heal();
    const healedMs = cluster.time.monotonic();
    // clients that wait for a command get its answer, or give up
    const travelling = watch?.traveller.stop();
    const regrouping = changing?.stop();
    await Promise.all([workload.stop(), commands?.stop(), fates?.stop(), rewriter?.stop()]);
    if (regrouping) await regrouping;
    if (travelling) await travelling;
    if (groupWatch) verdicts.push(...(await groupWatch.stop()));
    const slowness = cluster.sites.length > 1 ? Math.max(1, SITE_BUFFER_BYTES / SOCKET_BUFFER_BYTES.value) : 1;
    const readyMs = Math.ceil(READY_MS * slowness + cluster.network.backlogMs());
    if (!(await cluster.ready(readyMs)))
      alive.problems.push(`not whole ${readyMs} ms after healing: ${cluster.unready()}`);

    // all replicas must agree in time
    let converged: Verdict;
    for (;;) {
      if (watch) await watch.compare(workload.keys());
      converged = checkConvergence(await cluster.copies(allKeys()));
      if (converged.problems.length === 0) convergedAfterMs = cluster.time.monotonic() - healedMs;
      if (converged.problems.length === 0 || cluster.time.monotonic() > healedMs + CONVERGE_MS) break;
      await cluster.time.sleep(1000);
    }
    const hasWaited = (o: Op) => changing?.watch.wasMoving(o.key, { fromMs: o.invokeMs, toMs: o.respondMs }, true);
    const prompt = isSlowedDown || watch === null ? [] : workload.history.filter((o) => !hasWaited(o));
    verdicts.push(converged, ...(watch?.verdicts(prompt, nemesis, healedMs) ?? []));
    siteFaults?.doubtLost(workload.history);
    if (fates) siteFaults?.doubtLost(fates.history);
    // Waits a little longer, so that every clock has passed all expiry times and checkpoints have finished.
    await cluster.time.sleep(15_000 + nemesis.clockErrorMs);
    // Only now is the cluster idle, because some of the checks below write.
    verdicts.push(checkBounded(cluster.gauges(), FLOORS));

    if (changing) {
      const healthy = [{ fromMs: 0, toMs: Math.min(nemesis.firstLocalMs, cluster.time.monotonic()) }];
      verdicts.push(...(await changing.verdicts(healthy, nemesis.mayHaveLostWrites ? null : nemesis.clockErrorMs)));
    } else if (isAimed) verdicts.push(await auditStores(cluster));
    if (rewriter) verdicts.push(await rewriter.judge());
    if (fates && !nemesis.mayHaveLostWrites) verdicts.push(await fates.judge(!options.faults.includes('clock')));

    const calmMs = cluster.time.monotonic();
    const finalReads = await workload.final(seed);
    const final = new Map<string, string[]>();
    const readable = verdict('everything can be read');
    for (const [key, values] of finalReads) {
      readable.judged++;
      if (values === null) readable.problems.push(`${key} can't be read though everything has healed`);
      else final.set(key, values);
    }
    verdicts.push(readable);
    for (const command of workload.overdue) alive.problems.push(`a client has never got its reply from ${command}`);
    // The remaining checkers rely on every acknowledged write.
    if (nemesis.mayHaveLostWrites) return void verdicts.push(same, times);
    const past = [...workload.history];
    verdicts.push(
      judgeFinal(past, final, calmMs, nemesis.clockErrorMs, options.faults.length === 0 && linked === null),
    );
    const of = (kind: string) => past.filter((o) => o.key.startsWith(kind) && final.has(o.key));
    verdicts.push(checkNothingLost(of('r'), final));
    verdicts.push(checkIncrements([...of('c'), ...of('h'), ...of('z'), ...of('n')], final));
    verdicts.push(checkSiblings(of('d'), final));
    if (options.faults.length === 0) verdicts.push(checkAppends(of('a'), final));
    const added = past.filter((o) => isAddedTo(o.key) && final.has(o.key));
    if (added.length > 0) verdicts.push(checkPushes(added, final));
    if (workload.options.classes.t) verdicts.push(checkTransfers(workload.families, final));
    if (workload.options.classes.q) {
      const untilMs = nemesis.episodes[0]?.fromMs ?? healedMs;
      verdicts.push(checkQueues(of('q'), final, (_, toMs) => toMs <= untilMs));
    }
    if (workload.options.classes.j || workload.options.classes.g) await workload.readRest();
    const all = (kind: string) => workload.history.filter((o) => o.key.startsWith(kind));
    const wasSplit = (fromMs: number, toMs: number) => !strict && nemesis.wasSplit(fromMs, toMs);
    if (workload.options.classes.j) verdicts.push(checkJobs(all('j'), wasSplit));
    if (workload.options.classes.g) verdicts.push(checkGroups(all('g'), wasSplit));

    // afterwards it is calm again; registers are only read, so that what was judged stays
    const { m, t, p } = workload.options.classes;
    workload.start({ r: 10, c: 20, x: 40, d: 20, a: 5, ...(m && { m }), ...(t && { t }), ...(p && { p }) }, ['r']);
    commands?.start();
    await cluster.time.sleep(CALM_MS);
    await Promise.all([workload.stop(), commands?.stop()]);
    if (options.commands?.listens) await cluster.time.sleep(ARRIVAL_MS);
    const endMs = cluster.time.monotonic();
    const firstFaultMs = nemesis.episodes.length === 0 ? troubleMs : Math.min(nemesis.firstLocalMs, healedMs);
    const { faults } = options;
    const orderly = strict ?? (faults.every((f) => ORDERLY.has(f)) || faults.every((f) => f === 'link'));
    const windows: Window[] = orderly
      ? [{ fromMs: 0, toMs: endMs }]
      : [
          { fromMs: 0, toMs: firstFaultMs },
          { fromMs: calmMs, toMs: endMs },
        ];
    verdicts.push(
      checkOrder(
        workload.history.filter((o) => hasOrder(o) && !isAddedTo(o.key) && !o.key.startsWith('q')),
        windows,
      ),
    );
    calm = [
      { fromMs: 0, toMs: options.faults.length === 0 ? healedMs : firstFaultMs },
      { fromMs: calmMs, toMs: endMs },
    ];
    if (commands) verdicts.push(commands.judgeErrors(calm, (refusal) => changing?.watch.excuses(refusal) ?? false));
    if (m || t) verdicts.push(checkIsolation(workload.families, calm));
    if (p) {
      const { told, heard, listening } = workload.messages;
      verdicts.push(checkMessages(told, heard, listening, calm), checkHeard(told, heard, windows));
    }
    const reads = verdict('sibling reads');
    for (const { fromMs, toMs } of windows) {
      const one = checkSiblingReads(workload.history.filter(hasOrder), fromMs, toMs);
      reads.judged += one.judged;
      reads.problems.push(...one.problems);
    }
    verdicts.push(reads);
    verdicts.push(same, times);
    for (const m of cluster.machines) if (m.server !== null) options.cluster?.atEnd?.(m);
    for (const m of cluster.machines) if (m.server !== null) await cluster.stop(m, { isUrgent: true });
  };

  try {
    const limitMs = READY_MS * 3 + CONVERGE_MS * 2 + 600_000 + options.seconds * 3000;
    await cluster.time.until(work(), limitMs);
  } catch (error) {
    alive.problems.push(
      `the run broke off: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`,
    );
  }
  alive.judged = cluster.machines.reduce((sum, m) => sum + m.incarnation, 0);
  alive.problems.push(...cluster.problems);
  verdicts.unshift(alive);
  const { history } = workload;
  const result: Omit<RunResult, 'passed'> = {
    seed,
    digest: cluster.trace.digest(),
    verdicts,
    stats: {
      operations: history.length,
      acknowledged: history.filter((o) => o.result === 'ok').length,
      unknown: history.filter((o) => o.result === 'unknown').length,
      messages: cluster.network.stats.delivered,
      steps: cluster.time.steps,
      episodes: nemesis.episodes.length,
      virtualMs: cluster.time.monotonic(),
      convergedAfterMs,
    },
    history,
  };
  const always = nemesis.mayHaveLostWrites ? [] : [{ fromMs: 0, toMs: Number.POSITIVE_INFINITY }];
  const windowsOf = ({ placement, hasLapses }: Contest) => {
    // With wrong clocks, nobody knows when a short TTL has run out.
    if (hasLapses && options.faults.includes('clock')) return calm;
    return linearizable || placement === 'group' ? always : calm;
  };
  const judgeContests = commands && (() => commands.judgeContests(windowsOf, calm));
  return { result, judgeContests: judgeContests ?? null };
}

/** Checks that no node's agreed time is further off than the clocks of a majority may have been. */
function judgeTimes(times: Verdict, { machines, time }: Ground, clockErrorMs: number): void {
  for (const { name, server, time: own } of machines) {
    if (server === null || server.store.time.followsWall) continue;
    times.judged++;
    const offMs = server.clock.now() - time.now() - own!.aheadMs;
    if (Math.abs(offMs) > clockErrorMs + CLOCK_TOLERANCE_MS) times.problems.push(`${name} is off by ${offMs} ms`);
  }
}

function judgeFinal(
  past: Op[],
  final: Map<string, string[]>,
  atMs: number,
  clockErrorMs: number,
  calm: boolean,
): Verdict {
  const judged = past.filter((o) => /^[ref]/.test(o.key) && final.has(o.key));
  return checkNothingUndead(judged, final, calm ? 0 : Number.POSITIVE_INFINITY, {
    atMs,
    clockErrorMs: 2 * clockErrorMs + 1000,
  });
}
