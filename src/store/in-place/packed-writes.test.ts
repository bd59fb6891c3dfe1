// @isolation simulated
/**
 * Tests the fast paths that keep overwrites and edits of strings, deletions, creations over tombstones and the first
 * writes of an actor away from a key's full state. They must do exactly what the general path does
 * (`sim/twin-stores.ts`).
 */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { EDITS_BEFORE_FOLD } from '../../base/limits.ts';
import { isEdited } from '../../crdt/strings/edit-log.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import { assertUntil } from '../../sim/enough-cases.ts';
import { Side } from '../../sim/sides.ts';
import { oneOf, playTwins, SLOT, type Step, stateOf, stepsOf } from '../../sim/twin-stores.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { HAS_CONTEXT } from '../memory/packed-records.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { applyRecord } from '../write/replica-check.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';

const RUNS = runs(200, 300);

const isPacked = ({ store }: Side) => store.keys.packed.findKey(0, 'k') !== NOT_PACKED;

function turnOffFastPaths(keys: WritableKeyspace): void {
  const { residents, packed, packedStringEdits, packedDeletes, inPlaceEvents } = keys;
  packedStringEdits.write = packedStringEdits.apply = packedDeletes.remove = packedDeletes.apply = () => false;
  inPlaceEvents.apply = keys.canReplaceTombstone = keys.strings.setBytes = () => false;
  const repack = residents.repack.bind(residents);
  residents.repack = (shard, o) => (isEdited(o.state) ? NOT_PACKED : repack(shard, o));
  const isEditable = keys.isEditable.bind(keys);
  keys.isEditable = (address) => isEditable(address) && keys.canFollow(packed.actor(address), packed.to(address));
}

/** Compares the two paths on random steps, and checks that each named fast path has been taken often. */
async function compare(
  steps: fc.Arbitrary<Step[]>,
  paths: (keys: WritableKeyspace) => [object, string][],
  numRuns = RUNS,
) {
  const taken: number[] = [];
  const prepare = (keys: WritableKeyspace, usesBytes: boolean) => {
    if (!usesBytes) return turnOffFastPaths(keys);
    for (const [i, [owner, name]] of paths(keys).entries()) {
      const method = Reflect.get(owner, name).bind(owner);
      taken[i] ??= 0;
      Reflect.set(owner, name, (...args: unknown[]) => {
        const result = method(...args);
        if (result !== false) taken[i]++;
        return result;
      });
    }
  };
  const property = fc.property(steps, async (all) => void (await playTwins(all, { prepare })));
  const isOften = () => Math.min(...taken) > numRuns / 3;
  await assertUntil(isOften, property, { numRuns });
  assert.ok(isOften(), `the fast paths were taken ${taken} times`);
}

const ROLLBACKS = oneOf(5, 'undo', 'erase', 'drop', 'decide', 'decide', 'decide');
const UPKEEP = oneOf(6, 'wait', 'pack', 'pack', 'pack', 'restart', 'join', 'reap');
const RARE = oneOf(1, 'flush', 'checkpoint', 'checkpoint', 'far ahead');

const bits = [0, 7, 9, 100, 1020].flatMap((offset) => [`SETBIT k ${offset} 1`, `SETBIT k ${offset} 0`]);
const elements = Array.from({ length: 30 }, (_, i) => `PFADD k ${i} ${i % 3}`);

for (const [name, lines] of Object.entries({ bitmap: bits, HyperLogLog: elements }))
  scaledTest(`a ${name} that three actors edit as bytes is what they make of an object`, async () => {
    const steps = stepsOf(
      oneOf(30, ...lines),
      oneOf(4, 'PEXPIRE k 900', 'EXPIRE k 500', 'PERSIST k', 'GET k', 'GETBIT k 7'),
      oneOf(2, 'APPEND k 1', 'SETRANGE k 2 ab', 'BITFIELD k INCRBY u8 8 200', 'PFMERGE k', 'INCR k', 'SADD k a'),
      oneOf(2, 'DEL k', 'DEL k', 'SET k 5', `SET k ${'v'.repeat(50)}`, 'SET k v PX 900'),
      oneOf(1, 'SETBIT k 32767 1', 'SETBIT k 32768 1', 'PFDEBUG TODENSE k', 'PFADD k', 'PFCOUNT k'),
      ROLLBACKS,
      UPKEEP,
      RARE,
    );
    // A string is folded after few edits here, so that the steps also meet folded chunks.
    EDITS_BEFORE_FOLD.value = 4;
    try {
      await compare(steps, ({ packedStringEdits }) => [
        [packedStringEdits, 'write'],
        [packedStringEdits, 'apply'],
      ]);
    } finally {
      EDITS_BEFORE_FOLD.value = EDITS_BEFORE_FOLD.usual;
    }
  });

for (const [name, lines] of Object.entries({
  hash: ['HSET k a 1', 'HSET k b 2', 'HSET k a 3', 'HINCRBY k a 1', 'HDEL k a', 'SET k token NX PX 900', 'SET k 7'],
  list: ['LPUSH k a', 'RPUSH k b', 'LPUSH k c', 'LPOP k', 'SADD k a', 'ZINCRBY k 1 a', 'SET k 7 PX 900', 'INCR k'],
}))
  scaledTest(`a ${name} that three actors delete and create as bytes is what they make of an object`, async () => {
    const steps = stepsOf(
      oneOf(20, ...lines),
      oneOf(10, 'DEL k'),
      oneOf(2, 'PEXPIRE k 900', 'EXPIRE k 500', 'PERSIST k', 'SETRANGE k 1 x'),
      ROLLBACKS,
      UPKEEP,
      RARE,
    );
    await compare(steps, ({ packedDeletes, residents }) => [
      [packedDeletes, 'remove'],
      [packedDeletes, 'apply'],
      [residents, 'replaceTombstone'],
    ]);
  });

