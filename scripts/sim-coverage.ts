/**
 * Measures how far the simulator's random runs get. It prints the share of each folder's functions that they enter, and
 * the limits (`src/base/tunable.ts`) that no run has reached. The exit code is 1 if a run fails or a share is too low.
 *
 *     npm run sim:coverage                     the usual seeds
 *     npm run sim:coverage -- --seeds 1-200    any options of the simulator
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative, sep } from 'node:path';

const USUAL_RUNS = ['--seeds', '1-60', '--seconds', '4'];
/** The folders of `src` that are measured, each with the least share of its functions that the runs must enter. */
const FLOORS: Record<string, number> = { server: 0.85, commands: 0.7, cluster: 0, store: 0, sites: 0, services: 0 };

type Summary = Record<string, { functions: { total: number; covered: number } }>;

const directory = mkdtempSync(join(tmpdir(), 'gramme-coverage-'));
const options = process.argv.length > 2 ? process.argv.slice(2) : USUAL_RUNS;
const c8 = [
  ...['c8', '--reporter', 'json-summary', '--reports-dir', directory, '--temp-directory', join(directory, 'v8')],
  ...Object.keys(FLOORS).flatMap((folder) => ['--include', `src/${folder}/**`]),
];
const simulator = [process.execPath, '--import', 'tsx', 'src/sim/runs/main.ts', ...options, '--reached'];
let isGood = spawnSync('npx', [...c8, ...simulator], { stdio: 'inherit' }).status === 0;
const summary: Summary = JSON.parse(readFileSync(join(directory, 'coverage-summary.json'), 'utf8'));
rmSync(directory, { recursive: true });

console.log('Functions that the runs have entered:');
for (const [folder, floor] of Object.entries(FLOORS)) {
  const files = Object.keys(summary).filter((file) => relative('src', file).split(sep)[0] === folder);
  const sum = (field: 'total' | 'covered') => files.reduce((n, file) => n + summary[file].functions[field], 0);
  const share = sum('covered') / sum('total');
  const verdict = share >= floor ? '' : `, which is less than ${floor * 100} %`;
  console.log(`  ${folder.padEnd(10)}${sum('covered')} of ${sum('total')}, ${(share * 100).toFixed(1)} %${verdict}`);
  isGood &&= share >= floor;
}
process.exitCode = isGood ? 0 : 1;
