// @isolation simulated @quick
/**
 * Tests that a node replicates its own writes wherever they lie in the journal. It must not send writes that it
 * received from other nodes, or writes that it made as the only member.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader } from '../../base/bytes.ts';
import { slotOf } from '../../ring/slots.ts';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { readRecord } from '../../store/journal/records.ts';

const parts = (m: Machine) => m.server!.routing!.cluster;

async function run(nodes: number, work: (cluster: SimCluster) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: 11, nodes, partitions: 64, appendfsync: 'everysec' });
  await cluster.play(async () => {
    await work(cluster);
  });
}

/** Returns a machine's local copy of a key. */
function valueAt(m: Machine, key: string): string | null {
  const { keys } = m.server!.store;
  return keys.peek(keys.databases[0], key, slotOf(key))?.text() ?? null;
}

/** Returns two keys in different slots that this machine coordinates. */
function ownKeys(m: Machine): [string, string] {
  const { keys } = m.server!.store;
  const own: string[] = [];
  for (let i = 0; own.length < 2; i++)
    if (parts(m).routes.coordinates(keys.partitionOf(slotOf(`k${i}`)))) own.push(`k${i}`);
  return [own[0], own[1]];
}

test("own records are found among others', however many a command makes", () =>
  run(3, async (cluster) => {
    const [a, b, c] = cluster.machines;
    // Anti-entropy would also spread the other node's keys.
    while (!cluster.machines.every((m) => parts(m).repair.stats.rounds >= 3)) await cluster.time.sleep(100);
    for (const m of cluster.machines) parts(m).repair.stop();
    await cluster.time.sleep(1000);
    const { store } = a.server!;
    const { keys, journal } = store;
    const db = keys.databases[0];
    const [first, second] = ownKeys(a);
    const theirs = b.server!.store.keys;
    // These keys were written by another node, and this node does not have them yet.
    const state = (key: string) => {
      const o = theirs.strings.set(theirs.databases[0], null, key, slotOf(key), `${key} of another`, 0);
      theirs.outbox!.clear();
      return o!.copyState();
    };
    const states = ['x', 'y'].map(state);
    const outbox = keys.outbox!;
    const begin = journal.w.pos;
    keys.strings.set(db, keys.objectOf(db, first, slotOf(first)), first, slotOf(first), 'one', 0);
    parts(a).fetcher.merge(store.placeOf(db, 'x'), states[0]);
    keys.strings.increment(db, keys.objectOf(db, second, slotOf(second)), second, slotOf(second), 0, 5);
    parts(a).fetcher.merge(store.placeOf(db, 'y'), states[1]);
    assert.ok(journal.w.pos > begin);
    assert.equal(outbox.count, 2);
    const found = [0, 1].map((i) => {
      const record = readRecord(new ByteReader(journal.w.buf, outbox.starts[i], journal.w.pos));
      return record?.kind === 'overwrite' || record?.kind === 'step' ? record.key : record?.kind;
    });
    assert.deepEqual(found, [first, second]);
    parts(a).fanOut.flush();
    assert.equal(outbox.count, 0);
    a.server!.dispatch.output.wake();
    await cluster.time.sleep(50);
    for (const m of [b, c]) assert.deepEqual([valueAt(m, first), valueAt(m, second)], ['one', '5']);
    assert.equal(valueAt(c, 'x'), null, 'it was not taken for an own one');
  }));

test("what was written alone is nobody else's, and is not sent when there are others", () =>
  run(2, async (cluster) => {
    const [a, left] = cluster.machines;
    const { time } = cluster;
    assert.ok(await cluster.leave(left, 60_000));
    while (!parts(a).status.isAlone || !a.server!.store.keys.isSoleMember) await time.sleep(10);
    const { keys } = a.server!.store;
    const client = cluster.client();
    const [reply] = await client.pipeline(a.address, [['SET', 'k', 'v', 'PX', '50']], 5000);
    assert.equal(reply.kind, 'ok');
    await time.sleep(60);
    // The expired key is accessed outside of a command, before the periodic expiry finds it.
    keys.scope.now = time.now();
    assert.equal(valueAt(a, 'k'), null);
    assert.equal(keys.outbox!.count, 1);
    await time.sleep(100);
    const joined = await cluster.join();
    while (!parts(a).ring.isMember(joined.server?.nodeId ?? '')) await time.sleep(10);
    assert.equal(keys.outbox!.count, 0);
    for (let i = 0; i < 50; i++) {
      const [answer] = await client.pipeline(a.address, [['SET', `n${i}`, 'v']], 5000);
      assert.equal(answer.kind, 'ok');
    }
    await time.sleep(3000);
    assert.equal(valueAt(joined, 'k'), null);
    for (let i = 0; i < 50; i++) assert.equal(valueAt(joined, `n${i}`), 'v');
  }));
