// @isolation simulated
/**
 * Property tests of `crdt/state/state`, over random histories with lost, duplicated and reordered events, crashes,
 * restarts and handovers. They check that equal contexts mean equal states, that the join is idempotent, commutative
 * and associative, and that no entry is lost or resurrected.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaled, scaledTest, test } from '../../sim/effort.ts';
import { assertUntil } from '../../sim/enough-cases.ts';
import { Replica } from '../../sim/world/model-replica.ts';
import { decodeEvent, encodeEvent, type KeyEvent } from '../core/event.ts';
import { LARGE_BYTES, MissedEvents } from '../core/recent-events.ts';
import { decodeState, encodeState } from './encoding.ts';
import { joinInto } from './join.ts';
import { KeyState } from './state.ts';

/** One field of a string and two fields of collection items. They are stored differently, but obey the same laws. */
const FIELDS = ['sf', 'Hg', 'Lh'];
const NAMES = ['A', 'B', 'C', 'D'];

type Step =
  | { kind: 'write' | 'remove' | 'clear' | 'overwrite'; who: number; fields: number; lost: number; late: number }
  | { kind: 'stale'; who: number; snapshot: number; lost: number; late: number }
  | { kind: 'deliver'; which: number; again: boolean }
  | { kind: 'join'; who: number; other: number }
  | { kind: 'snapshot' | 'crash' | 'handover'; who: number };

const who = fc.integer({ min: 0, max: 3 });
const bits = fc.integer({ min: 0, max: 15 });
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constantFrom('write' as const, 'remove' as const, 'clear' as const, 'overwrite' as const),
      who,
      fields: fc.integer({ min: 0, max: 7 }),
      lost: bits,
      late: bits,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant('stale' as const),
      who,
      snapshot: fc.integer({ min: 0, max: 3 }),
      lost: bits,
      late: bits,
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('deliver' as const), which: fc.nat(1000), again: fc.boolean() }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('join' as const), who, other: who }) },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constantFrom('snapshot' as const, 'crash' as const, 'handover' as const), who }),
  },
);

const name = (field: string, actor: number, hlc: number) => `${field}@${actor}:${hlc}`;
const live = (s: KeyState) =>
  [...s.entries()]
    .map((e) => name(e.field, e.actor, e.hlc))
    .sort()
    .join(' ');

/** Encodes and decodes an event, as replication does. */
function wire(event: KeyEvent): KeyEvent {
  const w = new ByteWriter();
  encodeEvent(w, event);
  return decodeEvent(new ByteReader(w.toBuffer()));
}

class History {
  readonly replicas = NAMES.map((n) => new Replica(n));
  private readonly snapshots = this.replicas.map((r) => r.state.clone());
  private readonly flight: { to: Replica; event: KeyEvent }[] = [];
  readonly events: KeyEvent[] = [];

  play(steps: Step[]): void {
    for (const s of steps) {
      this.step(s);
      this.check();
    }
  }

  private step(s: Step): void {
    const r = this.replicas[(s as { who?: number }).who ?? 0];
    switch (s.kind) {
      case 'write':
      case 'remove':
      case 'clear':
      case 'overwrite': {
        const picked = FIELDS.filter((_, i) => s.fields & (1 << i));
        const fields =
          s.kind === 'write' ? (picked.length > 0 ? picked : ['sf']) : s.kind === 'overwrite' ? ['sf'] : [];
        const whole = s.kind === 'clear' || s.kind === 'overwrite';
        this.spread(
          r,
          r.write(fields, `v${this.events.length}`, { clear: whole, remove: s.kind === 'remove' ? picked : [] }),
          s,
        );
        return;
      }
      case 'stale':
        // A client writes with a context that it read earlier, possibly from another replica.
        this.spread(r, r.write(['sf'], `v${this.events.length}`, { clear: true, seen: this.snapshots[s.snapshot] }), s);
        return;
      case 'deliver': {
        if (this.flight.length === 0) return;
        const i = s.which % this.flight.length;
        this.flight[i].to.apply(wire(this.flight[i].event));
        if (!s.again) this.flight.splice(i, 1);
        return;
      }
      case 'join':
        r.join(this.replicas[s.other]);
        return;
      case 'snapshot':
        this.snapshots[s.who] = r.state.clone();
        return;
      case 'crash':
        if (this.mayLose(r, this.snapshots[s.who])) r.restart(this.snapshots[s.who]);
        return;
      case 'handover': {
        const other = this.replicas[(s.who + 1) % 4];
        other.join(r);
        r.forget();
        this.snapshots[s.who] = r.state.clone();
      }
    }
  }

