// @isolation simulated
/**
 * Tests the rollback of this node's writes. The key must end up as if the rolled-back writes had never happened,
 * whatever was written before, between and after them.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { Leaf } from '../../crdt/btree/leaf.ts';
import { deadlineField } from '../../crdt/collections/field-expiry.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { EventCursor } from '../../crdt/core/event.ts';
import { HASH, LIST, NONE, STRING } from '../../crdt/core/kinds.ts';
import { runField } from '../../crdt/state/counter.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { liveSiblings } from '../../crdt/strings/register.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { Outbox } from '../journal/outbox.ts';
import { readRecord, recordFlush } from '../journal/records.ts';
import type { UndoRecord } from '../memory/undo-log.ts';
import { CollectionChange } from './collection-change.ts';
import { deadlineOf } from './collections.ts';
import { erase } from './erase.ts';
import { applyRecord } from './replica-check.ts';

const SLOT = slotOf('k');
const OTHER = actorNumber('another1');

async function setUp(sole = false, engine = new MemoryEngine(), seed = 7) {
  const time = new VirtualTime();
  const store = await startStore({
    engine,
    clock: time,
    timers: time,
    random: new SeededRandom(seed),
    log: new QuietLog(),
    databases: 1,
    partitions: 1,
    maxSiblings: 1000,
    sync: 'everysec',
    sole,
  });
  const { keys, hlc } = store;
  keys.isSoleMember = sole;
  const [db] = keys.databases;
  const find = () => keys.findStringForWrite(db, 'k', SLOT);
  const object = () => keys.objectOf(db, 'k', SLOT);
  const write = {
    set: (value: string, deadline = 0) => keys.strings.set(db, object(), 'k', SLOT, value, deadline),
    incr: (by: number) => {
      const o = find();
      const now = o === null ? 0 : Number(o.text());
      keys.strings.increment(db, o ?? object(), 'k', SLOT, now, now + by);
    },
    incrFloat: (by: string) => {
      const o = find();
      keys.strings.incrementBy(db, o ?? object(), 'k', SLOT, by, String(Number(o?.text() ?? 0) + Number(by)), true);
    },
    del: () => {
      const o = object();
      if (o !== null) keys.writer.remove(db, o);
    },
    append: (text: string) => keys.strings.patch(db, 'k', SLOT, find()?.size() ?? 0, text),
    expire: (deadline: number) => {
      const o = keys.peekForWrite(db, 'k', SLOT);
      if (o !== null) keys.wholeKeys.setDeadline(db, o, deadline);
    },
    sibling: (value: string) => keys.siblings.putSibling(db, 'k', SLOT, value, 0, null),
  };
  /** Runs `work` while the undo log is recording, and returns the latest undo record. */
  const noted = (work: () => void): UndoRecord | null => {
    keys.undoLog.begin();
    work();
    return keys.undoLog.endCommand();
  };
  const undo = (changes: UndoRecord | null) => {
    let there = false;
    for (let c = changes; c !== null; c = c.next) if (keys.undo.undoChange(c)) there = true;
    return there;
  };
  const text = () => find()?.text() ?? null;
  const shown = () => {
    const o = find();
    if (o === null) return null;
    const siblings = liveSiblings(o.toState(), keys.scope.now).map((e) => e.data);
    // A restored sibling gets the latest timestamp, so the visible sibling may change. Compare only the values.
    if (siblings.length > 1) return { siblings: siblings.sort() };
    return { text: o.text(), deadline: o.deadline, siblings };
  };
  return { store, time, engine, keys, hlc, db, write, noted, undo, text, shown, object };
}

type Write =
  | { op: 'set'; value: string; deadline: number }
  | { op: 'incr'; by: number }
  | { op: 'del' }
  | { op: 'append'; text: string }
  | { op: 'expire'; deadline: number }
  | { op: 'sibling'; value: string };

/** A write in a test history. `undoneIn` is the number of writes after which it is undone, or null for never. */
type Step = { write: Write; undoneIn: number | null; isNoted: boolean };

const FAR = 4e12;
const value = fc.integer({ min: 0, max: 99 }).map(String);
const deadline = fc.constantFrom(0, FAR, FAR + 1000);
const step: fc.Arbitrary<Step> = fc.record({
  write: fc.oneof(
    { weight: 3, arbitrary: fc.record({ op: fc.constant('set' as const), value, deadline }) },
    { weight: 5, arbitrary: fc.record({ op: fc.constant('incr' as const), by: fc.integer({ min: -2, max: 5 }) }) },
    { weight: 2, arbitrary: fc.record({ op: fc.constant('del' as const) }) },
    { weight: 1, arbitrary: fc.record({ op: fc.constant('append' as const), text: value }) },
    { weight: 2, arbitrary: fc.record({ op: fc.constant('expire' as const), deadline }) },
    { weight: 1, arbitrary: fc.record({ op: fc.constant('sibling' as const), value }) },
  ),
  undoneIn: fc.option(fc.integer({ min: 1, max: 8 }), { freq: 2 }),
  isNoted: fc.boolean(),
});

