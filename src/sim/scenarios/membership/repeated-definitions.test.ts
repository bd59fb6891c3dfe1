// @isolation simulated
/** Under `cluster-enabled`, every master answers a cluster client's change of a definition as the first one did. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COMMANDS } from '../../../commands/index.ts';
import { REPEAT_MS } from '../../../services/metadata/repeated-changes.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const library = (n: number) => `#!lua name=lib\nredis.register_function('f', function() return ${n} end)`;
const LOAD = ['FUNCTION', 'LOAD', library(1)];
const DELETE = ['FUNCTION', 'DELETE', 'lib'];
const CREATE = 'FT.CREATE ix SCHEMA t TEXT'.split(' ');
const EXISTS = "-ERR Library 'lib' already exists";

const newScene = (isEnabled = 'yes') => new GroupScene(3, { settings: [['cluster-enabled', isEnabled]] });

async function inTurn(scene: GroupScene, words: string[], machines = scene.machines): Promise<unknown[]> {
  const replies = [];
  for (const machine of machines) replies.push(await scene.call(machine, ...words));
  return replies;
}

const atOnce = (scene: GroupScene, words: string[]) =>
  Promise.all(scene.machines.map((machine) => scene.call(machine, ...words)));

for (const sendToAll of [inTurn, atOnce])
  test(`each definition can be sent to all masters, again and again (${sendToAll.name})`, () => {
    const scene = newScene();
    return scene.play(async () => {
      const expect = async (words: string[], reply: unknown) =>
        assert.deepEqual(await sendToAll(scene, words), [reply, reply, reply], words.join(' '));
      for (let round = 0; round < 5; round++) {
        await expect(LOAD, 'lib');
        await expect(LOAD, EXISTS);
        const client = scene.strictClient();
        await client.connect(scene.machines[0].address);
        const [{ reply: dump }] = await client.send([['FUNCTION', 'DUMP']]);
        await expect(DELETE, 'OK');
        await expect(DELETE, '-ERR Library not found');
        await expect(['FUNCTION', 'RESTORE', String(dump)], 'OK');
        await expect(['FUNCTION', 'FLUSH'], 'OK');
        await expect(CREATE, 'OK');
        await expect(CREATE, '-Index already exists');
        for (const line of [
          'FT.ALTER ix SCHEMA ADD n NUMERIC',
          'FT.ALIASADD other ix',
          'FT.ALIASUPDATE other ix',
          'FT.ALIASDEL other',
          `FT.DROPINDEX ix${round % 2 === 0 ? '' : ' DD'}`,
        ])
          await expect(line.split(' '), 'OK');
        await expect(['FT.DROPINDEX', 'ix'], '-Unknown Index name');
        scene.machines.push(scene.machines.shift()!);
      }
    });
  });

test('anything but a repeat is still an error, and a repeat changes nothing', () => {
  const scene = newScene();
  return scene.play(async () => {
    const [a, b, c] = scene.machines;
    assert.deepEqual(await inTurn(scene, LOAD, [a, a, b, b]), ['lib', EXISTS, 'lib', EXISTS]);
    assert.equal(await scene.call(c, 'FUNCTION', 'LOAD', library(2)), EXISTS);
    await scene.call(a, 'FUNCTION', 'LOAD', 'REPLACE', library(2));
    assert.equal(await scene.call(c, ...LOAD), EXISTS, 'the library has changed since');

    assert.equal(await scene.call(a, ...CREATE), 'OK');
    await scene.time.sleep(REPEAT_MS);
    assert.equal(await scene.call(b, ...CREATE), '-Index already exists');

    assert.equal(await scene.call(a, 'FT.DROPINDEX', 'ix', 'DD'), 'OK');
    await scene.call(a, 'HSET', 'doc', 't', 'text');
    assert.equal(await scene.call(b, 'FT.DROPINDEX', 'ix', 'DD'), 'OK');
    assert.equal(await scene.call(a, 'EXISTS', 'doc'), 1);

    // One client that uses any node means each of its commands.
    for (const [machine, words] of [
      [a, CREATE],
      [a, ['FT.DROPINDEX', 'ix']],
      [b, CREATE],
    ] as const)
      assert.equal(await scene.call(machine, ...words), 'OK');
    assert.deepEqual(await scene.call(c, 'FT._LIST'), ['ix']);
  });
});

test('without cluster-enabled, only the first node accepts a definition', () => {
  const scene = newScene('no');
  return scene.play(async () => assert.deepEqual(await inTurn(scene, LOAD), ['lib', EXISTS, EXISTS]));
});

test('the other commands that must succeed at all masters give the same reply at each', () => {
  const argumentsOf: Record<string, string> = {
    'client setinfo': 'lib-name x',
    'client setname': 'x',
    'config set': 'maxclients 500',
    'script load': 'return(1)',
  };
  // CONFIG REWRITE concerns only the node's own file, which a simulated node lacks.
  const elsewhere = ['config rewrite', 'function load', 'function delete', 'function restore'];
  const names = COMMANDS.flatMap((spec) => [spec, ...(spec.subcommands ?? [])].map((one) => [spec, one] as const))
    .filter(
      ([, { tips }]) => tips?.includes('response_policy:all_succeeded') && /policy:all_(nodes|shards)/.test(`${tips}`),
    )
    .map(([spec, one]) => (one === spec ? spec.name : `${spec.name} ${one.name}`))
    .filter((name) => !elsewhere.includes(name));
  assert.ok(names.includes('flushall'));
  const scene = newScene();
  return scene.play(async () => {
    for (const name of names)
      for (const sendToAll of [inTurn, atOnce]) {
        const [first, ...others] = await sendToAll(scene, `${name} ${argumentsOf[name] ?? ''}`.trim().split(' '));
        assert.doesNotMatch(String(first), /^-/, name);
        assert.deepEqual(others, [first, first], name);
      }
  });
});
