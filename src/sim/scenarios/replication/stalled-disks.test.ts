// @isolation simulated
/** What the writes of other nodes do to a node whose disk has stalled or is full. */

import assert from 'node:assert/strict';
import { cases, scaledTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import type { DiskPart } from '../../world/disk.ts';

const MB = 1024 * 1024;
const MEMORY_FOR_KEYS = 2 * MB;
const VALUE = 'x'.repeat(64 * 1024);
const PATHS = {
  'replicated writes': (s: GroupScene) => ({ sick: s.homes('{k}')[2], entry: s.homes('{k}')[0], prefix: '{k}' }),
  'forwarded writes': (s: GroupScene) => ({ sick: s.homes('{k}')[0], entry: s.homes('{k}')[2], prefix: '{k}' }),
  "a group's entries": (s: GroupScene) => ({ sick: s.roles()[1], entry: s.roles()[0], prefix: 'balance:' }),
};

for (const part of cases<DiskPart>([], ['rows', 'journal']))
  for (const [name, choose] of Object.entries(PATHS))
    scaledTest(`${name} do not fill a node while its disk stalls (${part})`, () => {
      const s = new GroupScene(3);
      return s.play(async () => {
        await s.time.sleep(5000);
        const { sick, entry, prefix } = choose(s);
        const { store } = sick.server!;
        store.setMemoryLimit(MEMORY_FOR_KEYS);
        sick.disk.hang = { parts: [part], onlySyncs: false };
        const stall = s.time.sleep(3000).then(() => sick.disk.endHang());
        const keys = Array.from({ length: 120 }, (_, i) => prefix + i);
        for (const key of keys) {
          assert.equal(await s.call(entry, 'SET', key, VALUE), 'OK');
          const bytes = store.keys.accounts.bytes + store.journal.unwrittenBytes;
          assert.ok(bytes < 2 * MEMORY_FOR_KEYS, `${bytes} bytes are in memory`);
        }
        await stall;
        await s.time.sleep(15_000);
        s.kill(entry);
        for (const key of keys) assert.ok((await s.call(sick, 'GET', key)) === VALUE, key);
      });
    });

test('a forwarded write ends at once if the disks of its other replicas are full, or all disks are', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    await s.time.sleep(5000);
    const [first, second, entry] = s.homes('k');
    const fill = (machine: typeof first) => machine.server!.store.journal['refuseWrites']();
    const began = s.time.monotonic();
    assert.equal(await s.call(entry, 'RPUSH', 'k', 'a', 'b'), 2);
    for (const machine of [entry, second, first]) {
      fill(machine);
      if (machine !== entry) assert.match(String(await s.call(entry, 'RPUSH', 'k', 'c')), /^-MISCONF/);
    }
    assert.equal(await s.call(entry, 'LPOP', 'k'), 'a');
    assert.deepEqual(await s.call(entry, 'LRANGE', 'k', 0, -1), ['b']);
    assert.ok(s.time.monotonic() - began < 1000);
  });
});

test('reads that need two replicas go on at every node while all disks are full', () => {
  const settings = ['read-min-nodes', 'write-min-nodes'].map((name) => [name, '2']);
  const s = new GroupScene(3, { appendfsync: 'always', settings });
  return s.play(async () => {
    await s.time.sleep(5000);
    assert.equal(await s.call(s.machines[0], 'SET', 'k', 'v'), 'OK');
    for (const { server } of s.machines) server!.store.engine.keepRoom = async () => ({ reserved: 0, free: MB });
    await s.time.sleep(3000);
    for (const at of s.machines) {
      assert.match(String(await s.call(at, 'SET', 'k', 'w')), /^-MISCONF/);
      assert.equal(await s.call(at, 'GET', 'k'), 'v');
    }
  });
});
