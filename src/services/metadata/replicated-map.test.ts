// @isolation simulated
/**
 * Nodes reach the same settings, libraries and indexes, in whatever order changes arrive and whichever message fails.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { CallError } from '../../cluster/bus/rpc.ts';
import { ASK_SETTINGS, TELL_FUNCTIONS } from '../../cluster/bus/rpc-types.ts';
import type { Machine } from '../../sim/cluster.ts';
import { runs, SEED, scaledTest, test } from '../../sim/effort.ts';
import { Scene } from '../../sim/scene.ts';
import { ReplicatedMap } from './replicated-map.ts';
import { lastWriterWins, readEntries, type SettingEntry, writeEntries } from './setting-entries.ts';

/** Returns the values that a node has applied after it has merged these changes. */
function appliedAfter(changes: readonly [string, SettingEntry][]): Map<string, string | null> {
  const applied = new Map<string, string | null>();
  const map = new ReplicatedMap<SettingEntry>({
    metaKey: 'test',
    rpc: TELL_FUNCTIONS,
    sends: 'changes',
    waitsFor: 'healthy',
    writeToDisk: writeEntries,
    writeToBus: writeEntries,
    readFromBus: (r) => readEntries(r),
    merge: lastWriterWins,
    apply: (key, { value }) => void applied.set(key, value),
    demote: (entry) => entry,
  });
  for (const change of changes) map.merge(new Map([change]));
  assert.equal(map.merge(new Map(changes)).size, 0, 'a change that arrives again is not new');
  return applied;
}

scaledTest('the order in which changes arrive does not matter, even if their timestamps are equal', async () => {
  const entry = fc.record({ value: fc.constantFrom(null, '', 'a', 'b'), timestamp: fc.nat(3), by: fc.constant('') });
  const twoOrders = fc
    .array(fc.tuple(fc.constantFrom('x', 'y'), entry))
    .chain((all) => fc.tuple(fc.constant(all), fc.shuffledSubarray(all, { minLength: all.length })));
  await fc.assert(
    fc.property(twoOrders, ([one, other]) => assert.deepEqual(appliedAfter(one), appliedAfter(other))),
    { seed: SEED, numRuns: runs(200, 20_000) },
  );
});

const sourceOf = (library: string, f: string, result: string) =>
  `#!lua name=${library}\nredis.register_function('${f}', function() return '${result}' end)`;

test('all nodes run the same code after concurrent loads, a dead link or a full queue', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 4, appendfsync: 'everysec' });
  await s.play(async () => {
    const { machines } = s.cluster;
    const [a, b, c] = machines;
    const load = ({ server }: Machine, source: string) =>
      server!.functions.keep([server!.functions.prepare(Buffer.from(source))]);
    const allRun = (f: string, source: string) =>
      s.until(`all nodes run ${source}`, () =>
        machines.every(({ server }) => server!.functions.find(f)?.library.source.latin1Slice() === source),
      );

    // Both nodes have seen a timestamp that is ahead of their clocks, so their changes get the same one.
    const ahead = { value: null, timestamp: 2 ** 52, by: '' };
    for (const { server } of machines) server!.functions.map.merge(new Map([['shop', ahead]]));
    await Promise.all([load(a, sourceOf('shop', 'f', 'old')), load(b, sourceOf('shop', 'f', 'new'))]);
    await allRun('f', sourceOf('shop', 'f', 'old'));

    // Two libraries register the same function.
    const first = load(a, sourceOf('one', 'g', 'one'));
    await Promise.all([first, load(b, sourceOf('two', 'g', 'two'))]);
    const timestampOf = (name: string) => a.server!.functions.map.entries.get(name)!.timestamp;
    const later = timestampOf('one') > timestampOf('two') ? 'one' : 'two';
    await allRun('g', sourceOf(later, 'g', later));

    // A call fails at once while the queue of a link is full, although the peer is healthy.
    const { rpc, peers } = s.parts(a);
    const call = rpc.call.bind(rpc);
    let asked = 0;
    rpc.call = (peer, what, ...rest) => {
      // Without this limit a retry that does not wait would block the test for ever.
      const fails = what === TELL_FUNCTIONS || (what === ASK_SETTINGS && ++asked < 1000);
      return fails ? Promise.reject(new CallError('the queue is full', false)) : call(peer, what, ...rest);
    };
    a.server!.sharedSettings!.onPeerBack(peers.get(b.server!.nodeId));
    await load(a, sourceOf('shop', 'f', 'queued'));
    await s.sleep(1000);
    assert.ok(asked > 1 && asked < 20, `the node has asked for the settings ${asked} times in a second`);
    rpc.call = call;
    await allRun('f', sourceOf('shop', 'f', 'queued'));

    s.cut(a, c);
    await load(a, sourceOf('shop', 'f', 'passed on'));
    await allRun('f', sourceOf('shop', 'f', 'passed on'));
  });
});
