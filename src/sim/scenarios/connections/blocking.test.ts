// @isolation simulated
/** A blocking command whose keys are all filled just before it begins to wait takes only what it replies with. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Machine } from '../../cluster.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

interface Race {
  before: string[];
  blocking: string;
  meanwhile: string[];
  /** @param writes the number of writes that the node has applied since the blocking command was sent */
  check(scene: GroupScene, machine: Machine, writes: number): Promise<void>;
}

/** Plays the race at each node, and so also at the coordinator of the keys. */
function play({ before, blocking, meanwhile, check }: Race): Promise<void> {
  const scene = new GroupScene(3, { settings: [] });
  const work = async () => {
    assert.ok(await scene.startAll(60_000));
    for (const machine of scene.machines) {
      const [waiter, writer] = [scene.client(), scene.client()];
      const send = (client: typeof waiter, lines: string[]) =>
        client.pipeline(
          machine.address,
          lines.map((line) => line.split(' ')),
          5000,
        );
      await Promise.all([send(writer, ['DEL {t}a {t}b', ...before]), send(waiter, ['PING'])]);
      const { stats } = machine.server!.keys;
      const { events } = stats;
      const served = send(waiter, [blocking]);
      await scene.time.sleep(0.5);
      await send(writer, meanwhile);
      assert.equal((await served)[0].kind, 'ok');
      await scene.time.sleep(100);
      await check(scene, machine, stats.events - events);
    }
  };
  return scene.time.until(work(), 600_000);
}

test('BLPOP on two lists pops one element', () =>
  play({
    before: [],
    blocking: 'BLPOP {t}a {t}b 0',
    meanwhile: ['RPUSH {t}a 1', 'RPUSH {t}b 2'],
    check: async (_scene, _machine, writes) => assert.equal(writes, 3),
  }));

test('XREADGROUP on two streams makes no entry pending that its client has not got', () =>
  play({
    before: ['XGROUP CREATE {t}a g 0 MKSTREAM', 'XGROUP CREATE {t}b g 0 MKSTREAM'],
    blocking: 'XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS {t}a {t}b > >',
    meanwhile: ['XADD {t}a 1 f v', 'XADD {t}a 2 f v', 'XADD {t}b 1 f v'],
    check: async (scene, machine) =>
      assert.deepEqual(await scene.call(machine, 'XPENDING', '{t}a', 'g'), [1, '1-0', '1-0', [['c', '1']]]),
  }));
