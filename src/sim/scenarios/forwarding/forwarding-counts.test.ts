// @isolation simulated
/** The counters of forwarded commands are exact. Simulated nodes never stall, so no command is sent twice here. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Machine, SimCluster } from '../../cluster.ts';

const KEYS = Array.from({ length: 60 }, (_, i) => `k${i}`);
const FIELDS = ['events', 'commands_forwarded', 'commands_answered_by_writes', 'commands_retried'];

test('each write counts once at every replica, and a forwarded one brings its own reply', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 64, settings: [['cluster-coordinators', 'each']] });
  await cluster.play(async () => {
    const [first] = cluster.machines;
    const client = cluster.client();
    const call = async ({ address }: Machine, ...words: string[]) => {
      const outcome = await client.call(address, words, 8000);
      assert.ok(outcome.kind === 'ok', JSON.stringify(outcome));
      return outcome.reply;
    };
    const counts = async () => {
      const all: number[][] = [];
      for (const machine of cluster.machines) {
        const info = String(await call(machine, 'INFO', 'dynamo'));
        all.push(FIELDS.map((field) => Number(new RegExp(`^${field}:(\\d+)`, 'm').exec(info)![1])));
      }
      return all;
    };
    await cluster.time.sleep(2000);
    const { store, routing } = first.server!;
    const partitionOf = (key: string) =>
      store.keys.partitionOf(store.placeOf(store.keys.databasesByNumber[0], key).slot);
    const elsewhere = KEYS.filter((key) => !routing!.cluster.routes.coordinates(partitionOf(key))).length;
    assert.ok(elsewhere > 0 && elsewhere < KEYS.length);

    // `SET` does not depend on the old value, and `APPEND` does.
    for (const command of ['SET', 'APPEND']) {
      const before = await counts();
      for (const key of KEYS) await call(first, command, key, 'v'.repeat(100));
      await cluster.time.sleep(500);
      const grown = (await counts()).map((row, node) => row.map((count, i) => count - before[node][i]));
      const atPeers = [KEYS.length, 0, 0, 0];
      assert.deepEqual(grown, [[KEYS.length, elsewhere, elsewhere, 0], atPeers, atPeers], command);
    }
  });
});
