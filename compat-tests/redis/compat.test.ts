// @isolation shared
// Plays every family and some random sequences against a fresh server, with one test per family and protocol, so that
// an ordinary test run notices a reply that differs from Redis's.

import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import { cases, scaledTest, seeds, test } from '../../src/sim/effort.ts';
import { noReference, startReference } from '../harness/reference.ts';
import {
  compareFamily,
  type FamilyResult,
  KeptList,
  liveReference,
  type Reference,
} from '../harness/sequences/compare.ts';
import { PROTOCOLS, type Protocol } from '../harness/sequences/play.ts';
import { compareRandom, RANDOM_FAMILY } from '../harness/sequences/random.ts';
import { NOT_RECORDED, recordedReference } from '../harness/sequences/recorded.ts';
import { describeAll } from '../harness/sequences/report.ts';
import { type RunningServer, startGramme } from '../harness/servers.ts';
import { FAMILIES } from './families/index.ts';
import { KEPT_DIFFERENCES } from './kept-differences.ts';

/** `npm test` plays these families in both protocols, and the others in RESP3, whose replies tell more of their types. */
const ABOUT_PROTOCOLS = ['connection', 'protocol', 'pubsub', 'tracking'];
// A failed test only shows the first differences; `npm run compat` shows all.
const LONGEST_MESSAGE = 20_000;

describe('replies are those of Redis', () => {
  const kept = new KeptList(KEPT_DIFFERENCES);
  let server: RunningServer;
  let redis: RunningServer | undefined;
  let reference: Reference;

  before(async () => {
    server = await startGramme();
    redis = noReference ? undefined : await startReference();
    reference = redis ? liveReference(redis) : recordedReference();
  });

  after(async () => {
    await server?.stop();
    await redis?.stop();
  });

  function check(result: FamilyResult): void {
    assert.ok(result.sequences > 0, 'nothing was played');
    const told = describeAll([result]).slice(0, LONGEST_MESSAGE);
    assert.equal(result.different, 0, `${result.different} steps differ\n\n${told}`);
  }

  for (const family of FAMILIES) {
    for (const protocol of ABOUT_PROTOCOLS.includes(family.name) ? cases(PROTOCOLS, []) : cases<Protocol>([3], [2])) {
      scaledTest(`${family.name} in RESP${protocol}`, async () => {
        check(await compareFamily(family, protocol, server, reference, kept));
      });
    }
  }

  for (const protocol of PROTOCOLS) {
    scaledTest(
      `${RANDOM_FAMILY} sequences in RESP${protocol}`,
      {
        skip: noReference,
      },
      async () => {
        const own = seeds(5, 35).map((seed) => 1000 * protocol + seed - 1);
        check(await compareRandom(own, { server, reference: redis!, protocol }, kept, { shrink: true }));
      },
    );
  }
});

test('every sequence has recorded replies, for machines without the reference', async () => {
  const recorded = recordedReference();
  const missing: string[] = [];
  for (const { name, sequences } of FAMILIES)
    for (const sequence of sequences)
      for (const protocol of sequence.only ? [sequence.only] : PROTOCOLS)
        if ((await recorded.transcript(name, sequence, protocol)).includes(NOT_RECORDED))
          missing.push(`${name}: ${sequence.name} (RESP${protocol})`);
  assert.deepEqual(missing, [], NOT_RECORDED);
});
