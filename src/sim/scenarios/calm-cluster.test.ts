/** Answers of a calm cluster that once differed from those of one node. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../cluster.ts';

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
  const play = async () => {
    assert.ok(await cluster.startAll());
    await work(cluster, all);
    assert.deepEqual(cluster.problems, []);
  };
  await cluster.time.until(play(), 600_000);
}

test('a key past its deadline is not counted, whoever has still to remove it', () =>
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
  }));

test('every node knows in which encoding Redis would have a value', () =>
  run(async (_, all) => {
    for (let i = 0; i < 5; i++) {
      await all('SET', `n${i}`, '123');
      assert.deepEqual(await all('OBJECT', 'ENCODING', `n${i}`), ['int', 'int', 'int']);
      await all('SETRANGE', `n${i}`, '0', '9');
      assert.deepEqual(await all('OBJECT', 'ENCODING', `n${i}`), ['raw', 'raw', 'raw']);
    }
  }));
