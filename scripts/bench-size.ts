/**
 * Measures what an operator does with a cluster of `gramme init` that has millions of keys, while a program uses it.
 * It needs Linux, the ports of `gramme init` on 127.0.0.11 to 127.0.0.14, and `npm run build`. Ten million keys need
 * 16 GB of memory, and 40 GB in the directory for temporary files.
 *
 *   npm run bench:size                            one and ten million keys; this rewrites the table in the manual
 *   npm run bench:size -- --keys 20000,200000     other numbers of keys
 *   npm run bench:size -- --only join,leave       some of: calm status top console scan backup restart kill join leave
 *                                                 expiry restore
 *   npm run bench:size -- --data DIR              keeps the filled clusters in DIR/1m and DIR/10m, for later runs too
 *   npm run bench:size -- --timeout 3600          the seconds that a step may take (default 1800)
 *   npm run bench:size -- --logs DIR              writes what the servers have printed into DIR
 *
 * The steps run on a copy of the filled cluster. After a step that fails the run goes on, and exits with 1 at its end.
 * A timeout ends it at once, and so does false data after a step.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { freshDirectory, temporaryDirectory } from '../compat-tests/harness/directories.ts';
import { ManualScope } from '../compat-tests/harness/scope.ts';
import { arrival, reasonOf } from '../compat-tests/harness/waiting.ts';
import { checkData, fill, type Shape, shapeOf } from './bench/size/data.ts';
import { Load } from './bench/size/load.ts';
import { COLUMNS, cellsOf, checkValues, detailsOf, inSeconds, measure } from './bench/size/meter.ts';
import { Rehearsal, until } from './bench/size/rehearsal.ts';
import { type Run, STEPS } from './bench/size/steps.ts';
import { machine, markdown, thousands, updatePage } from './bench/table.ts';

const SIZES = '1000000,10000000';
/** The file in a filled cluster's folder that has its shape. It is written last. */
const FILLED = 'filled.json';

const { values: flags } = parseArgs({
  options: {
    keys: { type: 'string', default: SIZES },
    only: { type: 'string' },
    data: { type: 'string' },
    logs: { type: 'string' },
    timeout: { type: 'string', default: '1800' },
  },
});

function refuse(why: string): never {
  console.error(why);
  process.exit(2);
}

const sizes = flags.keys.split(',').map(Number);
const timeoutMs = Number(flags.timeout) * 1000;
if (![...sizes, timeoutMs].every((n) => Number.isInteger(n) && n >= 1000))
  refuse('--keys needs whole numbers from 1000 on, and --timeout a number of seconds');
const asked = flags.only?.split(',') ?? Object.keys(STEPS);
for (const name of asked) if (!Object.hasOwn(STEPS, name)) refuse(`${name} is none of ${Object.keys(STEPS).join(' ')}`);
const steps = Object.entries(STEPS).filter(([name]) => asked.some((x) => x === name || STEPS[x].needs === name));
const kept = resolve(flags.data ?? freshDirectory('bench-size-'));
const shortName = (keys: number) => (keys % 1e6 === 0 ? `${keys / 1e6}m` : String(keys));

/** Returns the folder of a stopped cluster with this data, and fills it unless an earlier run has done so. */
async function filledFolder(shape: Shape): Promise<string> {
  const folder = join(kept, shortName(shape.sessions));
  const [mark, text] = [join(folder, FILLED), JSON.stringify(shape)];
  if (existsSync(mark) && readFileSync(mark, 'utf8') === text) return folder;
  if (existsSync(folder)) refuse(`${folder} has other data, or its fill was interrupted; remove it`);
  const scope = new ManualScope();
  const work = async () => {
    const cluster = await Rehearsal.init(scope, folder);
    await cluster.startAll();
    const measured = await measure(cluster, null, () => fill(cluster, shape));
    console.log(`the fill: ${cellsOf(measured, false).slice(0, 2).join(', ')} MB; ${detailsOf(measured)}`);
    await cluster.untilZero('dynamo', 'journal_backlog_bytes');
    await checkData(cluster, shape);
    await cluster.stopAll();
  };
  await arrival('the fill', work(), timeoutMs).finally(() => scope.end());
  writeFileSync(mark, text);
  return folder;
}

