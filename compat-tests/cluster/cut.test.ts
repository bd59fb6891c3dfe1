// @isolation exclusive
/**
 * A fault elsewhere delays clients only for a moment, and then they are served as fast as before. The faults: five
 * nodes are cut into three and two, or two of five are paused. Results are compared with those of the same clients
 * shortly before, so that the test also works on a busy machine.
 */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { releaseTest } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { type Lap, type Watch, watch } from '../nemesis/steady.ts';

const RAMP_UP_MS = 1500;
const LAP_MS = 1000;
const LAPS = 2;
/** Least share of the calm rate, after the first second of a fault; it is about a half on an idle machine. */
const RATE_SHARE = 0.35;
/**
 * The longest wait allowed: this many ms, plus `TURNS` times the calm one. A client that waits until a node is
 * suspected waits for several things in turn, and each takes longer on a busy machine. The simulator has stricter
 * limits (`src/sim/scenarios/failover/unreachable-node.test.ts`).
 */
const FIRST_WAIT_MS = 900;
const P99_MS = 150;
const TURNS = 4;

const fiveNodes = sharedNodes({ count: 5, mode: 'process', directives: { 'cluster-partitions': 64 } });

async function laps(clients: Watch, count: number): Promise<Lap[]> {
  const list: Lap[] = [];
  clients.lap();
  for (let i = 0; i < count; i++) {
    await sleep(LAP_MS);
    list.push(clients.lap());
  }
  return list;
}

const mean = (list: readonly number[]) => list.reduce((a, b) => a + b, 0) / list.length;
const median = (list: readonly number[]) => [...list].sort((a, b) => a - b)[list.length >> 1];
const shown = (list: readonly Lap[]) =>
  list.map((x) => `${x.rate.toFixed(0)}/s p99 ${x.p99.toFixed(0)} ms, longest ${x.longest.toFixed(0)} ms`).join('; ');

/** Measures clients of some nodes before and during a fault, for several sides at once. */
async function compare(t: TestContext, sides: readonly TestNode[][], wrong: () => Promise<unknown>): Promise<void> {
  const watches = await Promise.all(sides.map((nodes) => watch(nodes)));
  let calm: Lap[][];
  let then: Lap[][];
  try {
    await sleep(RAMP_UP_MS);
    calm = await Promise.all(watches.map((w) => laps(w, LAPS)));
    await wrong();
    then = await Promise.all(watches.map((w) => laps(w, 1 + LAPS)));
  } finally {
    await Promise.all(watches.map((w) => w.stop()));
  }
  for (const [i, nodes] of sides.entries()) {
    const [before, [first, ...later]] = [calm[i], then[i]];
    const story = `${nodes.length} nodes: before ${shown(before)}; then ${shown(then[i])}`;
    const usual = Math.max(...before.map((x) => x.longest));
    assert.ok(first.longest <= FIRST_WAIT_MS + TURNS * usual, `a long wait. ${story}`);
    assert.ok(mean(later.map((x) => x.rate)) >= RATE_SHARE * mean(before.map((x) => x.rate)), `slow. ${story}`);
    assert.ok(median(later.map((x) => x.p99)) <= P99_MS + TURNS * median(before.map((x) => x.p99)), `waits. ${story}`);
    t.diagnostic(story);
  }
}

releaseTest('five nodes cut into three and two: both sides are as fast as before', async (t) => {
  const cluster = await fiveNodes();
  const [few, many] = [cluster.nodes.slice(0, 2), cluster.nodes.slice(2)];
  await compare(t, [few, many], () => cluster.cut(few, many));
});

releaseTest('two of five nodes are paused: the others are as fast as before', async (t) => {
  const cluster = await fiveNodes();
  const [still, others] = [cluster.nodes.slice(0, 2), cluster.nodes.slice(2)];
  await compare(t, [others], async () => {
    for (const node of still) node.pause();
  });
  await others[0].call('SET', 'meanwhile', 'written');
  await cluster.recover();
  for (const node of still) await eventually(async () => assert.equal(await node.call('GET', 'meanwhile'), 'written'));
});
