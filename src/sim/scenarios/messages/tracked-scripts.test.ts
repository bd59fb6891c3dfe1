// @isolation simulated
/** The reply of a read-only script stays in a client's cache until its key changes, wherever the script runs. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { invalidates, tracking } from '../../commands/listening.ts';
import { test } from '../../effort.ts';

const GET = "return redis.call('GET', KEYS[1])";
const SET = "return redis.call('SET', KEYS[1], 'own')";
const readOnly = (key: string) => ['EVAL_RO', GET, '1', key];

const REQUESTS: [name: string, request: (key: string) => string[][], writes: boolean][] = [
  ['EVAL_RO', (key) => [readOnly(key)], false],
  ['a script with no-writes', (key) => [['EVAL', `#!lua flags=no-writes\n${GET}`, '1', key]], false],
  ['EVAL_RO beside a write', (key) => [['MULTI'], readOnly(key), ['SET', `{${key}}2`, 'v'], ['EXEC']], false],
  ['EVAL_RO before a write', (key) => [['MULTI'], readOnly(key), ['SET', key, 'own'], ['EXEC']], true],
  ['EVAL_RO before a script', (key) => [['MULTI'], readOnly(key), ['EVAL', SET, '1', key], ['EXEC']], true],
];

for (const [name, request, writes] of REQUESTS)
  test(`${name} invalidates its key ${writes ? 'at once' : 'only at the next change'}`, () => {
    const cluster = new SimCluster({ seed: 1, nodes: 3 });
    return cluster.play(async () => {
      for (const machine of cluster.machines) {
        const client = cluster.strictClient();
        const isInvalidated = async () => {
          await cluster.time.sleep(100);
          return client.inbox.pushes.some((push) => invalidates(push, 'k'));
        };
        await client.connect(machine.address);
        await client.send(tracking());
        await client.send(request('k'));
        assert.equal(await isInvalidated(), writes, machine.name);
        await cluster.ask(cluster.machines[0], ['SET', 'k', 'new']);
        assert.ok(await isInvalidated(), machine.name);
        client.close();
      }
    });
  });
