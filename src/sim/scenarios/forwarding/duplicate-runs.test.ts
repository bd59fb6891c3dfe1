// @isolation simulated
/** A coordinator runs a forwarded command as it is cut off, and drops that run: only the next one counts. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

/** The coordinator runs it and is heard by nobody; another one runs it too, and its answer counts. */
async function ranTwice<T>(
  s: Scene,
  [first, second, third]: Machine[],
  ask: () => Promise<T>,
  before = async () => {},
): Promise<T> {
  s.cluster.network.cut(first.host, second.host);
  s.cluster.network.cut(first.host, third.host);
  await before();
  const { stats } = first.server!.keys;
  const { events } = stats;
  const answer = ask();
  await s.until('the first has run it', () => stats.events > events);
  s.cut(first, second);
  s.cut(first, third);
  return answer;
}

interface Story {
  given: string[];
  /** What a client of the coordinator does just before the command and just after it. The other run sees neither. */
  before: string;
  twice: string;
  after?: string;
  /** What a client on the other side does next, before the links are back. */
  next?: string;
  finally: string[];
}

/** Plays a story on the key q. Returns the reply to the command that ran twice, and the final replies. */
async function told(story: Story): Promise<unknown[]> {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1, appendfsync: 'everysec' });
  const replies: unknown[] = [];
  const call = async (at: Machine, line: string) => {
    const outcome = await s.cluster.client().call(at.address, line.split(' '), 8000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  };
  await s.play(async () => {
    const machines = s.cluster.homes('q');
    const [first, second, third] = machines;
    for (const line of story.given) await call(third, line);
    await s.sleep(1000);
    const before = async () => {
      void call(first, story.before);
      await s.sleep(20);
    };
    replies.push(await ranTwice(s, machines, () => call(third, story.twice), before));
    await s.sleep(5000);
    if (story.after) await call(first, story.after);
    if (story.next) await call(second, story.next);
    await s.sleep(10);
    s.cluster.network.healAll();
    await s.sleep(20_000);
    assert.ok(first.server!.routing!.stats.dropped > 0);
    for (const line of story.finally) replies.push(await call(third, line));
  });
  return replies;
}

const GROUP = 'XGROUP CREATE q g 0 MKSTREAM';
const read = (consumer: string) => `XREADGROUP GROUP g ${consumer} COUNT 1 STREAMS q >`;
const added = (...ids: number[]) => ids.map((id) => `XADD q ${id} f v`);

const entry = (id: number) => [['q', [[`${id}-0`, ['f', 'v']]]]];

for (const [next, left] of [
  ['LLEN q', ['b', 'c']],
  ['RPUSH q d', ['b', 'c', 'd']],
  ['RPOP q', ['b']],
  ['LPOP q', ['c']],
  ['LSET q 0 new', ['new', 'c']],
  ['DEL q', []],
  ['PEXPIRE q 1', []],
] as const)
  (next === 'LLEN q' ? test : longTest)(
    `an element that only the undone run has popped comes back, unless it went otherwise: ${next}`,
    async () => {
      const story = { given: ['RPUSH q a b c'], before: 'LPOP q', twice: 'LPOP q', next, finally: ['LRANGE q 0 -1'] };
      assert.deepEqual(await told(story), ['a', left]);
    },
  );

longTest('an element that both runs have popped stays gone', async () => {
  const story = { given: ['RPUSH q a b c'], before: 'LLEN q', twice: 'LPOP q', finally: ['LRANGE q 0 -1'] };
  assert.deepEqual(await told(story), ['a', ['b', 'c']]);
});

test('a consumer group stays if only the undone run had something to deliver', async () => {
  const story = { given: [GROUP], before: added(1)[0], twice: read('c'), finally: [read('c')] };
  assert.deepEqual(await told(story), [null, entry(1)]);
});

longTest('what only the dropped run has delivered is delivered again', async () => {
  const story = {
    given: [GROUP, ...added(1, 2, 3)],
    twice: read('c'),
    after: read('b'),
    next: 'XACK q g 1',
    finally: ['XREADGROUP GROUP g c STREAMS q 0'],
  };
  assert.deepEqual(await told({ ...story, before: read('b') }), [entry(1), [['q', []]]]);
  assert.deepEqual(await told({ ...story, before: 'XLEN q' }), [entry(1), [['q', []]]]);
});

longTest('a node that is cut off with a forwarded write of its own reports the doubt within a second', () => {
  const settings = [['write-min-nodes', '2']];
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1, appendfsync: 'always', settings });
  return s.play(async () => {
    const [coordinator, asked, third] = s.cluster.homes('q');
    await s.cluster.client().call(asked.address, ['SET', 'q', '0'], 8000);
    // The asked node gets the write as a replica, and the coordinator's reply never follows.
    s.cluster.network.clog(third.host, coordinator.host);
    const { stats } = asked.server!.keys;
    const { events } = stats;
    const outcome = s.cluster.client().call(asked.address, ['INCR', 'q'], 20_000);
    await s.until('the coordinator has run it', () => coordinator.server!.keys.stats.events > events);
    s.cluster.network.clog(asked.host, coordinator.host);
    await s.sleep(20);
    s.cut(asked, coordinator);
    s.cut(asked, third);
    s.cluster.network.unclog(third.host, coordinator.host);
    const cutAt = s.cluster.time.monotonic();
    assert.match(String(Object.values(await outcome)), /it may have run/);
    const ms = s.cluster.time.monotonic() - cutAt;
    assert.ok(ms < 1000, `the error took ${ms} ms`);
    s.cluster.network.unclog(asked.host, coordinator.host);
  });
});
