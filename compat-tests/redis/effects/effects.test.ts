// @isolation shared
// Checks the side effects of the commands that the reference lacks, and that no command is without a trial.
// `compat.test.ts` compares all other trials with Redis.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COMMANDS } from '../../../src/commands/index.ts';
import { shared } from '../../harness/scope.ts';
import { play } from '../../harness/sequences/play.ts';
import { startNode } from '../../harness/start.ts';
import { observed, WITH_DEBUG } from './observe.ts';
import { SCENE_TRIALS } from './scenes.ts';
import { STATED } from './stated.ts';
import { SUBJECTS } from './subjects.ts';

/** The commands that name no key and change none. A container stands for its subcommands that name no key. */
const WITHOUT_KEYS = `
  acl asking auth bgrewriteaof bgsave client cluster command config debug dynamo echo ft.cursor function hello hotkeys
  info json.debug lastsave latency lolwut memory module monitor object pfselftest ping psubscribe pubsub punsubscribe
  quit readonly readwrite replicaof reset role save script sentinel shutdown slaveof slowlog ssubscribe subscribe
  sunsubscribe time unsubscribe wait waitaof xgroup xinfo`
  .trim()
  .split(/\s+/);

const node = shared((scope) => startNode(scope, { directives: WITH_DEBUG }));

for (const [name, stated] of Object.entries(STATED)) {
  test(`the side effects of ${name} are as stated`, async () => {
    const { host, port } = await node();
    const sequence = observed(
      name,
      stated.map(([trial]) => trial),
    );
    const transcript = await play({ host, port }, sequence, 3);
    const seen = new Map(sequence.steps.map(({ label }, i) => [label, transcript[i]]));
    assert.deepEqual(
      stated.map(([{ label }]) => [label, seen.get(label)]),
      stated.map(([{ label }, effects]) => [label, `+${effects}\r\n`]),
    );
  });
}

test('every command of the table has a trial of its side effects, or uses no key', () => {
  const trials = [...SCENE_TRIALS, ...Object.values(STATED).flatMap((all) => all.map(([trial]) => trial))];
  const lines = [...SUBJECTS, ...trials].flatMap(({ lines }) => lines.map((line) => `${line} `.toLowerCase()));
  const missing: string[] = [];
  for (const command of COMMANDS)
    for (const spec of command.subcommands ?? [command]) {
      const name = spec === command ? spec.name : `${command.name} ${spec.name}`;
      const isAboutKeys = spec.keys?.some(({ flags }) => !flags.includes('not_key'));
      if (spec.internal !== undefined || (!isAboutKeys && WITHOUT_KEYS.includes(command.name))) continue;
      if (!lines.some((line) => line.startsWith(`${name} `))) missing.push(name);
    }
  assert.deepEqual(missing, []);
});
