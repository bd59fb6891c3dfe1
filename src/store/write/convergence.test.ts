// @isolation simulated
/**
 * Tests three stores that exchange events late, twice and out of order. Once all events are delivered, the stores must
 * hold the same states, no write may be lost, and a counter must equal its base value plus every increment that no
 * overwrite has seen.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import type { KeyEvent } from '../../crdt/core/event.ts';
import { DEADLINE, NONE, REGISTER } from '../../crdt/core/kinds.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { slotOf, stretchOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { decodeSimple, encodeObject } from '../disk/rows.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { eventOf, readRecord } from '../journal/records.ts';
import { RECENT_REMOTE_CHANGES } from '../keyspace/remote-changes.ts';
import { StoredKey } from '../memory/stored-key.ts';
import type { Store } from '../store.ts';

const SLOT = slotOf('k');

class Node {
  readonly store: Store;
  /** The events that this store has written. */
  readonly events: KeyEvent[] = [];

  private constructor(store: Store) {
    this.store = store;
    store.keys.isSoleMember = false;
  }

  static async open(seed: number, time: VirtualTime): Promise<Node> {
    const store = await startStore({
      engine: new MemoryEngine(),
      clock: time,
      timers: time,
      random: new SeededRandom(seed),
      log: new QuietLog(),
      databases: 1,
      partitions: 1,
      maxSiblings: 1000,
      sync: 'everysec',
    });
    return new Node(store);
  }

  /** Returns the events that the last operation wrote to the journal. */
  collect(): KeyEvent[] {
    const { w } = this.store.journal;
    const r = new ByteReader(w.toBuffer());
    w.reset();
    const made: KeyEvent[] = [];
    for (let record = readRecord(r); record !== null; record = readRecord(r)) {
      if (record.kind === 'event' || record.kind === 'overwrite' || record.kind === 'step') made.push(eventOf(record));
    }
    this.events.push(...made);
    return made;
  }

  receive(event: KeyEvent): void {
    const { keys } = this.store;
    keys.remoteEvents.replay(keys.databases[0], 'k', event);
  }

  object() {
    return this.store.keys.objectOf(this.store.keys.databases[0], 'k', SLOT);
  }

  text(): string | null {
    const o = this.store.keys.peek(this.store.keys.databases[0], 'k', SLOT);
    return o === null ? null : o.text();
  }
}

test('changes that leave a large context are counted', async () => {
  const who = await Node.open(1, new VirtualTime());
  const { stats } = who.store.keys;
  const event = (n: number): KeyEvent => {
    const actor = actorNumber(`writer${String(n).padStart(2, '0')}`);
    const to = 1_000_000 + n;
    const adds = [{ field: REGISTER, data: `v${n}`, num: 0, aux: '' }];
    return { actor, from: to - 1, to, covers: null, coversGone: [], removes: [], adds };
  };
  for (let n = 1; n <= 10; n++) who.receive(event(n));
  assert.equal(stats.largeContexts, 0);
  who.receive(event(11));
  assert.equal(stats.largeContexts, 1);
  who.receive(event(11));
  assert.equal(stats.largeContexts, 1, 'what changes nothing');
});

type Op =
  | { op: 'incr'; who: number; by: number }
  | { op: 'set'; who: number; to: number }
  | { op: 'del'; who: number }
  | { op: 'deliver'; which: number; again: boolean }
  | { op: 'tick' };

const who = fc.integer({ min: 0, max: 2 });
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({ op: fc.constant('incr' as const), who, by: fc.integer({ min: -3, max: 9 }) }),
  },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('set' as const), who, to: fc.integer({ min: 0, max: 5 }) }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('del' as const), who }) },
  {
    weight: 5,
    arbitrary: fc.record({ op: fc.constant('deliver' as const), which: fc.nat(1000), again: fc.boolean() }),
  },
  { weight: 1, arbitrary: fc.constant({ op: 'tick' as const }) },
);