  /** Delivers an event to each other replica at once, late or never. At least one of them receives it at once. */
  spread(maker: Replica, event: KeyEvent, s: { lost: number; late: number }): void {
    let copies = 0;
    this.replicas.forEach((other, i) => {
      if (other === maker) return;
      if (s.lost & (1 << i)) {
        if (s.late & (1 << i)) this.flight.push({ to: other, event });
        return;
      }
      other.apply(wire(event));
      copies++;
    });
    if (copies === 0) this.replicas[(this.replicas.indexOf(maker) + 1) % 4].apply(wire(event));
    this.events.push(event);
  }

  /** Returns true if the replica can crash back to the state `after` without losing the last copy of any event. */
  private mayLose(r: Replica, after: KeyState): boolean {
    return this.events.every(
      (e) =>
        after.context.has(e.actor, e.to) ||
        !r.state.context.has(e.actor, e.to) ||
        this.replicas.some((o) => o !== r && o.state.context.has(e.actor, e.to)),
    );
  }

  /** Asserts that replicas with equal contexts have equal entries. Quorum reads and Merkle trees rely on this. */
  private check(): void {
    for (const x of this.replicas) {
      for (const y of this.replicas) {
        if (x.state.context.equals(y.state.context))
          assert.equal(live(x.state), live(y.state), 'replicas with equal contexts have different entries');
      }
    }
  }

  heal(): void {
    for (let round = 0; round < 4; round++) for (const x of this.replicas) for (const y of this.replicas) x.join(y);
  }

  /** Computes the expected entries: every added entry is live unless an event that saw the entry removed it. */
  expected(): string {
    const removed = new Set<string>();
    for (const e of this.events) {
      for (const r of [...e.removes, ...e.coversGone]) removed.add(name(r.field, r.actor, r.hlc));
      if (e.covers !== null) {
        for (const o of this.events)
          if (e.covers.has(o.actor, o.to)) for (const a of o.adds) removed.add(name(a.field, o.actor, o.to));
      }
    }
    return this.events
      .flatMap((e) => e.adds.map((a) => name(a.field, e.actor, e.to)))
      .filter((n) => !removed.has(n))
      .sort()
      .join(' ');
  }
}

scaledTest('same context, same state; no entry is lost or resurrected', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), (steps) => {
      const h = new History();
      h.play(steps);
      h.heal();
      const prints = new Set(h.replicas.map((r) => fingerprint(r.state)));
      assert.equal(prints.size, 1, 'replicas differ after healing');
      assert.equal(live(h.replicas[0].state), h.expected(), 'an entry was lost or resurrected');
    }),
    { numRuns: scaled(60, 590, 1500) },
  );
});

scaledTest('join is idempotent, commutative and associative, and keeps a running sum', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), (steps) => {
      const h = new History();
      h.play(steps);
      const [a, b, c] = h.replicas.map((r) => r.state);
      const join = (x: KeyState, y: KeyState) => {
        const s = x.clone();
        joinInto(s, y.clone());
        return s;
      };
      assert.equal(fingerprint(join(a, a)), fingerprint(a));
      assert.equal(fingerprint(join(a, b)), fingerprint(join(b, a)));
      assert.equal(fingerprint(join(join(a, b), c)), fingerprint(join(a, join(b, c))));
      for (const s of [a, b, c])
        assert.equal(s.checksum(), s.clone().checksum(), 'the incremental checksum differs from that of a copy');
    }),
    { numRuns: runs(700) },
  );
});

scaledTest('the events that a replica lacks of a large collection come to the same as a join', async () => {
  const large = 'x'.repeat(LARGE_BYTES);
  let compared = 0;
  const isEnough = () => compared > scaled(100, 500);
  await assertUntil(
    isEnough,
    fc.property(fc.array(step, { minLength: 10, maxLength: 60, size: 'max' }), (steps) => {
      const h = new History();
      for (const s of steps) {
        // Some steps remove all entries, so add the large item again wherever it is missing.
        for (const r of h.replicas)
          if (r.state.get('Hlarge') === null) h.spread(r, r.write(['Hlarge'], large), { lost: 0, late: 0 });
        h.play([s]);
        for (const { state: mine } of h.replicas)
          for (const { state: theirs } of h.replicas) {
            const missed = theirs.eventsMissedBy(mine.context);
            if (missed === null) continue;
            const w = new ByteWriter();
            missed.encode(w);
            const read = MissedEvents.decode(new ByteReader(w.toBuffer()));
            const [by, all] = [mine.clone(), mine.clone()];
            for (let event = read.next(); event !== null; event = read.next()) by.apply(event);
            joinInto(all, theirs.clone());
            assert.equal(fingerprint(by), fingerprint(all));
            assert.equal(read.hash, theirs.context.hash());
            if (!mine.context.covers(theirs.context)) compared++;
          }
      }
    }),
    { numRuns: scaled(4, 83, 200) },
  );
  assert.ok(isEnough(), `${compared} compared`);
});

