// @isolation simulated
/**
 * Tests string edits such as APPEND and SETBIT. All edits must take effect in timestamp order, no matter which node
 * folds (compacts) them, or when.
 */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { EDITS_BEFORE_FOLD } from '../../base/limits.ts';
import { editsOf } from '../../crdt/strings/edit-log.ts';
import { HyperLogLog } from '../../crdt/strings/hyperloglog.ts';
import { viewOf } from '../../crdt/view.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { effort, longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { assertUntil } from '../../sim/enough-cases.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';

function bytesAt({ store: { keys } }: Side, key = 'k'): string | null {
  return keys.peek(keys.databases[0], key, slotOf(key))?.text() ?? null;
}

function exchangeUpTo(sides: readonly Side[], ms: number): void {
  for (const { store } of sides) store.keys.removalRules = { ...store.keys.removalRules, exchangedUpTo: () => ms };
}

function send(from: Side, ...to: Side[]): void {
  for (const m of from.made.splice(0)) for (const side of to) side.apply(m, -1);
}

const offset = fc.oneof(fc.nat(30), fc.integer({ min: 4080, max: 4110 }), fc.nat(13_000));
const piece = fc.oneof(
  fc.tuple(offset, fc.nat(7), fc.nat(1)).map(([at, bit, on]) => `SETBIT k ${8 * at + bit} ${on}`),
  fc.tuple(offset, fc.stringMatching(/^[a-z]{1,20}$/)).map(([at, text]) => `SETRANGE k ${at} ${text}`),
  fc.stringMatching(/^[a-z]{1,9}$/).map((text) => `APPEND k ${text}`),
  fc
    .tuple(offset, fc.constantFrom('WRAP', 'SAT'), fc.integer({ min: -300, max: 300 }))
    .map(([at, overflow, n]) => `BITFIELD k OVERFLOW ${overflow} INCRBY i11 ${8 * at + 3} ${n}`),
);
const elements = fc.array(fc.nat(), { minLength: 1, maxLength: 5 }).map((list) => `PFADD k ${list.join(' ')}`);

/** Returns the bytes of a sparse HyperLogLog that becomes dense after about 200 more elements. */
function nearlyDense(): string {
  const hll = new HyperLogLog();
  for (let i = 0; hll.bytes.length < 2700; i++) {
    const element = Buffer.from(`element ${i}`);
    hll.add(element, 0, element.length);
  }
  return hll.bytes.latin1Slice();
}

/** The subject of a test, its commands, and the value that the key has before them. */
type Subject = [name: string, line: fc.Arbitrary<string>, base?: string];
const SUBJECTS: Subject[] = [
  ['bytes and bits', piece],
  ['a new HyperLogLog', elements],
  ['a HyperLogLog that becomes dense', elements, nearlyDense()],
];

for (const [name, line, base] of SUBJECTS)
  (line === piece ? scaledTest : longTest)(
    `edits of ${name} come to what one node gives in the order of their stamps`,
    async () => {
      const step = fc.record({ who: fc.nat(2), line, next: fc.nat(30) });
      let folded = 0;
      const property = fc.property(fc.array(step, { minLength: 100, maxLength: 250 }), async (steps) => {
        const time = new VirtualTime();
        const one = await Side.open(9, time, true);
        const sides = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
        const spread = (side: Side) => send(side, ...sides.filter((other) => other !== side));
        if (base !== undefined) {
          for (const { store } of [one, sides[0]])
            store.keys.strings.set(store.keys.databases[0], null, 'k', slotOf('k'), base, 0);
          sides[0].collect();
          spread(sides[0]);
        }
        let written = 0;
        for (const { who, line, next } of steps) {
          await time.advance(1);
          const before = sides[who].made.length;
          sides[who].run(line);
          // A command that changes nothing on its own node writes no edit.
          if (sides[who].made.length > before && ++written) one.run(line);
          if (next < 6) spread(sides[next % 3]);
          if (next === 6) {
            sides.forEach(spread);
            exchangeUpTo(sides, time.now());
          }
          const { value, bytes, length } = viewOf(sides[who].state('k'), time.now());
          assert.equal(bytesAt(sides[who]), value ?? bytes?.latin1Slice(0, length) ?? null, 'in place, and built anew');
        }
        sides.forEach(spread);
        folded += written - (editsOf(sides[0].state('k'))?.size ?? 0);
        assert.equal(new Set(sides.map((side) => fingerprint(side.state('k')))).size, 1);
        assert.equal(new Set(sides.map((side) => bytesAt(side))).size, 1);
        if (line === piece) assert.equal(bytesAt(sides[0]), bytesAt(one));
        else assert.equal(sides[0].run('PFCOUNT k'), one.run('PFCOUNT k'));
        if (base !== undefined) assert.ok(bytesAt(one)!.length > 12_000, 'it has become dense');
      });
      await assertUntil(() => folded > 0, property, {
        numRuns: line === piece ? scaled(2, 24, 1000) : effort(13, 500),
      });
      assert.ok(folded > 0);
    },
  );

