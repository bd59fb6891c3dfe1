// @isolation simulated
/** Measures the buffers from which a large write is sent to replicas, at once and by repair. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../sim/cluster.ts';
import { withLimits } from '../../sim/faults/limits.ts';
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