const OVERWRITES = new Set(['set', 'del']);
/** The kinds of write whose result depends on the previous value. They must be undone if that value is undone. */
const BUILDS = new Set(['append', 'expire']);

/**
 * Returns `steps` with further writes marked for undoing: those that build on a write that will be undone. If the
 * history creates siblings, such dependent writes are left out, because they would build on whichever is the latest.
 */
function closed(steps: readonly Step[]): Step[] {
  const hasSiblings = steps.some((s) => s.write.op === 'sibling');
  const out = steps.filter((s) => !hasSiblings || !BUILDS.has(s.write.op)).map((s) => ({ ...s }));
  for (let i = 0; i < out.length; i++) {
    const { undoneIn } = out[i];
    if (undoneIn === null) continue;
    for (let k = i + 1; k < out.length && k < i + undoneIn; k++) {
      if (OVERWRITES.has(out[k].write.op) && out[k].undoneIn === null) break;
      if (BUILDS.has(out[k].write.op)) out[k].undoneIn ??= undoneIn;
      // Without the bytes before it, an append is no number. A server undoes both at once, so no increment meets that.
      if (out[k].write.op === 'append' && ['set', 'append'].includes(out[i].write.op))
        out[k].undoneIn = Math.min(out[k].undoneIn!, i + undoneIn - k);
    }
  }
  return out;
}

/** A regression case: a restored expiry time got a new dot twice, and its undo record knew neither dot. */
const RENAMED_TWICE: Step[] = [
  { write: { op: 'set', value: '0', deadline: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'incr', by: 0 }, undoneIn: 2, isNoted: false },
  { write: { op: 'append', text: '0' }, undoneIn: null, isNoted: false },
  { write: { op: 'expire', deadline: 0 }, undoneIn: 4, isNoted: false },
  { write: { op: 'expire', deadline: FAR }, undoneIn: null, isNoted: false },
  { write: { op: 'del' }, undoneIn: 1, isNoted: false },
];

/**
 * A regression case: the last deletion must cover what undoing the first may restore, so the counter has to keep the
 * old context.
 */
const DELETED_TWICE: Step[] = [
  { write: { op: 'incr', by: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'del' }, undoneIn: 4, isNoted: false },
  { write: { op: 'incr', by: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'sibling', value: '0' }, undoneIn: null, isNoted: false },
  { write: { op: 'del' }, undoneIn: null, isNoted: false },
];

/** A regression case: the expiry time that a deletion had left came back when a later `PERSIST` was undone. */
const LEFT_BY_DELETION: Step[] = [
  { write: { op: 'set', value: '0', deadline: FAR }, undoneIn: null, isNoted: false },
  { write: { op: 'del' }, undoneIn: null, isNoted: false },
  { write: { op: 'set', value: '0', deadline: 0 }, undoneIn: 2, isNoted: false },
  { write: { op: 'expire', deadline: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'incr', by: 0 }, undoneIn: null, isNoted: false },
];

/** A regression case: that expiry time came back when the key's creation was undone while a deletion hid the key. */
const HIDDEN_BY_DELETION: Step[] = [
  { write: { op: 'incr', by: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'expire', deadline: FAR }, undoneIn: null, isNoted: false },
  { write: { op: 'del' }, undoneIn: null, isNoted: false },
  { write: { op: 'incr', by: 0 }, undoneIn: 6, isNoted: false },
  { write: { op: 'incr', by: 0 }, undoneIn: null, isNoted: false },
  { write: { op: 'append', text: '0' }, undoneIn: null, isNoted: false },
  { write: { op: 'set', value: '0', deadline: 0 }, undoneIn: 1, isNoted: false },
  { write: { op: 'set', value: '0', deadline: 0 }, undoneIn: 1, isNoted: false },
  { write: { op: 'del' }, undoneIn: 1, isNoted: false },
  { write: { op: 'set', value: '0', deadline: 0 }, undoneIn: 1, isNoted: false },
];

scaledTest('what is undone, in whatever order, might as well never have been', async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 12 }), fc.boolean(), async (script, sole) => {
      const steps = closed(script);
      const real = await setUp(sole);
      const oracle = await setUp(sole);
      const run = ({ write }: Awaited<ReturnType<typeof setUp>>, w: Write) => {
        if (w.op === 'set') write.set(w.value, w.deadline);
        else if (w.op === 'incr') write.incr(w.by);
        else if (w.op === 'del') write.del();
        else if (w.op === 'append') write.append(w.text);
        else if (w.op === 'expire') write.expire(w.deadline);
        else write.sibling(w.value);
      };
      const pending: { at: number; changes: UndoRecord | null }[] = [];
      for (let i = 0; i < steps.length + 9; i++) {
        for (const p of pending) if (p.at === i) real.undo(p.changes);
        if (i >= steps.length) continue;
        const { write, undoneIn, isNoted } = steps[i];
        if (undoneIn !== null) pending.push({ at: i + undoneIn, changes: real.noted(() => run(real, write)) });
        else {
          if (isNoted) real.keys.undoLog.forget(real.noted(() => run(real, write)));
          else run(real, write);
          run(oracle, write);
        }
      }
      assert.deepEqual(real.shown(), oracle.shown());
    }),
    {
      numRuns: scaled(25, 1275, 3000),
      examples: [
        [RENAMED_TWICE, false],
        [DELETED_TWICE, true],
        [HIDDEN_BY_DELETION, false],
        [LEFT_BY_DELETION, false],
        [LEFT_BY_DELETION.with(2, { write: { op: 'sibling', value: '0' }, undoneIn: 2, isNoted: false }), false],
      ],
    },
  );
});

