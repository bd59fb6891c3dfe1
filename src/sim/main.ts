/**
 * The simulator's command line:
 *   npm run sim -- --seed 7 --nodes 5 [--seconds 20] [--faults cut,pause] [--trace] [--history KEY]
 *   npm run sim -- --seed 7 --sites 3,3
 *   npm run sim:soak -- --seeds 1-500 [--nodes 3,5] [--seconds 20] [--faults ...]
 * A run is a function of its arguments and of the code: the same ones give the same digest.
 */
import { parseArgs } from 'node:util';
import { show } from './checkers/history.ts';
import { mix } from './cluster.ts';
import { drawLimits, type Limits } from './limits.ts';
import { FAULTS, type Fault, NAMED_FAULTS, SITE_FAULTS, USUAL_FAULTS } from './nemesis.ts';
import { runOperators } from './operators.ts';
import { type RunOptions, type RunResult, runSeed } from './run.ts';
import { USUAL, type WorkloadOptions, withShare } from './workload.ts';
import { SeededRandom } from './world/random.ts';

const USAGE = `Usage: npm run sim -- --seed N [--nodes M | --sites M,M,...] [--seconds S] [--faults a,b,...|none|all] [--strict] [--linearizable] [--mixed] [--direct SHARE] [--bursts SHARE] [--multi SHARE] [--transfers SHARE] [--messages SHARE] [--jobs SHARE] [--groups SHARE] [--json SHARE] [--parts BYTES] [--trace] [--history KEY]
       npm run sim:soak -- --seeds A-B [--nodes M,... | --sites M,M,... ...] [--seconds S] [--faults ...] [--linearizable] [--mixed] [--bursts SHARE] [--multi SHARE] [--transfers SHARE] [--messages SHARE] [--jobs SHARE] [--groups SHARE] [--json SHARE] [--parts BYTES]
       npm run sim -- --operators ACTIONS (--seed N | --seeds A-B) [--trace]
Faults: ${NAMED_FAULTS.join(' ')}
`;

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
  /** The seeds take these in turn. */
  nodes: RunOptions['nodes'][];
  seconds: number;
  faults: Fault[];
  strict: boolean;
  /** All keys are in one group, and are judged as strictly under every fault. */
  linearizable: boolean;
  mixed: boolean;
  /** Share of operations that go straight to the key's first home replica. */
  direct: number | null;
  /** Share of increments that come as pipelines. */
  bursts: number | null;
  classes: WorkloadOptions['classes'];
  /** Messages between nodes are fragmented into parts of this many bytes. */
  parts: number | null;
  /** Null if each seed draws its own. */
  limits: Limits | null;
  operators: number | null;
  trace: boolean;
  history: string | null;
}

function read(argv: string[]): Asked | null {
  const { values } = parseArgs({
    args: argv,
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      nodes: { type: 'string', default: '3' },
      sites: { type: 'string', multiple: true },
      seconds: { type: 'string', default: '20' },
      faults: { type: 'string' },
      strict: { type: 'boolean', default: false },
      linearizable: { type: 'boolean', default: false },
      mixed: { type: 'boolean', default: false },
      direct: { type: 'string' },
      bursts: { type: 'string' },
      multi: { type: 'string' },
      json: { type: 'string' },
      transfers: { type: 'string' },
      messages: { type: 'string' },
      jobs: { type: 'string' },
      groups: { type: 'string' },
      parts: { type: 'string' },
      limits: { type: 'string', default: 'drawn' },
      operators: { type: 'string' },
      trace: { type: 'boolean', default: false },
      history: { type: 'string' },
    },
  });
  const range = /^(\d+)(?:-(\d+))?$/.exec(values.seeds ?? values.seed ?? '');
  if (range === null) return null;
  const named = values.faults;
  const sites = values.sites?.map((sizes) => sizes.split(',').map(Number));
  if (sites?.some((sizes) => sizes.length < 2 || !sizes.every((size) => size >= 1))) return null;
  const usual = sites ? [...USUAL_FAULTS, 'site-cut', 'thin'] : USUAL_FAULTS;
  const list =
    named === undefined
      ? usual
      : named === 'all'
        ? [...FAULTS, ...(sites ? SITE_FAULTS : [])]
        : named === 'none'
          ? []
          : named.split(',');
  for (const f of list) if (!(NAMED_FAULTS as readonly string[]).includes(f)) return null;
  let { classes } = USUAL;
  for (const [name, kind] of CLASSES) if (values[name]) classes = withShare(kind, Number(values[name]), classes);
  return {
    seeds: [Number(range[1]), Number(range[2] ?? range[1])],
    nodes: sites ?? values.nodes.split(',').map(Number),
    seconds: Number(values.seconds),
    faults: list as Fault[],
    strict: values.strict,
    linearizable: values.linearizable,
    mixed: values.mixed,
    direct: values.direct === undefined ? null : Number(values.direct),
    bursts: values.bursts === undefined ? null : Number(values.bursts),
    classes,
    parts: values.parts === undefined ? null : Number(values.parts),
    limits: readLimits(values.limits),
    operators: values.operators === undefined ? null : Number(values.operators),
    trace: values.trace,
    history: values.history ?? null,
  };
}

