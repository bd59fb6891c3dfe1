// @isolation exclusive
/**
 * Values, commands and replies that are longer than a frame between nodes. A cluster accepts the same sizes as a single
 * node, and none of them crashes a node.
 */

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach } from 'node:test';
import type { Redis } from 'ioredis';
import { cases, longTest, scaledTest, test } from '../../src/sim/effort.ts';
import { killLeftovers } from '../durability/server.ts';
import { connectTo, eventually, reasonOf, TestCluster, usable } from '../nemesis/cluster.ts';

const MB = 1024 * 1024;
/** Anything above 256 KB is sent in parts; a frame has at most 64 MB. */
const SIZES = cases([{ valueMb: 3, partMb: 0.5 }], [{ valueMb: 65, partMb: 10 }]);
const CALL_MS = 60_000;
const COPIED_MS = 120_000;
const INSIST_MS = 120_000;

let cluster: TestCluster;
let clients: Redis[];
before(async () => {
  cluster = await TestCluster.start(3);
  clients = cluster.members.map((m) => connectTo(m.port, CALL_MS));
});
beforeEach(async () => {
  for (const c of clients) assert.ok(await usable(c));
});
afterEach(async () => {
  for (const m of cluster.members) {
    assert.equal(m.server.child.exitCode, null, m.server.output.slice(-2000));
    assert.equal(await m.call('PING'), 'PONG');
  }
});
after(async () => {
  for (const c of clients) c.disconnect();
  await cluster.end();
  await killLeftovers();
});

/** Repeats a command: on a busy machine such work can make a node look dead, and the client gets an error. */
async function insist<T>(ask: () => Promise<T>): Promise<T> {
  for (const until = Date.now() + INSIST_MS; ; ) {
    try {
      return await ask();
    } catch (error) {
      if (Date.now() > until || !/^(NOREPLICAS|TRYAGAIN|CLUSTERDOWN)/.test(reasonOf(error))) throw error;
    }
  }
}

/** Nodes that are this busy may look dead. A read from two may then give an error, but not an old value. */
async function readFrom(nodes: number): Promise<void> {
  for (const m of cluster.members) await m.call('CONFIG', 'SET', 'read-min-nodes', String(nodes));
}

for (const { valueMb, partMb } of SIZES) {
  const [value, part] = [Buffer.alloc(valueMb * MB, 'large'), Buffer.alloc(partMb * MB, 'part')];

  longTest(`a write of ${valueMb} MB that only one node has taken reaches the others when they are back`, async () => {
    await readFrom(1);
    const [last, ...others] = cluster.members;
    for (const m of others) await m.kill();
    assert.equal(await insist(() => clients[0].set('alone', value)), 'OK');
    for (const m of others) await m.restart();
    // a hint is removed when its owner has the key on disk
    assert.ok(await eventually(COPIED_MS, async () => (await last.info('dynamo')).get('hints_held') === '0'));
    await last.kill();
    for (const client of clients.slice(1)) {
      assert.ok(await usable(client));
      assert.equal(await insist(() => client.strlen('alone')), value.length);
    }
    await last.restart();
  });

  scaledTest(`a value of ${valueMb} MB can be written and read at any node`, async () => {
    await readFrom(2);
    const [first, second, third] = clients;
    // at least one of the nodes forwards the command to the key's coordinator
    for (const client of [first, second]) assert.equal(await insist(() => client.set('value', value)), 'OK');
    for (const client of [second, third]) assert.ok(value.equals((await insist(() => client.getBuffer('value')))!));
  });

  scaledTest('the same for a command with many values, and for a long reply', async () => {
    await readFrom(2);
    const keys = Array.from({ length: 8 }, (_, i) => `part:${i}`);
    assert.equal(await insist(() => clients[0].mset(keys.flatMap((key) => [key, part]))), 'OK');
    const parts = await insist(() => clients[1].mgetBuffer(keys));
    assert.deepEqual(
      parts.map((x) => x !== null && part.equals(x)),
      keys.map(() => true),
    );
  });
}

test('DSET accepts a TIMEOUT of any length', async () => {
  for (const ms of ['2147483648', '9007199254740991'])
    assert.match(String(await clients[0].call('DSET', 'patient', 'x', 'W', '3', 'TIMEOUT', ms)), /\S/);
});