type OnHash =
  | { op: 'put' | 'increment' | 'remove' | 'date' | 'undate'; field: string }
  | { op: 'del' | 'set' }
  | { op: 'expire'; deadline: number };

const onHash: fc.Arbitrary<OnHash> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      op: fc.constantFrom('put' as const, 'increment' as const, 'remove' as const, 'date' as const, 'undate' as const),
      field: fc.constantFrom('a', 'b', 'c'),
    }),
  },
  { weight: 1, arbitrary: fc.record({ op: fc.constantFrom('del' as const, 'set' as const) }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('expire' as const), deadline }) },
);

const onField = (...ops: ('put' | 'increment' | 'date')[]): OnHash[] => ops.map((op) => ({ op, field: 'a' }));

scaledTest('all that has been done to a collection since some moment is undone, the latest first', async () => {
  const writes = fc.array(onHash, { maxLength: 8 });
  await fc.assert(
    fc.property(writes, writes, fc.constantFrom('one by one', 'doomed', 'whole'), async (before, since, how) => {
      const { keys, db, write, noted, undo, object } = await setUp();
      let n = 0;
      const run = (w: OnHash) => {
        n++;
        const o = keys.peekForWrite(db, 'k', SLOT);
        if (w.op === 'del') write.del();
        else if (w.op === 'set') write.set(String(n));
        else if (w.op === 'expire') write.expire(w.deadline);
        else if ('field' in w && (o === null || o.type === HASH)) {
          const change = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
          const field = hashField(w.field);
          const shown = change.get(field)?.data ?? '0';
          if (w.op === 'put') change.put(field, String(n));
          else if (w.op === 'remove') change.remove(field);
          else if (w.op === 'date' || w.op === 'undate') {
            if (change.get(field) !== null) change.setFieldDeadline(field, w.op === 'date' ? 1e13 + n : 0);
          } else change.increment(field, '2', String(Number(shown) + 2));
          change.done();
        }
      };
      const shown = () => {
        const o = object();
        if (o === null || o.type === NONE) return null;
        const items = o.state?.itemsOf(HASH) ?? null;
        const fields = ['a', 'b', 'c'].map((f) => [
          items?.get(hashField(f))?.data,
          o.state?.deadlines?.get(deadlineField(hashField(f)))?.num,
        ]);
        return [o.type, deadlineOf(o), o.type === HASH ? fields : o.text()];
      };
      for (const w of before) run(w);
      const expected = shown();
      if (how === 'whole') {
        // Run the writes as one command that fails halfway.
        keys.undoLog.begin();
        for (const w of since) run(w);
        keys.undo.undoFailedCommand();
        assert.deepEqual(shown(), expected);
        return;
      }
      const changes = since.map((w) => noted(() => run(w))).reverse();
      if (how === 'doomed') for (const c of changes) keys.undoLog.markForUndo(c);
      for (const c of changes) undo(c);
      assert.deepEqual(shown(), expected);
    }),
    {
      numRuns: scaled(15, 419, 1000),
      examples: [
        [onField('put'), onField('date', 'increment'), 'one by one'],
        [onField('put'), onField('date', 'increment', 'increment'), 'one by one'],
        [onField('put', 'increment'), [...onField('increment'), { op: 'del' }], 'whole'],
        [onField('put', 'increment'), [...onField('increment'), { op: 'del' }], 'doomed'],
      ],
    },
  );
});

test('many items that went at once come back where nobody has written since', async () => {
  const { keys, db, noted, undo, object } = await setUp();
  const fields = Array.from({ length: 1000 }, (_, i) => hashField(String(i)));
  const filled = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
  for (const field of fields) filled.put(field, 'before');
  filled.done();
  const items = () => object()!.state!.itemsOf(HASH)!;
  const changes = noted(() => {
    const change = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
    change.removeAll(fields.slice(0, 600).map((field) => items().get(field)!));
    change.done();
  });
  assert.equal(items().size, 400);
  const later = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
  later.put(fields[5], 'after');
  later.done();
  undo(changes);
  assert.equal(items().size, 1000);
  assert.equal(items().get(fields[5])!.data, 'after');
  assert.equal(items().get(fields[599])!.data, 'before');
});