function readLimits(text: string): Limits | null {
  if (text === 'drawn') return null;
  const pairs = text === 'usual' ? [] : text.split(',').map((pair) => pair.split('='));
  return Object.fromEntries(pairs.map(([name, value]) => [name, Number(value)]));
}

function report(result: RunResult): string {
  const { stats } = result;
  const lines = [
    `seed ${result.seed}  digest ${result.digest}  ${stats.operations} operations (${stats.acknowledged} acknowledged, ${stats.unknown} unknown), ` +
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

async function main(argv: string[]): Promise<number> {
  const asked = read(argv);
  if (asked === null) {
    process.stderr.write(USAGE);
    return 2;
  }
  const [from, to] = asked.seeds;
  const print = asked.trace ? (line: string) => void process.stdout.write(`${line}\n`) : undefined;
  const failed: string[] = [];
  const kinds = new Map<string, number>();
  let runs = 0;
  const started = performance.now();
  for (let seed = from; seed <= to; seed++) {
    if (asked.operators !== null) {
      const problem = await runOperators(seed, asked.operators, print).then(
        () => null,
        (error: Error) => error.message,
      );
      runs++;
      if (problem !== null) failed.push(String(seed));
      console.log(`seed ${seed}  ${problem === null ? 'ok' : `FAIL ${problem}`}`);
      continue;
    }
    const nodes = asked.nodes[seed % asked.nodes.length];
    const options: RunOptions = { seed, nodes, seconds: asked.seconds, faults: asked.faults, print, hasDigest: true };
    options.limits = asked.limits ?? drawLimits(new SeededRandom(mix(seed, 7)));
    if (asked.strict) options.strict = true;
    if (asked.linearizable) options.linearizable = true;
    if (asked.mixed) options.mixed = true;
    if (asked.parts !== null) options.cluster = { partBytes: asked.parts };
    options.workload = {
      ...(asked.direct !== null && { direct: asked.direct }),
      ...(asked.bursts !== null && { bursts: asked.bursts }),
      classes: asked.classes,
    };
    const began = performance.now();
    const result = await runSeed(options);
    runs++;
    for (const v of result.verdicts) if (v.problems.length > 0) kinds.set(v.checker, (kinds.get(v.checker) ?? 0) + 1);
    if (!result.passed) failed.push(`${seed} (${nodes} nodes)`);
    const ms = performance.now() - began;
    if (from === to || !result.passed) console.log(`${report(result)}\n  took ${(ms / 1000).toFixed(1)} s`);
    else console.log(`seed ${seed}  digest ${result.digest}  ok  ${(ms / 1000).toFixed(1)} s`);
    if (!result.passed) console.log(`  --limits ${Object.entries(options.limits).map((pair) => pair.join('='))}`);
    if (asked.history !== null) for (const o of result.history) if (o.key === asked.history) console.log(show(o));
  }
  if (from !== to) {
    console.log(`${runs} runs in ${((performance.now() - started) / 1000).toFixed(0)} s, ${failed.length} failed`);
    for (const [checker, count] of kinds) console.log(`  ${checker}: ${count} seeds`);
    if (failed.length > 0) console.log(`  seeds: ${failed.join(', ')}`);
  }
  return failed.length === 0 ? 0 : 1;
}

// a promise that nobody waits for fails: in a real process that is the end, and here it must not pass unseen
process.on('unhandledRejection', (error) => {
  console.error('unhandled rejection:', error);
  process.exit(1);
});
process.exitCode = await main(process.argv.slice(2));
