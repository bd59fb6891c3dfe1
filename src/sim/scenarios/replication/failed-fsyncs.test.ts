// @isolation simulated
/** A failed fsync makes a node refuse writes at once, and costs no acknowledged write when the disk works again. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { restart } from '../../processes.ts';

const MAJORITY = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];

function evict({ disk }: Machine): void {
  for (const file of disk.journal.listing.values()) file.evict();
}

type Case = [nodes: number, appendfsync: 'everysec' | 'always', during: 'nothing' | 'a kill' | 'a stop'];

for (const [nodes, appendfsync, during] of cases<Case>(
  [
    [1, 'everysec', 'nothing'],
    [3, 'everysec', 'nothing'],
  ],
  [
    [1, 'everysec', 'a kill'],
    [1, 'everysec', 'a stop'],
    [1, 'always', 'nothing'],
    [1, 'always', 'a kill'],
    [3, 'always', 'nothing'],
    [3, 'everysec', 'a kill'],
  ],
))
  scaledTest(`the fsyncs of ${nodes} nodes fail under ${appendfsync}, with ${during} meanwhile`, () => {
    const s = new SimCluster({ seed: 1, nodes, partitions: 8, appendfsync, settings: nodes > 1 ? MAJORITY : [] });
    return s.play(async () => {
      const [node] = s.homes('k');
      const ask = async (line: string) => {
        const outcome = await s.ask(node, line.split(' '));
        return outcome.kind === 'ok' ? String(outcome.reply) : outcome.message;
      };
      const acknowledged = ['old'];
      await ask('SET old v');
      await s.time.sleep(3000);
      for (const { disk } of s.machines) disk.failingSyncs = 'EIO: i/o error, fdatasync';
      const began = s.time.monotonic();
      for (let i = 0; ; i++) {
        const reply = await ask(`SET {k}${i} v`);
        if (reply.startsWith('MISCONF')) break;
        if (reply === 'OK') acknowledged.push(`{k}${i}`);
        assert.ok(s.time.monotonic() - began < 2000, `a write gets ${reply}`);
        await s.time.sleep(20);
      }
      assert.equal(acknowledged.length > 1, appendfsync === 'everysec');
      assert.match(await ask('INFO persistence'), /aof_last_write_status:err/);
      await s.time.sleep(3000);
      assert.match(await ask('DEL old'), /^MISCONF/);
      assert.equal(await ask('GET old'), 'v');

      const stopped = during === 'a stop' ? s.stop(node) : null;
      for (const machine of s.machines)
        if (during === 'a kill') s.kill(machine);
        else evict(machine);
      await s.time.sleep(3000);
      for (const { disk } of s.machines) disk.failingSyncs = null;
      await stopped;
      if (during !== 'nothing') for (const machine of s.machines) await restart(s, machine);
      await s.time.sleep(5000);
      assert.equal(await ask('SET later v'), 'OK');

      // A kill resets the client's connection, which a power cut alone would leave open.
      for (const machine of s.machines) s.kill(machine);
      for (const { disk } of s.machines) disk.powerCut();
      for (const machine of s.machines) await restart(s, machine);
      assert.ok(await s.ready(90_000));
      assert.equal(await ask(`EXISTS ${acknowledged.join(' ')}`), String(acknowledged.length));
    });
  });

test('a coordinator does not wait for replicas whose fsyncs have failed', () => {
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync: 'always', settings: MAJORITY });
  return s.play(async () => {
    const [coordinator, ...others] = s.homes('k');
    const errorOf = async (...command: string[]) => {
      const outcome = await s.ask(coordinator, command, 1000);
      return outcome.kind === 'ok' ? '' : outcome.message;
    };
    assert.equal(await errorOf('SET', 'k', '1'), '');
    await s.time.sleep(1000);
    for (const { disk } of others) disk.failingSyncs = 'EIO: i/o error, write';
    // The replicas have this write in memory.
    assert.match(await errorOf('SET', 'k', '1'), /^INDOUBT/);
    for (const command of ['INCR', 'DEL']) assert.match(await errorOf(command, 'k'), /^MISCONF/);
    for (const { disk } of others) disk.failingSyncs = null;
    await s.time.sleep(5000);
    assert.deepEqual(await s.ask(coordinator, ['INCR', 'k']), { kind: 'ok', reply: 2 });
  });
});

test('every node serves reads, whichever of them have a journal that fails', () => {
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 8, appendfsync: 'always', settings: MAJORITY });
  return s.play(async () => {
    await s.ask(s.machines[0], ['SET', 'k', 'v']);
    for (const failing of [...s.machines.map((machine) => [machine]), s.machines]) {
      for (const { disk } of failing) disk.failingSyncs = 'EIO: i/o error, write';
      await s.ask(s.machines[0], ['SET', '{k}other', 'v']);
      await s.time.sleep(3000);
      for (const machine of s.machines)
        assert.deepEqual(await s.ask(machine, ['GET', 'k']), { kind: 'ok', reply: 'v' });
      for (const { disk } of failing) disk.failingSyncs = null;
      await s.time.sleep(15_000);
    }
  });
});

test('a forwarded write that meets the failure of all journals gets a true reply, and runs at most once', () => {
  const settings = [...MAJORITY, ['cluster-coordinators', 'one']];
  const s = new SimCluster({ seed: 1, nodes: 3, partitions: 4, appendfsync: 'always', settings });
  return s.play(async () => {
    const replies = new Map<string, string>();
    const clients = s.machines.flatMap(({ address }) => [0, 1, 2].map(() => ({ address, client: s.client() })));
    for (let round = 0; round < 8; round++) {
      await s.time.sleep(5000);
      await Promise.all(clients.map(({ address, client }) => client.call(address, ['PING'], 1000)));
      for (const { disk } of s.machines) disk.failing = 'EIO: i/o error, write';
      const pushes = clients.map(async ({ address, client }, i) => {
        await s.time.sleep((i % 3) * (0.5 + round / 2));
        const outcome = await client.call(address, ['RPUSH', 'jobs', `${round}-${i}`], 3000);
        replies.set(`${round}-${i}`, outcome.kind === 'ok' ? 'OK' : outcome.message);
      });
      await Promise.all(pushes);
      for (const { disk } of s.machines) disk.failing = null;
    }
    await s.time.sleep(15_000);
    const outcome = await s.ask(s.machines[0], ['LRANGE', 'jobs', '0', '-1']);
    assert.ok(outcome.kind === 'ok');
    const jobs = outcome.reply as string[];
    assert.equal(new Set(jobs).size, jobs.length);
    for (const job of jobs) assert.doesNotMatch(replies.get(job)!, /^(MISCONF|NOREPLICAS|TRYAGAIN)/, job);
    for (const [job, reply] of replies) assert.doesNotMatch(reply, /no reply in time/, job);
  });
});