/** Counts calls to these classes' methods during `work`. Unlike a duration, the count is the same on any machine. */
function countCalls(classes: readonly { prototype: object }[], work: () => void): number {
  let calls = 0;
  const originals = classes.map(({ prototype }) => [prototype, Object.getOwnPropertyDescriptors(prototype)] as const);
  for (const [prototype, members] of originals)
    for (const [name, { value: method }] of Object.entries(members)) {
      if (name === 'constructor' || typeof method !== 'function') continue;
      Object.defineProperty(prototype, name, {
        value(this: unknown, ...args: unknown[]) {
          calls++;
          return method.apply(this, args);
        },
      });
    }
  try {
    work();
  } finally {
    for (const [prototype, members] of originals) Object.defineProperties(prototype, members);
  }
  return calls;
}

/** Throws as soon as the links between these undo records have been followed more than `most` times. */
function limitWalks(latest: UndoRecord | null, most: number): void {
  let steps = 0;
  for (let record = latest; record !== null; record = record.next)
    for (const link of ['earlier', 'later'] as const) {
      let target = record[link];
      Object.defineProperty(record, link, {
        get() {
          if (++steps > most) assert.fail('the work grows with the square of the number of writes');
          return target;
        },
        set(value: UndoRecord | null) {
          target = value;
        },
      });
    }
}

longTest('a script that has done a hundred thousand things to a key is undone at once', async () => {
  const { keys, db, object } = await setUp(true);
  const put = (field: string, value: string) => {
    const change = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
    change.put(hashField(field), value);
    change.done();
  };
  for (let i = 0; i < 50_000; i++) put(String(i), 'before');
  keys.undoLog.begin();
  for (let i = 0; i < 100_000; i++) put(String(i), 'after');
  limitWalks(keys.undoLog.latest, 20 * 100_000);
  keys.undo.undoFailedCommand();
  const items = object()!.state!.itemsOf(HASH)!;
  assert.equal(items.size, 50_000);
  assert.equal(items.get(hashField('49999'))!.data, 'before');
});

test('a part that fails is undone alone, and the whole command can still be undone', async () => {
  const { keys, db, object } = await setUp(true);
  const put = (value: string) => {
    const change = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
    change.put(hashField('f'), value);
    change.done();
  };
  const shown = () => object()!.state!.itemsOf(HASH)!.get(hashField('f'))!.data;
  put('before');
  keys.undoLog.begin();
  put('first');
  keys.undo.allOrNothing(() => put('second'));
  const failing = () => {
    put('third');
    throw new Error('on purpose');
  };
  assert.throws(() => keys.undo.allOrNothing(failing), /on purpose/);
  assert.equal(shown(), 'second');
  keys.undo.undoFailedCommand();
  assert.equal(shown(), 'before');
});

scaledTest(
  'increments of a field are undone one by one, in any order, and leave nothing of a field that they made',
  async () => {
    const op = fc.record({ by: fc.integer({ min: -9, max: 9 }), order: fc.nat(99), isUndone: fc.boolean() });
    await fc.assert(
      fc.property(fc.array(op, { minLength: 1, maxLength: 8 }), fc.boolean(), async (ops, isNew) => {
        const { keys, db, noted, undo } = await setUp();
        const field = hashField('f');
        const change = (work: (c: CollectionChange) => void) => {
          const c = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
          work(c);
          c.done();
        };
        change((c) => c.put(hashField('other'), 'x'));
        if (!isNew) change((c) => c.put(field, '100'));
        const value = () => new CollectionChange(keys, db, Argv.from(['k']), 0, HASH).get(field)?.data ?? null;
        const made = ops.map(({ by, order, isUndone }) => {
          const result = String(Number(value() ?? 0) + by);
          return { by, order, isUndone, changes: noted(() => change((c) => c.increment(field, String(by), result))) };
        });
        const gone = made.filter((m) => m.isUndone).sort((a, b) => a.order - b.order);
        for (const m of gone) undo(m.changes);
        const left = made.filter((m) => !m.isUndone);
        const sum = left.reduce((n, m) => n + m.by, isNew ? 0 : 100);
        if (left.length > 0 || !isNew) assert.equal(value(), String(sum));
        else assert.ok(value() === null || value() === '0');
        // A failed command is undone in reverse order, which must restore the previous value exactly.
        const isBackwards = gone.every((m, i) => i === 0 || made.indexOf(m) < made.indexOf(gone[i - 1]));
        if (isNew && left.length === 0 && isBackwards) assert.equal(value(), null);
      }),
      { numRuns: scaled(15, 419, 1000) },
    );
  },
);

test('a deadline comes back with the counter that it was made for', async () => {
  const { write, noted, undo, shown } = await setUp();
  write.set('7');
  write.incr(1);
  write.expire(FAR);
  const before = shown();
  undo(noted(write.del));
  assert.deepEqual(shown(), before);
  assert.equal(before?.deadline, FAR);
});

