// @isolation simulated
/** A calm cluster gives the answers of one node, and sends no more than it must. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';

async function run(work: (cluster: SimCluster, all: (...command: string[]) => Promise<unknown[]>) => Promise<void>) {
  const cluster = new SimCluster({ seed: 12, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  /** Asks each node in turn. */
  const all = async (...command: string[]) => {
    const replies: unknown[] = [];
    for (const machine of cluster.machines) {
      const outcome = await cluster.ask(machine, command);
      replies.push(outcome.kind === 'ok' ? outcome.reply : outcome);
    }
    return replies;
  };
  await cluster.play(async () => {
    await work(cluster, all);
  });
}

longTest('a key past its deadline is not counted, whoever has still to remove it', () =>
  run(async (cluster, all) => {
    const { time } = cluster;
    await all('SET', 'stays', 'v');
    for (let i = 0; i < 20; i++) await all('SET', `soon${i}`, 'v', 'PX', '800');
    // long enough for their deadlines to be known from their rows alone
    for (let i = 0; i < 20; i++) await all('SET', `later${i}`, 'v', 'PX', '60000');
    assert.deepEqual(await all('DBSIZE'), [41, 41, 41]);
    await time.sleep(1000);
    assert.deepEqual(await all('DBSIZE'), [21, 21, 21]);
    await time.sleep(59_500);
    assert.deepEqual(await all('DBSIZE'), [1, 1, 1]);
    await time.sleep(20_000);
    assert.deepEqual(await all('DBSIZE'), [1, 1, 1]);
  }),
);

test('every node knows in which encoding Redis would have a value', () =>
  run(async (_, all) => {
    for (let i = 0; i < 5; i++) {
      await all('SET', `n${i}`, '123');
      assert.deepEqual(await all('OBJECT', 'ENCODING', `n${i}`), ['int', 'int', 'int']);
      await all('SETRANGE', `n${i}`, '0', '9');
      assert.deepEqual(await all('OBJECT', 'ENCODING', `n${i}`), ['raw', 'raw', 'raw']);
    }
  }));

test('a new deadline goes to the replicas without the value, and reaches one that lacks the value too', () =>
  run(async (cluster) => {
    const { time, machines } = cluster;
    // Anti-entropy would add its own bytes, and would bring a replica the value that it lacks.
    await time.sleep(5000);
    for (const { server } of machines) server!.routing!.cluster.repair.stop();
    await time.sleep(1000);
    const sent = () => machines.reduce((n, { server }) => n + server!.routing!.cluster.bus.stats.bytesOut, 0);
    const copyAt = async (machine: Machine, key: string) => {
      const o = await cluster.object(machine, key);
      return [o?.text(), o?.deadline, o?.contextHash()];
    };
    for (const bytes of [2000, 100_000]) {
      const [key, value] = [`k${bytes}`, 'v'.repeat(bytes)];
      const [first, ...others] = cluster.homes(key);
      await cluster.ask(first, ['SET', key, value]);
      for (const [i, line] of ['EXPIRE K 900', 'PEXPIRE K 60000', 'PERSIST K', 'GETEX K EX 100'].entries()) {
        await time.sleep(10);
        const before = sent();
        const outcome = await cluster.ask(i < 3 ? machines[i] : first, line.replace('K', key).split(' '));
        assert.deepEqual(outcome, { kind: 'ok', reply: i < 3 ? 1 : value });
        assert.ok(sent() - before < 1000, `${line}: ${sent() - before} bytes`);
        await time.sleep(10);
        for (const other of others) assert.deepEqual(await copyAt(other, key), await copyAt(first, key), line);
      }
      // one replica misses a value of the same length, and then both do
      for (const behind of [others.slice(1), others]) {
        const { replicator } = first.server!.routing!.cluster;
        const later = String(behind.length).repeat(bytes);
        const { write } = replicator;
        replicator.write = (group, ...rest) => {
          const targets = group.targets.filter(({ id }) => !behind.some(({ server }) => server!.nodeId === id));
          write.call(replicator, { ...group, targets }, ...rest);
        };
        await cluster.ask(first, ['SET', key, later]);
        replicator.write = write;
        assert.deepEqual(await cluster.ask(first, ['EXPIRE', key, '50']), { kind: 'ok', reply: 1 });
        await time.sleep(200);
        assert.equal((await copyAt(first, key))[0], later);
        for (const other of others) assert.deepEqual(await copyAt(other, key), await copyAt(first, key));
      }
    }
  }));
