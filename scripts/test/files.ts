/** The test files: which of them a run takes, and what each needs of the machine. */
import * as fs from 'node:fs';
import * as path from 'node:path';

export type Effort = 'usual' | 'long' | 'search';

export function testFiles(): string[] {
  const below = (directory: string) =>
    (fs.readdirSync(directory, { recursive: true }) as string[]).map((file) => path.join(directory, file)).sort();
  return ['src', 'compat-tests', 'scripts'].flatMap(below).filter((file) => file.endsWith('.test.ts'));
}

const textOf = (file: string) => fs.readFileSync(file, 'utf8');

export const hasProperties = (file: string) => textOf(file).includes("from 'fast-check'");

/** Has the file anything for a run of this effort (`src/sim/effort.ts`)? */
export function belongsTo(effort: Effort, file: string): boolean {
  const text = textOf(file);
  if (effort === 'long') return /\b(longTest|scaledTest)\b/.test(text);
  if (effort === 'search') return hasProperties(file) || /\b(seeds|scaled|effort)\(/.test(text);
  // the hooks of a file that has only long tests would start servers for nothing
  return !/\blongTest\b/.test(text) || /^import .*\b(test|scaledTest)\b.*effort\.ts/m.test(text);
}

/** Tests that start servers, simulate clusters or search for long: `--quick` leaves them out. */
export const SLOW = new RegExp(
  [
    '^(compat-tests|scripts|src/(sim|embed|lua|platform/sqlite|crdt/batch|store/write))/',
    '/(bus|scheduler|partition-transfer|streams|btree|state|hyperloglog|diff|claim|pubsub-functions)\\.test',
    '/(store|eviction|restarts|expiry|packed-keys|simple-forms|slab)\\.test',
  ].join('|'),
);

/** Tests that judge how long something takes, or keep both cores busy by themselves. They run one after the other. */
export const ALONE = new RegExp(
  [
    '^src/cluster/bus/bus\\.test',
    '^compat-tests/(cluster-clients|cut|join|large|nemesis|order|overload|quorum|tracking)\\.test',
    '^compat-tests/(hostile/|durability/kill\\.|programs/failover)',
  ].join('|'),
);

/** Programs that share their servers, and so run as one file (`compat-tests/programs/targets`). */
export const PROGRAMS = /^compat-tests\/programs\/(?!failover)/;

/**
 * Tests in real time that share a process, so that servers, clients and the tool are loaded and optimised once. Each
 * file is a suite there, and may have hooks. It must leave nothing that a later file would meet.
 */
export const TOGETHER = new RegExp(
  [
    PROGRAMS.source,
    '^src/(cli|config|lua|platform)/',
    '^compat-tests/(backup|blocking|browsers|certificates|compat|console|console-browser|docs|dumps|embedding)\\.test',
    '^compat-tests/(bloom|module-files)\\.test',
    '^compat-tests/(first-minutes|following|import|isolation|lua|metrics|monitor|moving-in|newer|newer-[a-z]+)\\.test',
    '^compat-tests/(node-versions|process|pubsub|recover|releases|renamed|scripts|sentinel|slices|tls-only)\\.test',
    '^compat-tests/(hotkeys|on-call|operators|prometheus|redis-cli|top|users|waiters|lib/(lib|tool))\\.test',
  ].join('|'),
);

/**
 * Tests that live in simulated time or in none, and so may wait for the processor. They share processes, and must not
 * use `describe`, hooks around all tests of a file, or anything that a later file would meet.
 */
export const SIMULATED = new RegExp(
  [
    '^src/(base|causality|commands|crdt|merkle|rdb|resp|ring|search|server|session|sim|sites|status|store)/',
    '^src/cluster/(?!bus/bus|repair/hinted)',
    '^compat-tests/simulated-order',
  ].join('|'),
);
