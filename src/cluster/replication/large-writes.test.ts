// @isolation simulated
/** Measures the buffers from which a large write is sent to replicas, at once and by repair. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../sim/cluster.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { GroupScene } from '../../sim/scenes/group-scene.ts';
import { Fragmenter } from '../bus/fragments.ts';
import { REPLICATE, REPLICATE_UNAWAITED, STATES } from '../bus/messages.ts';

const ITEMS = Array.from({ length: 33 }, (_, i) => String(i).padEnd(64 * 1024, 'x'));
const BYTES = ITEMS.join('').length;

test('all replicas are sent one copy of a large write, and repair sends it from a buffer of its own size', (t) =>
  withLimits({ 'journal-shared-record-bytes': BYTES, 'state-whole-bytes': 1024 }, async () => {
    const { mock } = t.mock.method(Fragmenter.prototype, 'add');
    const buffersOf = (kinds: number[]) => {
      const large = mock.calls.filter(
        ({ arguments: [kind, , start, end] }) => kinds.includes(kind) && end - start >= BYTES,
      );
      return large.map(({ arguments: [, payload] }) => payload.buffer);
    };
    const cluster = new SimCluster({ seed: 1, nodes: 3 });
    await cluster.play(async () => {
      const [first, , absent] = cluster.machines;
      await cluster.client().call(first.address, ['RPUSH', 'list', ...ITEMS], 8000);
      await cluster.time.sleep(3000);
      const frames = buffersOf([REPLICATE, REPLICATE_UNAWAITED]);
      assert.deepEqual([frames.length, new Set(frames).size], [2, 1]);
      cluster.kill(absent);
      await cluster.time.sleep(3000);
      await cluster.client().call(first.address, ['RENAME', 'list', 'other'], 8000);
      await cluster.start(absent);
      await cluster.time.sleep(20_000);
      const parts = buffersOf([STATES]);
      assert.ok(parts.length > 0 && parts.every(({ byteLength }) => byteLength < 1.05 * BYTES));
      const outcome = await cluster.client().call(absent.address, ['LRANGE', 'other', '0', '-1'], 8000);
      assert.deepEqual(outcome.kind === 'ok' && outcome.reply, ITEMS);
      assert.deepEqual(cluster.problems, []);
    });
  }));

test("a group's log shares a large write with the journal, whose later batches leave it intact", (t) =>
  withLimits({ 'journal-shared-record-bytes': BYTES }, () => {
    const scene = new GroupScene(3);
    return scene.play(async () => {
      await scene.msUntilWritable(scene.machines[0]);
      const [leader] = scene.roles();
      const shares = t.mock.method(leader.server!.store.journal, 'share').mock;
      const proposals = t.mock.method(scene.groupAt(leader).log, 'propose').mock;
      assert.equal(await scene.call(leader, 'RPUSH', 'ledger:list', ...ITEMS), ITEMS.length);
      for (let n = 1; n <= 5; n++) assert.equal(await scene.call(leader, 'INCR', 'balance:n'), n);
      const [entry] = proposals.calls[0].arguments;
      assert.ok(entry.kind === 'records' && entry.bytes.buffer === shares.calls[0]?.arguments[0].buffer);
      assert.ok(['ledger:list', ...ITEMS].every((text) => entry.bytes.includes(text)));
    });
  }));
