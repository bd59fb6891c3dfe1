/**
 * Measures how far the simulator's random runs get. It prints the share of each folder's functions that they enter, and
 * the limits (`src/base/tunable.ts`) that no run has reached. The exit code is 1 if a run fails or a share is too low.
 *
 *     npm run sim:coverage                     the usual seeds
 *     npm run sim:coverage -- --seeds 1-200    any options of the simulator
 */
import { spawnSync } from 'node:child_process';
import { globSync, mkdtempDisposableSync, readFileSync } from 'node:fs';
import type { Profiler } from 'node:inspector';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const USUAL_RUNS = ['--seeds', '1-60', '--seconds', '4'];
/** The folders of `src` that are measured, each with the least share of its functions that the runs must enter. */
const FLOORS: Record<string, number> = { server: 0.85, commands: 0.7, cluster: 0, store: 0, sites: 0, services: 0 };

using reports = mkdtempDisposableSync(join(tmpdir(), 'gramme-coverage-'));
const options = process.argv.length > 2 ? process.argv.slice(2) : USUAL_RUNS;
const env = { ...process.env, NODE_V8_COVERAGE: reports.path };
const simulator = ['src/sim/runs/main.ts', ...options, '--reached'];
let isGood = spawnSync(process.execPath, simulator, { stdio: 'inherit', env }).status === 0;

/** Says for each named function, by its file and offset, whether any process of the runs has entered it. */
const entered = new Map<string, boolean>();
for (const report of globSync(join(reports.path, '*.json'))) {
  const { result }: Profiler.TakePreciseCoverageReturnType = JSON.parse(readFileSync(report, 'utf8'));
  for (const { url, functions } of result)
    for (const { functionName, ranges } of functions) {
      const place = `${url}#${ranges[0].startOffset}`;
      if (functionName !== '') entered.set(place, entered.get(place) || ranges[0].count > 0);
    }
}

console.log('Functions that the runs have entered:');
for (const [folder, floor] of Object.entries(FLOORS)) {
  const url = new URL(`../src/${folder}/`, import.meta.url).href;
  const all = [...entered].filter(([place]) => place.startsWith(url));
  const covered = all.filter(([, isEntered]) => isEntered).length;
  const share = covered / all.length;
  const verdict = share >= floor ? '' : `, which is less than ${floor * 100} %`;
  console.log(`  ${folder.padEnd(10)}${covered} of ${all.length}, ${(share * 100).toFixed(1)} %${verdict}`);
  isGood &&= share >= floor;
}
process.exitCode = isGood ? 0 : 1;
