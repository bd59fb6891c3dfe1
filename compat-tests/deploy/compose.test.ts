/** The image by itself, and a cluster from conf/compose.yaml under a load whose acknowledged writes are checked. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allIsWell } from './all-is-well.ts';
import { ComposeProject } from './compose.ts';
import { Container, newVolume } from './container.ts';
import { buildImage } from './image.ts';
import { isolate } from './isolation.ts';
import { assertHas, Load, ownCopy, withClient } from './load.ts';
import { Network } from './network.ts';
import { stepsOf } from './steps.ts';
import { eventually } from './waiting.ts';

test('containers lose nothing', { skip: isolate() }, async (t) => {
  const [image, network] = [buildImage(), new Network()];
  const project = new ComposeProject(image, network);
  const load = new Load(() => project.endpoints());
  t.after(() => Promise.all([load.stop(), project.killAll()]));
  const { step } = stepsOf(t, () => project.containers);
  const nothingIsLost = async () => {
    assert.equal(project.containers.length, 3);
    await allIsWell(project.containers);
    await load.check();
  };

  await t.test('the image alone becomes healthy, and keeps its data in its volume', async (t) => {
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
      await eventually(() => container.succeeds(...image.healthcheck), [container]);
      assert.equal(
        await withClient({ host: container.address, port: 6379 }, (client) => client.incr('visits')),
        visits,
      );
      assert.equal(await container.remove('SIGTERM'), 0, container.log);
    }
  });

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
