// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader } from '../../base/bytes.ts';
import { Expulsion, judgeAbsences, MAX_LOOK_MS, type Sighting, type Situation } from './expulsion.ts';

const GRACE = 10_000;

function member(id: string, fields: Partial<Sighting> = {}): Sighting {
  return { id, isHealthy: true, heardAt: null, pulse: { generation: 1, nonce: 1, heartbeat: 1 }, ...fields };
}

const away = (id: string, heartbeat = 1) =>
  member(id, { isHealthy: false, pulse: { generation: 1, nonce: 1, heartbeat } });

/** Counts downtime once per second for `seconds` seconds. Returns the time of the last check, in ms. */
function watch(a: Expulsion, members: readonly Sighting[], seconds: number, from = 0): number {
  for (let i = 0; i <= seconds; i++) a.countAbsences(from + i * 1000, members);
  return from + seconds * 1000;
}

test('downtime counts while a majority is reachable, and a stall of this node adds little', () => {
  const a = new Expulsion();
  const members = [member('a'), member('b'), away('c')];
  let now = watch(a, members, 5);
  assert.equal(a.awayMs('c'), 5000);
  assert.equal(a.awayMs('b'), 0);
  now = watch(a, [member('a'), away('b'), away('c')], 60, now + 1000);
  assert.equal(a.awayMs('c'), 5000, 'one of three may be the one that is cut off');
  assert.equal(a.awayMs('b'), 0);
  a.countAbsences(now + 3_600_000, members);
  assert.equal(a.awayMs('c'), 5000 + MAX_LOOK_MS);
});

test('half of the members are no majority', () => {
  const a = new Expulsion();
  watch(a, [member('a'), away('b')], 100);
  watch(a, [member('a'), member('b'), away('c'), away('d')], 100);
  assert.equal(a.awayMs('c'), 0);
});

test('downtime is reset when the member is healthy, sends a message, or has a newer heartbeat in gossip', () => {
  const a = new Expulsion();
  const rest = [member('a'), member('b')];
  const signs: ((now: number) => Sighting)[] = [
    () => member('c'),
    (now) => ({ ...away('c'), heardAt: now - 1 }),
    () => away('c', 2),
  ];
  let now = 0;
  for (const sign of signs) {
    now = watch(a, [...rest, away('c')], 5, now);
    assert.equal(a.awayMs('c'), 5000);
    a.countAbsences(now + 1000, [...rest, sign(now + 1000)]);
    assert.equal(a.awayMs('c'), 0);
    a.countAbsences(now + 2000, [...rest, member('c')]);
  }
});

test('downtime survives a restart, unless the member has shown a sign of life meanwhile', () => {
  const a = new Expulsion();
  const now = watch(a, [member('a'), member('b'), away('c', 7), away('d', 7), member('e')], 9);
  assert.ok(now > 0);
  const b = new Expulsion();
  b.restore(new ByteReader(a.bytes()));
  // After a restart, gossip may hold an older heartbeat than the one that was saved with the downtime.
  watch(b, [member('a'), member('b'), away('c', 3), away('d', 8), member('e')], 2);
  assert.equal(b.awayMs('c'), 11_000);
  assert.equal(b.awayMs('d'), 2000);
});

/** Builds a cluster of four members, a to d, in which members p, p + 1 and p + 2 hold partition p. */
function situation(fields: Partial<Situation> & { away: string }): Situation {
  const ids = ['a', 'b', 'c', 'd', 'e'];
  return {
    self: ids.find((id) => !fields.away.includes(id))!,
    members: ids.map((id) => (fields.away.includes(id) ? away(id) : member(id))),
    awayMs: (id) => (fields.away.includes(id) ? GRACE : 0),
    graceMs: GRACE,
    n: 3,
    w: 2,
    partitions: 5,
    homes: (p) => [0, 1, 2].map((i) => ids[(p + i) % 5]),
    gaining: () => [],
    ...fields,
  };
}

test('the healthy member with the lowest id decides, and only after the grace period', () => {
  assert.deepEqual(judgeAbsences(situation({ away: 'd' })), { expel: 'd' });
  assert.equal(judgeAbsences(situation({ away: 'd', self: 'b' })), null);
  assert.deepEqual(judgeAbsences(situation({ away: 'a' })), { expel: 'a' });
  assert.equal(judgeAbsences(situation({ away: 'd', awayMs: () => GRACE - 1 })), null);
  assert.equal(judgeAbsences(situation({ away: 'd', graceMs: 0 })), null);
  assert.equal(judgeAbsences(situation({ away: 'cde' })), null, 'two of five');
});

test('an expulsion leaves N members, needs N - W + 1 healthy replicas, and waits for moving partitions', () => {
  const keeps = (s: Situation) => {
    const v = judgeAbsences(s);
    assert.ok(v !== null && 'keep' in v, JSON.stringify(v));
  };
  keeps(situation({ away: 'd', n: 5 }));
  // Members a and b share partitions with only one other replica, so a write may exist only on a and b.
  keeps(situation({ away: 'ab' }));
  // Members that share no partition can still have acknowledged a write together, one of them as a fallback.
  keeps(situation({ away: 'ab', homes: (p) => [p === 0 ? 'a' : 'b', 'c', 'd'] }));
  // With W = 1, any single member may hold the only copy of a write.
  keeps(situation({ away: 'd', w: 1 }));
  assert.deepEqual(judgeAbsences(situation({ away: 'ab', w: 3 })), { expel: 'a' });
  // An expulsion waits while a partition is moving to a reachable node.
  assert.equal(judgeAbsences(situation({ away: 'd', gaining: (p) => (p === 0 ? ['e'] : []) })), null);
  // An expulsion does not wait for a partition that is moving to the unreachable member itself.
  assert.deepEqual(judgeAbsences(situation({ away: 'd', gaining: (p) => (p === 0 ? ['d'] : []) })), { expel: 'd' });
});