function sameRun(a: Step, b: Step): boolean {
  return !a.overwrites && !b.overwrites && a.event.adds[0].field === b.event.adds[0].field;
}

interface Step {
  event: KeyEvent;
  by: number;
  overwrites: boolean;
  base: number | null;
}

/** Histories with so many counter resets that overwrites discard old records while events are still in flight. */
const manyResets: fc.Arbitrary<Op[]> = fc
  .array(fc.tuple(who, who, op, op, fc.array(fc.nat(5), { maxLength: 12, size: 'max' })), {
    minLength: 15,
    maxLength: 30,
  })
  .map((windows) =>
    windows.flatMap(([adder, setter, one, another, arrivals]): Op[] => [
      { op: 'incr', who: adder, by: 1 },
      one,
      { op: 'set', who: setter, to: 0 },
      another,
      { op: 'incr', who: adder, by: 100 },
      ...arrivals.map((which): Op => ({ op: 'deliver', which, again: false })),
    ]),
  );

scaledTest('every increment counts, except those that an overwrite saw', async () => {
  await fc.assert(
    fc.property(fc.oneof(fc.array(op, { maxLength: 50, size: 'max' }), manyResets), async (list) => {
      const time = new VirtualTime();
      const nodes = await Promise.all([11, 22, 33].map((seed) => Node.open(seed, time)));
      const flight: { to: Node; event: KeyEvent }[] = [];
      const steps: Step[] = [];
      const seenAt = nodes.map(() => new Set<Step>());
      const sawOf = new Map<Step, Set<Step>>();
      const spread = (n: number, step: Omit<Step, 'event'>) => {
        for (const event of nodes[n].collect()) {
          // An increment of a deleted key first writes a separate event that says that the key has no expiry time.
          const isDeletionMarker = !step.overwrites && event.adds[0].field === DEADLINE;
          if (isDeletionMarker) {
            for (const other of nodes) if (other !== nodes[n]) flight.push({ to: other, event });
            continue;
          }
          const s = { ...step, event };
          steps.push(s);
          sawOf.set(s, new Set(seenAt[n]));
          seenAt[n].add(s);
          for (const other of nodes) if (other !== nodes[n]) flight.push({ to: other, event });
        }
      };
      const arrived = (to: Node, event: KeyEvent) => {
        const n = nodes.indexOf(to);
        to.receive(event);
        const step = steps.find((s) => s.event === event);
        if (step === undefined) return;
        seenAt[n].add(step);
        // An overwrite carries its context, so a store that receives it has seen everything that the overwrite saw.
        if (step.overwrites) for (const s of sawOf.get(step)!) seenAt[n].add(s);
        // An increment carries a running sum, which includes the earlier increments of the same run.
        else for (const s of steps) if (sameRun(s, step) && s.event.to < step.event.to) seenAt[n].add(s);
      };
      for (const o of list) {
        if (o.op === 'tick') await time.advance(2);
        else if (o.op === 'deliver') {
          if (flight.length === 0) continue;
          const i = o.which % flight.length;
          arrived(flight[i].to, flight[i].event);
          if (!o.again) flight.splice(i, 1);
        } else {
          const node = nodes[o.who];
          const { keys } = node.store;
          keys.scope.now = time.now();
          const db = keys.databases[0];
          const found = keys.peekForWrite(db, 'k', SLOT);
          if (o.op === 'incr') {
            const now = Number(found?.text() ?? 0);
            keys.strings.increment(db, keys.objectOf(db, 'k', SLOT), 'k', SLOT, now, now + o.by);
            spread(o.who, { by: o.by, overwrites: false, base: null });
          } else if (o.op === 'set') {
            keys.strings.set(db, keys.objectOf(db, 'k', SLOT), 'k', SLOT, String(o.to), 0);
            spread(o.who, { by: 0, overwrites: true, base: o.to });
          } else if (found !== null) {
            keys.writer.remove(db, found);
            spread(o.who, { by: 0, overwrites: true, base: null });
          }
        }
      }
      for (const { to, event } of flight) arrived(to, event);
      if (steps.length === 0) return;
      const prints = nodes.map((n) => fingerprint(n.object()!.toState()));
      assert.equal(new Set(prints).size, 1, 'replicas differ');

      // The expected base value is the latest SET that no other overwrite has seen.
      const overwrites = steps.filter((s) => s.overwrites);
      const covered = new Set(overwrites.flatMap((s) => [...sawOf.get(s)!]));
      const bases = overwrites.filter((s) => s.base !== null && !covered.has(s));
      bases.sort((a, b) => b.event.to - a.event.to);
      const counted = steps.filter((s) => !s.overwrites && !covered.has(s));
      const runsLive = counted.length > 0;
      const expected =
        bases.length === 0 && !runsLive
          ? null
          : String((bases[0]?.base ?? 0) + counted.reduce((sum, s) => sum + s.by, 0));
      const same = bases.length < 2 || bases[0].event.to !== bases[1].event.to;
      if (same) for (const n of nodes) assert.equal(n.text(), expected);
    }),
    { numRuns: scaled(8, 209, 500) },
  );
});

