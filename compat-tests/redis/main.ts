// The command line of the compatibility suite: plays every family against a server and reports replies that differ from
// Redis's. `npm run compat -- --help` lists the options.

import { parseArgs } from 'node:util';
import { noReference, REFERENCE_RELEASE, startReference } from '../harness/releases.ts';
import { ManualScope } from '../harness/scope.ts';
import { compareFamily, type FamilyResult, KeptList, liveReference } from '../harness/sequences/compare.ts';
import { PROTOCOLS, type Target } from '../harness/sequences/play.ts';
import { compareRandom, RANDOM_FAMILY } from '../harness/sequences/random.ts';
import { record, recordedReference } from '../harness/sequences/recorded.ts';
import { describeAll, describeUnused, table } from '../harness/sequences/report.ts';
import type { Family } from '../harness/sequences/sequence.ts';
import { startNode } from '../harness/start.ts';
import { WITH_DEBUG } from './effects/observe.ts';
import { effectsOnRareKeys } from './effects/trials.ts';
import { FAMILIES } from './families/index.ts';
import { KEPT_DIFFERENCES } from './kept-differences.ts';

const USAGE = `npm run compat -- [options]

  --port N       a server that is already running (ALL ITS DATA IS DELETED); otherwise one is started
  --host H       its host (127.0.0.1)
  --password P   its password
  --family F     only this family; may be given several times; 'random' are the random sequences
  --random N     how many random sequences (40)
  --seed S       the first one's seed (1)
  --record       write the replies of Redis ${REFERENCE_RELEASE} to recorded/ and compare nothing
  --json         the results as JSON
`;

const { values: options } = parseArgs({
  options: {
    port: { type: 'string' },
    host: { type: 'string', default: '127.0.0.1' },
    password: { type: 'string' },
    family: { type: 'string', multiple: true },
    random: { type: 'string', default: '40' },
    seed: { type: 'string', default: '1' },
    record: { type: 'boolean', default: false },
    json: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

/**
 * A server that is named by `--port` may never answer some commands, so each reply is awaited only this long, in ms.
 */
const FOREIGN_TIMEOUT_MS = 3000;

/** One family needs `DEBUG`, which another expects to be refused. It is therefore played only if it is named. */
const debugDirectives = options.family?.includes(effectsOnRareKeys.name) ? WITH_DEBUG : {};

const scope = new ManualScope();

async function startRedis(password?: string): Promise<Target> {
  const { host, port } = await startReference(scope, { directives: { requirepass: password, ...debugDirectives } });
  return { host, port, password };
}

function chosenFamilies(): Set<string> {
  const all = [...FAMILIES.map((family) => family.name), RANDOM_FAMILY];
  for (const name of options.family ?? []) {
    if (!all.includes(name)) throw new Error(`there is no family '${name}'; there are: ${all.join(', ')}`);
  }
  return new Set(options.family ?? all.filter((name) => name !== effectsOnRareKeys.name));
}

const protocolsOf = ({ sequences }: Family) =>
  PROTOCOLS.filter((protocol) => sequences.some(({ only = protocol }) => only === protocol));

async function recordAll(chosen: Set<string>): Promise<number> {
  const redis = await startRedis();
  const unstable: string[] = [];
  for (const family of FAMILIES) {
    if (!chosen.has(family.name)) continue;
    for (const protocol of protocolsOf(family))
      unstable.push(...(await record(family, protocol, redis, REFERENCE_RELEASE)));
  }
  for (const step of unstable) console.log(`not the same twice on one server: ${step}`);
  console.log(`recorded the replies of Redis ${REFERENCE_RELEASE}`);
  return unstable.length > 0 ? 1 : 0;
}

async function compareAll(chosen: Set<string>): Promise<number> {
  const target: Target =
    options.port === undefined
      ? await startNode(scope, { mode: 'process', directives: { save: '', ...debugDirectives } })
      : { host: options.host, port: Number(options.port), password: options.password, timeoutMs: FOREIGN_TIMEOUT_MS };
  const redis = noReference ? undefined : await startRedis(options.password);
  const reference = redis ? liveReference(redis) : recordedReference();
  const kept = new KeptList(KEPT_DIFFERENCES);
  const results: FamilyResult[] = [];
  let begun = 0;
  const announce = (name: string) => console.error(`[${++begun}/${chosen.size}] ${name}`);
  for (const family of FAMILIES) {
    if (!chosen.has(family.name)) continue;
    announce(family.name);
    for (const protocol of protocolsOf(family))
      results.push(await compareFamily(family, protocol, target, reference, kept));
  }
  // Random sequences are always new, so there are no recorded replies for them.
  if (chosen.has(RANDOM_FAMILY))
    announce(redis ? RANDOM_FAMILY : `${RANDOM_FAMILY} is left out, because it needs a Redis`);
  if (chosen.has(RANDOM_FAMILY) && redis) {
    const seeds = Array.from({ length: Number(options.random) }, (_, i) => Number(options.seed) + i);
    for (const protocol of PROTOCOLS) {
      results.push(await compareRandom(seeds, { server: target, reference: redis, protocol }, kept, { shrink: true }));
    }
  }

  const unused = kept.unused(new Set(results.map((result) => result.family)));
  const failed = results.reduce((sum, result) => sum + result.failedSequences, 0);
  const passed = results.reduce((sum, result) => sum + result.sequences, 0) - failed;
  if (options.json) {
    console.log(JSON.stringify({ reference: reference.name, passed, failed, results, unused }, null, 2));
  } else {
    console.log(`compared with: ${reference.name}\n`);
    console.log(table(results));
    const differences = describeAll(results);
    if (differences !== '') console.log(`\n${differences}`);
    if (unused.length > 0) console.log(`\n${describeUnused(unused)}`);
    console.log(`\n${passed} passed, ${failed} failed`);
  }
  return failed > 0 ? 1 : 0;
}

async function main(): Promise<number> {
  if (options.help) {
    console.log(USAGE);
    return 0;
  }
  const chosen = chosenFamilies();
  try {
    return options.record ? await recordAll(chosen) : await compareAll(chosen);
  } finally {
    await scope.end();
  }
}

process.exitCode = await main();
