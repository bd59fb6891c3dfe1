// @isolation shared
/**
 * A server is moved over with `--follow` while a program writes to it with random commands, and back again in the same
 * way. No key, deadline or consumer group differs.
 */

import assert from 'node:assert/strict';
import { effort, SEED, scaled, tieredTest } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { releaseCases } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { SMALL_NODES, write } from './random-writes.ts';
import { follow, interrupt, PROMPT, rewritten } from './support.ts';

const FOLLOWED_ROUNDS = effort(6, 20);
const REWRITES = scaled(1, 4, 10);
const WRITES_PER_REWRITE = scaled(300, 1000);

const connect = (node: TestNode) => node.connect({ protocol: 2 });

async function move(scope: Scope, source: TestNode, target: TestNode, random: Prng): Promise<void> {
  const [from, to] = [await connect(source), await connect(target)];
  const tool = follow(scope, source, target, '--replace');
  await Promise.all([tool.printed('up to date'), write(from, random, 500)]);
  for (let round = 0; round < FOLLOWED_ROUNDS; round++) {
    await write(from, random, 300);
    await eventually(async () => assert.deepEqual(await contents(to), await contents(from)));
  }
  await interrupt(tool);
  assert.deepEqual(await contents(to), await contents(from));
}

for (const { name, program, version, skip } of releaseCases('long'))
  tieredTest(`from ${name} and back, while a program writes`, { skip }, async (t) => {
    const theirs = await startRedis(t, { program, directives: { ...PROMPT, ...SMALL_NODES } });
    const ours = await startNode(t);
    const random = new Prng(effort(1, SEED));
    await write(await connect(theirs), random, 300);
    await move(t, theirs, ours, random);
    // Redis 7.0 has no TTLs of fields.
    if (version < 7.4) await ours.call('ACL', 'SETUSER', 'default', '-hexpire', '-hsetex', '-hgetex');
    await move(t, ours, theirs, random);
  });

for (const { name, program, skip } of releaseCases('usual'))
  tieredTest(
    `the append-only files of ${name} after random commands, also when they are rewritten`,
    { skip },
    async (t) => {
      const files = {
        appendonly: true,
        appendfsync: 'no',
        'aof-use-rdb-preamble': false,
        'enable-debug-command': true,
      };
      const source = await startRedis(t, { program, directives: { ...files, ...PROMPT, ...SMALL_NODES } });
      const target = await startNode(t);
      const [theirs, ours] = [await connect(source), await connect(target)];
      const random = new Prng(effort(2, SEED));
      const assertSame = async () => {
        await ours.flushall();
        await succeeds('import', `${source.directory}/appendonlydir`, ...target.at);
        // A server does not log all that it does, so the import is compared with what the server itself loads. Releases
        // differ in whether a claim of a deleted entry creates a consumer.
        await theirs.call('DEBUG', 'LOADAOF');
        assert.deepEqual(await contents(ours, false), await contents(theirs, false));
      };
      for (let round = 0; round < REWRITES; round++) {
        await write(theirs, random, WRITES_PER_REWRITE);
        await assertSame();
        await theirs.bgrewriteaof();
        await rewritten(source);
        await assertSame();
      }
    },
  );
