/**
 * The simulator's command line. A seed draws everything that the options leave open (`plan`). A run is a function of
 * its arguments and of the code: the same ones give the same digest.
 */
import { parseArgs } from 'node:util';
import { TUNABLES } from '../../base/tunable.ts';
import { timesWaited } from '../../connection/wait-reasons.ts';
import { show } from '../checkers/history.ts';
import { problemsOf, type Verdict } from '../checkers/verdict.ts';
import { USUAL, withShare } from '../clients/workload.ts';
import type { Limits } from '../faults/limits.ts';
import { FAULTS, type Fault, NAMED_FAULTS, SITE_FAULTS } from '../faults/nemesis.ts';
import { runOperators } from '../faults/operators.ts';
import { cellsOf, playCell } from './end-scenes.ts';
import { HELP } from './help.ts';
import { drawPlan, FEATURES, type Feature, type Wishes } from './plan.ts';
import { drawReadPlan, runReads } from './read-run.ts';
import { type RunOptions, type RunResult, runSeed } from './run.ts';
import { drawCutPlan, drawMovePlan, drawSessionPlan, runSessions, type SessionPlan } from './session-run.ts';
import { drawSplitPlan, runSplits } from './split-run.ts';
import { playWaitScene, WAIT_SCENES } from './wait-scenes.ts';
import { startWatchdog } from './watchdog.ts';

const MAX_PROBLEMS_SHOWN = 12;
/** The options that add a class of keys. */
const CLASSES = [
  ['multi', 'm'],
  ['transfers', 't'],
  ['json', 'n'],
  ['json', 'u'],
  ['messages', 'p'],
  ['jobs', 'j'],
  ['groups', 'g'],
] as const;

interface Asked {
  seeds: [number, number];
  /** The seeds take these in turn. Without any, each seed draws its own. */
  nodes: RunOptions['nodes'][];
  wishes: Wishes;
  operators: number | null;
  playsWaitScenes: boolean;
  /** Draws the plan of a run with sessions, or is null for any other run. */
  drawSessions: ((seed: number) => SessionPlan) | null;
  hasReads: boolean;
  hasSplits: boolean;
  trace: boolean;
  history: string | null;
  /** True if the limits that no run has reached, and the counts of waits, are to be listed. */
  listsLimits: boolean;
}

function read(argv: string[]): Asked | null {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean', default: false }] as const;
  const { values } = parseArgs({
    args: argv,
    options: {
      ...{ seed: text, seeds: text, nodes: text, sites: { ...text, multiple: true }, seconds: text },
      ...{ faults: text, features: text, limits: text, strict: flag, linearizable: flag, mixed: flag, parts: text },
      ...{ direct: text, bursts: text, multi: text, json: text, transfers: text, messages: text, jobs: text },
      ...{ groups: text, regroup: flag, operators: text, trace: flag, history: text, reached: flag },
      ...{ 'wait-scenes': flag, sessions: flag, cuts: flag, moves: flag, colocate: flag, reads: flag, splits: flag },
    },
  });
  const range = /^(\d+)(?:-(\d+))?$/.exec(values.seeds ?? values.seed ?? '');
  if (range === null) return null;
  const sites = values.sites?.map((sizes) => sizes.split(',').map(Number));
  if (sites?.some((sizes) => sizes.length < 2 || !sizes.every((size) => size >= 1))) return null;

  const wishes: Wishes = {};
  if (values.seconds !== undefined) wishes.seconds = Number(values.seconds);
  if (values.faults !== undefined)
    wishes.faults = listOf<Fault>(values.faults, [...FAULTS, ...(sites ? SITE_FAULTS : [])]);
  if (values.features !== undefined) wishes.features = listOf(values.features, Object.keys(FEATURES) as Feature[]);
  if (values.limits !== undefined) wishes.limits = readLimits(values.limits);
  if (values.parts !== undefined) wishes.cluster = { partBytes: Number(values.parts) };
  for (const name of ['strict', 'linearizable', 'mixed', 'regroup'] as const) if (values[name]) wishes[name] = true;
  if (values.colocate) wishes.regroup = wishes.colocates = true;
  for (const name of ['direct', 'bursts'] as const)
    if (values[name] !== undefined) (wishes.workload ??= {})[name] = Number(values[name]);
  for (const [name, kind] of CLASSES)
    if (values[name])
      (wishes.workload ??= {}).classes = withShare(
        kind,
        Number(values[name]),
        wishes.workload.classes ?? USUAL.classes,
      );
  if (wishes.faults?.some((fault) => !NAMED_FAULTS.includes(fault))) return null;
  if (wishes.features?.some((feature) => !(feature in FEATURES))) return null;
  return {
    seeds: [Number(range[1]), Number(range[2] ?? range[1])],
    nodes: sites ?? values.nodes?.split(',').map(Number) ?? [],
    wishes,
    operators: values.operators === undefined ? null : Number(values.operators),
    playsWaitScenes: values['wait-scenes'],
    drawSessions: values.cuts ? drawCutPlan : values.moves ? drawMovePlan : values.sessions ? drawSessionPlan : null,
    hasReads: values.reads,
    hasSplits: values.splits,
    trace: values.trace,
    history: values.history ?? null,
    listsLimits: values.reached,
  };
}

