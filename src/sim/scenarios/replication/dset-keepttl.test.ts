// @isolation simulated
/** `DSET ... KEEPTTL` gives its version the deadline that the key has, wherever the command runs. */
import assert from 'node:assert/strict';
import { Argv } from '../../../resp/argv.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

async function checkKey(s: GroupScene, at: Machine, key: string): Promise<unknown> {
  const call = (line: string) => s.call(at, ...line.replaceAll('$', key).split(' '));
  const context = async () => ((await call('DGET $')) as string[])[0];
  await call('DSET $ a KEEPTTL');
  assert.equal(await call('PTTL $'), -1);
  await call('PEXPIRE $ 900000');
  const deadline = await call('PEXPIRETIME $');
  for (const options of ['KEEPTTL EX 5', 'PX 5 KEEPTTL', 'KEEPTTL W', 'KEEPTTL 1'])
    assert.equal(await call(`DSET $ x ${options}`), '-ERR syntax error');
  await call(`DSET $ b keepttl CONTEXT ${await context()} W 1`);
  assert.equal(await call('PEXPIRETIME $'), deadline);

  // The version that `GET` shows passes its deadline on, and an older sibling keeps its own.
  await call('DSET $ c PX 800000');
  const shown = await call('PEXPIRETIME $');
  const lines = [['MULTI'], ['DSET', key, 'd', 'KEEPTTL'], ['EXEC']];
  await s.client().pipeline(at.address, lines, 5000);
  const [, values, dots] = (await call('DGET $ WITHDOTS')) as [string, string[], unknown[][]];
  assert.deepEqual(values, ['d', 'c', 'b']);
  assert.deepEqual(
    dots.map((dot) => dot[2]),
    [shown, shown, deadline],
  );

  await call('SET $-gone v PX 1');
  await s.time.sleep(20);
  await call('DSET $-gone w KEEPTTL');
  assert.equal(await call('PTTL $-gone'), -1);
  return shown;
}

test('DSET KEEPTTL keeps the deadline of a key', () => {
  const s = new GroupScene(1, { settings: [] });
  return s.play(async () => {
    await checkKey(s, s.machines[0], 'k');
    // Only with the option must the command run again if a replica has newer state.
    const dset = s.machines[0].server!.dispatch.table.command('dset')!;
    const restsOnState = (line: string) => dset.restsOnState(Argv.from(line.split(' ')));
    assert.deepEqual(['DSET k v W 2 KEEPTTL', 'DSET k KEEPTTL W 2'].map(restsOnState), [true, false]);
  });
});

for (const nodes of [1, 3, 5])
  longTest(`DSET KEEPTTL keeps the deadline at any of ${nodes} nodes, and after a restart`, () => {
    const s = new GroupScene(nodes, nodes === 1 ? { settings: [] } : {});
    return s.play(async () => {
      const deadlines = new Map<string, unknown>();
      for (const at of s.machines)
        for (const key of ['a', 'b', 'balance:'].map((name) => name + at.index))
          deadlines.set(key, await checkKey(s, at, key));
      await s.stopAll();
      await s.heal();
      for (const [key, deadline] of deadlines) {
        await s.call(s.machines[0], 'DSET', key, 'e', 'KEEPTTL');
        for (const at of s.machines) assert.equal(await s.call(at, 'GET', key), 'e');
        for (const at of s.machines) assert.equal(await s.call(at, 'PEXPIRETIME', key), deadline);
      }
    });
  });

longTest('the option W counts behind KEEPTTL', () => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    await s.stop(s.machines[2]);
    await s.time.sleep(3000);
    const reply = await s.call(s.machines[0], 'DSET', 'k', 'v', 'KEEPTTL', 'W', 3, 'TIMEOUT', 100);
    assert.match(String(reply), /^-INDOUBT/);
    await s.heal();
  });
});

longTest('a coordinator that has missed the TTL keeps it all the same', () => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    const [stale, other] = s.machines;
    const keys = Array.from({ length: 12 }, (_, i) => `k${i}`);
    s.isolate(stale);
    await s.time.sleep(5000);
    for (const key of keys) await s.call(other, 'SET', key, 'v', 'PXAT', 4e12);
    await s.heal();
    for (const key of keys) await s.call(stale, 'DSET', key, 'w', 'KEEPTTL');
    for (const key of keys) assert.equal(await s.call(other, 'PEXPIRETIME', key), 4e12);
  });
});
