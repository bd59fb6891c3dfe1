// @isolation simulated @quick
/**
 * Tests an item that three replicas set and increment, with lost, duplicated and reordered events, merges and crashes.
 * Afterwards every replica must show the last value that was set, plus every increment that no overwrite saw.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { laterDot } from '../../causality/dot.ts';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { Replica } from '../../sim/world/model-replica.ts';
import { KeyState } from '../state/state.ts';
import type { KeyEvent } from './event.ts';
import { auxOfIncrement, auxOfWrite, shownOf } from './item-counter.ts';

const FIELD = 'Hf';

interface Writing {
  kind: 'set' | 'add';
  who: number;
  by: number;
  lost: number;
}

type Step =
  | Writing
  | { kind: 'deliver'; which: number; again: boolean }
  | { kind: 'join'; who: number; other: number }
  | { kind: 'snapshot' | 'crash'; who: number };

const who = fc.nat(2);
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constantFrom('set' as const, 'add' as const, 'add' as const),
      who,
      by: fc.integer({ min: -9, max: 99 }),
      lost: fc.nat(7),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('deliver' as const), which: fc.nat(99), again: fc.boolean() }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('join' as const), who, other: who }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('snapshot' as const, 'crash' as const), who }) },
);

interface Write {
  event: KeyEvent;
  sets: boolean;
  by: number;
  /** The earlier writes that had contributed to the value that this write replaced. */
  saw: Set<Write>;
}

class History {
  readonly replicas = ['A', 'B', 'C'].map((name) => new Replica(name));
  readonly writes: Write[] = [];
  private readonly snapshots = this.replicas.map((r) => r.state.clone());
  private readonly flight: { to: Replica; event: KeyEvent }[] = [];

  /** Returns the writes that have contributed to the replica's current value. */
  private inValue(r: Replica): Set<Write> {
    const all = new Set<Write>();
    for (let e = r.state.get(FIELD); e !== null; e = e.next) {
      const write = this.writes.find((w) => w.event.actor === e.actor && w.event.to === e.hlc)!;
      all.add(write);
      for (const w of write.saw) all.add(w);
    }
    return all;
  }

  step(s: Step): void {
    if (s.kind === 'deliver') {
      if (this.flight.length === 0) return;
      const i = s.which % this.flight.length;
      this.flight[i].to.apply(this.flight[i].event);
      if (!s.again) this.flight.splice(i, 1);
      return;
    }
    const r = this.replicas[s.who];
    if (s.kind === 'join') r.join(this.replicas[s.other]);
    else if (s.kind === 'set' || s.kind === 'add') this.write(r, s);
    else if (s.kind === 'snapshot') this.snapshots[s.who] = r.state.clone();
    else if (this.mayLose(r, s.who)) r.restart(this.snapshots[s.who]);
  }

  private write(r: Replica, s: Writing): void {
    const saw = this.inValue(r);
    const head = r.state.get(FIELD);
    const old = head === null ? 0 : Number(shownOf(head).data);
    const sets = s.kind === 'set';
    const by = { actor: r.actor, hlc: r.clock + 1, since: r.chainStart, context: r.state.context };
    const aux = sets ? auxOfWrite(head) : auxOfIncrement(FIELD, head, String(s.by), by);
    const event = r.write([FIELD], String(sets ? s.by : old + s.by), { aux });
    this.writes.push({ event, sets, by: s.by, saw });
    let copies = 0;
    this.replicas.forEach((other, i) => {
      if (other === r) return;
      if (s.lost & (1 << i)) this.flight.push({ to: other, event });
      else {
        other.apply(event);
        copies++;
      }
    });
    if (copies === 0) this.replicas[(this.replicas.indexOf(r) + 1) % 3].apply(event);
  }

  /** Returns true if the replica can crash back to its snapshot without losing the last copy of any event. */
  private mayLose(r: Replica, i: number): boolean {
    const has = (x: { context: Replica['state']['context'] }, e: KeyEvent) => x.context.has(e.actor, e.to);
    return this.writes.every(
      ({ event: e }) =>
        has(this.snapshots[i], e) ||
        !has(r.state, e) ||
        this.replicas.some((other) => other !== r && has(other.state, e)),
    );
  }

  expected(): number {
    const sets = this.writes.filter((w) => w.sets);
    let last: Write | null = null;
    for (const w of sets)
      if (last === null || laterDot(w.event.actor, w.event.to, last.event.actor, last.event.to)) last = w;
    let value = last?.by ?? 0;
    for (const w of this.writes) if (!w.sets && !sets.some((x) => x.saw.has(w))) value += w.by;
    return value;
  }
}

scaledTest('what was set last, and every increment that no overwrite saw', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 50, size: 'max' }), (steps) => {
      const h = new History();
      for (const s of steps) h.step(s);
      if (h.writes.length === 0) return;
      for (let round = 0; round < 3; round++) for (const x of h.replicas) for (const y of h.replicas) x.join(y);
      const shown = h.replicas.map((r) => Number(shownOf(r.state.get(FIELD)!).data));
      assert.deepEqual(shown, [shown[0], shown[0], shown[0]]);
      assert.equal(shown[0], h.expected());
    }),
    { numRuns: scaled(100, 1200, 3000) },
  );
});

function increment(r: Replica, by: number): KeyEvent {
  const head = r.state.get(FIELD);
  const author = { actor: r.actor, hlc: r.clock + 1, since: r.chainStart, context: r.state.context };
  return r.write([FIELD], String(countAt(r) + by), { aux: auxOfIncrement(FIELD, head, String(by), author) });
}

function countAt({ state }: Replica): number {
  const head = state.get(FIELD);
  return head === null ? 0 : Number(shownOf(head).data);
}

const removal = (r: Replica) => r.write([], '', { remove: [FIELD] });

/** In each race, A has counted to 100 and B has seen it. A and B then act concurrently, and A adds 1. */
const RACES: Record<string, [one: (a: Replica) => void, other: (b: Replica) => void, expected: number]> = {
  'has removed the item counts from nothing': [removal, (b) => increment(b, 5), 6],
  'has removed the item owes nothing to an overwrite': [
    removal,
    (b) => b.write([FIELD], '20', { aux: auxOfWrite(b.state.get(FIELD)) }),
    21,
  ],
  'has lost the item in a crash adds to it': [(a) => a.restart(new KeyState()), (b) => increment(b, 5), 106],
  'has handed the key over adds to it': [(a) => (a.state = new KeyState()), (b) => increment(b, 5), 106],
};

for (const [name, [one, other, expected]] of Object.entries(RACES))
  test(`an actor that ${name}`, () => {
    const [a, b] = [new Replica('A'), new Replica('B')];
    b.apply(increment(a, 100));
    one(a);
    other(b);
    increment(a, 1);
    a.join(b);
    b.join(a);
    assert.deepEqual([countAt(a), countAt(b)], [expected, expected]);
  });
