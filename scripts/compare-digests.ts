/**
 * Checks that a refactoring has not changed behaviour:
 *
 *     npm run sim:compare -- HEAD~3          a commit against the working tree
 *     npm run sim:compare -- HEAD~3 HEAD~1   two commits
 *
 * It makes the same simulator runs on both trees and compares their digests. A digest covers every message, reply and
 * log line of a run. Equal digests say nothing about code that no run reaches, so the comparison also fails unless the
 * runs of the newer tree make a command wait for every reason (`src/connection/wait-reasons.ts`).
 */

import { execFile, execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { unpackCommit } from '../compat-tests/harness/old-tree.ts';

const ROOT = join(import.meta.dirname, '..');
/** A commit's digests never change, so they are computed once. */
const CACHE = join(ROOT, 'node_modules', '.cache', 'sim-compare');

const RUNS = [
  '--seed 1 --seconds 8 --nodes 3 --bursts 0.2 --transfers 0.1 --messages 0.1 --json 0.1',
  '--seed 2 --seconds 8 --nodes 5 --faults all --mixed --multi 0.1 --jobs 0.1',
  '--seed 3 --seconds 8 --nodes 3 --linearizable --groups 0.1',
  '--seed 4 --seconds 8 --sites 2,1',
  '--seed 5 --seconds 4 --nodes 3 --features contests,group,chatter,scripts',
  '--seed 6 --seconds 6 --nodes 1 --features all',
  '--seed 7 --seconds 6 --nodes 3 --features all --faults all',
  '--seed 8 --wait-scenes',
];

interface Outcome {
  digest: string;
  /** How often a command has waited, by reason. */
  waits: Record<string, number>;
}

/** The outcome of each run. It is null if the tree's simulator is too old to know an option of the run. */
type Digests = Record<string, Outcome | null>;

async function outcomeOf(tree: string, run: string): Promise<Outcome | null> {
  // Each tree says itself where its simulator begins.
  const [, ...simulator] = JSON.parse(readFileSync(join(tree, 'package.json'), 'utf8')).scripts.sim.split(' ');
  const args = [...simulator, ...run.split(' '), '--reached'];
  const result = await promisify(execFile)(process.execPath, args, { cwd: tree }).catch((error) => {
    if (tree !== ROOT && error.stderr.includes('ERR_PARSE_ARGS_UNKNOWN_OPTION')) return null;
    throw new Error(`the run ${run} has failed in ${tree}:\n${error.stdout}${error.stderr}`);
  });
  if (result === null) return null;
  const digest = result.stdout.match(/(?<=digest )\w+/g)?.join();
  if (digest === undefined) throw new Error(`the simulator printed no digest for ${run}:\n${result.stdout}`);
  return { digest, waits: JSON.parse(/^Waits: (.*)/m.exec(result.stdout)?.[1] ?? '{}') };
}

async function digestsOfTree(tree: string): Promise<Digests> {
  const digests: Digests = {};
  for (const run of RUNS) digests[run] = await outcomeOf(tree, run);
  return digests;
}

async function digestsOfCommit(name: string): Promise<Digests> {
  const commit = execFileSync('git', ['rev-parse', '--verify', `${name}^{commit}`], {
    cwd: ROOT,
    encoding: 'utf8',
  }).trim();
  const cacheFile = join(CACHE, `${commit}.json`);
  const cached: Digests = existsSync(cacheFile) ? JSON.parse(readFileSync(cacheFile, 'utf8')) : {};
  if (RUNS.every((run) => run in cached)) return cached;

  using parent = mkdtempDisposableSync(join(tmpdir(), 'gramme-digests-'));
  const digests = await digestsOfTree(await unpackCommit(commit, parent.path, ['tsx']));
  mkdirSync(CACHE, { recursive: true });
  writeFileSync(cacheFile, JSON.stringify(digests));
  return digests;
}

const [oldCommit = 'HEAD', newCommit] = process.argv.slice(2);
const [before, after] = await Promise.all([
  digestsOfCommit(oldCommit),
  newCommit === undefined ? digestsOfTree(ROOT) : digestsOfCommit(newCommit),
]);

function fail(advice: string): void {
  console.log(advice);
  process.exitCode = 1;
}

function verdictOf(run: string): string {
  if (before[run] === null) return 'too new';
  return before[run].digest === after[run]?.digest ? 'same' : 'DIFFERENT';
}

for (const run of RUNS) console.log(`${verdictOf(run).padEnd(9)} ${run}`);
if (RUNS.some((run) => verdictOf(run) === 'DIFFERENT'))
  fail('To find the first difference, add --trace to that run on both trees, and compare the output.');

const waits = new Map<string, number>();
for (const run of RUNS)
  for (const [reason, count] of Object.entries(after[run]?.waits ?? {}))
    waits.set(reason, (waits.get(reason) ?? 0) + count);
console.log('\nThe waits of commands in these runs:');
for (const [reason, count] of waits) console.log(`${String(count).padStart(9)} ${reason}`);
const missed = [...waits.keys()].filter((reason) => waits.get(reason) === 0);
if (missed.length > 0) fail(`No run has reached ${missed.join(', ')}. Add a scene to src/sim/runs/wait-scenes.ts.`);