scaledTest('a string that three actors overwrite as bytes is what they make of an object', async () => {
  const steps = stepsOf(
    oneOf(20, 'SET k a', 'SET k b PX 500', 'SET k b PX 500', 'PSETEX k 900 c', `SET k ${'v'.repeat(200)} PX 500`),
    oneOf(3, 'PEXPIRE k 500', 'PERSIST k', 'DEL k', 'GET k', 'SADD k a'),
    oneOf(8, 'wait', 'pack'),
    ROLLBACKS,
    UPKEEP,
    RARE,
  );
  await compare(steps, ({ strings }) => [[strings, 'setBytes']], runs(40, 300));
});

for (const lines of [
  ['SETBIT k 3 1', 'SETBIT k 900 1', 'EXPIRE k 500', 'SETBIT k 3 0'],
  ['PFADD k a', 'PFADD k b c', 'PFADD k d'],
  ['LPUSH k a', 'LPUSH k b', 'RPUSH k c'],
  ['HSET k a 1', 'DEL k', 'HSET k b 2', 'DEL k', 'DEL k', 'SADD k c'],
])
  test(`${lines.join(', ')} by two actors in turns builds no state, and survives restarts`, async () => {
    const time = new VirtualTime();
    const during = <T>(work: Promise<T>) => time.until(work, 10_000);
    const engine = new MemoryEngine();
    const writers = [await Side.open(2, time), await Side.open(3, time)];
    let replica = await Side.open(1, time, false, engine);
    for (const { store } of [...writers, replica]) store.keys.packed.toObject = () => assert.fail('a key is unpacked');
    for (const [i, line] of lines.entries()) {
      const [writer, other] = i % 2 === 0 ? writers : writers.toReversed();
      writer.run(line);
      for (const { record } of writer.made.splice(0))
        for (const { store } of [other, replica]) {
          const before = store.keys.contextHashOf(store.keys.databases[0], Buffer.from('k'), 0, 1, SLOT, false);
          assert.equal(applyRecord(store.keys, record, 0, record.length, before, false), null);
        }
      other.store.journal.w.reset();
      for (const side of [...writers, replica]) assert.equal(isPacked(side), line !== 'DEL k', line);
    }
    for (const { store } of [...writers, replica]) Reflect.deleteProperty(store.keys.packed, 'toObject');
    const expected = fingerprint(stateOf(writers[0]));
    for (const isCheckpointed of [false, true]) {
      await during(isCheckpointed ? replica.store.checkpointer.drain() : replica.store.journal.flush());
      replica = await during(Side.open(1, time, false, engine));
      const { keys, keyCache } = replica.store;
      await during(keys.catchUpAll());
      await during(keyCache.load([{ db: keys.databases[0], key: 'k', slot: SLOT }]));
      assert.ok(isPacked(replica));
      assert.deepEqual([fingerprint(stateOf(replica)), keys.databases[0].keys], [expected, 1]);
    }
  });

/** Returns what the packed record of `k` holds, apart from its place in this node's memory and its use. */
function recordOf({ store: { keys } }: Side): unknown {
  const { packed } = keys;
  const address = packed.findKey(0, 'k');
  assert.notEqual(address, NOT_PACKED);
  const value = packed.bytes(address).latin1Slice(packed.valueStart(address), packed.valueEnd(address));
  const hasContext = (packed.flags(address) & HAS_CONTEXT) !== 0;
  return [value, hasContext, packed.deadline(address), packed.contextHash(address), packed.checksum(address)];
}

for (const lines of [
  ['SET k a', 'SET k b PX 900', 'SET k c'],
  ['SET k a', 'EXPIRE k 500', 'SET k b', 'SET k c'],
  ['INCR k', 'INCRBY k 5', 'EXPIRE k 500', 'DECR k', 'PERSIST k'],
  ['SETBIT k 3 1', 'SETBIT k 900 1', 'SETBIT k 3 0'],
  ['HSET k a 1 b 2', 'HSET k a 3', 'HDEL k b', 'EXPIRE k 500'],
  ['RPUSH k a b c', 'LPOP k', 'DEL k', 'ZADD k 1 a 2 b', 'ZREM k a'],
])
  test(`${lines.join(', ')} leaves the same record at the coordinator, at a replica and after a replay`, async () => {
    const time = new VirtualTime();
    const during = <T>(work: Promise<T>) => time.until(work, 10_000);
    const engine = new MemoryEngine();
    const [coordinator, replica] = [await Side.open(1, time), await Side.open(2, time, false, engine)];
    const { keys, journal } = replica.store;
    for (const line of lines) {
      coordinator.run(line);
      for (const { record } of coordinator.made.splice(0)) {
        const before = keys.contextHashOf(keys.databases[0], Buffer.from('k'), 0, 1, SLOT, false);
        assert.equal(applyRecord(keys, record, 0, record.length, before, false), null);
      }
      if (line !== 'DEL k') assert.deepEqual(recordOf(replica), recordOf(coordinator), line);
    }
    await during(journal.flush());
    const replayed = await during(Side.open(2, time, false, engine));
    await during(replayed.store.keys.catchUpAll());
    assert.deepEqual(recordOf(replayed), recordOf(coordinator));
  });
