// @isolation shared
/** A change of the groups that does not fit is refused. If a disk fills all the same, the operator has a way out. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { appendFileSync, cpSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { noSmallDisk, smallDisk } from './small-disk.ts';

const MB = 1024 * 1024;

longTest(
  'a group that does not fit is refused, and a flush ends a change that has filled a disk',
  { skip: noSmallDisk },
  async (t) => {
    const disks = [0, 1].map(() => smallDisk(t, 256));
    const directives = { 'cluster-n': 1, 'cluster-r': 1, 'cluster-w': 1 };
    const cluster = await startNodes(t, { count: 2, mode: 'process', directives });
    await cluster.settled();
    for (const [i, node] of cluster.nodes.entries()) {
      await node.terminate();
      cpSync(node.directory, disks[i], { recursive: true });
      await node.restart({ dir: disks[i] });
    }
    await cluster.settled();
    const [a] = cluster.nodes;
    const value = randomBytes(500_000);
    for (let i = 0; i < 120; i++) await a.call('SET', `bull:${i}`, value);
    const words = ['group', 'add', 'jobs', 'bull:', ...a.at];
    const { out } = await runHere(...words, '--dry-run');
    assert.match(
      out,
      /^120 keys move;.*\nnode \w+ needs \d\d\.\d MB of disk space, and has .*\nthe keys will be unavailable for about \d+ s\nwarning: .* Pause them first/m,
    );

    const leave = (megabytes: number) => {
      for (const disk of disks) {
        const { bavail, bsize } = statfsSync(disk);
        appendFileSync(join(disk, 'other'), Buffer.alloc(bavail * bsize - megabytes * MB));
      }
    };
    leave(20);
    await eventually(() => fails(/would be refused/, ...words, '--dry-run'));
    await fails(/not changed: the member \w+ needs \d+ bytes of disk space/, ...words);
    assert.equal(await a.call('DEL', 'bull:0'), 1);

    for (const disk of disks) rmSync(join(disk, 'other'));
    leave(64);
    await eventually(() => succeeds(...words, '--no-wait'));
    leave(14);
    const wayOut = /the disk of the member \w+ is full\n.*FLUSHDB and FLUSHALL work now/;
    await eventually(async () => assert.match((await runHere('status', ...a.at)).out, wayOut));
    assert.equal(await a.call('FLUSHALL'), 'OK');
    await eventually(async () => assert.equal(await a.call('SET', 'bull:1', 1), 'OK'));
    assert.equal(await a.call('DBSIZE'), 1);
  },
);
