/**
 * Runs Redis's own test suite against a real redis-server and against Gramme, and lists the tests that only Redis
 * passes. Those that differ on purpose (`compat-tests/redis/kept-differences.ts`) count as failures too. They are not
 * played with Gramme, as they would leave the server or their connection in a state that the next tests don't expect.
 *
 *   npm run redis-suite -- --redis ~/redis                    a checkout of github.com/redis/redis at 7.0; all units below
 *   npm run redis-suite -- --redis ~/redis --units unit/type/hash,unit/geo
 *   npm run redis-suite -- --redis ~/redis --verbose          also says what failed in them
 *   npm run redis-suite -- --redis ~/redis --nodes 3          ours is one of three nodes
 *
 * `npm run build` comes first, and tclsh, redis-server, redis-cli and redis-benchmark must be installed. The suite is
 * played in its external mode, which leaves out what is about replicas, files and restarts. The checkout is only read.
 * It is not part of `npm test`, for the tests are another project's.
 */
import { spawn, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { parseArgs } from 'node:util';
import type { ProcessNode } from '../compat-tests/harness/node.ts';
import { ManualScope, type Scope } from '../compat-tests/harness/scope.ts';
import { startNode, startNodes, startRedis } from '../compat-tests/harness/start.ts';
import { KEPT_TESTS } from '../compat-tests/redis/kept-differences.ts';

/** The units that are played. */
const UNITS = [
  ...'string incr hash list list-2 list-3 set zset stream stream-cgroups'.split(' ').map((type) => `type/${type}`),
  ...'keyspace expire scan sort dump bitops bitfield geo hyperloglog multi scripting functions pubsub'.split(' '),
  ...'other protocol quit pause querybuf replybufsize lazyfree introspection introspection-2 info-command'.split(' '),
  ...'slowlog latency-monitor tracking'.split(' '),
].map((unit) => `unit/${unit}`);

/** A test without output for this long hangs, in seconds. */
const SILENCE_S = 300;
/** After this many tests that hang, a unit is given up. */
const MAX_HANGS = 5;
/** The range in which the suite looks for a free port. Runs at the same time need different ones. */
const BASE_PORT = 22_500 + 40 * (process.pid % 200);
const ALLOWED = ['--enable-debug-command', 'yes', '--enable-protected-configs', 'yes'];

const { values: flags } = parseArgs({
  options: {
    redis: { type: 'string' },
    units: { type: 'string' },
    nodes: { type: 'string', default: '1' },
    verbose: { type: 'boolean', default: false },
  },
});

/** Tests that only Redis passes on purpose, with the reason. */
const KEPT = new Map(
  KEPT_TESTS.filter(({ onCluster }) => !onCluster || flags.nodes !== '1').flatMap(({ tests, reason }) =>
    tests.map((name) => [name, reason]),
  ),
);

interface Outcome {
  passed: Set<string>;
  /** The suite's output about each failed test, and about each part of a unit that ended early. */
  failed: Map<string, string>;
}

/** The suite writes files beside itself and expects Redis's programs in src/, so it gets a directory of its own. */
function workspace(checkout: string, server: string): string {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'redis-suite-'));
  fs.cpSync(path.join(checkout, 'tests'), path.join(dir, 'tests'), { recursive: true });
  fs.mkdirSync(path.join(dir, 'tests', 'tmp'), { recursive: true });
  fs.mkdirSync(path.join(dir, 'src'));
  for (const [name, program] of [
    ['redis-server', server],
    ['redis-cli', 'redis-cli'],
    ['redis-benchmark', 'redis-benchmark'],
  ]) {
    const found = path.isAbsolute(program) ? program : spawnSync('which', [program]).stdout.toString().trim();
    if (found === '') throw new Error(`${program} is not installed`);
    fs.symlinkSync(found, path.join(dir, 'src', name));
  }
  return dir;
}

function play(dir: string, server: ProcessNode, unit: string, skipped: string[]): Promise<string> {
  const args = ['tests/test_helper.tcl', '--host', server.host, '--port', String(server.port), '--single', unit];
  args.push('--tags', '-needs:repl', '--durable', '--timeout', String(SILENCE_S), '--baseport', String(BASE_PORT));
  for (const name of skipped) args.push('--skiptest', name);
  const child = spawn('tclsh', args, { cwd: dir, env: { ...process.env, TERM: 'dumb' } });
  let output = '';
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString('latin1')));
  child.stderr.on('data', (chunk: Buffer) => (output += chunk.toString('latin1')));
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    child.once('close', () => resolve(output));
  });
}

