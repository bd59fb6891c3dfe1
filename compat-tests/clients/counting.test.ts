// @isolation shared
/**
 * ioredis, node-redis and redis-py keep counting while the node that they use is stopped, killed or cut off. The
 * clients have the settings that docs/reference/OTHER-CLIENTS.md recommends.
 */
import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { metricsPortOf } from '../harness/node.ts';
import { startNodes } from '../harness/start.ts';
import { allCount, MASTER_NAME, type Mode, withIoredis, withNodeRedis, withRedisPy } from './counting/counters.ts';
import { needing, pythonWith } from './programs/interpreters.ts';

/** After a kill or a cut, every counter must be incremented again within this many ms. */
const RECOVERY_MS = 10_000;

const DIRECTIVES = {
  sentinel: { 'sentinel-master-name': MASTER_NAME },
  cluster: { 'cluster-enabled': true, 'cluster-redirects': true },
};

for (const mode of cases<Exclude<Mode, 'plain'>>([], ['sentinel', 'cluster']))
  scaledTest(
    `${mode} clients see no error in a stop, and write again after a cut and a kill`,
    needing('redis-py', pythonWith('redis'), async (python, t) => {
      const directives = { 'write-min-nodes': 2, ...DIRECTIVES[mode] };
      // These nodes serve no metrics, so that port is free.
      const portOf = mode === 'sentinel' ? metricsPortOf : (port: number) => port;
      const directivesAt = (port: number) => (mode === 'sentinel' ? { 'sentinel-port': portOf(port) } : {});
      const cluster = await startNodes(t, { count: 3, mode: 'process', directives, directivesAt });
      const setup = { mode, ports: cluster.ports.map(portOf), isTuned: true };
      const nodeRedis = await withNodeRedis(t, setup);
      const tallies = [await withIoredis(t, setup), nodeRedis, withRedisPy(t, [python], setup)];
      /** Returns the node that serves the most connections, which Sentinel clients have chosen. */
      const busiest = async () => {
        const infos = await Promise.all(cluster.nodes.map((node) => node.info('clients')));
        const counts = infos.map((info) => Number(info.get('connected_clients')));
        return cluster.node(counts.indexOf(Math.max(...counts)));
      };
      await allCount(tallies);

      const stopped = await busiest();
      assert.equal(await stopped.terminate(), 0);
      await allCount(tallies);
      await stopped.restart();
      await cluster.settled();
      for (const { name, errors, twice } of tallies) {
        // node-redis fails the commands that wait for their MOVED when it drops a node from its map (docs/reference/OTHER-CLIENTS.md).
        const isOwnDoing = (error: string) =>
          name.startsWith('node-redis, cluster') && /Disconnects client/.test(error);
        assert.deepEqual(
          { errors: errors.filter((error) => !isOwnDoing(error)), twice },
          { errors: [], twice: 0 },
          name,
        );
      }

      // node-redis does not wait for the reply to a write that the cut catches in flight, and sends that write again.
      const isolated = await busiest();
      await nodeRedis.betweenCommands(() => cluster.cut([isolated]));
      await cluster.settled();
      await allCount(tallies);
      for (const { name, twice } of tallies) assert.equal(twice, 0, name);
      await cluster.recover();

      await (await busiest()).kill();
      await allCount(tallies);
      for (const { name, lost, longestGapMs } of tallies) {
        assert.equal(lost, 0, name);
        assert.ok(longestGapMs < RECOVERY_MS, `${name} did not count for ${longestGapMs.toFixed(0)} ms`);
      }
    }),
  );