test('increments are undone one by one, whichever run of this node they are in', async () => {
  const { keys, hlc, write, noted, undo, text } = await setUp();
  const incr = () => noted(() => write.incr(1));
  const first = incr();
  const second = incr();
  // Simulate an interruption, after which this node's next increment starts a new run (a separate sum).
  keys.chainStart = hlc.current();
  const third = incr();
  incr();
  assert.equal(text(), '4');
  assert.equal(undo(third), true);
  assert.equal(text(), '3');
  assert.equal(undo(first), true, 'its run is not the one that goes on');
  assert.equal(undo(second), true);
  assert.equal(text(), '1');
});

test('increments of floats are undone too', async () => {
  const { write, noted, undo, text } = await setUp();
  write.set('10.5');
  write.incrFloat('0.25');
  const changes = noted(() => write.incrFloat('-3'));
  write.incrFloat('1');
  undo(changes);
  assert.equal(text(), '11.75');
});

test('a part of a long string comes back, and costs no more than that part', async () => {
  const { keys, db, noted, undo, text } = await setUp();
  const long = 'abcdefgh'.repeat(10_000);
  keys.strings.patch(db, 'k', SLOT, 0, long);
  const changes = noted(() => keys.strings.patch(db, 'k', SLOT, 50_000, 'X'));
  assert.equal(changes!.displaced.length, 0);
  const grown = noted(() => keys.strings.patch(db, 'k', SLOT, 90_000, 'X'));
  assert.equal(text()!.length, 90_001);
  undo(changes);
  undo(grown);
  assert.equal(text(), long);
});

test('what an overwrite has seen is gone, and so is a version that was replaced', async () => {
  const { write, noted, undo, text } = await setUp();
  const increment = noted(() => write.incr(1));
  const v = noted(() => write.set('v'));
  assert.equal(undo(increment), false);
  assert.equal(text(), 'v');
  const w = noted(() => write.set('w'));
  assert.equal(undo(v), false, 'v is replaced');
  assert.equal(text(), 'w');
  assert.equal(undo(w), true);
  assert.equal(text(), null, 'w was all that there was');
});

test('what another node has removed as well is not restored', async () => {
  for (const hasRun of [true, false]) {
    const { keys, db, write, noted, undo, text, object } = await setUp();
    write.set('v');
    const theirs = new KeyState(object()!.context());
    const run = noted(() => write.set('run'));
    // If the other replica has accepted the write, then the write itself is why the old version is missing there.
    if (hasRun) theirs.context.join(object()!.context());
    theirs.context.join(Context.of(OTHER, 1, 2));
    keys.remoteEvents.joinState(db, 'k', SLOT, theirs, true);
    undo(run);
    assert.equal(text(), hasRun ? 'v' : null);
  }
});

test('what was there before comes back though the write in its place had expired and was removed', async () => {
  for (const sole of [true, false]) {
    const { write, keys, db, noted, undo, text } = await setUp(sole);
    write.set('old');
    const changes = noted(() => {
      write.set('new', 1);
      assert.equal(keys.peekForWrite(db, 'k', SLOT), null);
    });
    undo(changes);
    assert.equal(text(), 'old');
  }
});

scaledTest(
  'erased writes leave the entries that were there, without those that others have removed, also after a restart',
  async () => {
    const writes = fc.array(step, { maxLength: 6 }).map((steps) => steps.map((s) => s.write));
    await fc.assert(
      fc.property(writes, writes, fc.boolean(), async (before, since, isDeleted) => {
        const { store, time, engine, keys, db, write, noted, object } = await setUp();
        const run = (w: Write) => {
          if (w.op === 'set') write.set(w.value, w.deadline);
          else if (w.op === 'incr') write.incr(w.by);
          else if (w.op === 'del') write.del();
          else if (w.op === 'append') write.append(w.text);
          else if (w.op === 'expire') write.expire(w.deadline);
          else write.sibling(w.value);
        };
        for (const w of before) run(w);
        const expected = object()?.copyState() ?? new KeyState();
        const changes: UndoRecord[] = [];
        const latest = noted(() => [...since, { op: 'incr', by: 1 } as const].forEach(run));
        for (let c = latest; c !== null; c = c.next) changes.push(c);
        if (isDeleted) {
          const to = keys.clock.next();
          const covers = expected.context.clone();
          const event = { actor: OTHER, from: to - 1, to, covers, coversGone: [], removes: [], adds: [] };
          keys.remoteEvents.replay(db, 'k', event);
          expected.apply(event);
        }
        expected.context = object()!.context().clone();
        assert.ok(erase(keys, changes));
        assert.equal(fingerprint(object()!.toState()), fingerprint(expected));
        await time.until(store.journal.flush(), 1000);
        const next = await setUp(false, copyAfterCrash(engine, new MemoryEngine()));
        await next.time.until(next.store.keyCache.load([{ db: next.db, key: 'k', slot: SLOT }]), 1000);
        assert.equal(fingerprint(next.object()!.toState()), fingerprint(expected));
      }),
      { numRuns: scaled(10, 250, 600) },
    );
  },
);

