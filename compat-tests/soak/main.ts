/**
 * The soak test: mixed use for any length of time, during which no figure may keep growing.
 *   npm run soak -- --minutes 15 --nodes 1,3
 *   npm run soak -- --minutes 120 --rate 500 --no-redis
 *   npm run soak -- --minutes 30 --sites 1,1      linked sites of these sizes, with writes in all, in place of --nodes
 * One server, a cluster and a redis-server (where one is installed) have the same load side by side. It prints a line
 * for each every minute, at the end what kept growing, and exits with 1 when anything did, when a client waited for
 * over a second without a reason, or when something acknowledged is missing.
 */

import { parseArgs } from 'node:util';
import { noRedis } from '../harness/releases.ts';
import { type Scope, UNTIL_EXIT } from '../harness/scope.ts';
import { sleep } from '../harness/waiting.ts';
import { type Pace, SESSION_SECONDS } from './load.ts';
import { Target } from './target.ts';

const SAMPLE_MS = 10_000;
const PRINT_MS = 60_000;

export interface SoakOptions extends Pace {
  minutes: number;
  nodes: number[];
  sites?: number[];
  redis: boolean;
  print: (line: string) => void;
}

/** Resolves with the faults that were found, and with the waits that were too long. */
export async function soak(scope: Scope, options: SoakOptions): Promise<{ faults: string[]; waits: string[] }> {
  const { minutes, nodes, redis, print } = options;
  const targets: Target[] = [];
  for (const n of nodes) targets.push(await Target.gramme(scope, n, options));
  if (options.sites !== undefined) targets.push(await Target.sites(scope, options.sites, options));
  if (redis) targets.push(await Target.redis(scope, options));
  const until = Date.now() + minutes * 60_000;
  let printed = Date.now();
  while (Date.now() < until) {
    await sleep(Math.min(SAMPLE_MS, Math.max(0, until - Date.now())));
    for (const target of targets) void target.disturb();
    const lines = await Promise.all(targets.map((target) => target.sample()));
    if (Date.now() - printed < PRINT_MS && Date.now() < until) continue;
    printed = Date.now();
    for (const line of lines) print(`${new Date().toISOString().slice(11, 19)} ${line}`);
  }
  await Promise.all(targets.map((target) => target.finish()));
  const all = (kind: 'faults' | 'waits') => targets.flatMap((t) => t[kind].map((text) => `${t.name}: ${text}`));
  return { faults: all('faults'), waits: all('waits') };
}

if (process.argv[1] === import.meta.filename) {
  const { values } = parseArgs({
    options: {
      minutes: { type: 'string', default: '15' },
      nodes: { type: 'string', default: '1,3' },
      sites: { type: 'string' },
      rate: { type: 'string', default: '300' },
      'no-redis': { type: 'boolean', default: false },
    },
  });
  const { faults, waits } = await soak(UNTIL_EXIT, {
    minutes: Number(values.minutes),
    nodes: values.sites === undefined ? values.nodes.split(',').map(Number) : [],
    sites: values.sites?.split(',').map(Number),
    rate: Number(values.rate),
    sessionSeconds: SESSION_SECONDS,
    redis: !values['no-redis'] && !noRedis,
    print: console.log,
  });
  const wrong = [...faults, ...waits];
  for (const text of wrong) console.log(`WRONG: ${text}`);
  console.log(wrong.length === 0 ? 'nothing keeps growing, and nothing was lost' : `${wrong.length} things are wrong`);
  process.exit(wrong.length === 0 ? 0 : 1);
}
