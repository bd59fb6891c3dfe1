// @isolation simulated @quick
/** Tests that gossip entries merge like a CRDT, that exchanges reach all nodes, and that no departure is forgotten. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { hash52 } from '../../base/hash.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { DEPARTURES } from '../bus/gossip-format.ts';
import { departureOf, type Entry, type Facts, Gossip, type GossipChange, mergeEntries } from './gossip.ts';

const idOf = (i: number) => hash52(`node ${i}`).toString(16).padStart(40, '0');
const small = fc.nat({ max: 3 });

const facts: fc.Arbitrary<Facts> = fc.record(
  {
    generation: small,
    nonce: small,
    heartbeat: small,
    incarnation: small,
    bus: fc.constantFrom('a:1', 'b:1', ''),
    client: fc.constantFrom('a:2', 'b:2'),
    host: fc.constantFrom('a', 'b'),
    zone: fc.constantFrom('', 'z'),
    weight: small,
    layoutVersion: small,
    holdsKeys: fc.boolean(),
    leaving: fc.boolean(),
  },
  { noNullPrototype: true },
);
const entry = (id: fc.Arbitrary<number>): fc.Arbitrary<Entry> =>
  fc.record(
    { id: id.map(idOf), facts, departedIncarnation: small, departure: fc.constantFrom(...DEPARTURES) },
    { noNullPrototype: true },
  );
const same = entry(fc.constant(1));

test('merging is idempotent, commutative and associative, and never goes back', async () => {
  await fc.assert(
    fc.property(same, same, same, (a, b, c) => {
      assert.deepEqual(mergeEntries(a, a), a);
      assert.deepEqual(mergeEntries(a, b), mergeEntries(b, a));
      assert.deepEqual(mergeEntries(mergeEntries(a, b), c), mergeEntries(a, mergeEntries(b, c)));
      const ab = mergeEntries(a, b);
      assert.deepEqual(mergeEntries(ab, b), ab);
      assert.ok(ab.facts.generation >= a.facts.generation && ab.departedIncarnation >= a.departedIncarnation);
    }),
    { numRuns: 2000 },
  );
});

function node(i: number, seeds: string[] = [], over: Partial<Facts> = {}): Gossip {
  const own = {
    generation: 1,
    nonce: 7,
    incarnation: 1,
    bus: `h${i}:16379`,
    client: `h${i}:6379`,
    host: `h${i}`,
    zone: '',
    weight: 1,
    layoutVersion: 0,
    holdsKeys: false,
    leaving: false,
    ...over,
  };
  return new Gossip(idOf(i), own, seeds);
}

/** Runs one gossip exchange between two nodes, and returns the changes on both sides. */
function exchange(a: Gossip, b: Gossip): GossipChange[] {
  const changes: GossipChange[] = [];
  let message: Buffer | null = a.digest();
  let to = b;
  for (let i = 0; message !== null; i++) {
    assert.ok(i < 3, 'an exchange has three messages');
    const got: { reply: Buffer | null; changes: GossipChange[] } = to.receive(message);
    changes.push(...got.changes);
    message = got.reply;
    to = to === a ? b : a;
  }
  return changes;
}

test('after one exchange both nodes have the same entries, and a second exchange changes nothing', async () => {
  const states = fc.array(entry(fc.integer({ min: 5, max: 9 })), { maxLength: 8, size: 'max' });
  await fc.assert(
    fc.property(states, states, (x, y) => {
      const a = node(1);
      const b = node(2);
      for (const e of x) a.merge(e);
      for (const e of y) b.merge(e);
      const all = node(1);
      for (const e of [...a.entries(), ...b.entries()]) all.merge(e);
      exchange(a, b);
      // A real node never publishes different facts under one version, so the digest compares only versions.
      const versions = (g: Gossip) =>
        g
          .entries()
          .map((e) => [e.id, e.facts.generation, e.facts.nonce, e.facts.heartbeat, e.departedIncarnation, e.departure]);
      assert.deepEqual(versions(a), versions(all));
      assert.deepEqual(versions(b), versions(all));
      assert.equal(a.receive(b.digest()).reply, null);
    }),
  );
});

test('the saved history is restored, and damaged bytes are refused', async () => {
  await fc.assert(
    fc.property(fc.array(entry(fc.integer({ min: 5, max: 9 }))), fc.nat(), (list, cut) => {
      const a = node(1, ['s1:1', 's2:1']);
      for (const e of list) a.merge(e);
      const bytes = a.history();
      const b = node(1, ['s3:1']);
      b.restore(bytes);
      assert.deepEqual(b.entries(), a.entries());
      assert.deepEqual(b.seeds, ['s3:1', 's1:1', 's2:1']);
      assert.throws(() => node(1).restore(bytes.subarray(0, cut % bytes.length)));
      const digest = a.digest();
      assert.throws(() => node(1).receive(digest.subarray(0, cut % digest.length)));
    }),
  );
});

