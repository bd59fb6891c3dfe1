// @isolation simulated @quick
/** The sentence that tells whether all is well, for clusters of all sizes and in trouble. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allWell, clockTime, type Seen, type SeenNode } from './health.ts';
import { toHtml } from './markup.ts';
import { drawRing } from './ring-svg.ts';

const NOW = new Date(2026, 5, 1, 15, 0).getTime();

function node(i: number, about: Partial<SeenNode> = {}): SeenNode {
  const address = `10.0.0.${i}:6379`;
  return { id: `${i}`.repeat(40), address, member: true, leaving: false, up: true, heardAt: NOW, start: '', ...about };
}

function say(nodes: SeenNode[], more: Partial<Seen> = {}) {
  const calm = { hasLayout: true, n: 3, partitions: 1024, moving: 0, secondsLeft: null, waiting: 0, problems: [] };
  return allWell({ ...calm, nodes, target: '--port 7001', ...more }, NOW);
}

test('a calm cluster is well, and there is nothing to do', () => {
  const said = say([node(1), node(2), node(3)]);
  assert.deepEqual(said, { state: 'well', sentence: 'All 3 nodes are up and every key has its copies', advice: [] });
  assert.equal(say([node(1)]).sentence, 'The only node is up and has every key');
});

test('a node that is away: since when, what waits for it, and what to do', () => {
  const heardAt = new Date(2026, 5, 1, 12, 3).getTime();
  const said = say([node(1), node(2), node(3, { up: false, heardAt })], { waiting: 4210 });
  const since = clockTime(heardAt, NOW);
  assert.match(since, /^12:03/);
  const sentence = `1 of 3 nodes has been down since ${since}; 4,210 keys are waiting for it; every key still has a replica that is up`;
  assert.deepEqual([said.state, said.sentence], ['ill', sentence]);
  assert.deepEqual(
    said.advice.map((a) => a.command),
    ['systemctl start gramme', 'gramme plan --remove 33333333 --port 7001', ''],
  );
  assert.match(said.advice[1].what, /is lost for good, replace it: start a new node/);
  assert.match(said.advice[2].what, /shrinks the cluster, which leaves only 2 copies of every key$/);
  assert.match(say([1, 2, 3, 4].map((i) => node(i, { up: i > 1 }))).advice[2].what, /shrinks the cluster$/);
  assert.match(clockTime(heardAt, NOW + 86_400_000), /^Jun 1, 12:03/);
});

test('nothing is promised when as many are away as there are copies', () => {
  const nodes = Array.from({ length: 9 }, (_, i) => node(i + 1, i < 3 ? { up: false, heardAt: null } : {}));
  const { sentence } = say(nodes);
  assert.equal(sentence, "3 of 9 nodes are down; keys that only they hold can't be read until one of them is back");
});

test('the last of three nodes does not claim that no write is lost', () => {
  const { sentence } = say([node(1), ...[2, 3].map((i) => node(i, { up: false, heardAt: null }))]);
  assert.equal(
    sentence,
    '2 of 3 nodes are down; any write that reached only those nodes is missing until they are back',
  );
});

test('the advice names the variables that a start command needs', () => {
  const start = `gramme-server --requirepass "\${YOUR_REQUIREPASS:?}" --cluster-secret "\${YOUR_CLUSTER_SECRET:?}"`;
  const { advice } = say([node(1), node(2, { up: false, start })]);
  assert.match(advice[0].what, /First set YOUR_REQUIREPASS and YOUR_CLUSTER_SECRET in the shell/);
});

test('nobody answers', () => {
  const { sentence, advice } = say([1, 2].map((i) => node(i, { up: false })));
  assert.equal(sentence, `None of the 2 nodes answers since ${clockTime(NOW, NOW)}; their data is on their disks`);
  assert.equal(advice.length, 2);
});

test('what moves is no trouble', () => {
  const said = say([node(1), node(2), node(3), node(4, { member: false })], { moving: 312, secondsLeft: 41 });
  const moving = '312 of 1,024 partitions are on their way to new replicas, about 41 s to go';
  assert.equal(said.sentence, `All 3 nodes are up; ${moving}; 1 more node waits to be a member`);
  assert.equal(said.state, 'busy');
  assert.deepEqual(
    said.advice.map((a) => a.command),
    ['gramme plan --port 7001'],
  );
});

test('a ring of any size is drawn: an arc a node, those that are away with a mark', () => {
  for (const size of [1, 3, 30, 300]) {
    const nodes = Array.from({ length: size }, (_, i) => ({
      ...{ number: i + 1, address: `<${i}>`, zone: `z${i % 3}`, share: 1 / size },
      ...{ up: i !== 1, replicas: 10, fetching: i === 2 ? 5 : 0 },
    }));
    const html = toHtml(drawRing({ nodes, partitions: 1024, moving: 0, secondsLeft: null }));
    assert.equal(html.match(/<g>/g)?.length, size);
    assert.ok(!/NaN|Infinity|undefined|<\d/.test(html));
    if (size > 1) assert.match(html, />node 2<.*>is down</);
    if (size > 2) assert.match(html, /coming/);
  }
});
