// @isolation simulated
/**
 * Connections send pipelines to keys of their own in a group, while the coordinator and the links fail at random. The
 * replies of each connection must be those of one Redis that has run its commands in order, and each at most once.
 */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, seeds } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import type { Outcome } from '../../world/client.ts';
import { SeededRandom } from '../../world/random.ts';

type Value = number | null;
const shown = (value: Value) => (value === null ? null : String(value));

/** A command's words behind its key, and its reply and the key's next value. */
type Step = readonly [name: string, rest: string[], run: (value: Value) => [unknown, Value]];
const STEPS: readonly Step[] = [
  ['GET', [], (value) => [shown(value), value]],
  ['INCR', [], (value) => [(value ?? 0) + 1, (value ?? 0) + 1]],
  ['SET', ['100', 'NX'], (value) => (value === null ? ['OK', 100] : [null, value])],
  ['SET', ['200', 'XX'], (value) => (value === null ? [null, null] : ['OK', 200])],
  ['GETDEL', [], (value) => [shown(value), null]],
];

/** Returns the values that the key may have after a command with this outcome. */
function valuesAfter(values: readonly Value[], [, , run]: Step, outcome: Outcome): Value[] {
  const results = values.map(run);
  if (outcome.kind === 'ok') return results.filter(([reply]) => reply === outcome.reply).map(([, next]) => next);
  if (/nothing was changed|^not sent/.test(outcome.message)) return [...values];
  return [...new Set([...values, ...results.map(([, next]) => next)])];
}

async function disturb(s: GroupScene, random: SeededRandom, spared: Machine): Promise<void> {
  const pick = <T>(list: readonly T[]) => list[Math.floor(random.next() * list.length)];
  const [coordinator, ...others] = s.roles();
  const other = pick(others);
  const victim = coordinator === spared ? other : coordinator;
  const faults = [
    () => s.kill(victim),
    () => s.powerCut(victim),
    () => s.pause(victim, random.next() < 0.5),
    () => s.isolate(coordinator),
    () => s.network.reset(coordinator.host, other.host),
    () => s.network.cut(coordinator.host, other.host),
    () => s.network.clog(coordinator.host, other.host),
    () => s.network.clog(other.host, coordinator.host),
  ];
  for (let count = pick([1, 1, 2]); count > 0 && victim.state === 'up'; count--) {
    pick(faults)();
    await s.time.sleep(pick([5, 50, 400]) * random.next());
  }
  await s.time.sleep(1500 * random.next());
  if (victim.state === 'paused') s.resume(victim);
  await s.heal();
}

for (const seed of seeds(0, 1, 40))
  longTest(`pipelines keep their order and take effect once through failovers (seed ${seed})`, () => {
    const s = new GroupScene(seed % 2 === 1 ? 3 : 5, { seed, partitions: 4 });
    const random = new SeededRandom(seed);
    return s.play(async () => {
      // The clients of this node keep their connections, so a command that has no reply can't take effect later.
      const at = s.roles().at(-1)!;
      let isOver = false;
      const work = async (key: string) => {
        const client = s.client();
        const history: string[] = [];
        let values: Value[] = [null];
        const send = async (delayMs: number) => {
          await s.time.sleep(delayMs);
          const length = 1 + Math.floor(4 * random.next());
          const steps = Array.from({ length }, () => STEPS[Math.floor(random.next() * STEPS.length)]);
          const commands = steps.map(([name, rest]) => [name, key, ...rest]);
          return (await client.pipeline(at.address, commands, 30_000)).map((outcome, i) => ({
            step: steps[i],
            outcome,
          }));
        };
        await client.call(at.address, ['PING'], 1000);
        while (!isOver) {
          for (const { step, outcome } of (await Promise.all([send(10), send(10 + 10 * random.next())])).flat()) {
            history.push(`${step[0]} ${step[1].join(' ')}: ${JSON.stringify(outcome)}`);
            values = valuesAfter(values, step, outcome);
            assert.ok(values.length > 0, `${key}\n${history.slice(-20).join('\n')}`);
          }
        }
      };
      const disturbOften = async () => {
        for (let i = 0; i < 4; i++) {
          await s.time.sleep(100 + 300 * random.next());
          await disturb(s, random, at);
        }
      };
      await Promise.all([work('balance:a'), work('balance:b'), disturbOften().finally(() => (isOver = true))]);
    });
  });
