// @isolation shared
/** A change of the groups that does not fit is refused. If a disk fills all the same, the operator has a way out. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { appendFileSync, cpSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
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
      /^120 keys move;.*\n(node \w+ needs .* of disk space, and has .*\n){2}the keys will be unavailable for about \d+ s\nwarning: .* Pause them first/m,
    );
    assert.match(out, /needs \d\d\.\d MB/);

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
    const wayOut = /the disk of the member (\w+) is full\n.*FLUSHDB and FLUSHALL work now/;
    let status = '';
    await eventually(async () => assert.match((status = (await runHere('status', ...a.at)).out), wayOut));
    const isFirst = String(await a.call('CLUSTER', 'MYID')).startsWith(wayOut.exec(status)![1]);
    assert.equal(await cluster.nodes[isFirst ? 0 : 1].call('FLUSHALL'), 'OK');
    await eventually(async () => assert.equal(await a.call('SET', 'bull:1', 1), 'OK'));
    assert.equal(await a.call('DBSIZE'), 1);
  },
);

longTest(
  'the plan counts the rows that only change their slots, and a node whose disk stops them restarts and flushes',
  { skip: noSmallDisk },
  async (t) => {
    const disk = smallDisk(t, 200);
    const [node] = (await startNodes(t, { count: 1, mode: 'process' })).nodes;
    await node.terminate();
    cpSync(node.directory, disk, { recursive: true });
    await node.restart({ dir: disk });
    const value = randomBytes(380);
    for (let from = 0; from < 60_000; from += 1000) {
      const keys = Array.from({ length: 1000 }, (_, i) => `${i % 2 ? 'bull' : 'user'}:${from + i}`);
      await node.call('MSET', ...keys.flatMap((key) => [key, value]));
    }
    const words = ['group', 'add', 'jobs', 'bull:', ...node.at];
    assert.match((await runHere(...words, '--dry-run')).out, /needs 1\d\.\d MB of disk space/);

    const change = async (name: string) => {
      const fields = (await node.call('DYNAMO', 'GROUPS', 'CHANGE')) as unknown[];
      return fields[fields.indexOf(name) + 1];
    };
    await node.call('DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:');
    while ((await change('makes-room')) || !(await change('moved-copies'))) assert.ok(await change('under-way'));
    await node.kill();
    const { bavail, bsize } = statfsSync(disk);
    appendFileSync(join(disk, 'other'), Buffer.alloc(bavail * bsize));
    await node.restart({ dir: disk });
    assert.equal(await node.call('EXISTS', 'user:0'), 1);
    await eventually(async () => assert.match((await runHere('status', ...node.at)).out, /FLUSHALL work now/));
    // An operator takes a while, in which the move is retried and the journal regains its room.
    await sleep(3000);
    assert.equal(await node.call('FLUSHALL'), 'OK');
    await eventually(async () => assert.ok(!(await change('under-way'))));
    assert.equal(await node.call('DBSIZE'), 0);
  },
);
