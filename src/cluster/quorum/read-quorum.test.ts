// @isolation simulated @quick
/** Tests quorum reads exhaustively: for small clusters, every order of responses must keep the quorum's guarantees. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Difference, type ReadAction, ReadQuorum } from './read-quorum.ts';

const LIST = ['a', 'b', 'c', 'd', 'e'];

const BEHIND: Difference = { hasNewerState: false, isBehind: true };

const all = () => true;
const ends = (actions: { do: string }[]) => actions.map((x) => x.do).filter((x) => x !== 'ask');

function* subsets(list: string[]): Generator<string[]> {
  for (let mask = 0; mask < 2 ** list.length; mask++) yield list.filter((_, i) => mask & (1 << i));
}

interface ReadCase {
  members: number;
  n: number;
  r: number;
  min: number;
  self: string;
  selfHolds: boolean;
  unhealthy: string[];
}

type ReadEvent =
  { node: string; kind: 'reply'; difference?: Difference; holds: boolean } | { node: string; kind: 'failed' | 'hedge' };

function replayRead(c: ReadCase, events: ReadEvent[]) {
  const list = LIST.slice(0, c.members);
  const homes = Math.min(c.n, c.members);
  const q = new ReadQuorum({
    replicas: { list, homes },
    r: c.r,
    min: c.min,
    self: c.self,
    selfHolds: c.selfHolds,
    isHealthy: (x) => !c.unhealthy.includes(x),
  });
  const log: ReadAction[][] = [q.start()];
  for (const e of events) {
    if (e.kind === 'reply') log.push(q.onReply(e.node, e.holds, e.difference));
    else log.push(e.kind === 'failed' ? q.onFailure(e.node) : q.hedge(e.node));
  }
  return { q, log, list, homes };
}

function checkRead(c: ReadCase, events: ReadEvent[]): ReadEvent[] {
  const { q, log, list, homes } = replayRead(c, events);
  const actions = log.flat();
  const outcomes = actions.filter((x) => x.do === 'answer' || x.do === 'fail');
  assert.ok(outcomes.length <= 1);
  const asked = actions.flatMap((x) => (x.do === 'ask' ? [x.node] : []));
  assert.equal(new Set(asked).size, asked.length, 'asked twice');
  assert.ok(!asked.includes(c.self));
  const r = Math.min(c.r, homes);
  const isHome = (x: string) => list.indexOf(x) < homes;
  const settled = new Map<string, boolean>([[c.self, isHome(c.self) || c.selfHolds]]);
  const waiting = new Set(asked);
  for (const e of events) {
    if (e.kind === 'reply') {
      waiting.delete(e.node);
      settled.set(e.node, isHome(e.node) || e.holds);
    } else if (e.kind === 'failed') waiting.delete(e.node);
  }
  const isStrict = Math.min(c.min, r) > 1;
  const replicas = [...settled].filter(([node, counts]) => (isStrict ? isHome(node) : counts)).length;
  const end = outcomes[0];
  if (end === undefined) {
    assert.ok(waiting.size > 0, 'open with nobody to wait for');
    assert.ok(settled.size < r || replicas < Math.min(c.min, r), 'there is enough and no answer');
  } else if (end.do === 'answer') {
    assert.ok(end.replicas >= 1, 'a made-up nil');
    if (isStrict) assert.ok(replicas >= Math.min(c.min, r), 'a minimum counts homes only');
    assert.ok(end.degraded || end.replicas >= Math.min(c.min, r));
    // Every home replica that is known to be behind must be repaired.
    for (const e of events) {
      if (e.kind === 'reply' && e.difference?.isBehind && isHome(e.node))
        assert.ok(actions.some((x) => x.do === 'repair' && x.node === e.node));
    }
  } else {
    assert.ok(replicas < Math.max(1, c.min) && waiting.size === 0);
    // Every healthy node and every home replica must have been queried.
    for (const x of list)
      if (x !== c.self && (isHome(x) || !c.unhealthy.includes(x))) assert.ok(asked.includes(x), `${x} was not asked`);
  }
  if (q['outcome'] !== 'open') return [];
  const next: ReadEvent[] = [];
  for (const node of waiting) {
    next.push({ node, kind: 'failed' });
    next.push({ node, kind: 'reply', holds: c.selfHolds });
    next.push({ node, kind: 'reply', difference: BEHIND, holds: false });
    next.push({ node, kind: 'reply', difference: { hasNewerState: true, isBehind: true }, holds: true });
    if (!events.some((e) => e.kind === 'hedge')) next.push({ node, kind: 'hedge' });
  }
  return next;
}

test('reads: every order of every result keeps the rules', () => {
  let runs = 0;
  for (const members of [1, 2, 3, 4]) {
    for (const [r, min] of [
      [1, 1],
      [2, 1],
      [2, 2],
      [3, 1],
    ]) {
      for (const self of LIST.slice(0, members)) {
        for (const unhealthy of subsets(LIST.slice(0, members).filter((x) => x !== self))) {
          for (const selfHolds of [true, false]) {
            const c = { members, n: 2, r, min, self, selfHolds, unhealthy };
            const explore = (events: ReadEvent[]) => {
              runs++;
              for (const e of checkRead(c, events)) explore([...events, e]);
            };
            explore([]);
          }
        }
      }
    }
  }
  assert.ok(runs > 10_000, `${runs}`);
});

const read = (over: Partial<ConstructorParameters<typeof ReadQuorum>[0]> = {}) =>
  new ReadQuorum({
    replicas: { list: LIST, homes: 3 },
    r: 2,
    min: 1,
    self: 'a',
    selfHolds: true,
    isHealthy: all,
    ...over,
  });

test('a read among healthy replicas queries R - 1 peers and answers at once', () => {
  const q = read();
  assert.deepEqual(q.start(), [{ do: 'ask', node: 'b' }]);
  assert.deepEqual(q.onReply('b', true), [{ do: 'answer', replicas: 2, homes: 2, degraded: false }]);
  assert.deepEqual(read({ r: 1 }).start(), [{ do: 'answer', replicas: 1, homes: 1, degraded: false }]);
});

test('a peer that is behind is repaired, and one that brings newer state and lacks nothing is not', () => {
  const q = read({ r: 3 });
  q.start();
  assert.deepEqual(q.onReply('b', true, BEHIND), []);
  assert.deepEqual(q.onReply('c', true, { hasNewerState: true, isBehind: false }), [
    { do: 'answer', replicas: 3, homes: 3, degraded: false },
    { do: 'repair', node: 'b' },
  ]);
});

test('a peer that was equal is behind once another response brings newer state', () => {
  const q = read({ r: 3 });
  q.start();
  q.onReply('b', true);
  assert.deepEqual(
    q.onReply('c', true, { hasNewerState: true, isBehind: true }).flatMap((x) => (x.do === 'repair' ? [x.node] : [])),
    ['b', 'c'],
  );
});

test('a slow peer: another is asked, the first to come counts, the late one is repaired', () => {
  const q = read();
  q.start();
  assert.deepEqual(q.hedge('b'), [{ do: 'ask', node: 'c' }]);
  assert.deepEqual(ends(q.onReply('c', true)), ['answer']);
  assert.deepEqual(q.onReply('b', true, BEHIND), [{ do: 'repair', node: 'b' }]);
});

test('cut off with nothing: an error, and with a hinted copy its content', () => {
  const alone = { self: 'e', isHealthy: (x: string) => x === 'e' };
  const nothing = read({ ...alone, selfHolds: false });
  nothing.start();
  nothing.onFailure('a');
  nothing.onFailure('b');
  assert.deepEqual(nothing.onFailure('c'), [{ do: 'fail', replicas: 0 }]);
  const held = read({ ...alone, selfHolds: true });
  held.start();
  held.onFailure('a');
  held.onFailure('b');
  assert.deepEqual(held.onFailure('c'), [{ do: 'answer', replicas: 1, homes: 0, degraded: true }]);
});

test('a client that insists on R replicas gets them or an error', () => {
  const q = read({ min: 2, isHealthy: (x) => x === 'a' || x === 'd' });
  q.start();
  q.onReply('d', false, BEHIND);
  q.onFailure('b');
  assert.deepEqual(ends(q.onFailure('c')), ['fail']);
});
