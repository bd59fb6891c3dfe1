// @isolation simulated
/**
 * Tests the fast path that changes packed counters as bytes. Each writer has a twin with the same actor and clock,
 * which takes the general path. Both must give the same replies, write the same records and hold the same states.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import { Entry } from '../../crdt/core/entry.ts';
import { REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { basisOf, counterValue, runField } from '../../crdt/state/counter.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import { assertUntil } from '../../sim/enough-cases.ts';
import { Side } from '../../sim/sides.ts';
import { oneOf, peek, playTwins, SLOT, stateOf, stepsOf } from '../../sim/twin-stores.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { readRecord } from '../journal/records.ts';
import { PackedEntries, packEntries } from '../memory/packed-entries.ts';
import { PackedKeys } from '../memory/packed-keys.ts';
import { HAS_ENTRIES } from '../memory/packed-records.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { COUNTER } from '../memory/stored-key.ts';
import { applyRecord, SAID_BY_RECORD } from '../write/replica-check.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';

const RUNS = runs(45, 1000);

function hasEntries({ store: { keys } }: Side): boolean {
  const address = keys.packed.findKey(0, 'k');
  return address !== NOT_PACKED && (keys.packed.flags(address) & HAS_ENTRIES) !== 0;
}

const STEPS = stepsOf(
  oneOf(24, 'INCR k', 'INCR k', 'DECR k', 'INCRBY k 1000', 'DECRBY k 0', 'GET k'),
  oneOf(8, 'PEXPIRE k 900', 'EXPIRE k 500', 'EXPIRE k 500 NX', 'PERSIST k', 'PTTL k'),
  oneOf(5, 'SET k 0', 'SET k 7 PX 900', 'SET k 0 EX 500 NX', 'SETNX k 3', 'DEL k'),
  oneOf(1, 'INCRBYFLOAT k 0.5', 'INCRBYFLOAT k 1', 'INCRBY k 9007199254740000', 'DECRBY k 9007199254740000'),
  oneOf(1, 'SET k text', `SET k ${'v'.repeat(200)}`, 'APPEND k 1', 'SADD k a', 'PFADD k a'),
  oneOf(5, 'undo', 'erase', 'drop', 'decide', 'decide'),
  oneOf(5, 'wait', 'pack', 'pack', 'pack', 'restart', 'join', 'reap'),
  oneOf(1, 'flush', 'wait', 'far ahead'),
);

const step = (who: number, line: string, isUndecided = false) => ({ who, line, isUndecided, arrival: 'site' as const });
const FAILED_ONCE: [ReturnType<typeof step>[], number][] = [
  // An increment removes an expiry time that has lost to a concurrent PERSIST.
  [[step(1, 'INCR k'), step(0, 'EXPIRE k 9'), step(1, 'EXPIRE k 9'), step(1, 'PERSIST k'), step(0, 'INCR k')], 0],
  // Dropping a write also drops the dot of a later expiry time, which another node then replaces.
  [[step(0, 'INCR k'), step(2, 'EXPIRE k 9', true), step(2, 'EXPIRE k 9'), step(2, 'drop'), step(0, 'EXPIRE k 9')], 1],
];

/** Keeps a twin on the general path. No plain value is repacked, because a single node increments it differently. */
function prepare(keys: WritableKeyspace, usesBytes: boolean): void {
  const { residents, counters } = keys;
  const repack = residents.repack.bind(residents);
  residents.repack = (shard, o) => {
    if (o.state === null && o.olderContext === null) return NOT_PACKED;
    const needsEntries = o.state === null ? (o.flags & COUNTER) !== 0 : o.type === STRING;
    return usesBytes || !needsEntries ? repack(shard, o) : NOT_PACKED;
  };
  if (usesBytes) return;
  counters.canIncrement = counters.setDeadline = counters.apply = counters.applyStep = () => false;
  keys.packedStringEdits.write = keys.packedStringEdits.apply = () => false;
}

scaledTest('a counter that three actors change as bytes is what they make of an object', async () => {
  let [madeInPlace, takenInPlace] = [0, 0];
  const property = fc.property(STEPS, fc.nat(4), async (steps, kind) => {
    const { made, taken } = await playTwins(steps, { prepare, isInPlace: hasEntries, hasSoleMember: kind === 0 });
    madeInPlace += made;
    takenInPlace += taken;
  });
  const isEnough = () => Math.min(madeInPlace, takenInPlace) > RUNS;
  await assertUntil(isEnough, property, { numRuns: RUNS + FAILED_ONCE.length, examples: FAILED_ONCE });
  assert.ok(isEnough(), `${madeInPlace} made and ${takenInPlace} taken in place`);
});