type Flushed =
  | { op: 'incr' | 'set' | 'append' | 'expire' | 'del' | 'flush'; who: number }
  | { op: 'deliver'; which: number }
  | { op: 'join'; who: number; from: number };

const flushed: fc.Arbitrary<Flushed> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({ op: fc.constantFrom('incr' as const, 'set' as const, 'append' as const), who }),
  },
  { weight: 2, arbitrary: fc.record({ op: fc.constantFrom('expire' as const, 'del' as const), who }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('flush' as const), who }) },
  { weight: 5, arbitrary: fc.record({ op: fc.constant('deliver' as const), which: fc.nat(1000) }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('join' as const), who, from: who }) },
);

scaledTest('in whatever order a flush and the writes around it come, all replicas end up with the same', async () => {
  await fc.assert(
    fc.property(fc.array(flushed, { maxLength: 30, size: 'max' }), async (list) => {
      const time = new VirtualTime();
      const nodes = await Promise.all([11, 22, 33].map((seed) => Node.open(seed, time)));
      const flight: (() => void)[] = [];
      const spread = (from: Node) => {
        const events = from.collect();
        for (const to of nodes) if (to !== from) for (const event of events) flight.push(() => to.receive(event));
      };
      const dbOf = (n: Node) => n.store.keys.databases[0];
      const stateOf = (n: Node) => n.object()?.copyState() ?? new KeyState();
      for (const o of list) {
        if (o.op === 'deliver') {
          if (flight.length > 0) flight.splice(o.which % flight.length, 1)[0]();
          continue;
        }
        const node = nodes[o.who];
        const { keys } = node.store;
        const db = dbOf(node);
        const found = node.object();
        const live = found !== null && found.type !== NONE;
        if (o.op === 'join') keys.remoteEvents.joinState(db, 'k', SLOT, stateOf(nodes[o.from]), true);
        else if (o.op === 'flush') {
          keys.wholeDatabases.flush(db);
          const { floor } = db;
          for (const to of nodes)
            if (to !== node)
              flight.push(() => {
                if (dbOf(to).floor >= floor) return;
                to.store.keys.wholeDatabases.flushBelow(dbOf(to), floor, to.store.hlc.current());
                spread(to);
              });
        } else if (o.op === 'incr') {
          const now = live ? Number(found.text()) : 0;
          keys.strings.increment(db, found, 'k', SLOT, now, now + 1);
        } else if (o.op === 'set') keys.strings.set(db, found, 'k', SLOT, '5', 0);
        else if (o.op === 'append') keys.strings.patch(db, 'k', SLOT, live ? found.size() : 0, '1');
        else if (!live) continue;
        else if (o.op === 'expire') keys.wholeKeys.setDeadline(db, found, 4e12);
        else keys.writer.remove(db, found);
        spread(node);
      }
      while (flight.length > 0) flight.shift()!();
      const prints = nodes.map((n) => fingerprint(stateOf(n)));
      assert.equal(new Set(prints).size, 1, 'replicas differ');
    }),
    { numRuns: scaled(15, 635, 1500) },
  );
});

