/** The checks of `large.test.ts` and `largest.test.ts`, for any size. */
import assert from 'node:assert/strict';
import type { TestCluster } from '../harness/cluster.ts';

export const MB = 1024 * 1024;

/** With two nodes, a read may give an error while a node looks dead, but never an old value. */
export const readFrom = (cluster: TestCluster, nodes: number) =>
  cluster.callAll('CONFIG', 'SET', 'read-min-nodes', nodes);

export async function assertAllServe({ nodes }: TestCluster): Promise<void> {
  for (const node of nodes) {
    assert.equal(node.state, 'up', node.name);
    assert.equal(await node.call('PING'), 'PONG');
  }
}

/** Writes one value at two nodes, and reads it at two. */
export async function assertOneValue(cluster: TestCluster, bytes: number): Promise<void> {
  const value = Buffer.alloc(bytes, 'large');
  await readFrom(cluster, 2);
  const [first, second, third] = await Promise.all(cluster.nodes.map((node) => node.connect()));
  // At least one of two nodes forwards the command to the key's coordinator.
  for (const client of [first, second]) assert.equal(await client.set('value', value), 'OK');
  for (const client of [second, third]) assert.ok(value.equals((await client.getBuffer('value'))!));
  await assertAllServe(cluster);
}

/** Writes eight values of this size in one command, and reads them at another node in one reply. */
export async function assertManyValues(cluster: TestCluster, bytes: number): Promise<void> {
  const part = Buffer.alloc(bytes, 'part');
  await readFrom(cluster, 2);
  const [writer, reader] = [await cluster.node(0).connect(), await cluster.node(1).connect()];
  const keys = Array.from({ length: 8 }, (_, i) => `part:${i}`);
  assert.equal(await writer.mset(keys.flatMap((key) => [key, part])), 'OK');
  const parts = await reader.mgetBuffer(keys);
  assert.deepEqual(
    parts.map((x) => x !== null && part.equals(x)),
    keys.map(() => true),
  );
  await assertAllServe(cluster);
}