test('fifty nodes that know one seed each know all within a few rounds', () => {
  const random = new SeededRandom(7);
  // The nodes form two sets that have only one seed in common.
  const nodes = Array.from({ length: 50 }, (_, i) => node(i, [`h${i < 25 ? 0 : 25}:16379`, 'h0:16379']));
  const at = new Map(nodes.map((n) => [n.self.facts.bus, n]));
  let rounds = 0;
  while (nodes.some((n) => n.entries().length < 50)) {
    assert.ok(++rounds < 15, 'gossip does not spread');
    for (const n of nodes) {
      n.beat();
      for (const address of n.partners(random)) exchange(n, at.get(address)!);
    }
  }
  const before = nodes[9].entry(idOf(3))!.facts.heartbeat;
  nodes[3].change({ leaving: true });
  let news = 0;
  for (let i = 0; i < 8; i++) {
    for (const n of nodes) for (const address of n.partners(random)) news += exchange(n, at.get(address)!).length;
  }
  assert.ok(nodes.every((n) => n.entry(idOf(3))!.facts.leaving));
  assert.ok(nodes[9].entry(idOf(3))!.facts.heartbeat > before);
  assert.equal(news, 49, 'each of the others learns it once');
});

test('seeds are contacted forever, even if they are down or have departed', () => {
  const random = new SeededRandom(1);
  const a = node(1, ['h1:16379', 'h2:16379', 'lost:16379']);
  exchange(a, node(2));
  a.depart(idOf(2), 'expelled');
  const met = new Set<string>();
  for (let i = 0; i < 500; i++) for (const p of a.partners(random)) met.add(p);
  assert.deepEqual([...met].sort(), ['h2:16379', 'lost:16379'], 'and never ourselves');
});

test('a node that was expelled learns of it, and returns as a new incarnation', () => {
  const a = node(1);
  const b = node(2);
  exchange(a, b);
  a.depart(idOf(2), 'left');
  a.depart(idOf(2), 'expelled');
  a.depart(idOf(2), 'left');
  assert.equal(departureOf(a.entry(idOf(2))!), 'expelled');
  assert.deepEqual(exchange(a, b), [{ kind: 'expelled' }]);
  b.restart({ ...b.self.facts, generation: 2, nonce: 8, incarnation: 2 });
  const changes = exchange(b, a).map((c) => c.kind);
  assert.deepEqual(changes, ['restarted', 'departed']);
  assert.equal(departureOf(a.entry(idOf(2))!), 'none');
  // Merging stale gossip does not bring the expulsion back.
  const old = node(3);
  old.merge({ ...a.entry(idOf(2))!, facts: { ...b.self.facts, generation: 1, incarnation: 1, heartbeat: 99 } });
  exchange(old, a);
  assert.equal(departureOf(a.entry(idOf(2))!), 'none');
});

test('a node whose disk was rolled back learns it from its peers', () => {
  const before = node(2, [], { generation: 5, incarnation: 1 });
  const a = node(1);
  exchange(before, a);
  const restored = node(2, [], { generation: 4, incarnation: 1 });
  const changes = exchange(restored, a);
  assert.deepEqual(changes[0], { kind: 'superseded', generation: 5, bus: before.self.facts.bus });
  restored.beat();
  assert.equal(
    restored.self.facts.heartbeat,
    before.self.facts.heartbeat,
    'the node publishes nothing while a later session is known',
  );
  restored.restart({ ...restored.self.facts, generation: 6, nonce: 9, incarnation: 2 });
  assert.equal(exchange(restored, a)[0].kind, 'restarted');
});

test('a rolled-back disk that reaches the same session is detected, whichever start has the higher heartbeat', () => {
  for (const [beats, nonce] of [
    [0, 3],
    [0, 9],
    [50, 3],
    [50, 9],
  ]) {
    const before = node(2);
    for (let i = 0; i < 10; i++) before.beat();
    const a = node(1);
    exchange(before, a);
    const restored = node(2, [], { nonce });
    for (let i = 0; i < beats; i++) restored.beat();
    for (const [x, y] of [
      [a, restored],
      [restored, a],
    ]) {
      const found = exchange(x, y).some((c) => c.kind === 'superseded');
      if (x === a) assert.ok(found, `${beats} beats, nonce ${nonce}`);
    }
  }
});
