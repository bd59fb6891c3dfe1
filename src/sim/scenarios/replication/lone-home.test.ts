// @isolation simulated
/** Five nodes are cut into three and two, and a key has a single home on one side. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scene } from '../../scene.ts';

test('a lone home takes what its stand-in has, and then runs commands without reading first', async () => {
  const s = new Scene({ seed: 1, nodes: 5, partitions: 1, appendfsync: 'always' });
  await s.play(async () => {
    const { machines } = s.cluster;
    const list = s.parts(machines[0]).ring.preferenceList(0);
    const [first, second, lone, fallback, last] = list.map((id) => machines.find((m) => m.server!.nodeId === id)!);
    s.cluster.kill(lone);
    await s.until('it is missed', () => !s.trusts(first, lone));
    await s.ask(first, 'set', ['SET', 'r0', 'missed']);
    await s.until('the stand-in has it', () => s.has(fallback, 'r0'));
    // no hint will bring it
    s.parts(fallback).hints.forgetOwner(list[2]);
    for (const a of [first, second, last]) for (const b of [lone, fallback]) s.cut(a, b);
    await s.cluster.start(lone);
    const { repair, reads, status } = s.parts(lone);
    await s.until('it has tenure', () => repair.syncState.isInSync(0));
    const before = reads.stats.reads;
    assert.equal((await s.ask(lone, 'get', ['GET', 'r0'])).reply, 'missed');
    assert.equal((await s.ask(fallback, 'incr', ['INCR', 'c0'])).reply, '1');
    assert.equal(reads.stats.reads, before);
    assert.ok(!status.mayRemove(0));

    // from now on the other homes may write to the stand-in again
    for (const m of [first, second, last]) s.heal(m, fallback);
    await s.until('its tenure ends', () => !repair.syncState.isInSync(0));
    await s.sleep(1000);
    // The stand-in now reaches all homes, so it coordinates, and reads them first.
    const atFallback = s.parts(fallback).reads.stats.reads;
    assert.equal((await s.ask(lone, 'get', ['GET', 'r0'])).reply, 'missed');
    assert.deepEqual([reads.stats.reads, s.parts(fallback).reads.stats.reads], [before, atFallback + 1]);
  });
});