test('adopting a plain string from another replica equals a merge, in memory and in the journal', async () => {
  const time = new VirtualTime();
  const [maker, taker, joiner] = [await Node.open(1, time), await Node.open(2, time), await Node.open(3, time)];
  const dbOf = (n: Node) => n.store.keys.databases[0];
  const { keys } = maker.store;
  keys.strings.set(dbOf(maker), null, 'k', SLOT, 'value', 0);
  const w = new ByteWriter(64);
  encodeObject(w, maker.object()!, false);
  const take = (n: Node) => {
    const fresh = new StoredKey('k', SLOT, 0);
    assert.ok(decodeSimple(fresh, new ByteReader(w.toBuffer())));
    return n.store.keys.remoteEvents.joinSimple(dbOf(n), fresh, w.buf, 0, w.pos);
  };
  assert.equal(take(taker), true);
  assert.ok(joiner.store.keys.remoteEvents.joinState(dbOf(joiner), 'k', SLOT, maker.object()!.toState(), true));
  assert.equal(fingerprint(taker.object()!.toState()), fingerprint(joiner.object()!.toState()));
  assert.deepEqual(taker.store.journal.w.toBuffer(), joiner.store.journal.w.toBuffer());
  assert.equal(taker.text(), 'value');
  assert.equal(dbOf(taker).keys, 1);
  // Once the store has a state for the key, the fast path declines and the states must be merged.
  assert.equal(take(taker), null);
  // A state that a flush has deleted does not count as newer state.
  dbOf(joiner).floor = maker.object()!.to;
  assert.equal(take(joiner), false);
});

test('recent remote changes are known by slot, and older ones only by their range of slots', async () => {
  const time = new VirtualTime();
  const [a, b] = [await Node.open(1, time), await Node.open(2, time)];
  // Find keys in the same stretch (a range of neighbouring slots), and one key in another stretch.
  const near: string[] = [];
  let far = '';
  for (let i = 0; near.length < 2 || far === ''; i++) {
    const key = `key${i}`;
    const slot = slotOf(key);
    if (stretchOf(slot) !== stretchOf(SLOT)) far = key;
    else if (slot !== SLOT && !near.some((x) => slotOf(x) === slot)) near.push(key);
  }
  const { keys } = b.store;
  const give = (key: string) => {
    const made = a.store.keys;
    const [db, slot] = [made.databases[0], slotOf(key)];
    made.strings.set(db, made.objectOf(db, key, slot), key, slot, 'v', 0);
    for (const event of a.collect()) keys.remoteEvents.replay(keys.databases[0], key, event);
  };
  const told: number[] = [];
  keys.remoteChanges.onChange = (slot) => told.push(slot);
  give('k');
  const then = keys.remoteChanges.count;
  give(near[0]);
  give(far);
  assert.deepEqual(told, [SLOT, slotOf(near[0]), slotOf(far)]);
  const since = (key: string, n: number) => keys.remoteChanges.had(slotOf(key), n);
  assert.deepEqual([since('k', then - 1), since('k', then)], [true, false]);
  assert.deepEqual([since(near[0], then), since(near[0], keys.remoteChanges.count)], [true, false]);
  assert.ok(!since(near[1], then));
  assert.ok(since(far, then));
  const before = keys.remoteChanges.count;
  for (let i = 0; i < RECENT_REMOTE_CHANGES.value; i++) give(far);
  assert.equal(keys.remoteChanges.count, before + RECENT_REMOTE_CHANGES.value);
  assert.ok(!since(near[1], before) && since(far, before));
  assert.ok(since(near[1], then), 'it might have been this one');
  assert.ok(!since(near[1], then + 1), 'nothing of the stretch');
  assert.ok(!since('k', before));
});