scaledTest('packed entries show the result of the latest step just when a state does', async () => {
  const actors = ['\xffaaaaaaa', 'bbbbbbbb', 'bbbbbbba'].map(actorNumber);
  // Timestamps have sixteen digits from 2027 on, and they are sorted as text, so try both lengths.
  const dot = fc.tuple(fc.constantFrom(...actors), fc.constantFrom(36, 1e15 - 1, 1e15, 2 ** 53 - 2));
  const entry = fc.tuple(fc.constantFrom('s', 'i', 'r'), dot, dot, fc.integer());
  const property = fc.property(fc.array(entry, { maxLength: 12 }), fc.boolean(), (made, isOnBasis) => {
    const s = new KeyState();
    for (const [kind, run, [actor, hlc], n] of made) {
      const field = kind === REGISTER ? kind : kind + runField(...run).slice(1);
      if (s.find(field, actor, hlc) === null) s.insert(new Entry(field, actor, hlc, kind === 'i' ? '' : `${n}`, n));
    }
    const field = runField(actors[0], 36);
    s.insert(new Entry(field, actors[0], 2 ** 53 - 1, '', 5, `${isOnBasis ? basisOf(s, field) : 'other'}:-77`));
    const w = new ByteWriter();
    packEntries(w, [...s.nonItemEntries()]);
    const entries = new PackedEntries();
    entries.read(w.buf, 0);
    const base = entries.latest(REGISTER.charCodeAt(0));
    assert.equal(String(entries.counterValue()), counterValue(s, base < 0 ? null : entries.entry(base).data));
    if (isOnBasis) assert.equal(entries.counterValue(), -77);
  });
  await fc.assert(property, { numRuns: 5 * RUNS });
});

/** Runs a command on each store concurrently: no store has received the others' writes when it runs the command. */
function together(sides: Side[], line: string): void {
  for (const side of sides) side.run(line);
  const made = sides.map((side) => side.made.splice(0));
  sides.forEach((side, n) => {
    for (const event of made[1 - n]) side.apply(event, peek(side)?.contextHash() ?? 0);
  });
}

test('a rate limiter that two sites write together is packed in each window, and expires', async () => {
  const time = new VirtualTime();
  const sides = await Promise.all([1, 2].map((seed) => Side.open(seed, time)));
  for (let window = 0; window < 7; window++) {
    together(sides, 'INCR k');
    for (const line of ['INCR k', 'PEXPIRE k 300', 'SET k 0 PX 300 NX', 'SETNX k 0', 'DECRBY k 5', 'PEXPIRE k 300']) {
      together(sides, line);
      assert.ok(sides.every(hasEntries), `${line} in window ${window}`);
    }
    for (const side of sides) assert.deepEqual([side.run('GET k'), side.run('PTTL k')], ['-6', 300]);
    await time.advance(1500);
    for (const { store } of sides) assert.equal(store.keys.stats.expired, window + 1);
    for (const [n, side] of sides.entries()) side.join('k', stateOf(sides[1 - n]));
  }
});

test('a counter of two actors is packed after the replay, after a checkpoint, and after its record has moved', async () => {
  const time = new VirtualTime();
  const during = <T>(work: Promise<T>) => time.until(work, 10_000);
  const engine = new MemoryEngine();
  const far = await Side.open(2, time);
  let side = await Side.open(1, time, false, engine);
  for (const line of ['INCR k', 'INCR k', 'EXPIRE k 500', 'INCRBY k 7']) {
    side.reply(line);
    far.run(line);
    const { record } = far.made.pop()!;
    applyRecord(side.store.keys, record, 0, record.length, stateOf(side).context.hash(), false);
  }
  const expected = fingerprint(stateOf(side));
  for (const folds of [false, true]) {
    await during(folds ? side.store.checkpointer.drain() : side.store.journal.flush());
    side = await during(Side.open(1, time, false, engine));
    const { keys, keyCache } = side.store;
    await during(keys.catchUpAll());
    await during(keyCache.load([{ db: keys.databases[0], key: 'k', slot: SLOT }]));
    assert.ok(hasEntries(side));
    assert.deepEqual([side.reply('GET k'), fingerprint(stateOf(side))], ['18', expected]);
  }

  const packed = new PackedKeys(() => assert.fail('no record is listed'));
  const original = peek(side)!;
  const copies = Array.from({ length: 30_000 }, (_, db) => packed.pack(Object.assign(Object.create(original), { db })));
  const kept = [...copies.keys()].filter((db) => db % 500 === 0);
  for (const [db, address] of copies.entries()) {
    if (db % 500 === 0) packed.add(address);
    else packed.retire(address);
  }
  while (packed.compact());
  assert.ok(kept.some((db) => packed.findKey(db, 'k') !== copies[db]));
  for (const db of kept) assert.equal(fingerprint(packed.toObject(packed.findKey(db, 'k')).toState()), expected);
});

test("a counter that can't be packed has compact records and a simple form all the same", async () => {
  const key = 'k'.repeat(2000);
  for (const isSole of [true, false]) {
    const time = new VirtualTime();
    const [side, replica] = [await Side.open(1, time, isSole), await Side.open(2, time)];
    // A single node discards the context of a deleted key.
    if (isSole) for (const line of [`INCR ${key}`, `DEL ${key}`]) side.run(line);
    side.made.length = 0;
    for (let n = 1; n <= 3; n++) assert.equal(side.run(`INCRBY ${key} 5`), 5 * n);
    for (const made of side.made) {
      assert.equal(readRecord(new ByteReader(made.record))?.kind, 'step');
      assert.ok(replica.apply(made, SAID_BY_RECORD));
    }
    for (const { keys } of [side.store, replica.store]) {
      const o = keys.objectOf(keys.databases[0], key, slotOf(key))!;
      assert.deepEqual([o.value, o.hasOneInterval], [15, true]);
    }
  }
});