test('a key whose write was erased is still there after two starts without a checkpoint', async () => {
  let node = await setUp();
  node.write.set('kept');
  assert.ok(erase(node.keys, [node.noted(() => node.write.set('erased'))!]));
  for (let start = 0; start < 2; start++) {
    await node.time.until(node.store.journal.flush(), 1000);
    node = await nodeOn(copyAfterCrash(node.engine, new Disk()));
    assert.equal(node.text(), 'kept');
  }
});

/**
 * A storage engine that can keep checkpointed batches, as after an interrupted checkpoint, and can lose data that was
 * not fsynced.
 */
class Disk extends MemoryEngine {
  keepsBatches = false;
  appended = 0;
  synced = 0;
  /** The number of the last journal batch that a restart will find. */
  lastKept = Number.POSITIVE_INFINITY;

  override append(seq: number, bytes: Buffer, length: number) {
    this.appended = seq;
    return super.append(seq, bytes, length);
  }

  override async syncJournal() {
    this.synced = this.appended;
  }

  override async dropJournal(upTo: number) {
    if (!this.keepsBatches) await super.dropJournal(upTo);
  }

  override readJournal(each: Parameters<MemoryEngine['readJournal']>[0]) {
    return super.readJournal(async (row) => (row.seq <= this.lastKept ? each(row) : undefined));
  }
}

type Node = Awaited<ReturnType<typeof setUp>>;

async function nodeOn(disk: Disk, seed = 7): Promise<Node> {
  const node = await setUp(false, disk, seed);
  node.keys.outbox = new Outbox();
  await node.time.until(node.store.keyCache.load([{ db: node.db, key: 'k', slot: SLOT }]), 1000);
  return node;
}

const stateOf = (node: Node) => node.object()?.copyState() ?? new KeyState();

/** Writes to a list, a hash or a part of a string. The number `n` selects the operation. */
function writeTo({ keys, db }: Node, type: number, n: number, value = String(n)): void {
  if (type === STRING) {
    keys.strings.patch(db, 'k', SLOT, 500 * n, value);
    return;
  }
  const change = new CollectionChange(keys, db, Argv.from(['k', value]), 0, type);
  const field = hashField(String(n >> 2));
  if (type === LIST) {
    if (n & 2 && change.size > 0) change.pop(n % 2 === 0);
    else change.push(1, n % 2 === 0);
  } else if (n % 4 === 0) change.put(field, value);
  else if (n % 4 === 1) change.remove(field);
  else if (n % 4 === 2) change.increment(field, '2', String((Number(change.get(field)?.data) || 0) + 2));
  else if (change.get(field) !== null) change.setFieldDeadline(field, 1e13 + n);
  change.done();
}

/** Makes the key large, or larger. */
function fill(node: Node, type: number): void {
  for (let i = 0; i < 12; i++) writeTo(node, type, 4 * (i + 1), 'x'.repeat(2000));
}

const MOVES = {
  noted: 12,
  decided: 2,
  unnoted: 1,
  erase: 4,
  drop: 6,
  theirs: 4,
  lostTheirs: 1,
  toPeer: 3,
  fromPeer: 2,
  del: 1,
  fill: 1,
  wipe: 1,
  hold: 2,
  store: 2,
  fold: 2,
  halfFold: 4,
  restart: 1,
};
const moves = fc.array(
  fc.tuple(
    fc.oneof(...Object.entries(MOVES).map(([name, weight]) => ({ weight, arbitrary: fc.constant(name) }))),
    fc.nat(11),
  ),
  { maxLength: 40, size: 'max' },
);

/** A regression case: the peer creates a hash over the records of a deleted counter, which takes two events. */
const TWO_RECORDS: [string, number][] = [
  ['noted', 10],
  ['noted', 0],
  ['drop', 0],
  ['del', 0],
  ['toPeer', 0],
  ['theirs', 0],
];

