// @isolation simulated
/** A script that runs for longer than `busy-reply-threshold` is paused. However its command goes on, the pause ends. */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { LIBRARY, scriptWords } from '../../commands/scripts.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { ErrorReply } from '../../world/resp-reader.ts';

const newScene = () =>
  new GroupScene(3, { scriptsTakeTime: true, settings: [...GROUPS, ['busy-reply-threshold', '100']] });

async function connected(scene: GroupScene, at: Machine) {
  const client = scene.strictClient();
  await client.connect(at.address);
  return async (words: string[]) => (await client.send([words]))[0].reply;
}

const script = (key: string, command: string, token: string, seconds: [number, number]) =>
  scriptWords({ command: 'eval', keys: [key], token, commands: [[command, key]], seconds });

for (const prefix of ['{t}', 'balance:'])
  for (const readsFirst of [false, true])
    test(`beside a long script on ${prefix} that reads ${readsFirst ? 'first' : 'last'}, each script gets its own reply`, async () => {
      const scene = newScene();
      await scene.play(async () => {
        const [, first, second] = prefix === '{t}' ? scene.homes(prefix) : scene.roles();
        assert.equal(await scene.call(first, 'SET', `${prefix}private`, 'figures'), 'OK');
        let isOver = false;
        const count = async (key: string) => {
          const send = await connected(scene, second);
          for (let n = 1; !isOver; n++, await scene.time.sleep(20))
            assert.deepEqual(await send(script(key, 'incr', key, [0, 0])), [key, n]);
        };
        // These writes reach the script's node as a replica, and so make a paused script stale.
        const others = Array.from({ length: 20 }, (_, i) => `other${i}`).filter(
          (key) => scene.homes(key)[0] === second,
        );
        const counting = Promise.all([count(`${prefix}a`), count(`${prefix}b`), count(others[0])]);
        const send = await connected(scene, first);
        const reply = await send(script(`${prefix}private`, 'get', 'report', readsFirst ? [0, 3] : [3, 0]));
        isOver = true;
        await counting;
        assert.deepEqual(reply, ['report', 'figures']);
      });
    });

longTest('a library that arrives during a pause is loaded, and the script gets its reply', async () => {
  const scene = newScene();
  await scene.play(async () => {
    const [coordinator, other] = scene.homes('k');
    const send = await connected(scene, coordinator);
    const reply = send(script('k', 'get', 'report', [1, 0]));
    await scene.time.sleep(500);
    assert.equal(await scene.call(other, 'FUNCTION', 'LOAD', LIBRARY), 'runs');
    assert.deepEqual(await reply, ['report', null]);
    assert.deepEqual(await send(['fcall', 'run', '1', 'k', 'token', '0', '0']), ['token']);
  });
});

test('a paused script whose group goes to another node leaves no node busy', async () => {
  const scene = newScene();
  await scene.play(async () => {
    const [coordinator] = scene.roles();
    const send = await connected(scene, coordinator);
    const reply = send(script('balance:a', 'get', 'report', [20, 0]));
    await scene.time.sleep(500);
    assert.match(String(await scene.call(coordinator, 'GET', 'x')), /^-BUSY /);
    scene.isolate(coordinator);
    const error = await reply;
    assert.ok(error instanceof ErrorReply && /^TRYAGAIN/.test(error.message), JSON.stringify(error));
    assert.equal(await scene.call(coordinator, 'ECHO', 'served'), 'served');
  });
});

test('a forwarded script that computes past its deadline before it finds an unnamed key gets its reply', async () => {
  const scene = new GroupScene(3, { scriptsTakeTime: true, settings: [] });
  await scene.play(async () => {
    const [coordinator, other] = scene.homes('k');
    const unnamed = ['a', 'b', 'c', 'd', 'e', 'f'].find((key) => scene.homes(key)[0] !== coordinator)!;
    const send = await connected(scene, other);
    const commands = [['incr', unnamed]];
    const words = scriptWords({ command: 'eval', keys: ['k'], token: 'once', commands, seconds: [1.5, 0] });
    assert.deepEqual(await send(words), ['once', 1]);
  });
});