function listOf<T extends string>(text: string, all: readonly T[]): readonly T[] {
  return text === 'all' ? all : text === 'none' ? [] : (text.split(',') as T[]);
}

function readLimits(text: string): Limits {
  const pairs = text === 'usual' ? [] : text.split(',').map((pair) => pair.split('='));
  return Object.fromEntries(pairs.map(([name, value]) => [name, Number(value)]));
}

/** Describes a plan, mostly in the form of the options with which a part of it can be changed. */
function describe({
  nodes,
  linearizable,
  faults,
  features,
  limits = {},
  cluster,
}: ReturnType<typeof drawPlan>): string {
  const shape = `--${typeof nodes === 'number' ? 'nodes' : 'sites'} ${nodes}${linearizable ? ' --linearizable' : ''}`;
  const values = Object.entries(limits).map(([name, value]) => `${name}=${value}`);
  return [
    `  ${shape} --faults ${faults.join() || 'none'} --features ${features.join()}`,
    `  --limits ${values.join() || 'usual'}`,
    `  directives: ${cluster?.settings?.map((words) => words.join(' ')).join(', ') || 'none'}`,
  ].join('\n');
}

function report(result: RunResult): string {
  const { stats } = result;
  const lines = [
    `seed ${result.seed}  ${result.digest === null ? '' : `digest ${result.digest}  `}${stats.operations} operations (${stats.acknowledged} acknowledged, ${stats.unknown} unknown), ` +
      `${stats.episodes} episodes, ${stats.messages} messages, ${(stats.virtualMs / 1000).toFixed(1)} s of virtual time, ` +
      `converged after ${(stats.convergedAfterMs / 1000).toFixed(1)} s`,
  ];
  for (const v of result.verdicts) {
    const undecided = v.undecided > 0 ? `, ${v.undecided} undecided` : '';
    lines.push(`  ${v.problems.length === 0 ? 'ok  ' : 'FAIL'} ${v.checker} (${v.judged} judged${undecided})`);
    for (const p of v.problems.slice(0, MAX_PROBLEMS_SHOWN)) lines.push(`         ${p}`);
    if (v.problems.length > MAX_PROBLEMS_SHOWN)
      lines.push(`         and ${v.problems.length - MAX_PROBLEMS_SHOWN} more`);
  }
  return lines.join('\n');
}

/** Makes one of the runs that have clients and checkers of their own. */
async function runSpecial({ hasSplits, hasReads, drawSessions }: Asked, seed: number, print?: (line: string) => void) {
  const play = async <Plan>(plan: Plan, run: (plan: Plan, to: typeof print) => Promise<Verdict[]>) => ({
    plan,
    problems: problemsOf(await run(plan, print)),
  });
  if (hasSplits) return play(drawSplitPlan(seed), runSplits);
  if (hasReads) return play(drawReadPlan(seed), runReads);
  return play(drawSessions!(seed), runSessions);
}

