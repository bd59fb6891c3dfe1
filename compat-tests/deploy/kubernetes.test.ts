// @isolation process
/**
 * The life of a cluster that is started from conf/kubernetes.yaml or from the chart, and looked after as docs/DEPLOYING.md says. Clients
 * write all the while, and after each step every acknowledged write is read at every pod.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { renderChart } from '../../scripts/release/chart.ts';
import { issue, newAuthority, newKey } from '../../src/cli/init/certificates.ts';
import { readHost } from '../../src/cli/init/hosts.ts';
import { effort, tieredTest, tiers } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { sleep } from '../harness/waiting.ts';
import { allIsWell } from './all-is-well.ts';
import { FEWER_PARTITIONS } from './container.ts';
import { assertHas, Load, ownCopy, withClient } from './load.ts';
import { machine, skip } from './machine.ts';
import { MANIFEST, newSecret } from './manifest.ts';
import { read } from './project.ts';
import { type Installation, Namespace } from './stateful-set.ts';
import { ALL_STEPS, type Story, stepsOf } from './steps.ts';

/** Returns an installation of the chart under another name, with TLS and two groups. */
async function fromChart(): Promise<Omit<Installation, 'directives'>> {
  const authority = await newAuthority();
  const { certificate, key } = await issue(authority, readHost('queues'), [], newKey());
  const files = { 'tls.crt': certificate, 'tls.key': key, 'ca.crt': authority.certificate };
  return {
    manifest: renderChart('queues', { tls: { secretName: 'tls' }, groups: { locks: ['lock:'], sets: ['set:', 's:'] } }),
    secrets: [
      { ...newSecret(), name: 'queues' },
      { name: 'tls', data: files },
    ],
    tls: { ca: authority.certificate, servername: 'queues' },
  };
}

const STORIES = tiers<Story & { usesChart?: boolean }>(
  [],
  [{ name: 'pods become a cluster', directives: FEWER_PARTITIONS, steps: 1 }],
  [
    { name: 'pods of the manifest as it is keep their data', directives: [], steps: effort(2, ALL_STEPS) },
    { name: 'a cluster on Kubernetes loses nothing', directives: FEWER_PARTITIONS, steps: ALL_STEPS },
    { name: 'pods of the chart keep their data, with TLS', directives: FEWER_PARTITIONS, steps: 3, usesChart: true },
  ],
);

