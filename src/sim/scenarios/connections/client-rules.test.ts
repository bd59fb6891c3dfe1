// @isolation simulated
/**
 * The directives and rules that client libraries need: the code of a write in doubt, slots in the map, and
 * subscriptions.
 */
import assert from 'node:assert/strict';
import { afterSomeSteps, besideWrites, forClients } from '../../../base/error-codes.ts';
import * as errors from '../../../base/errors.ts';
import { longTest, test } from '../../effort.ts';
import { DURABLE, FailoverScene, REDIRECTING } from '../../scenes/failover-scene.ts';

/** What go-redis, ioredis, Redisson and Sidekiq repeat by themselves. Sidekiq searches the whole text. */
const REPEATED =
  /^(MOVED|ASK|TRYAGAIN|LOADING|CLUSTERDOWN|MASTERDOWN|BUSY|WAIT|ERR max number)|NOREPLICAS|READONLY|UNBLOCKED/;

test('no client repeats an error that may follow a write', () => {
  const texts = Object.values(errors).flatMap((error) => (error instanceof errors.ReplyError ? error.message : []));
  const inDoubt = texts.filter((text) => text.startsWith(errors.IN_DOUBT));
  const refusals = texts.filter((text) => /^(NOREPLICAS|TRYAGAIN|CLUSTERDOWN|LOADING|READONLY) /.test(text));
  assert.ok(inDoubt.length > 3 && refusals.length > 10);
  for (const text of [...inDoubt, ...refusals.map(besideWrites), ...refusals.map(afterSomeSteps)])
    assert.doesNotMatch(forClients(text), REPEATED);
});

test('a client gets the code INDOUBT, on every path of a write', () => {
  const s = new FailoverScene(3, DURABLE, { appendfsync: 'always' });
  return s.play(async () => {
    const keys = Array.from({ length: 12 }, (_, i) => `k${i}`);
    for (const at of s.machines.slice(0, 2)) {
      for (const key of keys) await s.call(at, 'RPUSH', `list:${key}`, 1, 2);
      await s.time.sleep(3000);
      const others = s.machines.filter((machine) => machine !== at);
      for (const machine of others) s.pause(machine);
      const commands = keys.flatMap((key) => [
        ['INCR', key],
        ['BLPOP', `list:${key}`, 1],
        ['DEL', key, `${key}:2`],
      ]);
      const replies = (await Promise.all(commands.map((words) => s.call(at, ...words)))).map(String);
      const codes = replies.filter((reply) => reply.includes('INDOUBT')).map((reply) => reply.split(' ')[0]);
      assert.deepEqual(new Set(codes), new Set(['-INDOUBT']));
      for (const machine of others) s.resume(machine);
      await s.heal();
    }
  });
});

test('a client also gets that code for a flush in the reply of EXEC, wherever the keys of the transaction are', () => {
  const s = new FailoverScene(3);
  return s.play(async () => {
    const sessions = [];
    for (let i = 0; i < 12; i++) {
      const session = await s.session(s.machines[0], 'MULTI');
      await session.send('DEL', `k${i}`, ...(i % 2 === 0 ? [] : [`other${i}`]));
      await session.send('FLUSHALL');
      sessions.push(session);
    }
    s.pause(s.machines[2]);
    const replies = JSON.stringify(await Promise.all(sessions.map(({ send }) => send('EXEC'))), (_, value) =>
      value instanceof Error ? value.message : value,
    );
    assert.match(replies, /"INDOUBT a node did not confirm the flush/);
    assert.doesNotMatch(replies, /NOREPLICAS/);
    s.resume(s.machines[2]);
    await s.heal();
  });
});

test('with notify-keyspace-scope node, each event is heard at one node', () => {
  const s = new FailoverScene(3, [
    ['notify-keyspace-events', 'E$x'],
    ['notify-keyspace-scope', 'node'],
  ]);
  return s.play(async () => {
    const listeners = await Promise.all(s.machines.map((machine) => s.session(machine, 'PSUBSCRIBE', '__keyevent*')));
    const keys = Array.from({ length: 12 }, (_, i) => `k${i}`);
    for (const [i, key] of keys.entries()) await s.call(s.machines[i % 3], 'SET', key, 1, 'PX', 100);
    await s.time.sleep(15_000);
    assert.deepEqual(listeners.flatMap(({ heard }) => heard).sort(), [...keys, ...keys].sort());
  });
});

longTest('a master that returns keeps a slot in each map, and its deputies end the subscriptions of its slots', () => {
  const s = new FailoverScene(3, [...REDIRECTING, ['cluster-shard-unsubscribe', 'yes']]);
  return s.play(async () => {
    const [returning, at] = s.homes('room:0');
    const rangesOf = async ({ host }: typeof at) =>
      ((await s.call(at, 'CLUSTER', 'SLOTS')) as [number, number, string[]][]).filter(([, , [ip]]) => ip === host);
    await s.stop(returning);
    await s.time.sleep(1000);
    const lent = await rangesOf(at);
    const listener = await s.session(at, 'PING');
    const channels = Array.from({ length: 40 }, (_, i) => `room:${i}`);
    for (const channel of channels) await listener.send('SSUBSCRIBE', channel);
    const started = s.start(returning);
    let before: Awaited<ReturnType<typeof rangesOf>> = [];
    for (let i = 0; i < 400; i++, await s.time.sleep(20)) {
      void s.call(at, 'SET', `k${i}`, 1);
      const now = await rangesOf(returning);
      const overlaps = before.some(([from, to]) => now.some(([start, end]) => from <= end && start <= to));
      assert.ok(overlaps || before.length === 0 || now.length === 0, `${before} is followed by ${now}`);
      before = now;
    }
    await started;
    const own = await rangesOf(at);
    const counts = [0, 0];
    for (const channel of channels) {
      const slot = (await s.call(at, 'CLUSTER', 'KEYSLOT', channel)) as number;
      const [had, has] = [lent, own].map((ranges) => ranges.some(([from, to]) => from <= slot && slot <= to));
      const subscribers = Number(!had || has);
      assert.deepEqual(await s.call(at, 'PUBSUB', 'SHARDNUMSUB', channel), [channel, subscribers]);
      counts[subscribers]++;
    }
    assert.ok(counts[0] > 0 && counts[1] > 0, `${counts} subscriptions have ended and are left`);
  });
});