async function main(argv: string[]): Promise<number> {
  if (argv.includes('--help')) {
    process.stdout.write(HELP);
    return 0;
  }
  const asked = read(argv);
  if (asked === null) {
    process.stderr.write(HELP);
    return 2;
  }
  const [from, to] = asked.seeds;
  const print = asked.trace ? (line: string) => void process.stdout.write(`${line}\n`) : undefined;
  const failed: string[] = [];
  const kinds = new Map<string, number>();
  let runs = 0;
  const started = performance.now();
  const watch = startWatchdog();
  for (let seed = from; seed <= to; seed++) {
    watch(seed);
    if (asked.playsWaitScenes) {
      for (const scene of WAIT_SCENES)
        console.log(`seed ${seed}  digest ${await playWaitScene(scene, seed, print)}  ${scene.reaches.join(', ')}`);
      for (const cell of cellsOf(seed)) {
        const { digest, result } = await playCell({ ...cell, print });
        console.log(`seed ${seed}  digest ${digest}  ${cell.wait}; ${cell.end}; ${result}`);
      }
      runs++;
      continue;
    }
    if (asked.drawSessions !== null || asked.hasReads || asked.hasSplits) {
      const { plan, problems } = await runSpecial(asked, seed, print);
      runs++;
      if (problems.length > 0) failed.push(String(seed));
      const shown = [JSON.stringify(plan), ...problems.slice(0, MAX_PROBLEMS_SHOWN)];
      console.log(`seed ${seed}  ${problems.length === 0 ? 'ok' : `FAIL ${shown.join('\n  ')}`}`);
      continue;
    }
    if (asked.operators !== null) {
      const problem = await runOperators(seed, asked.operators, { print, regroup: asked.wishes.regroup }).then(
        () => null,
        (error: Error) => error.message,
      );
      runs++;
      if (problem !== null) failed.push(String(seed));
      console.log(`seed ${seed}  ${problem === null ? 'ok' : `FAIL ${problem}`}`);
      continue;
    }
    const shape = asked.nodes.length === 0 ? {} : { nodes: asked.nodes[seed % asked.nodes.length] };
    const plan = drawPlan(seed, { ...asked.wishes, ...shape, print, hasDigest: from === to });
    const began = performance.now();
    const result = await runSeed(plan);
    runs++;
    for (const v of result.verdicts) if (v.problems.length > 0) kinds.set(v.checker, (kinds.get(v.checker) ?? 0) + 1);
    if (!result.passed) failed.push(String(seed));
    const took = `${((performance.now() - began) / 1000).toFixed(1)} s`;
    if (from === to || !result.passed) console.log(`${report(result)}\n${describe(plan)}\n  took ${took}`);
    else console.log(`seed ${seed}  ok  ${took}`);
    if (asked.history !== null) for (const o of result.history) if (o.key === asked.history) console.log(show(o));
  }
  if (from !== to) {
    console.log(`${runs} runs in ${((performance.now() - started) / 1000).toFixed(0)} s, ${failed.length} failed`);
    for (const [checker, count] of kinds) console.log(`  ${checker}: ${count} seeds`);
    if (failed.length > 0) console.log(`  seeds: ${failed.join(', ')}`);
  }
  if (asked.listsLimits) {
    const missed = [...TUNABLES.values()].filter(({ timesReached }) => timesReached === 0).map(({ name }) => name);
    console.log(`The runs have reached ${TUNABLES.size - missed.length} of ${TUNABLES.size} limits.`);
    for (const name of missed.sort()) console.log(`  not reached: ${name}`);
    console.log(`Waits: ${JSON.stringify(timesWaited)}`);
  }
  return failed.length === 0 ? 0 : 1;
}

// a promise that nobody waits for fails: in a real process that is the end, and here it must not pass unseen
process.on('unhandledRejection', (error) => {
  console.error('unhandled rejection:', error);
  process.exit(1);
});
process.exitCode = await main(process.argv.slice(2));