for (const { name, directives, steps, usesChart } of STORIES)
  tieredTest(name, { skip: skip || (usesChart === true && needs('helm')) }, async (t) => {
    const { image, network } = machine();
    const files = usesChart ? await fromChart() : { manifest: read(MANIFEST), secrets: [newSecret()] };
    const live = new Namespace('live', image, network, { ...files, directives });
    // the careless drill: with the same secret, on the same network
    const drill = new Namespace('drill', image, network, { ...files, directives });
    const load = new Load(() => live.endpoints());
    t.after(() => Promise.all([load.stop(), live.killAll(), drill.killAll()]));
    const step = stepsOf(t, steps);

    const nothingIsLost = async (pods: number) => {
      await allIsWell(live.pods);
      assert.equal(live.endpoints().length, pods);
      await load.check();
      for (const pod of live.pods)
        assert.ok(!pod.hasFailedLiveness, `${pod.spec.hostname} has said that it is not alive`);
    };
    const ask = (command: string, ...args: string[]) =>
      withClient(live.endpoints()[0], (client) => client.call(command, ...args));
    /** With three pods each has all keys. */
    const emptyVolumeOf = async (ordinal: number) => {
      const before = await load.acknowledged();
      await live.replace([ordinal], 'empty');
      const endpoint = live.endpoints().find(({ host }) => host === live.pod(ordinal).address)!;
      await assertHas(endpoint, before, ownCopy);
    };
    const names = Array.from({ length: 50 }, (_, i) => `name:${i}`);

    await step('three pods become a cluster, which wants the password', async () => {
      await live.scale();
      await nothingIsLost(3);
      const { host, port, tls } = live.endpoints()[0];
      await assert.rejects(withClient({ host, port, tls }, (client) => client.get('key:0')));
      await ask('MSET', ...names.flatMap((name) => [name, 'first']));
    });

    await step('all restart at once, at new addresses', async () => {
      await live.replace([0, 1, 2], 'kept');
      await nothingIsLost(3);
    });

    await step('an update waits while another pod is down; the whole set can be deleted', async () => {
      const [bringBack, next] = [await live.lose(0), live.pod(2)];
      const updated = live.update([2]);
      // A hook that wrongly got a yes would end within this time.
      await sleep(10_000);
      assert.ok(next.isRunning);
      bringBack();
      await updated;
      await nothingIsLost(3);
      await live.update([0, 1, 2]);
      await nothingIsLost(3);
    });

    await step('two more join, at addresses that others had', async () => {
      network.reusesAddresses = true;
      await live.scale(5);
      await nothingIsLost(5);
      // two pairs of pods share a machine, so the pod that is alone has a replica of everything
      const { nodes, partitions } = JSON.parse(await live.pod(0).succeeds('gramme', 'status', '--json'));
      const alone = nodes.find((node: { address: string }) => node.address.startsWith(`${live.pod(2).address}:`));
      assert.equal(alone.replicas, partitions);
    });

    await step('these two leave', async () => {
      await live.pod(4).succeeds('gramme', 'leave');
      await live.pod(3).succeeds('gramme', 'leave');
      for (const ordinal of [4, 3]) await live.pod(ordinal).succeeds('gramme', 'may-stop', '--timeout', '120');
      await live.scale(3);
      await nothingIsLost(3);
    });

    await step('one volume is replaced', async () => {
      await emptyVolumeOf(0);
      await nothingIsLost(3);
    });

    await step('a rolling restart replaces every volume: a pod is ready when it has its data again', async () => {
      for (const ordinal of [2, 1, 0]) await emptyVolumeOf(ordinal);
      await nothingIsLost(3);
    });

    await step('a backup is restored in another namespace', async () => {
      const before = await load.acknowledged();
      await live.pod(0).succeeds('gramme', 'backup', '/tmp/backup', '--cluster');
      await drill.scale();
      await allIsWell(drill.pods);
      // as `kubectl cp` does, out of one pod and into the other
      const [from, to] = [live, drill].map((namespace) => `${namespace.pod(0).spec.mounts['/tmp']}/backup`);
      execFileSync('cp', ['--archive', from, to]);
      await drill.pod(0).succeeds('gramme', 'restore', '/tmp/backup', '--port', '6379');
      for (const endpoint of drill.endpoints()) await assertHas(endpoint, before);
    });

    await step('the copy is flushed while a pod of the original restarts', async () => {
      const flush = () => withClient(drill.endpoints()[0], (client) => client.flushall());
      await Promise.all([live.replace([0], 'kept'), flush()]);
      await flush();
      await nothingIsLost(3);
      await allIsWell(drill.pods);
      for (const endpoint of drill.endpoints())
        assert.equal(await withClient(endpoint, (client) => client.dbsize()), 0);
    });

    await step('the two that left return on their old volumes, and bring back nothing that was deleted', async () => {
      await drill.killAll();
      const [deleted, changed] = [names.slice(0, 25), names.slice(25)];
      assert.equal(await ask('DEL', ...deleted), deleted.length);
      await ask('MSET', ...changed.flatMap((name) => [name, 'second']));
      await live.scale(5);
      await nothingIsLost(5);
      const expected = [...deleted.map(() => null), ...changed.map(() => 'second')];
      for (const endpoint of live.endpoints())
        assert.deepEqual(await withClient(endpoint, (client) => client.mget(names)), expected);
    });

    await step('scaling down without leave is mended by scaling up', async () => {
      await live.scale(3);
      await load.acknowledged();
      await live.scale(5);
      await nothingIsLost(5);
    });

    await step('a rolling restart replaces every volume of five', async () => {
      for (const ordinal of [4, 3, 2, 1, 0]) await live.replace([ordinal], 'empty');
      await nothingIsLost(5);
    });
  });