scaledTest(
  'a start finds a large key as it was, whatever has been erased or dropped and whatever its rows hold',
  async () => {
    let erasures = 0;
    await fc.assert(
      fc.property(fc.constantFrom(LIST, HASH, STRING), moves, async (type, script) => {
        let disk = new Disk();
        let node = await nodeOn(disk);
        const peer = await nodeOn(new Disk(), 8);
        let open: UndoRecord[] = [];
        let release = () => {};
        const store = async () => {
          release();
          await node.time.until(node.store.journal.flush(), 1000);
        };
        const decide = () => {
          for (const c of open.splice(0)) node.keys.undoLog.forgetOne(c);
        };
        const note = (work: () => void) => {
          const change = node.noted(work);
          if (change !== null) open.unshift(change);
        };
        const restarted = async (lastKept: number) => {
          const next = Object.assign(copyAfterCrash(disk, new Disk()), { lastKept });
          return { next, started: await nodeOn(next) };
        };
        fill(node, type);
        for (const [move, n] of [...script, ['restart', 0] as const]) {
          const { keys, db, store: own } = node;
          if (move === 'noted') note(() => writeTo(node, type, n));
          else if (move === 'del') note(node.write.del);
          else if (move === 'decided') decide();
          else if (move === 'unnoted')
            keys.writer.commit(db, keys.ensureObject(db, 'k', SLOT), {
              removes: [...stateOf(node).entries()].slice(2, 3),
            });
          else if (move === 'fill') {
            decide();
            fill(node, type);
          } else if (move === 'erase' || move === 'drop') {
            const back = open.findIndex((c) => c.isKnownElsewhere);
            const changes = open.splice(0, Math.min(1 + (n % 3), back < 0 ? open.length : back));
            if (changes.length === 0) continue;
            // A write that the peer has received must be dropped and not erased.
            const drops = move === 'drop' || changes.some((c) => stateOf(peer).context.has(keys.actor, c.to));
            const at = own.journal.w.pos;
            for (const c of changes) c.undone = true;
            if (erase(keys, changes, drops ? 'drop' : 'erase'))
              if (readRecord(new ByteReader(own.journal.w.buf, at))!.kind === 'erasure') erasures++;
            for (const c of changes) keys.undoLog.forgetOne(c);
          } else if (move === 'theirs' || move === 'lostTheirs') {
            const { w } = peer.keys.journal;
            const at = w.pos;
            peer.hlc.observe(node.hlc.current());
            writeTo(peer, type, n);
            for (let start = at; move === 'theirs' && start < w.pos;) {
              const end = start + 4 + w.buf.readUInt32LE(start);
              applyRecord(keys, w.buf, start, end, 0, false);
              start = end;
            }
          } else if (move === 'toPeer') {
            const byEvents = stateOf(peer);
            const missed = node.object()?.state?.eventsMissedBy(byEvents.context) ?? null;
            peer.keys.remoteEvents.joinState(peer.db, 'k', SLOT, stateOf(node), true);
            // A replica that catches up from the key's recent events must reach the same state.
            if (missed === null || keys.ownEvents.lastUnrecordedTimestamp > 0 || db.floor > 0) continue;
            for (let event = missed.next(); event !== null; event = missed.next()) byEvents.apply(event);
            assert.equal(fingerprint(byEvents), fingerprint(stateOf(peer)));
          } else if (move === 'fromPeer') keys.remoteEvents.joinState(db, 'k', SLOT, stateOf(peer), true);
          else if (move === 'wipe') {
            decide();
            if (n % 2 === 0) keys.remoteEvents.forgetKey(db, keys.ensureObject(db, 'k', SLOT));
            else keys.wholeDatabases.flush(db);
            fill(node, type);
          } else if (move === 'hold') {
            // Hold back a journal batch, as if it waited for a write that may be dropped. The records from here on are
            // then stored twice.
            await store();
            recordFlush(own.journal.w, 0, 0);
            own.journal.setGate({
              whenDecided: () => {
                own.journal.setGate(null);
                return new Promise((resolve) => (release = () => resolve(true)));
              },
            });
            void own.journal.flush();
          } else if (move === 'store') await store();
          else if (move === 'fold' || move === 'halfFold') {
            await store();
            disk.keepsBatches = move === 'halfFold';
            await node.time.until(own.checkpointer.drain(), 1000);
            // After a power cut, the rows must not be ahead of the journal.
            const { started } = await restarted(Math.max(disk.synced, disk.appended - 1 - (n % 3)));
            assert.equal(fingerprint(stateOf(started)), fingerprint(stateOf(node)));
          } else {
            await store();
            const { next, started } = await restarted(Number.POSITIVE_INFINITY);
            assert.equal(fingerprint(stateOf(started)), fingerprint(stateOf(node)));
            next.appended = disk.appended;
            [disk, node, open] = [next, started, []];
          }
        }
      }),
      { numRuns: scaled(10, 250, 600), examples: [[HASH, TWO_RECORDS]] },
    );
    assert.ok(erasures > 0);
  },
);

test('if the journal has lost its end, nothing that was popped after an erasure is there for good', async () => {
  const disk = Object.assign(new Disk(), { keepsBatches: true });
  const node = await nodeOn(disk);
  fill(node, LIST);
  assert.ok(erase(node.keys, [node.noted(() => writeTo(node, LIST, 2))!]));
  await node.time.until(node.store.journal.flush(), 1000);
  const lastKept = disk.appended;
  for (const n of [2, 2, 1]) writeTo(node, LIST, n);
  await node.time.until(node.store.checkpointer.drain(), 1000);
  const started = await nodeOn(Object.assign(copyAfterCrash(disk, new Disk()), { lastKept }));
  started.keys.remoteEvents.joinState(started.db, 'k', SLOT, stateOf(node), true);
  assert.equal(fingerprint(stateOf(started)), fingerprint(stateOf(node)));
});

