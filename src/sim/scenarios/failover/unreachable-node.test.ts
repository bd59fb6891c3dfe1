// @isolation simulated
/**
 * Nodes that are cut off or stall, as clients of the others feel it: a short wait, and then it is as it was. Time
 * is the simulator's, so what is measured is who waits for whom, and not this machine.
 */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest } from '../../effort.ts';

const SECONDS = 3;
const FIRST_WAIT_MS = 600;
const LATER_P99_MS = 100;

/** Waits for replies of one side's clients, by second. */
type Waits = number[][];

const sorted = (list: readonly number[]) => [...list].sort((a, b) => a - b);

const SCENES = [
  ['one node of three cut off', 3, 1, false],
  ['two nodes of five paused', 5, 2, true],
  ['five nodes cut into three and two', 5, 2, false],
] as const;

for (const [what, nodes, away, paused] of SCENES) {
  longTest(`${what}: clients wait for a moment, and then no longer than before`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes, partitions: 64 });
    const { time, machines, network } = cluster;
    const [few, many] = [machines.slice(0, away), machines.slice(away)];
    const sides = new Map<string, Waits>();
    let stopping = false;
    let startMs = 0;
    const work = async (side: string, machine: Machine) => {
      const client = cluster.client();
      const waits: Waits = sides.get(side) ?? [];
      sides.set(side, waits);
      for (let i = 0; !stopping; i++) {
        const own = `r${machine.index}:${i % 100}`;
        const args = [
          ['SET', own, String(i)],
          ['INCR', `c${i % 100}`],
          ['GET', own],
        ][i % 3];
        const askedMs = time.monotonic();
        const { kind } = await client.call(machine.address, args, 10_000);
        const nowMs = time.monotonic();
        const second = Math.floor((nowMs - startMs) / 1000);
        waits[second] ??= [];
        // keys of which all homes are on the other side are refused at once
        if (kind === 'ok' || nowMs - askedMs > LATER_P99_MS) waits[second].push(nowMs - askedMs);
      }
    };
    await cluster.play(async () => {
      await time.sleep(1000);
      startMs = time.monotonic();
      const clients = [...(paused ? [] : few.map((m) => work('few', m))), ...many.map((m) => work('many', m))];
      await time.sleep(1000);
      for (const a of few) {
        if (paused) cluster.pause(a);
        else
          for (const b of many)
            for (const [from, to] of [
              [a, b],
              [b, a],
            ])
              network.cut(from.host, to.host);
      }
      await time.sleep(SECONDS * 1000);
      stopping = true;
      await Promise.all(clients);
    });
    for (const [side, [calm, first, ...later]] of sides) {
      const longest = sorted(first).at(-1)!;
      assert.ok(longest <= FIRST_WAIT_MS, `${side}: a wait of ${longest.toFixed(0)} ms`);
      assert.ok(later.length >= SECONDS - 1);
      for (const waits of later.slice(0, SECONDS - 1)) {
        assert.ok(
          waits.length >= calm.length / 2,
          `${side}: ${waits.length} replies a second, and ${calm.length} before`,
        );
        const p99 = sorted(waits)[Math.floor(waits.length * 0.99)];
        assert.ok(p99 < LATER_P99_MS, `${side}: 99 % wait up to ${p99.toFixed(0)} ms`);
      }
    }
  });
}
