// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Holding } from '../../cluster/admin-rpc.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_HOLDING } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import { SLOTS } from '../../ring/slots.ts';
import { isMasterOf, masterRanges, slotRanges } from '../../services/keyspace/slot-map.ts';
import { clusterCommands } from './cluster.ts';

/** Returns a fake cluster of 8 partitions with these home replicas, in which the nodes in `ill` are unhealthy. */
function cluster(homes: string[][], ill: string[] = [], self = 'a'): Cluster & { peers: { epoch: number } } {
  const isHealthy = (id: string) => id === self || !ill.includes(id);
  const [homesOf, members] = [(p: number) => homes[p], [...new Set(homes.flat())]];
  const fake = {
    self,
    ring: { partitions: homes.length, epoch: 1, homes: homesOf, targetHomes: homesOf, members },
    peers: { epoch: 1, isHealthy },
    stopping: new Set(),
    routes: {
      of: (p: number) => {
        const first = homes[p].find(isHealthy);
        return {
          isUnreachable: first === undefined,
          coordinator: first === self ? null : ({ id: first } as Peer),
        } satisfies Partial<Route>;
      },
    },
  };
  return fake as unknown as Cluster & { peers: { epoch: number } };
}

const AB = ['a', 'b', 'c'];
const BC = ['b', 'c', 'a'];

test('neighbouring partitions of the same nodes are one range, whatever the order of the replicas', () => {
  const ranges = slotRanges(cluster([AB, ['a', 'c', 'b'], BC, BC, AB, AB, AB, ['c', 'a', 'b']]));
  assert.deepEqual(ranges, [
    { start: 0, end: 4095, nodes: ['a', 'b', 'c'] },
    { start: 4096, end: 8191, nodes: ['b', 'a', 'c'] },
    { start: 8192, end: 14335, nodes: ['a', 'b', 'c'] },
    { start: 14336, end: 16383, nodes: ['c', 'a', 'b'] },
  ]);
});

test('a node that is not well coordinates nothing and is no replica', () => {
  const ranges = slotRanges(cluster([AB, BC, ['c', 'b', 'a'], BC], ['b']));
  assert.deepEqual(ranges, [
    { start: 0, end: 4095, nodes: ['a', 'c'] },
    { start: 4096, end: SLOTS - 1, nodes: ['c', 'a'] },
  ]);
});

test('slots that nobody serves are left out', () => {
  const ranges = slotRanges(cluster([['b'], ['a'], ['b'], ['a']], ['b']));
  assert.deepEqual(ranges, [
    { start: 4096, end: 8191, nodes: ['a'] },
    { start: 12288, end: 16383, nodes: ['a'] },
  ]);
});

test('the view is worked out anew when an opinion has changed, and only then', () => {
  const c = cluster([AB, BC]);
  const first = slotRanges(c);
  assert.equal(slotRanges(c), first);
  c.peers.epoch++;
  assert.notEqual(slotRanges(c), first);
  assert.deepEqual(slotRanges(c), first);
});

test('one node alone serves everything', () => {
  assert.deepEqual(slotRanges(cluster([['a'], ['a'], ['a'], ['a']])), [{ start: 0, end: SLOTS - 1, nodes: ['a'] }]);
});

test('for clients that add up, each healthy member is a master of some slot, and none is a replica', () => {
  assert.deepEqual(masterRanges(cluster([AB, ['a', 'c'], BC, ['c', 'a', 'b']])), [
    { start: 0, end: 8191, nodes: ['a'] },
    { start: 8192, end: 12287, nodes: ['b'] },
    { start: 12288, end: 16383, nodes: ['c'] },
  ]);
  const led = cluster([[...AB, 'd']], ['d'], 'c');
  assert.deepEqual(masterRanges(led), [
    { start: 0, end: 16381, nodes: ['a'] },
    { start: 16382, end: 16382, nodes: ['c'] },
    { start: 16383, end: 16383, nodes: ['b'] },
  ]);
  assert.deepEqual(
    [16381, 16382, 16383].map((slot) => isMasterOf(led, slot)),
    [false, true, false],
  );
});

test('CLUSTER knows what Redis 7 knows', () => {
  const names = clusterCommands[0].subcommands?.map((s) => s.name) ?? [];
  const redis =
    'addslots addslotsrange bumpepoch count-failure-reports countkeysinslot delslots delslotsrange failover flushslots ' +
    'forget getkeysinslot help info keyslot links meet myid nodes replicas replicate reset saveconfig set-config-epoch ' +
    'setslot shards slaves slots';
  for (const name of redis.split(' ')) assert.ok(names.includes(name), name);
});

test('what a node holds of a key comes through the bus as it is', () => {
  const holding: Holding = {
    context: '0011223344556677:(1,2]',
    contextHash: 2 ** 51 + 1,
    checksum: 7,
    type: 1,
    siblings: 3,
    entries: 300,
    deadline: 1_800_000_000_123,
    bytes: 70_000,
    hintedFor: ['x', 'y'],
  };
  const w = new ByteWriter(16);
  ASK_HOLDING.answer.write(w, holding);
  assert.deepEqual(ASK_HOLDING.answer.read(new ByteReader(w.toBuffer())), holding);
});