function read(output: string, unit: string, outcome: Outcome): void {
  const [played] = output.split(/\n +The End\n/);
  for (const line of played.split(/\n(?=\[\w+\]: )/)) {
    const [, status, text] = /^\[(\w+)\]: ([\s\S]*)$/.exec(line) ?? [];
    if (status === 'ok') outcome.passed.add(text.replace(/ \(\d+ ms\)[\s\S]*$/, ''));
    if (status !== 'err' && status !== 'exception') continue;
    const [name, ...rest] = text.split(` in tests/${unit}.tcl\n`);
    if (rest.length > 0) outcome.failed.set(name, rest.join('').trim());
    else outcome.failed.set(`(outside of a test) ${text.split('\n')[0]}`, text.trim());
  }
}

async function startOurs(scope: Scope, { args }: { args: string[] }): Promise<ProcessNode> {
  const count = Number(flags.nodes);
  if (count === 1) return startNode(scope, { mode: 'process', args, directives: { save: '' } });
  return (await startNodes(scope, { count, mode: 'process', args })).node(0);
}

/** Runs a unit against one server, without the tests in `kept`. If a test hangs, the unit starts again without it. */
async function outcomeOf(dir: string, server: ProcessNode, unit: string, kept: string[]): Promise<Outcome> {
  const outcome: Outcome = { passed: new Set(), failed: new Map() };
  const hung: string[] = [];
  for (;;) {
    const output = await play(dir, server, unit, [...kept, ...hung]);
    read(output, unit, outcome);
    const name = /\[TIMEOUT\][\s\S]*?=> \((?:IN PROGRESS|OK|ERR)\) (.*)/.exec(output)?.[1];
    if (name === undefined || hung.includes(name) || hung.length === MAX_HANGS) break;
    hung.push(name);
  }
  for (const name of hung) outcome.failed.set(name, `says nothing for ${SILENCE_S} s`);
  for (const name of outcome.failed.keys()) outcome.passed.delete(name);
  return outcome;
}

async function main(): Promise<void> {
  if (flags.redis === undefined) throw new Error('--redis <a checkout of github.com/redis/redis> is needed');
  const units = flags.units?.split(',') ?? UNITS;
  const gramme = path.join(import.meta.dirname, '..', 'bin', 'gramme-server');
  const dirs = [workspace(flags.redis, 'redis-server'), workspace(flags.redis, gramme)];
  const total = { redis: 0, both: 0 };
  try {
    for (const unit of units) {
      const outcomes: Outcome[] = [];
      for (const [i, start] of [startRedis, startOurs].entries()) {
        const scope = new ManualScope();
        const server = await start(scope, { args: ALLOWED });
        const kept = start === startOurs ? [...KEPT.keys()] : [];
        outcomes.push(await outcomeOf(dirs[i], server, unit, kept).finally(() => scope.end()));
      }
      const [redis, ours] = outcomes;
      if (redis.passed.size === 0) console.log(`${unit}: NOT PLAYED, as Redis itself passes none of its tests`);
      const missing = [...redis.passed].filter((name) => !ours.passed.has(name));
      const both = redis.passed.size - missing.length;
      total.redis += redis.passed.size;
      total.both += both;
      console.log(`${unit}: Redis passes ${redis.passed.size}, Gramme ${both} of them`);
      for (const name of missing) {
        console.log(`  - ${name}${KEPT.has(name) ? ' (on purpose)' : ''}`);
        const why = ours.failed.get(name) ?? KEPT.get(name) ?? 'was not played';
        if (flags.verbose) console.log(why.replaceAll(/^/gm, '      '));
      }
      const ended = [...ours.failed].filter(([name]) => name.startsWith('(outside') && !redis.failed.has(name));
      for (const [name, said] of ended) console.log(flags.verbose ? `  ! ${said}` : `  ! ${name}`);
    }
  } finally {
    for (const dir of dirs) fs.rmSync(dir, { recursive: true, force: true });
  }
  const share = ((100 * total.both) / Math.max(1, total.redis)).toFixed(1);
  console.log(`all: Redis passes ${total.redis}, Gramme ${total.both} of them (${share} %)`);
}

await main();