/** The steps at one size. */
class SizeRun implements Run {
  /** The cells of each row, by its name. */
  readonly rows = new Map<string, string[]>();
  readonly shape: Shape;
  readonly work: string;
  cluster: Rehearsal;
  private load: Load | null = null;
  private readonly scope: ManualScope;

  constructor(scope: ManualScope, shape: Shape, original: string) {
    this.scope = scope;
    this.shape = shape;
    this.work = temporaryDirectory(scope);
    this.cluster = Rehearsal.copy(scope, original, join(this.work, 'copy'));
  }

  /** Starts the cluster, and the clients once the nodes have finished the work of their start. */
  async start(): Promise<void> {
    await this.row('a start of all nodes', () => this.cluster.startAll());
    const isComplete = (trees: string) => new Set(trees.split('/')).size === 1;
    await until(async () => (await this.cluster.fields('dynamo', 'trees_ready')).every(isComplete));
    await this.startLoad(false);
  }

  private async startLoad(isRestoring: boolean): Promise<void> {
    this.load = new Load(this.scope, { folder: this.cluster.folder, shape: this.shape, isRestoring });
    await this.check(isRestoring);
  }

  /** Checks the data and the clients' writes. The clients must get no error outside of the measured operations. */
  async check(isEmpty = false): Promise<void> {
    if (!isEmpty) await checkData(this.cluster, this.shape);
    const report = await this.load!.ask('verify');
    checkValues(report);
    const errors = Object.keys(report.errors);
    if (errors.length > 0) throw new Error(`the clients have got errors between two steps: ${errors.join('; ')}`);
  }

  readonly row: Run['row'] = async (name, work, hasTool = false) => {
    const measured = await measure(this.cluster, this.load, work);
    this.print(name, cellsOf(measured, hasTool));
    for (const line of detailsOf(measured)) console.log(`    ${line}`);
    if (measured.clients !== null) checkValues(measured.clients);
  };

  readonly timeRow: Run['timeRow'] = (name, seconds) => this.print(name, [inSeconds(seconds), '', '', '']);

  private print(name: string, cells: string[]): void {
    this.rows.set(name, cells);
    console.log(`${name.padEnd(32)}${cells.map((cell) => cell.padStart(14)).join('')}`);
  }

  async replaceCluster(): Promise<void> {
    await this.load!.stop();
    await this.cluster.stopAll('SIGKILL');
    rmSync(this.cluster.folder, { recursive: true });
    this.cluster = await Rehearsal.init(this.scope, join(this.work, 'new'));
    await this.cluster.startAll();
    await this.startLoad(true);
  }

  saveLogs(directory: string, step: string): void {
    mkdirSync(directory, { recursive: true });
    for (const [host, { log }] of this.cluster.nodes)
      writeFileSync(join(directory, `${shortName(this.shape.sessions)}-${step}-${host}.log`), log);
  }
}

async function measureSize(keys: number): Promise<Map<string, string[]>> {
  console.log(`\n${`${thousands(keys)} keys`.padEnd(32)}${COLUMNS.map((name) => name.padStart(14)).join('')}`);
  const shape = shapeOf(keys);
  const scope = new ManualScope();
  const run = new SizeRun(scope, shape, await filledFolder(shape));
  const limited = (name: string, work: Promise<void>) =>
    arrival(`the step ${name}`, work, timeoutMs).finally(() => flags.logs && run.saveLogs(flags.logs, name));
  try {
    await limited('start', run.start());
    for (const [name, step] of steps) {
      const report = (error: unknown) => {
        console.log(`the step ${name} has failed: ${reasonOf(error)}`);
        process.exitCode = 1;
      };
      const checked = step
        .run(run)
        .catch(report)
        .then(() => run.check());
      await limited(name, checked);
    }
  } finally {
    await scope.end();
  }
  return run.rows;
}

console.log(machine());
const results: Map<string, string[]>[] = [];
for (const keys of sizes) results.push(await measureSize(keys));
if (process.exitCode === 1) process.exit();
const table = markdown(
  [...results[0].keys()].map((name) => [name, ...results.flatMap((rows) => rows.get(name)!)]),
  [`${machine()}; one run`],
  ['', ...sizes.flatMap((keys) => [`${thousands(keys)} keys`, ...COLUMNS.slice(1)])],
);
if (flags.keys === SIZES && flags.only === undefined) updatePage(table, 'bench:size');
console.log(`\n${table}`);
