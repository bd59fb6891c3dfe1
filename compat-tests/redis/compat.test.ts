// @isolation shared
// Plays every family and some random sequences against a fresh server, with one test per family and protocol, so that
// an ordinary test run notices a reply that differs from Redis's.

import assert from 'node:assert/strict';
import { bulkSeeds, cases, scaledTest, test, tieredTest } from '../../src/sim/effort.ts';
import type { Address } from '../harness/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { shared } from '../harness/scope.ts';
import { compareFamily, type FamilyResult, KeptList, liveReference } from '../harness/sequences/compare.ts';
import { PROTOCOLS, type Protocol } from '../harness/sequences/play.ts';
import { compareRandom, RANDOM_FAMILY } from '../harness/sequences/random.ts';
import { NOT_RECORDED, recordedReference } from '../harness/sequences/recorded.ts';
import { describeAll } from '../harness/sequences/report.ts';
import type { Family } from '../harness/sequences/sequence.ts';
import { startNode } from '../harness/start.ts';
import { WITH_DEBUG } from './effects/observe.ts';
import { effects, effectsOnRareKeys, FURTHER_EFFECTS } from './effects/trials.ts';
import { FAMILIES } from './families/index.ts';
import { KEPT_DIFFERENCES } from './kept-differences.ts';

/**
 * `npm test` plays these families in both protocols, and the others in RESP3, whose replies tell more of their types.
 */
const ABOUT_PROTOCOLS = ['pubsub', 'tracking'];
/** These families have most of the steps, and are played in pipelines. `npm run compat` plays each step by itself. */
const ABOUT_DATA = 'strings counters bits hashes lists sets zsets geo streams hyperloglogs sorting'.split(' ');
// A failed test only shows the first differences; `npm run compat` shows all.
const LONGEST_MESSAGE = 20_000;

const kept = new KeptList(KEPT_DIFFERENCES);
/** Some sequences compare the settings with Redis's, so these servers have no log file. */
const DIRECTIVES = { save: '', logfile: undefined, 'cluster-partitions': 4 };
const inMemory = shared((scope) => startNode(scope, { directives: DIRECTIVES }));
const onDisk = shared((scope) =>
  startNode(scope, { directives: { ...DIRECTIVES, engine: 'sqlite', dir: temporaryDirectory(scope) } }),
);
const redis = shared((scope) => startReference(scope));
const debuggable = shared((scope) => startNode(scope, { directives: { ...DIRECTIVES, ...WITH_DEBUG } }));
const debuggableRedis = shared((scope) => startReference(scope, { directives: WITH_DEBUG }));
const recorded = recordedReference();
/** `npm test` compares a server in memory with recorded replies. The other runs use files, and ask a real Redis. */
const isThorough = cases([false], [true]).includes(true);

function check(result: FamilyResult): void {
  assert.ok(result.sequences > 0, 'nothing was played');
  const told = describeAll([result]).slice(0, LONGEST_MESSAGE);
  assert.equal(result.different, 0, `${result.different} steps differ\n\n${told}`);
}

/** Returns the protocols in which this suite plays the family. Side effects are observed only in RESP3. */
function protocolsOf(family: Family): readonly Protocol[] {
  if (family === effects) return cases([3], []);
  if (FURTHER_EFFECTS.includes(family)) return cases([], [3]);
  return ABOUT_PROTOCOLS.includes(family.name) ? cases(PROTOCOLS, []) : cases([3], [2]);
}

function serversFor(family: Family) {
  if (family === effectsOnRareKeys) return [debuggable, debuggableRedis];
  // The family `server` saves its data.
  return [isThorough || family.name === 'server' ? onDisk : inMemory, redis];
}

for (const family of FAMILIES) {
  for (const protocol of protocolsOf(family)) {
    scaledTest(`replies are those of Redis: ${family.name} in RESP${protocol}`, async () => {
      const targetOf = ({ host, port }: Address) => ({ host, port, isPipelined: ABOUT_DATA.includes(family.name) });
      const [gramme, real] = serversFor(family);
      const reference = isThorough && !noReference ? liveReference(targetOf(await real())) : recorded;
      check(await compareFamily(family, protocol, targetOf(await gramme()), reference, kept));
    });
  }
}

for (const protocol of PROTOCOLS) {
  tieredTest(
    `replies are those of Redis: ${RANDOM_FAMILY} sequences in RESP${protocol}`,
    { skip: noReference },
    async () => {
      const own = bulkSeeds(2, 38).map((seed) => 1000 * protocol + seed - 1);
      const pair = { server: await onDisk(), reference: await redis(), protocol };
      check(await compareRandom(own, pair, kept, { shrink: true }));
    },
  );
}

test('every sequence has recorded replies, for machines without the reference', async () => {
  const missing: string[] = [];
  for (const { name, sequences } of FAMILIES)
    for (const sequence of sequences)
      for (const protocol of sequence.only ? [sequence.only] : PROTOCOLS)
        if ((await recorded.transcript(name, sequence, protocol)).includes(NOT_RECORDED))
          missing.push(`${name}: ${sequence.name} (RESP${protocol})`);
  assert.deepEqual(missing, [], NOT_RECORDED);
});