/** Erases and drops pops of a list, and checks what that writes. Returns the calls that 100 of them take. */
async function erasePops(length: number): Promise<number> {
  const node = await setUp();
  const { keys, db } = node;
  const list = new CollectionChange(
    keys,
    db,
    Argv.from(['k', ...Array.from({ length }, (_, i) => String(i))]),
    0,
    LIST,
  );
  list.push(1, false);
  list.done();
  keys.outbox = new Outbox();
  for (let i = 0; i < length / 20; i++) writeTo(node, LIST, 1);
  for (const drops of [false, true]) {
    const replica = stateOf(node);
    const changes = [node.noted(() => writeTo(node, LIST, 2))!];
    const at = keys.journal.w.pos;
    assert.ok(erase(keys, changes, drops ? 'drop' : 'erase'));
    assert.ok(keys.journal.w.pos - at < 200);
    keys.undoLog.forget(changes[0]);
    const missed = node.object()!.state!.eventsMissedBy(replica.context)!;
    assert.ok(missed.bytesLeft < 50);
    for (let event = missed.next(); event !== null; event = missed.next()) replica.apply(event);
    assert.ok(replica.context.equals(node.object()!.context()));
    assert.equal(replica.checksum(), node.object()!.state!.checksum());
  }
  // Any pass over the list or over its recent events calls one of these classes for each leaf or event.
  const calls = countCalls([Leaf, EventCursor, ByteWriter], () => {
    for (let i = 0; i < 100; i++) {
      const change = node.noted(() => writeTo(node, LIST, 2))!;
      assert.ok(erase(keys, [change], i % 2 === 0 ? 'drop' : 'erase'));
      keys.undoLog.forget(change);
    }
  });
  assert.equal(node.object()!.state!.itemsOf(LIST)!.size, length + length / 20);
  return calls;
}

longTest('to erase or drop a pop costs no more in a long list than in a short one, here and at a replica', async () => {
  const [short, long] = [await erasePops(5000), await erasePops(100_000)];
  assert.ok(short > 0 && long < 1.5 * short, `${long} calls for the long list, and ${short} for the short one`);
});

test('a write is not erased from under a later one', async () => {
  const { keys, write, noted, text } = await setUp();
  const first = noted(() => write.incr(1))!;
  const second = noted(() => write.incr(2))!;
  assert.equal(erase(keys, [first]), false);
  keys.undoLog.forget(second);
  assert.equal(erase(keys, [first]), false);
  assert.equal(text(), '3');
});

test('a replica that has missed an increment and gets its undo counts the run once', async () => {
  const [coordinator, replica] = [await setUp(), await setUp()];
  const { keys, db } = replica;
  coordinator.write.incr(400);
  keys.remoteEvents.joinState(db, 'k', SLOT, coordinator.object()!.copyState(), true);
  const other = { actor: OTHER, from: 1, to: 2, covers: null, coversGone: [], removes: [] };
  keys.remoteEvents.replay(db, 'k', { ...other, adds: [{ field: runField(OTHER, 2), data: '', num: 20, aux: '' }] });
  const missed = coordinator.noted(() => coordinator.write.incr(1));
  const { w } = coordinator.keys.journal;
  const at = w.pos;
  coordinator.undo(missed);
  applyRecord(keys, w.buf, at, w.pos, 0, false);
  assert.equal(replica.text(), '420');
});

/** Writes that leave a key packed. */
const PACKED_WRITES: Record<string, (node: Awaited<ReturnType<typeof setUp>>) => void> = {
  SET: ({ keys, db }) => assert.ok(keys.strings.setBytes(db, Buffer.from('k20'), 0, 1, SLOT, 1, 3, 0)),
  INCR: ({ keys, db }) => assert.ok(keys.strings.incrementBytes(db, Buffer.from('k'), 0, 1, SLOT, 10) > 0),
};

for (const [name, write] of Object.entries(PACKED_WRITES))
  for (const isPacked of [true, false])
    test(`${name} of ${isPacked ? 'a packed key' : 'an object'} can be dropped wherever a flush falls`, async () => {
      // Write 0 is committed, and writes 1 to 3 are dropped. The flush arrives after `arrived` writes.
      for (let arrived = 1; arrived <= 4; arrived++)
        for (let below = 0; below < arrived; below++)
          for (let until = below; until < arrived; until++) {
            const node = await setUp();
            const { keys, db } = node;
            const changes: UndoRecord[] = [];
            for (let i = 0; i < 4; i++) {
              // After the flush the key may be an object, which the packed path does not take.
              const run = () =>
                isPacked && i < arrived ? write(node) : name === 'SET' ? node.write.set('20') : node.write.incr(10);
              changes.push(node.noted(run)!);
              if (i === 0) keys.undoLog.forget(changes[0]);
              assert.equal(node.keys.packed.size, Number(isPacked && i < arrived));
              if (i === arrived - 1) keys.wholeDatabases.flushBelow(db, changes[below].to, changes[until].to);
            }
            const where = JSON.stringify({ arrived, below, until });
            assert.ok(erase(keys, changes.slice(1).reverse(), 'drop'), where);
            assert.equal(node.text(), null, where);
          }
    });