async function twoWithOldEdits(): Promise<[Side, Side]> {
  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  a.run('SET k base');
  for (let i = 0; i < EDITS_BEFORE_FOLD.value; i++) a.run('APPEND k .');
  send(a, b);
  exchangeUpTo([a, b], time.now());
  await time.advance(5);
  return [a, b];
}

test('a fold does not outlive a DEL or a SET, and the edit that came with it does', async () => {
  for (const [reset, shown] of [
    ['DEL k', 'x'],
    ['SET k new', 'newx'],
  ]) {
    const [a, b] = await twoWithOldEdits();
    a.run('APPEND k x');
    assert.equal(editsOf(a.state('k'))!.size, 1);
    b.run(reset);
    send(a, b);
    send(b, a);
    assert.deepEqual([bytesAt(a), bytesAt(b)], [shown, shown]);
  }
});

test('DSET without a context leaves an edited string as a sibling', async () => {
  const [a] = await twoWithOldEdits();
  a.run('APPEND k x');
  const whole = bytesAt(a);
  const { keys } = a.store;
  keys.siblings.putSibling(keys.databases[0], 'k', slotOf('k'), 'other', 0, null);
  assert.equal(bytesAt(a), 'other');
  assert.deepEqual([...a.state('k').entries()].map(({ data }) => data).sort(), [whole, 'other']);
});

test('a string keeps its value once when it gets a deadline, and stays packed', async () => {
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time)];
  const value = 'v'.repeat(10_000);
  sides[0].run(`SET k ${value}`);
  send(sides[0], sides[1]);
  for (const [i, seconds] of [100, 300, 200].entries()) {
    const [writer, replica] = i % 2 === 0 ? sides : sides.toReversed();
    writer.run(`EXPIRE k ${seconds}`);
    assert.ok(writer.made[0].record.length < 150);
    send(writer, replica);
    for (const side of sides) {
      const { packed } = side.store.keys;
      assert.ok(packed.cost(packed.findKey(0, 'k')) < 1.3 * value.length);
      assert.deepEqual([side.run('TTL k'), side.run('GET k')], [seconds, value]);
    }
  }
  assert.equal(fingerprint(sides[0].state('k')), fingerprint(sides[1].state('k')));
  assert.equal(sides[0].state('k').get('s')?.data, value);
});

test('an edited string is the same after a replay of the journal, and when it is read from its rows', async () => {
  const time = new VirtualTime();
  const during = <T>(work: Promise<T>) => time.until(work, 60_000);
  const engine = new MemoryEngine();
  let side = await Side.open(1, time, false, engine);
  const edit = (i: number) => side.reply(i % 3 === 0 ? `APPEND k ${i}` : `SETBIT k ${(i * 7919) % 400_000} 1`);
  for (let i = 0; i < 1000; i++) edit(i);
  exchangeUpTo([side], time.now());
  await time.advance(5);
  for (let i = 1000; i < 3000; i++) edit(i);
  const expected = [bytesAt(side), fingerprint(side.state('k'))];
  assert.ok(editsOf(side.state('k'))!.size > 1000 && editsOf(side.state('k'))!.size <= 2000, 'some are folded');
  for (const folds of [false, true]) {
    await during(folds ? side.store.checkpointer.drain() : side.store.journal.flush());
    side = await during(Side.open(1, time, false, engine));
    const { keys, keyCache } = side.store;
    await during(keyCache.load([{ db: keys.databases[0], key: 'k', slot: slotOf('k') }]));
    assert.deepEqual([bytesAt(side), fingerprint(side.state('k'))], expected);
  }
});
