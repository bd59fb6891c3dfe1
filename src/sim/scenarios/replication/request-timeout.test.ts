// @isolation simulated
/** A write that asks for more copies than can be made gets its error within its own `TIMEOUT`. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { cases, scaledTest } from '../../effort.ts';

/** An allowance for the messages to and from the client and the coordinator, in ms. */
const MESSAGES_MS = 100;
const WRITES = 10;

for (const fault of cases(['paused'], ['dead']))
  scaledTest(`a write that asks for three copies fails within its timeout while a node is ${fault}`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 32 });
    const { time, machines } = cluster;
    const write = (key: string, copies: number, timeoutMs: number) =>
      cluster.ask(machines[0], ['DSET', key, 'x', 'W', String(copies), 'TIMEOUT', String(timeoutMs)], 10_000);
    await cluster.play(async () => {
      for (let i = 0; i < WRITES; i++) assert.equal((await write(`three:${i}`, 3, 1000)).kind, 'ok');
      // `TIMEOUT` limits the wait for replicas, and not the search for another coordinator.
      const keys = Array.from({ length: 10 * WRITES }, (_, i) => `more:${i}`).filter(
        (key) => cluster.homes(key)[0] !== machines[2],
      );
      if (fault === 'paused') cluster.pause(machines[2]);
      else cluster.kill(machines[2]);
      for (const timeoutMs of [150, 400, 1000])
        for (let i = 0; i < WRITES; i++) {
          const askedMs = time.monotonic();
          const outcome = await write(keys[i], 3, timeoutMs);
          const tookMs = time.monotonic() - askedMs;
          assert.match(outcome.kind === 'ok' ? 'a reply' : outcome.message, /^INDOUBT /);
          assert.ok(tookMs <= timeoutMs + MESSAGES_MS, `answered after ${tookMs.toFixed(0)} of ${timeoutMs} ms`);
        }
      for (let i = 0; i < WRITES; i++) assert.equal((await write(`fewer:${i}`, 2, 1000)).kind, 'ok');
    });
  });
