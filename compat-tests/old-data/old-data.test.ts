// @isolation shared
/** Today's server opens the files that each old release has written, and gives the answers that the release gave. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { effort, longTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { EmbeddedServer } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { type Answer, Client } from './answers.ts';
import {
  AS_RECORDED,
  directivesOf,
  RECORDINGS,
  type Recording,
  recordedAnswers,
  schemaOf,
  unpack,
} from './recordings.ts';

/** A start queries each partition of each database. The files of a single node suit any number of partitions. */
const FEW_PARTITIONS = { 'cluster-partitions': effort(16, 1024) };

/** Starts the nodes of a recording on copies of their files. */
async function open(scope: Scope, recording: Recording, logfile: string): Promise<EmbeddedServer[]> {
  const starts = (await directivesOf(scope, recording)).map((directives, i) => {
    const dir = temporaryDirectory(scope);
    unpack(recording, i, dir);
    assert.equal(schemaOf(dir), recording.schema);
    const own = { ...FEW_PARTITIONS, ...AS_RECORDED, ...directives };
    return startNode(scope, { directives: { ...own, engine: 'sqlite', dir, logfile } });
  });
  const nodes = await Promise.all(starts);
  if (nodes.length > 1)
    for (const node of nodes) await eventually(async () => assert.equal(await field(node, 'groups_serving'), '1'));
  return nodes;
}

const field = async (node: EmbeddedServer, name: string) => (await node.info('dynamo')).get(name);

async function assertAnswers(scope: Scope, node: EmbeddedServer, answers: readonly Answer[]): Promise<void> {
  const client = await Client.connect(scope, node.port);
  const today = await client.ask(answers.map(([command]) => command));
  for (const [i, answer] of answers.entries()) assert.deepEqual(today[i], answer);
}

for (const recording of RECORDINGS) {
  // `npm test` opens the files of the first release and of the latest.
  ([RECORDINGS[0], RECORDINGS.at(-1)].includes(recording) ? test : longTest)(
    `the files of schema ${recording.schema} hold what ${recording.release} has written`,
    async (t) => {
      const answers = recordedAnswers(recording);
      assert.ok(answers.some(([[name, key], reply]) => name === 'GET' && key === 'both:plain' && reply === 'journal'));
      const logfile = join(temporaryDirectory(t), 'log');
      const nodes = await open(t, recording, logfile);
      await assertAnswers(t, nodes[0], answers);

      // The answers stay the same when the old journal has become rows of today, beside the old rows. Only the rows
      // before schema 5 have another form, so only a search spends the time on the others.
      if (recording.schema < effort(5, Number.POSITIVE_INFINITY)) {
        for (const node of nodes) await node.call('DEBUG', 'RELOAD');
        await assertAnswers(t, nodes.at(-1)!, answers);
      }
      assert.doesNotMatch(readFileSync(logfile, 'utf8'), /"level":[56]0/);
    },
  );
}
