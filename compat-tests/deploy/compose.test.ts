/** The image by itself, and a cluster from conf/compose.yaml under a load whose acknowledged writes are checked. */

import assert from 'node:assert/strict';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import { allIsWell } from './all-is-well.ts';
import { ComposeProject } from './compose.ts';
import { CLIENT_PORT, Container, FEWER_PARTITIONS, newVolume } from './container.ts';
import { assertHas, Load, ownCopy, withClient } from './load.ts';
import { machine, skip } from './machine.ts';
import { ALL_STEPS, type Story, stepsOf } from './steps.ts';

longTest('the image alone becomes healthy, and keeps its data in its volume', { skip }, async (t) => {
  const { image, network } = machine();
  const [uid, gid] = image.user.split(':').map(Number);
  const mounts = { '/data': newVolume(uid, gid, 0o755) };
  const spec = { hostname: 'alone', ownNames: ['alone'], resolver: [], env: {}, isReadOnly: true, mounts };
  for (const visits of [1, 2]) {
    const container = new Container(image, network.attach(), {
      ...spec,
      command: image.entrypoint,
      user: image.user,
    });
    t.after(() => container.remove('SIGKILL'));
    await container.becomesHealthy(image.healthcheck);
    assert.equal(
      await withClient({ host: container.address, port: CLIENT_PORT }, (client) => client.incr('visits')),
      visits,
    );
    assert.equal(await container.remove('SIGTERM'), 0, container.log);
  }
});

const STORIES = cases<Story>(
  [{ name: 'containers take writes', directives: FEWER_PARTITIONS, steps: 1 }],
  [{ name: 'containers of the file as it is lose nothing', directives: [], steps: ALL_STEPS }],
);

for (const { name, directives, steps } of STORIES)
  scaledTest(name, { skip }, async (t) => {
    const { image, network } = machine();
    const project = new ComposeProject(image, network, directives);
    const load = new Load(() => project.endpoints());
    t.after(() => Promise.all([load.stop(), project.killAll()]));
    const step = stepsOf(t, steps, () => project.containers);
    const nothingIsLost = async () => {
      assert.equal(project.containers.length, 3);
      await allIsWell(project.containers);
      await load.check();
    };

    await step('three services become a cluster', async () => {
      await project.up();
      await nothingIsLost();
    });

    await step("after down and up they have each other's addresses", async () => {
      network.reusesAddresses = true;
      await project.down();
      await project.up();
      await nothingIsLost();
    });

    await step('a service with a new volume is healthy when it has its data again', async () => {
      const before = await load.acknowledged();
      await project.down(['gramme-1']);
      project.removeVolume('data-1');
      await project.up();
      await assertHas(project.endpointOf('gramme-1'), before, ownCopy);
      await nothingIsLost();
    });
  });
