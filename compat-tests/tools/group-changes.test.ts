// @isolation shared
/** An operator follows "Changing the list" of docs/GROUPS.md on real processes, while clients work. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { longTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { GRAMME, startNode, startNodes } from '../harness/start.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';

const JOBS = Array.from({ length: 1000 }, (_, i) => `bull:${i}`);

/** Increments a key until the work is done. Every reply must count up by one, or be an error that `allowed` matches. */
async function countDuring(redis: Redis, key: string, work: Promise<unknown>, allowed?: RegExp): Promise<void> {
  let isOver = false;
  const end = () => (isOver = true);
  work.then(end, end);
  for (let count = Number(await redis.get(key)); !isOver; await sleep(10)) {
    const reply = await redis.incr(key).catch(String);
    if (!allowed?.test(String(reply))) assert.equal(reply, ++count, key);
  }
}

longTest(
  'a group is added and removed under load, and a restart with the former directives undoes nothing',
  async (t) => {
    const cluster = await startNodes(t, { count: 3, mode: 'process' });
    const [a, b, c] = cluster.nodes;
    await a.call('MSET', ...JOBS.flatMap((key) => [key, key]));
    const change = async (...words: string[]) => {
      await succeeds('status', '--check', ...a.at);
      const clients = await Promise.all([a, b, c].map((node) => node.connect()));
      const running = sleep(100).then(() => runHere('group', ...words, ...b.at));
      await Promise.all([
        countDuring(clients[0], 'other', running),
        // This key has the slot that the group needs.
        countDuring(clients[1], 'x{jobs}', running),
        countDuring(clients[2], 'bull:0:count', running, /TRYAGAIN the command needs keys that are moving/),
      ]);
      const { code, said } = await running;
      assert.equal(code, 0, said);
      assert.deepEqual(await c.call('MGET', ...JOBS), JOBS);
      assert.equal(await a.call('DBSIZE'), JOBS.length + 3);
      return said;
    };

    assert.match(await change('add', 'jobs', 'bull:'), /to 'jobs bull:'\n1001 keys move;.*the change has finished/s);
    await assert.rejects(a.call('RENAME', 'bull:1', 'other'), /CROSSSLOT/);
    assert.match((await runHere('status', ...c.at)).out, /^groups +the change to 'jobs bull:' has finished$/m);

    await c.kill();
    await cluster.settled();
    await fails(/not changed: the member \w+ is down/, 'group', 'add', 'jobs', 'mail:', ...a.at);
    await cluster.recover();
    assert.match(c.log, /linearizable-keys differs from the cluster's list/);
    assert.deepEqual(await c.call('CONFIG', 'GET', 'linearizable-keys'), ['linearizable-keys', 'jobs bull:']);

    assert.match(await change('remove', 'jobs'), /to no groups\n1001 keys move;/);
    assert.equal(await a.call('COPY', 'bull:1', 'other', 'REPLACE'), 1);
    await cluster.converged();
  },
);

longTest('keys are colocated in steps without an error, and a backup meanwhile has them all', async (t) => {
  const [cluster, target] = await Promise.all([startNodes(t, { count: 3, mode: 'process' }), startNode(t)]);
  const [a, b, c] = cluster.nodes;
  const keys = Array.from({ length: 7000 }, (_, i) => `user:${i}`);
  await a.call('MSET', ...keys.flatMap((key) => [key, key]), 'user:count', 0);
  await eventually(() => succeeds('status', '--check', ...a.at));
  const backup = join(temporaryDirectory(t), 'backup');
  const moving = runHere('group', 'colocate', 'user:', ...b.at);
  const backUp = async () => {
    await eventually(async () => assert.match(String(await a.call('INFO', 'dynamo')), /^colocated_prefixes:/m));
    await succeeds('backup', backup, '--cluster', ...a.at);
  };
  await Promise.all([countDuring(await c.connect(), 'user:count', moving), backUp()]);
  assert.match((await moving).said, /keys move in 4 steps;.*the change has finished$/ms);
  assert.match((await runHere('status', ...c.at)).out, /^colocated +user: \(about 7001 keys, 100 % of all\)$/m);
  await succeeds('restore', backup, ...target.at);
  for (const node of [c, target]) assert.deepEqual(await node.call('MGET', ...keys), keys);
  await fails(/lock: is not in the list/, 'group', 'spread', 'lock:', ...a.at);
});

longTest('a single node changes its list, refuses what makes no list, and writes the list to its file', async (t) => {
  const file = join(temporaryDirectory(t), 'gramme.conf');
  writeFileSync(file, 'linearizable-keys locks lock:\n');
  const node = await startNode(t, { mode: 'process', command: [...GRAMME, file], metrics: true });
  await node.call('MSET', 'größe:1', 1, 'lock:1', 2, 'other', 3);
  assert.match((await runHere('group', 'add', 'sizes', 'größe:', '--dry-run', ...node.at)).out, /^1 key moves/m);
  await succeeds('group', 'add', 'sizes', 'größe:', ...node.at);
  assert.match(await (await fetch(`${node.pages}/metrics`)).text(), /^gramme_group_voter\{group="sizes"\} 1$/m);
  assert.match((await runHere('group', 'add', 'sizes', 'größe:', ...node.at)).out, /^nothing to change/);
  const refusals: [RegExp, ...string[]][] = [
    [/match the same keys/, 'add', 'more', 'lock:a'],
    [/not patterns/, 'add', 'more', 'a*'],
    [/have a space/, 'add', 'more', 'a ; evil b'],
    [/expected a name/, 'add', 'no/name', 'a'],
    [/without control characters/, 'add', 'more', 'a\nport 1'],
    [/no group has that name/, 'remove', 'more'],
    [/locks has no prefix lock/, 'remove', 'locks', 'lock'],
  ];
  for (const [why, ...words] of refusals) await fails(why, 'group', ...words, ...node.at);
  await node.call('ACL', 'SETUSER', 'monitor', 'on', '>secret', '~*', '+dynamo|groups');
  await fails(/NOPERM/, 'group', 'remove', 'locks', '--user', 'monitor', '-a', 'secret', ...node.at);

  await node.call('CONFIG', 'REWRITE');
  assert.match(readFileSync(file, 'utf8'), /^linearizable-keys locks lock:\nlinearizable-keys sizes "?gr/m);
  await succeeds('group', 'remove', 'locks', ...node.at);
  await node.call('CONFIG', 'REWRITE');
  await node.restart();
  assert.deepEqual(await node.call('CONFIG', 'GET', 'linearizable-keys'), ['linearizable-keys', 'sizes größe:']);
  assert.deepEqual(await node.call('MGET', 'größe:1', 'lock:1', 'other'), ['1', '2', '3']);
});
