// @isolation simulated
/**
 * Claim: proportional tokens, balanced replicas, little movement, the same on every node. The table at the end runs
 * over 1 to 64 nodes and prints what it measured.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { hash52 } from '../base/hash.ts';
import { cases, longTest, scaled, scaledTest, test } from '../sim/effort.ts';
import { balance, fairShares, IMBALANCE_LIMIT } from './balance.ts';
import { claim } from './claim.ts';
import { type Layout, layoutHash, type Member } from './layout.ts';
import { formatPlan, plan } from './plan.ts';
import { Preferences, RingWalk } from './preference.ts';

const N = 3;

function member(i: number, weight = 1, zone = '', host = `h${i}`): Member {
  const id = hash52(`node ${i}`).toString(16).padStart(40, '0');
  return { id, host, zone, weight, bus: `10.0.0.${i}:16379`, client: `10.0.0.${i}:6379` };
}

const equals = (count: number) => Array.from({ length: count }, (_, i) => member(i));

const members = fc
  .uniqueArray(
    fc.record({
      i: fc.nat({ max: 40 }),
      weight: fc.constantFrom(1, 1, 1, 2, 5),
      zone: fc.nat({ max: 3 }),
    }),
    { selector: (m) => m.i, minLength: 1, maxLength: 12, size: 'max' },
  )
  .map((list) => list.map((m) => member(m.i, m.weight, `z${m.zone}`)));

function tokensOf(layout: Layout): Map<string, number> {
  const tokens = new Map(layout.members.map((m) => [m.id, 0]));
  for (const o of layout.owners) tokens.set(layout.members[o].id, tokens.get(layout.members[o].id)! + 1);
  return tokens;
}

scaledTest('any history of members: tokens by weight, N distinct hosts, every replica on somebody', async () => {
  await fc.assert(
    fc.property(fc.array(members, { minLength: 1, maxLength: 4 }), (history) => {
      let layout: Layout | null = null;
      for (const now of history) {
        const before: Layout | null = layout as Layout | null;
        const next: Layout = claim(before, now, { partitions: 128, n: N });
        layout = next;
        assert.equal(next.version, (before === null ? 0 : before.version) + 1);
        const total = now.reduce((s, m) => s + m.weight, 0);
        const tokens = tokensOf(next);
        for (const m of now) {
          const exact = (128 * m.weight) / total;
          assert.ok(Math.abs(tokens.get(m.id)! - exact) < 1, `${tokens.get(m.id)} tokens for ${exact}`);
        }
        const preferences = new Preferences(next);
        for (let p = 0; p < 128; p++) {
          const hosts = new Set(preferences.homes(p, N).map((m) => next.members[m].host));
          assert.equal(hosts.size, Math.min(N, now.length));
        }
        // nothing comes to hold a partition that the plan does not say
        const moved = plan(before, next, N);
        assert.equal(
          moved.nodes.reduce((s, x) => s + x.gains, 0),
          moved.replicasMoved,
        );
        for (const x of moved.nodes) assert.equal(x.replicasBefore + x.gains - x.loses, x.replicasAfter);
      }
    }),
    { numRuns: scaled(1, 11, 25) },
  );
});

scaledTest('the order in which members are named does not matter, and claiming again changes nothing', async () => {
  await fc.assert(
    fc.property(members, members, (first, second) => {
      const a = claim(claim(null, first, { partitions: 128 }), second);
      const b = claim(claim(null, [...first].reverse(), { partitions: 128 }), [...second].reverse());
      assert.equal(layoutHash(a), layoutHash(b));
      const again = claim(a, second);
      assert.equal(again.version, a.version + 1);
      if (balance(a, N).imbalance <= 0.1) assert.deepEqual(again.owners, a.owners);
    }),
    { numRuns: scaled(1, 11, 25) },
  );
});

scaledTest('weights: replicas follow them as far as a node can hold each partition once', () => {
  for (const weights of cases(
    [[3, 1]],
    [[5, 1, 1, 1], [2, 1, 1, 1], [1, 2, 3, 4, 5, 6, 7], Array.from({ length: 20 }, (_, i) => i + 1)],
  )) {
    const layout = claim(
      null,
      weights.map((w, i) => member(i, w)),
    );
    assert.ok(balance(layout, N).imbalance < 0.05, `weights ${weights}: ${balance(layout, N).imbalance}`);
  }
  assert.deepEqual(
    fairShares([member(0, 5), member(1), member(2), member(3)], 300, 3).map(Math.round),
    [300, 200, 200, 200],
  );
});

longTest('a weight that changes moves the difference and little more', () => {
  const before = equals(8);
  const layout = claim(null, before);
  const next = claim(
    layout,
    before.map((m, i) => (i === 0 ? { ...m, weight: 2 } : m)),
  );
  const moved = plan(layout, next, N);
  assert.ok(moved.tokensMoved <= 1024 * (2 / 9 - 1 / 8) * 1.4, `${moved.tokensMoved} tokens`);
});

scaledTest('zones: replicas stand in distinct zones, and are balanced within what the zones allow', () => {
  for (const [zones, count] of cases(
    [[3, 6]],
    [
      [2, 6],
      [2, 20],
      [3, 21],
      [4, 64],
      [5, 23],
    ],
  )) {
    const list = Array.from({ length: count }, (_, i) => member(i, 1, `z${i % zones}`));
    const layout = claim(null, list);
    const grown = claim(layout, [...list, member(count, 1, `z${count % zones}`)]);
    for (const l of [layout, grown]) {
      const preferences = new Preferences(l);
      for (let p = 0; p < l.partitions; p++) {
        const inZones = new Set(preferences.homes(p, N).map((m) => l.members[m].zone));
        assert.equal(inZones.size, Math.min(N, zones));
      }
      assert.ok(balance(l, N).imbalance < IMBALANCE_LIMIT, `${zones} zones, ${count}: ${balance(l, N).imbalance}`);
    }
  }
});

test('several nodes on one host: replicas still go to distinct hosts', () => {
  const list = Array.from({ length: 16 }, (_, i) => member(i, 1, '', `h${i % 4}`));
  const layout = claim(null, list);
  const preferences = new Preferences(layout);
  for (let p = 0; p < layout.partitions; p++)
    assert.equal(new Set(preferences.homes(p, N).map((m) => layout.members[m].host)).size, N);
  assert.ok(balance(layout, N).imbalance < 0.05);
});

test('a member of weight 0 owns nothing and is last on every list', () => {
  const layout = claim(null, [...equals(4), member(9, 0)], { partitions: 64 });
  const idle = layout.members.findIndex((m) => m.weight === 0);
  const preferences = new Preferences(layout);
  for (let p = 0; p < 64; p++) assert.equal(preferences.list(p).at(-1), idle);
});

longTest('a cluster that grows one by one, loses nodes and grows again stays balanced', () => {
  let layout: Layout | null = null;
  let moved = 0;
  const check = (now: Member[]) => {
    const next = claim(layout, now);
    if (layout !== null) moved += plan(layout, next, N).tokensMoved;
    layout = next;
    assert.ok(balance(next, N).imbalance < IMBALANCE_LIMIT, `${now.length} nodes: ${balance(next, N).imbalance}`);
  };
  const all = equals(24);
  for (let s = 1; s <= 24; s++) check(all.slice(0, s));
  for (let s = 23; s >= 3; s--) check(all.slice(24 - s));
  for (let s = 4; s <= 12; s++) check([...all.slice(21), ...all.slice(0, s - 3)]);
  assert.ok(moved > 0);
});

test('the plan can be read', () => {
  const layout = claim(null, equals(5));
  const text = formatPlan(plan(layout, claim(layout, equals(6)), N));
  assert.match(text, /layout 1 -> 2, 1024 partitions, N = 3\nmoves 170 tokens/);
  assert.match(text, /joins\s+0 -> 170/);
  assert.match(formatPlan(plan(null, layout, N)), /layout 0 -> 1/);
});

/** Equal nodes are easy to balance, so their claims must stay far below `MAX_SPREAD_STEPS` of `claim.ts`. */
const MAX_TOKENS_LOOKED_AT = 1_000_000;

