// @isolation shared
/**
 * Scripts on three nodes: they use keys of any node, named or not, take effect as a whole, and are known at all nodes.
 */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { longTest, SEED, scaled, scaledTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

/** The transfers of each of four clients. */
const TRANSFERS = scaled(6, 60);
const JOBS = scaled(12, 60);

const threeNodes = sharedNodes({ count: 3, directives: { 'cluster-coordinators': 'each' } });

const random = new Prng(SEED);
const evaluate = (to: TestNode | Redis, script: string, keys: string[] = [], args: string[] = []) =>
  (to as Redis).call('EVAL', script, String(keys.length), ...keys, ...args);

/** Returns the cluster, and a function that picks one of its nodes at random. */
async function started() {
  const cluster = await threeNodes();
  return { cluster, nodes: cluster.nodes, any: () => random.pick(cluster.nodes) };
}

/** Connects to each node. `work` gets a function that returns a random one of these connections. */
async function withConnections(nodes: readonly TestNode[], work: (any: () => Redis) => Promise<void>): Promise<void> {
  const list = await Promise.all(nodes.map((node) => node.connect()));
  await work(() => random.pick(list));
}

test('scripts use keys of several nodes, from every node', async () => {
  const { nodes, any } = await started();
  const keys = Array.from({ length: 12 }, (_, i) => `several:${i}`);
  for (const m of nodes) {
    const script =
      "for i, k in ipairs(KEYS) do redis.call('INCRBY', k, ARGV[1]) end return redis.call('MGET', unpack(KEYS))";
    await evaluate(m, script, keys, ['5']);
  }
  for (const key of keys) assert.equal(await any().call('GET', key), '15');
});

test('scripts use keys that they do not declare', async () => {
  const { any } = await started();
  const script = `
    local n = redis.call('INCR', KEYS[1])
    for i = 1, 8 do redis.call('SET', 'unnamed:' .. n .. ':' .. i, i) end
    local sum = 0
    for i = 1, 8 do sum = sum + redis.call('GET', 'unnamed:' .. n .. ':' .. i) end
    return {n, sum}`;
  for (let n = 1; n <= 12; n++) assert.deepEqual(await evaluate(any(), script, ['unnamed']), [n, 36]);
  assert.equal(await any().call('GET', 'unnamed'), '12');
  assert.equal(await any().call('EXISTS', 'unnamed:12:8', 'unnamed:13:1'), 1);
});

test('scripts see all keys, on whatever nodes they are', async () => {
  const { any } = await started();
  for (let i = 0; i < 50; i++) await any().call('SET', `listed:${i}`, '1');
  const count = "return #redis.call('KEYS', ARGV[1])";
  const drop = `
    local n = 0
    for _, key in ipairs(redis.call('KEYS', ARGV[1])) do n = n + redis.call('DEL', key) end
    return n`;
  assert.equal(await evaluate(any(), count, [], ['listed:*']), 50);
  assert.equal(await evaluate(any(), drop, [], ['listed:*']), 50);
  assert.equal(await evaluate(any(), count, [], ['listed:*']), 0);
  const late = "redis.call('SET', KEYS[1], 1) return redis.call('KEYS', 'l*')";
  assert.deepEqual(await evaluate(any(), late, ['late']), ['late']);
});

scaledTest('transfers between accounts keep the sum, and nobody sees half of one', async () => {
  const { nodes, any } = await started();
  const accounts = Array.from({ length: 10 }, (_, i) => `account:${i}`);
  for (const a of accounts) await any().call('SET', a, '100');
  const named = "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) return 'done'";
  const unnamed = "redis.call('DECRBY', ARGV[2], ARGV[1]) redis.call('INCRBY', ARGV[3], ARGV[1]) return 'done'";
  const sum = "local n = 0 for _, k in ipairs(KEYS) do n = n + redis.call('GET', k) end return n";
  await any().call('RPUSH', 'accounts', ...accounts.map((_, i) => String(i)));
  const sort = ['accounts', 'BY', 'account:*', 'GET', 'account:*'];
  const sumOfSorted = "local n = 0 for _, v in ipairs(redis.call('SORT', unpack(ARGV))) do n = n + v end return n";
  const worker = async (any: () => Redis) => {
    for (let i = 0, done = 0; done < TRANSFERS; i++) {
      const from = random.pick(accounts);
      const to = random.pick(accounts);
      if (from === to) continue;
      const transfer =
        i % 2 === 0 ? evaluate(any(), named, [from, to], ['3']) : evaluate(any(), unnamed, [], ['3', from, to]);
      assert.equal(await transfer, 'done');
      done++;
    }
  };
  const reader = async (any: () => Redis) => {
    for (let i = 0; i < TRANSFERS / 2; i++) assert.equal(await evaluate(any(), sum, accounts), 1000);
  };
  const sorter = async (any: () => Redis) => {
    for (let i = 0; i < TRANSFERS / 6; i++) {
      assert.equal(await evaluate(any(), sumOfSorted, [], sort), 1000);
      const [[, found]] = (await any()
        .multi()
        .call('SORT', ...sort)
        .exec())!;
      assert.equal(
        (found as string[]).reduce((n, value) => n + Number(value), 0),
        1000,
      );
    }
  };
  await Promise.all(
    [worker, worker, worker, worker, reader, reader, sorter].map((work) => withConnections(nodes, work)),
  );
  assert.equal(await evaluate(any(), sum, accounts), 1000);
});

scaledTest('workers take each job from a list once, although each job has its own key', async () => {
  const { nodes, any } = await started();
  const jobs = Array.from({ length: JOBS }, (_, i) => String(i));
  for (const id of jobs) await any().call('HSET', `job:${id}`, 'state', 'waits');
  await any().call('RPUSH', 'jobs', ...jobs);
  const take = `
    local id = redis.call('LPOP', KEYS[1])
    if not id then return false end
    if redis.call('HGET', 'job:' .. id, 'state') ~= 'waits' then return redis.error_reply('ERR taken twice') end
    redis.call('HSET', 'job:' .. id, 'state', 'taken', 'by', ARGV[1])
    return id`;
  const taken: string[] = [];
  const worker = (name: string) => async (any: () => Redis) => {
    for (;;) {
      const id = await evaluate(any(), take, ['jobs'], [name]);
      if (id === null) return;
      taken.push(String(id));
    }
  };
  await Promise.all(['a', 'b', 'c', 'd', 'e', 'f'].map((name) => withConnections(nodes, worker(name))));
  assert.deepEqual(taken.sort(), jobs.slice().sort());
  for (const id of jobs.slice(0, 10)) assert.equal(await any().call('HGET', `job:${id}`, 'state'), 'taken');
});

test('a script is known at all nodes until SCRIPT FLUSH', async () => {
  const { nodes } = await started();
  const sha = String(await nodes[0].call('SCRIPT', 'LOAD', "return redis.call('INCR', KEYS[1])"));
  for (const [i, m] of nodes.entries()) assert.equal(await m.call('EVALSHA', sha, '1', 'known'), i + 1);
  for (const m of nodes) assert.deepEqual(await m.call('SCRIPT', 'EXISTS', sha, 'f'.repeat(40)), [1, 0]);
  await nodes[1].call('SCRIPT', 'FLUSH');
  for (const m of nodes) await assert.rejects(m.call('EVALSHA', sha, '1', 'known'), /NOSCRIPT/);
});

longTest('functions are known at all nodes, also at one that was away', async () => {
  const { cluster, nodes } = await started();
  const code = (by: number) =>
    `#!lua name=lib\nredis.register_function('add', function(keys) return redis.call('INCRBY', keys[1], ${by}) end)`;
  await nodes[0].call('FUNCTION', 'LOAD', code(1));
  for (const [i, m] of nodes.entries()) assert.equal(await m.call('FCALL', 'add', '1', 'by function'), i + 1);
  await nodes[2].kill();
  await cluster.settled();
  await nodes[1].call('FUNCTION', 'LOAD', 'REPLACE', code(10));
  await nodes[2].restart();
  await cluster.settled();
  await eventually(async () => {
    await nodes[2].call('DEL', 'at last');
    assert.equal(await nodes[2].call('FCALL', 'add', '1', 'at last'), 10);
  });
  await nodes[2].call('FUNCTION', 'DELETE', 'lib');
  for (const m of nodes) await assert.rejects(m.call('FCALL', 'add', '1', 'by function'), /Function not found/);
});

test('several unknown scripts in one transaction: each gets an error', async () => {
  const { nodes } = await started();
  await withConnections(nodes, async (any) => {
    const [a, b] = ['a', 'b'].map((x) => x.repeat(40));
    const asked = any().multi();
    for (const sha of [a, a, b, a, b]) asked.evalsha(sha, 1, 'sought');
    const replies = (await asked.exec())!;
    assert.deepEqual(
      replies.map(([error]) => error?.message),
      Array(5).fill('NOSCRIPT No matching script. Please use EVAL.'),
    );
  });
});

test('scripts run within MULTI', async () => {
  const { nodes } = await started();
  const script = "return redis.call('INCR', 'multi:' .. redis.call('INCR', KEYS[1]))";
  for (const [i, m] of nodes.entries()) {
    const redis = await m.connect();
    const replies = await redis.multi().set('multi', '1').eval(script, 1, 'multi').get('multi').exec();
    assert.deepEqual(replies, [
      [null, 'OK'],
      [null, i + 1],
      [null, '2'],
    ]);
  }
});
