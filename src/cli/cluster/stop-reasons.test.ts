// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ListedGroup, NodeStatus } from './status-model.ts';
import { reasonsNotToStop, type StopFacts } from './stop-reasons.ts';

type Changes = Record<string, Partial<NodeStatus> & { info?: Record<string, string> }>;

/** Returns the reasons why node `a` may not stop. A lasting reason ends with `!`. */
function why(changes: Changes, more: Partial<StopFacts['status']> = {}, ids = 'abc', settings = {}): string[] {
  const sees = Object.fromEntries([...ids].map((id) => [id, 'alive']));
  const well = { up: true, member: true, layout: 1, keys: 1, hints: {}, sees, disk: '', damage: '', doubt: '' };
  const nodes = [...ids].map((id) => ({ ...well, id, address: id, ...changes[id] }) as NodeStatus);
  const infos = new Map([...ids].map((id) => [id, { ready: '1', ...changes[id]?.info }]));
  const reasons = reasonsNotToStop({ id: 'a', status: { nodes, n: 3, moving: 0, ...more }, infos, settings });
  return reasons.map(({ what, isLasting }) => what + (isLasting ? '!' : ''));
}

function groups(voters: string, down = ''): { groups: ListedGroup[] } {
  const all = [...voters].map((id) => ({ id, address: id, state: down.includes(id) ? 'down' : 'up' }));
  return { groups: [{ name: 'g', state: 'serving', votersAreHomes: true, voters: all } as ListedGroup] };
}

test('a node may stop whatever is wrong with itself, or with nodes that are no members', () => {
  assert.deepEqual(why({}, groups('abc')), []);
  assert.deepEqual(
    why({ a: { disk: 'full', info: { ready: '0' } }, b: { hints: { a: 5 }, sees: { c: 'alive' } } }),
    [],
  );
  assert.deepEqual(why({ c: { member: false, up: false } }), []);
  assert.deepEqual(why({ a: { member: false, keys: 0 }, b: { up: false } }, { moving: 3 }), []);
});

test('it waits for the other members, for hints and for transfers', () => {
  assert.deepEqual(why({ b: { up: false, reason: 'host down' } }), ['b is not up (host down)']);
  assert.deepEqual(why({ b: { info: { ready: '0', not_ready: 'it fetches' } } }), ['b is not ready: it fetches']);
  assert.deepEqual(why({ b: { disk: 'full' }, c: { damage: 'a row' } }), [
    'b takes no writes: full',
    'c has damage: a row',
  ]);
  assert.deepEqual(why({ b: { sees: { c: 'down' } } }), ['b does not reach c']);
  assert.deepEqual(why({ a: { hints: { b: 1 } }, b: { hints: { c: 2 } } }), [
    'b holds 2 hints for c',
    'this node holds 1 hint for b',
  ]);
  assert.deepEqual(why({ a: { member: false, leaving: true, info: { partitions_owed: '1' } } }, { moving: 2 }), [
    'this node has yet to hand over keys of 1 partition',
    '2 partitions in transfer',
  ]);
});

test('it waits until the other members could take over at once, but not until the node itself could', () => {
  const starting = { trees_ready: '200/1024', groups_catching_up: '2', indexes_rebuilding: '1' };
  assert.deepEqual(why({ a: { info: starting }, b: { info: starting }, c: { info: { trees_ready: '1024/1024' } } }), [
    'b has built 200 of its 1024 Merkle trees',
    'b is catching up with 2 groups',
    'b is building its search indexes',
  ]);
});

test('groups keep their majority, and a cluster that is too small is not waited for', () => {
  assert.deepEqual(why({}, groups('abc', 'c')), ['the group g would have no majority: 1 of 3 voters would be up']);
  assert.deepEqual(why({}, groups('bcd', 'c'), 'abcd'), []);
  assert.match(why({}, groups('ab'), 'ab').join(), /^the group g would have no majority.*!$/);
  assert.match(why({ a: { info: { groups: '1' } } }).join(), /may not run DYNAMO GROUPS.*!$/);
  assert.match(why({}, {}, 'a').join(), /^this is a single node.*!$/);
  assert.match(why({}, { n: 1 }).join(), /^cluster-n is 1.*!$/);
  assert.deepEqual(why({}, {}, 'ab'), []);
  assert.match(why({}, {}, 'ab', { 'majority-keys': 'x*' }).join(), /^majority-keys.*!$/);
  assert.deepEqual(why({}, {}, 'abc', { 'durable-writes': '1' }), []);
  assert.deepEqual(why({}, {}, 'abcd', { 'durable-writes': '2' }), ['durable-writes needs all 3 replicas of a key!']);
  assert.deepEqual(why({}, {}, 'abc', { 'write-min-nodes': '3', 'read-min-nodes': '2' }), [
    'write-min-nodes needs 3 nodes, and 2 would be left!',
  ]);
});
