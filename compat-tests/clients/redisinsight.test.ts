// @isolation shared
/** RedisInsight probes for a Sentinel and for a cluster, and must find one server that has each key once. */
import assert from 'node:assert/strict';
import { test } from '../../src/sim/effort.ts';
import { freePort } from '../harness/ports.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { startNode } from '../harness/start.ts';

/** Returns what a connection with this name takes the server for. */
async function kindsAt(port: number, name: string): Promise<string[]> {
  const client = await RawConnection.connect('127.0.0.1', port);
  await client.send(['CLIENT', 'SETINFO', 'LIB-NAME', 'ioredis']);
  await client.send(['CLIENT', 'SETNAME', name]);
  const isSentinel = (await client.send(['SENTINEL', 'MASTERS'])).startsWith('*');
  const isCluster = (await client.send(['CLUSTER', 'INFO'])).includes('cluster_state:');
  await client.close();
  return [...(isSentinel ? ['sentinel'] : []), ...(isCluster ? ['cluster'] : [])];
}

test('only RedisInsight at the port for data sees a single server, and not under cluster-enabled', async (t) => {
  for (const isEnabled of [false, true]) {
    const [bus, sentinel] = [await freePort(), await freePort()];
    const ports = { 'cluster-port': bus, 'sentinel-port': sentinel };
    const { port } = await startNode(t, {
      directives: { ...ports, 'sentinel-master-name': 'main', 'cluster-enabled': isEnabled },
    });
    assert.deepEqual(await kindsAt(port, 'redisinsight-common-1'), isEnabled ? ['cluster'] : []);
    assert.deepEqual(await kindsAt(port, 'my-redisinsight'), ['cluster']);
    assert.deepEqual(await kindsAt(sentinel, 'redisinsight-common-1'), ['sentinel']);
  }
});