scaledTest('states survive their encoding, and a flipped bit is noticed', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: 'max' }), fc.nat(), (steps, where) => {
      const h = new History();
      h.play(steps);
      const w = new ByteWriter();
      encodeState(w, h.replicas[0].state, false);
      const bytes = w.toBuffer();
      assert.equal(fingerprint(decodeState(new ByteReader(bytes))), fingerprint(h.replicas[0].state));
      if (h.replicas[0].state.count === 0) return;
      const damaged = Buffer.from(bytes);
      damaged[where % damaged.length] ^= 1;
      let noticed = false;
      try {
        noticed = fingerprint(decodeState(new ByteReader(damaged))) !== fingerprint(h.replicas[0].state);
      } catch {
        noticed = true;
      }
      assert.ok(noticed);
    }),
    { numRuns: runs(500) },
  );
});

test('a crash that lost the last events leaves a gap that is seen', () => {
  const a = new Replica('A');
  const b = new Replica('B');
  b.apply(a.write(['sf'], '1'));
  const snapshot = a.state.clone();
  const lost = a.write(['sf'], '2');
  a.restart(snapshot);
  b.apply(a.write(['sg'], '3'));
  assert.equal(b.state.context.has(lost.actor, lost.to), false);
});

test('a remembered removal ends when its entry is seen by an event that lacks the entry', () => {
  const [field, actor] = ['Hg', actorNumber('12345678')];
  const empty = { actor, covers: null, coversGone: [], removes: [], adds: [] };
  const [early, late] = [new KeyState(), new KeyState()];
  // A transfer in parts makes such an event from the entries of a write that are still there.
  const remainder = { ...empty, from: 0, to: 10 };
  const removal = { ...empty, from: 10, to: 20, removes: [{ field, actor, hlc: 10 }] };
  for (const event of [removal, remainder]) early.apply(event);
  for (const event of [remainder, removal]) late.apply(event);
  assert.equal(fingerprint(early), fingerprint(late));
  assert.equal(early.rememberedRemovals, null);
});

const manyFields = (count: number) => Array.from({ length: count }, (_, i) => `Hmany${i}`);

scaledTest('the join of a large collection with a fragment of it loses and resurrects no entry', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 25, size: 'max' }), (steps) => {
      const h = new History();
      const [maker] = h.replicas;
      // Two replicas lack the event that makes the collection large.
      h.spread(maker, maker.write([...FIELDS, ...manyFields(BULK_ITEMS.value)], 'first'), { lost: 0b1100, late: 0 });
      h.play(steps);
      h.heal();
      for (const { state } of h.replicas) assert.equal(live(state), h.expected());
      assert.equal(new Set(h.replicas.map((r) => fingerprint(r.state))).size, 1);
    }),
    { numRuns: scaled(8, 200, 1500) },
  );
});

test('the join of a large collection with a fragment looks only at the entries that the fragment affects', (t) => {
  const [old, fresh] = [new Replica('A'), new Replica('B')];
  const fields = manyFields(1000);
  old.write(fields, 'first');
  const snapshot = old.state.clone();
  for (const field of fields.slice(0, 3)) fresh.apply(wire(old.write([field], 'later')));
  const lookups = t.mock.method(KeyState.prototype, 'find').mock;
  const dotChecks = t.mock.method(Context.prototype, 'has').mock;

  const all = old.state.clone();
  joinInto(all, fresh.state);
  assert.ok(dotChecks.callCount() < 50, `${dotChecks.callCount()} dots were checked by a state that lacks nothing`);
  joinInto(fresh.state, snapshot);
  assert.ok(lookups.callCount() < 50, `${lookups.callCount()} entries were looked up`);
  for (const state of [all, fresh.state]) assert.equal(fingerprint(state), fingerprint(old.state));
});
