// @isolation simulated @quick
/**
 * Tests transactions that find out halfway that some of their data is still on disk. The whole transaction must then
 * restart, and take effect only once.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { SLOW_DISK } from '../../sim/world/disk.ts';

const TIMEOUT_MS = 20_000;

type Run = (...commands: string[]) => Promise<unknown>;

/** Runs a scene on a single node. `run` takes one line for each command, and returns the last reply. */
function play(scene: (cluster: SimCluster, at: Machine, run: Run) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes: 1, partitions: 64, settings: [['databases', '2']] });
  const [at] = cluster.machines;
  const run: Run = async (...commands) => {
    const client = cluster.client();
    const lines = commands.map((line) => line.split(' '));
    const last = (await client.pipeline(at.address, lines, TIMEOUT_MS)).pop()!;
    client.drop();
    return last.kind === 'ok' ? last.reply : last;
  };
  return cluster.play(async () => {
    await scene(cluster, at, run);
  });
}

for (const [last, reply] of [
  ['MOVE k 1', 0],
  ['COPY k copy DB 1 REPLACE', 1],
] as const)
  test(`${last}: a key of another database`, () =>
    play(async (_, at, run) => {
      await run('SET n 5', 'RPUSH l a', 'SET k v', 'SELECT 1', 'SET k there', 'SET copy there');
      await at.server!.store.reload();
      assert.deepEqual(await run('MULTI', 'INCR n', 'RPUSH l b', last, 'EXEC'), [6, 2, reply]);
    }));

test('DBSIZE: all keys, while the journal is still being replayed', () =>
  play(async (cluster, at, run) => {
    const keys = Array.from({ length: 500 }, (_, i) => `k${i}`);
    const fill = () => run('SET n 5', ...keys.map((key) => `SET ${key} v`));
    await fill();
    await cluster.time.sleep(10_000);
    await fill();
    await cluster.time.sleep(100);
    cluster.kill(at);
    at.disk.times = SLOW_DISK;
    await cluster.start(at);
    assert.ok(at.server!.keys.partitionsToReplay > 0);
    assert.deepEqual(await run('MULTI', 'INCR n', 'DBSIZE', 'EXEC'), [6, 501]);
  }));

test('a subcommand is queued, although a command of the same name runs at once', () =>
  play(async (_, __, run) => {
    assert.deepEqual(await run('MULTI', 'SLOWLOG RESET', 'LATENCY RESET', 'HOTKEYS RESET', 'EXEC'), ['OK', 0, 'OK']);
  }));
