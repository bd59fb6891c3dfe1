// @isolation shared
/** What Redis 8 has brought, where three nodes could make a difference: bounds, events, and the rights of a waiter. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NODES, ThreeNodes } from '../harness/three-nodes.ts';
import { eventually } from '../nemesis/cluster.ts';

const nodes = new ThreeNodes({ 'notify-keyspace-events': 'EShoc', 'linearizable-keys': ['limits', 'strict:'] });

test('pipelines at all nodes get exactly what the bound of INCREX allows', async () => {
  const clients = await Promise.all(NODES.map((node) => nodes.connect(node)));
  for (const key of ['limit', 'strict:limit']) {
    const asked = Array.from({ length: 300 }, (_, i) =>
      clients[i % 3].call('INCREX', key, 'UBOUND', 200, 'EX', 100, 'ENX'),
    );
    const granted = ((await Promise.all(asked)) as number[][]).filter(([, added]) => added === 1).map(([sum]) => sum);
    assert.deepEqual(
      granted.sort((a, b) => a - b),
      Array.from({ length: 200 }, (_, i) => i + 1),
    );
    for (const client of clients) assert.ok((await client.ttl(key)) > 0);
  }
});

test('subscribers of every node hear once of fields and of overwritten keys', async () => {
  const heard = NODES.map((): string[] => []);
  for (const node of NODES) {
    const listener = await nodes.connect(node);
    listener.on('message', (channel, message) => heard[node].push(message === 'h' ? channel.split(':')[1] : message));
    await listener.subscribe('__subkeyspace@0__:h', '__keyevent@0__:overwritten', '__keyevent@0__:type_changed');
  }
  await nodes.call(0, 'HSET', 'h', 'a', '1', 'b', '2');
  await nodes.call(1, 'EVAL', "redis.call('HDEL', KEYS[1], 'a', 'z')", '1', 'h');
  await nodes.call(2, 'SET', 'h', '1');
  await nodes.call(0, 'SET', 'h', '2');
  const expected = ['hset|1:a,1:b', 'hdel|1:a', 'overwritten', 'type_changed', 'overwritten'];
  await eventually(5000, async () => heard.every((list) => list.length >= expected.length));
  assert.deepEqual(heard, [expected, expected, expected]);
});

test('clients that wait at any node take nothing once their right is gone', async () => {
  await nodes.call(0, 'ACL', 'SETUSER', 'worker', 'on', 'nopass', '~jobs', '+@all');
  const refusals: Promise<void>[] = [];
  for (const node of NODES) {
    const worker = await nodes.connect(node, 20_000);
    await worker.auth('worker', 'x');
    refusals.push(assert.rejects(worker.blpop('jobs', 0), /NOPERM No permissions to access a key/));
    assert.ok(await eventually(5000, async () => /blocked_clients:1/.test(String(await nodes.call(node, 'INFO')))));
  }
  await nodes.call(1, 'ACL', 'SETUSER', 'worker', 'resetkeys');
  await nodes.call(2, 'RPUSH', 'jobs', 'a');
  await Promise.all(refusals);
  assert.equal(await nodes.call(0, 'LLEN', 'jobs'), 1);
});

test('nor does EXEC write a key that has been forbidden since MULTI, as Redis 8.8 would', async () => {
  await nodes.call(0, 'ACL', 'SETUSER', 'clerk', 'on', 'nopass', '~*', '+@all');
  const clerk = await nodes.connect(1);
  await clerk.auth('clerk', 'x');
  await clerk.call('MULTI');
  await clerk.set('ledger', 'v');
  await nodes.call(0, 'ACL', 'SETUSER', 'clerk', 'resetkeys');
  assert.match(String(await clerk.call('EXEC')), /NOPERM .* no permission to touch the specified keys/);
  assert.equal(await nodes.call(0, 'EXISTS', 'ledger'), 0);
});

test('commands of arrays and vector sets say that these are not built', async () => {
  await assert.rejects(nodes.call(0, 'ARSET', 'k', '0', 'v'), /unknown command 'ARSET': arrays are not built/);
  await assert.rejects(nodes.call(0, 'vcard', 'k'), /unknown command 'vcard': vector sets are not built/);
});