/** Returns a claim's layout, and the number of tokens that its walks around the ring have looked at. */
function countedClaim(old: Layout | null, now: Member[]): [Layout, number] {
  const { fill } = RingWalk.prototype;
  let total = 0;
  RingWalk.prototype.fill = function (owners, p, n, out, reach) {
    const looked = fill.call(this, owners, p, n, out, reach);
    total += looked;
    return looked;
  };
  try {
    return [claim(old, now), total];
  } finally {
    RingWalk.prototype.fill = fill;
  }
}

longTest('table: 1 to 64 equal nodes, imbalance and movement', (t) => {
  const rows: string[] = [];
  let grown: Layout | null = null;
  let maxWork = 0;
  for (let s = 1; s <= 64; s++) {
    const list = equals(s);
    const [fresh, freshWork] = countedClaim(null, list);
    const [wider, widerWork] = countedClaim(fresh, equals(s + 1));
    maxWork = Math.max(maxWork, freshWork, widerWork);
    grown = claim(grown, list);
    const add = plan(fresh, wider, N);
    const ideal = 1 / (s + 1);
    const remove = plan(wider, claim(wider, list), N);
    assert.ok(balance(fresh, N).imbalance < IMBALANCE_LIMIT, `${s} nodes`);
    assert.ok(balance(grown, N).imbalance < IMBALANCE_LIMIT, `${s} nodes, one by one`);
    assert.ok(add.imbalanceAfter < IMBALANCE_LIMIT && remove.imbalanceAfter < IMBALANCE_LIMIT, `${s} nodes`);
    assert.ok(add.tokensMoved / 1024 <= ideal * 1.02 + 2 / 1024, `adding to ${s} moved ${add.tokensMoved} tokens`);
    assert.ok(add.replicasMoved <= Math.min(N, s + 1) * 1024 * ideal * 1.05 + 9 || s < N, `adding to ${s}`);
    assert.ok(remove.tokensMoved / 1024 <= ideal * 1.25 + 2 / 1024, `removing from ${s + 1}: ${remove.tokensMoved}`);
    const cells = [
      balance(fresh, N).imbalance * 100,
      balance(grown, N).imbalance * 100,
      (add.tokensMoved / 1024) * 100,
      ideal * 100,
      add.imbalanceAfter * 100,
      (remove.tokensMoved / 1024) * 100,
      remove.imbalanceAfter * 100,
    ];
    rows.push(`${String(s).padStart(5)} ${cells.map((x) => x.toFixed(1).padStart(9)).join('')}`);
  }
  const heads = ['fresh %', 'grown %', 'add mv %', 'ideal %', 'after %', 'rem mv %', 'after %'];
  t.diagnostic(`nodes ${heads.map((h) => h.padStart(9)).join('')}`);
  for (const row of rows) t.diagnostic(row);
  assert.ok(maxWork > 0 && maxWork < MAX_TOKENS_LOOKED_AT, `one claim has looked at ${maxWork} tokens`);
});
