// @isolation simulated @quick
/**
 * Tests errors of scripts that cannot be compared with Redis 7.0, because they crash that server. Redis 8 and Valkey 9
 * give the replies that are expected here.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../sim/cluster.ts';

const TIMEOUT_MS = 20_000;

test('an error has a code, whatever a script has raised', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 1, partitions: 64 });
  await cluster.play(async () => {
    const client = cluster.client();
    const scripts = ['error{}', "error{ok='a'}", 'error{err={}}', 'error{1,2}', "error{err='MINE'}", 'error()'];
    const lines = scripts.map((script) => ['EVAL', script, '0']);
    const replies = await client.pipeline(cluster.machines[0].address, lines, TIMEOUT_MS);
    const told = replies.map((r) => JSON.stringify(r).replace(/.*"(\w+(?: \w+)*) script: .*/, '$1'));
    assert.deepEqual(told, [...Array(4).fill('ERR unknown error'), 'MINE', 'ERR nil']);
    client.drop();
  });
});
