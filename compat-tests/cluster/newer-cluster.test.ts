// @isolation shared
/** What Redis 8 has brought, where three nodes could make a difference: bounds, events, and the rights of a waiter. */

import assert from 'node:assert/strict';
import { longTest, test } from '../../src/sim/effort.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const threeNodes = sharedNodes({
  count: 3,
  directives: { 'notify-keyspace-events': 'EShoc', 'linearizable-keys': ['limits', 'strict:'] },
});

longTest('pipelines at all nodes get exactly what the bound of INCREX allows', async () => {
  const { nodes } = await threeNodes();
  const clients = await Promise.all(nodes.map((node) => node.connect()));
  for (const key of ['limit', 'strict:limit']) {
    const asked = Array.from({ length: 300 }, (_, i) =>
      clients[i % 3].call('INCREX', key, 'UBOUND', 200, 'EX', 100_000, 'ENX'),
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
  const { nodes } = await threeNodes();
  const heard = nodes.map((): string[] => []);
  for (const [i, node] of nodes.entries()) {
    const listener = await node.connect();
    listener.on('message', (channel, message) => heard[i].push(message === 'h' ? channel.split(':')[1] : message));
    await listener.subscribe('__subkeyspace@0__:h', '__keyevent@0__:overwritten', '__keyevent@0__:type_changed');
  }
  await nodes[0].call('HSET', 'h', 'a', '1', 'b', '2');
  await nodes[1].call('EVAL', "redis.call('HDEL', KEYS[1], 'a', 'z')", '1', 'h');
  await nodes[2].call('SET', 'h', '1');
  await nodes[0].call('SET', 'h', '2');
  const expected = ['hset|1:a,1:b', 'hdel|1:a', 'overwritten', 'type_changed', 'overwritten'];
  await eventually(() =>
    assert.ok(
      heard.every((list) => list.length >= expected.length),
      JSON.stringify(heard),
    ),
  );
  assert.deepEqual(heard, [expected, expected, expected]);
});

test('clients that wait at any node take nothing once their right is gone', async () => {
  const { nodes } = await threeNodes();
  await nodes[0].call('ACL', 'SETUSER', 'worker', 'on', 'nopass', '~jobs', '+@all');
  const refusals: Promise<void>[] = [];
  for (const node of nodes) {
    const worker = await node.connect();
    await worker.auth('worker', 'x');
    refusals.push(assert.rejects(worker.blpop('jobs', 0), /NOPERM No permissions to access a key/));
    await eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), '1'));
  }
  await nodes[1].call('ACL', 'SETUSER', 'worker', 'resetkeys');
  await nodes[2].call('RPUSH', 'jobs', 'a');
  await Promise.all(refusals);
  assert.equal(await nodes[0].call('LLEN', 'jobs'), 1);
});

test('nor does EXEC write a key that has been forbidden since MULTI, as Redis 8.8 would', async () => {
  const { nodes } = await threeNodes();
  await nodes[0].call('ACL', 'SETUSER', 'clerk', 'on', 'nopass', '~*', '+@all');
  const clerk = await nodes[1].connect();
  await clerk.auth('clerk', 'x');
  await clerk.call('MULTI');
  await clerk.set('ledger', 'v');
  await nodes[0].call('ACL', 'SETUSER', 'clerk', 'resetkeys');
  assert.match(String(await clerk.call('EXEC')), /NOPERM .* no permission to touch the specified keys/);
  assert.equal(await nodes[0].call('EXISTS', 'ledger'), 0);
});

test('commands of arrays and vector sets say that these are not built', async () => {
  const { nodes } = await threeNodes();
  await assert.rejects(nodes[0].call('ARSET', 'k', '0', 'v'), /unknown command 'ARSET': arrays are not built/);
  await assert.rejects(nodes[0].call('vcard', 'k'), /unknown command 'vcard': vector sets are not built/);
});
