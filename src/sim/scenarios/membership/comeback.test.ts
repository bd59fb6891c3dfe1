// @isolation simulated
/** A cluster that comes back from a crash of all nodes, or from backups, serves no past that a member will contradict. */
import assert from 'node:assert/strict';
import { ASK_COMEBACK } from '../../../cluster/bus/rpc-types.ts';
import { ABSENT_MS } from '../../../cluster/comeback.ts';
import { probePages } from '../../../status/probes.ts';
import { longTest, test } from '../../effort.ts';
import { type Pod, Pods } from '../../pods.ts';
import { restart } from '../../processes.ts';
import { ClientScene } from '../../scenes/client-scene.ts';

const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];
const LOCKS = ['linearizable-keys', 'locks', 'lock:'];
/** Enough keys that each set of three replicas among five nodes has some. */
const KEYS = Array.from({ length: 40 }, (_, i) => `balance ${i}`);
/** A start that waits for nobody takes less than this many ms. */
const SOON_MS = 8000;

class Outage extends Pods {
  readonly pods: Pod[];

  constructor(size: number, directives: string[][]) {
    super(size);
    this.pods = Array.from({ length: size }, (_, i) => this.pod('live', i, ['cluster-host', `m${i}`], ...directives));
  }

  /** Plays a story in a cluster whose keys are all 900. */
  static play(size: number, directives: string[][], story: (world: Outage, pods: Pod[]) => Promise<void>) {
    const world = new Outage(size, directives);
    return world.play(async () => {
      for (const pod of world.pods) await world.start(pod);
      await world.whole(world.pods);
      await world.setAll('900');
      await story(world, world.pods);
    });
  }

  homesOf(key: string): Pod[] {
    const { keys } = this.pods[0].server!;
    const ids = this.parts(this.pods[0]).ring.homes(keys.partitionOf(keys.groups.slotOf(key)));
    return this.pods.filter(({ server }) => ids.includes(server!.nodeId));
  }

  async setAll(value: string): Promise<void> {
    for (const key of KEYS) assert.equal(await this.ask(this.pods[0], 'SET', key, value), 'OK');
    await this.sleep(2000);
  }

  /** Crashes all nodes, of which only `last` has stored that its keys are 400. Returns those keys. */
  async crashBefore(last: Pod): Promise<string[]> {
    const keys = KEYS.filter((key) => this.homesOf(key).includes(last));
    const snapshots = this.pods.map(({ disk }) => disk.snapshot());
    await this.setAll('400');
    for (const pod of this.pods) this.cluster.powerCut(pod);
    for (const [i, pod] of this.pods.entries()) if (pod !== last) pod.disk.copy(snapshots[i]);
    return keys;
  }

  /** Restores all nodes from backups, of which only that of `last` shows that its keys are 400. Returns those keys. */
  async restoreBefore(last: Pod): Promise<string[]> {
    const keys = await this.crashBefore(last);
    for (const pod of this.pods) pod.disk.values.set('restored', Buffer.from('yes'));
    return keys;
  }

  async boot(...pods: Pod[]): Promise<void> {
    await Promise.all(pods.map((pod) => this.start(pod, pod.host)));
  }

  whyNotReady(pod: Pod): string | null {
    const page = probePages(pod.server!).find(({ path }) => path === '/ready')!;
    return page.whyUnavailable!(new URLSearchParams());
  }

  /** Asserts that the pods refuse a read and fail their probe for this many ms. */
  async refuse(pods: Pod[], ms: number, why: RegExp): Promise<void> {
    for (
      const endMs = this.cluster.time.monotonic() + ms;
      this.cluster.time.monotonic() < endMs;
      await this.sleep(1000)
    )
      for (const pod of pods) {
        assert.match(String(await this.ask(pod, 'GET', KEYS[0])), /^-LOADING/);
        assert.match(String(this.whyNotReady(pod)), why);
      }
  }

  /** Reads the keys at all pods without a pause until each has answered, and asserts that no reply has another value. */
  async serve(pods: Pod[], value: string, limitMs = SOON_MS, keys = KEYS): Promise<void> {
    const { time } = this.cluster;
    const endMs = time.monotonic() + limitMs;
    const commands = keys.map((key) => ['GET', key]);
    const read = async (pod: Pod) => {
      for (const client = this.cluster.client(); ; await this.sleep(10)) {
        const outcomes = await client.pipeline(pod.address, commands, limitMs);
        for (const outcome of outcomes) if (outcome.kind === 'ok') assert.equal(outcome.reply, value);
        assert.ok(time.monotonic() < endMs, `${pod.name} is late: ${JSON.stringify(outcomes[0])}`);
        if (outcomes.every(({ kind }) => kind === 'ok')) return;
      }
    };
    await Promise.all(pods.map(read));
  }

  /** Starts a pod while clients keep reading at all pods. */
  async bootUnderLoad(pod: Pod, value: string, keys = KEYS): Promise<void> {
    await Promise.all([this.serve(this.pods, value, 2 * SOON_MS, keys), this.boot(pod)]);
  }

  hasSaid(pod: Pod, text: string): boolean {
    return this.said.some((line) => line.includes(` ${pod.name}.`) && line.includes(text));
  }
}

const CRASHED = /it has crashed, and waits up to 60 s for node/;
const RESTORED = /it was restored from a backup, and waits for node/;

// ------------------------------------------------------------------ a crash of all nodes

test('crashed members wait for an absent one, and serve only when they have its writes', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    const id = c.server!.nodeId.slice(0, 8);
    await world.crashBefore(c);
    await world.boot(a, b);
    await world.refuse([a, b], 5000, CRASHED);
    assert.ok(world.hasSaid(a, `waits up to 60 s for node ${id}`));
    for (const line of ['DBSIZE', 'KEYS *', 'SCAN 0', 'RANDOMKEY', 'FLUSHALL', 'FUNCTION FLUSH', 'EVAL return(1) 0'])
      assert.match(String(await world.ask(a, ...line.split(' '))), /^-LOADING/, line);
    assert.equal(await world.ask(a, 'PING'), 'PONG');
    assert.match(String(await world.ask(a, 'INFO', 'persistence')), /cluster_trouble:it has crashed/);
    await world.bootUnderLoad(c, '400');
  }));

test('after 60 s they serve and log whom they lack, and a later crash of one of them costs no wait', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    const id = c.server!.nodeId.slice(0, 8);
    await world.crashBefore(c);
    await world.boot(a, b);
    await world.refuse([a, b], ABSENT_MS - 5000, CRASHED);
    await world.serve([a, b], '900', 5000 + SOON_MS);
    for (const pod of [a, b]) assert.ok(world.hasSaid(pod, `serves without node ${id}`));
    assert.equal(world.whyNotReady(a), null);
    world.cluster.kill(b);
    await world.boot(b);
    await world.serve([a, b], '900');
  }));

for (const size of [3, 5]) {
  longTest(`${size} crashed nodes that start at once serve the writes that only one of them has`, () =>
    Outage.play(size, DURABLE, async (world, pods) => {
      const keys = await world.crashBefore(pods[0]);
      await Promise.all([world.serve(pods, '400', 2 * SOON_MS, keys), world.boot(...pods)]);
    }),
  );

  longTest(`the time in which a minority of ${size} nodes has waited does not count`, () =>
    Outage.play(size, DURABLE, async (world, [last, ...others]) => {
      const keys = await world.crashBefore(last);
      const minority = others.slice(0, size >> 1);
      await world.boot(...minority);
      await world.sleep(ABSENT_MS + SOON_MS);
      for (const pod of minority) assert.equal(world.whyNotReady(pod), null);
      await world.boot(...others.slice(size >> 1));
      await world.sleep(3000);
      await world.refuse(others, 40_000, CRASHED);
      await world.bootUnderLoad(last, '400', keys);
    }),
  );
}

for (const how of ['kill', 'stop'] as const)
  longTest(`a ${how} during the wait does not end it`, () =>
    Outage.play(3, DURABLE, async (world, [a, b, c]) => {
      await world.crashBefore(c);
      await world.boot(a, b);
      for (const pods of [[a], [a, b]]) {
        await world.refuse([a, b], 10_000, CRASHED);
        for (const pod of pods) await world.cluster[how](pod);
        await world.boot(...pods);
      }
      await world.refuse([a, b], 10_000, CRASHED);
      await world.bootUnderLoad(c, '400');
    }),
  );

longTest('a member that is paused until the end of the wait is waited with anew', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    await world.crashBefore(c);
    await world.boot(a, b);
    await world.refuse([a, b], 5000, CRASHED);
    world.cluster.pause(b);
    await world.sleep(ABSENT_MS + SOON_MS);
    world.cluster.resume(b);
    await world.sleep(3000);
    await world.serve([a, b], '900', ABSENT_MS + SOON_MS);
  }),
);

longTest('a node that joins during the wait neither ends it nor serves', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    await world.crashBefore(c);
    await world.boot(a, b);
    const added = world.pod('live', 3, ...DURABLE);
    await world.start(added);
    await world.sleep(SOON_MS);
    await world.refuse([a, b, added], 20_000, CRASHED);
  }),
);

for (const waitedMs of [3000, ABSENT_MS + SOON_MS])
  for (const how of ['start empty and are removed', 'are removed'])
    longTest(`the last member goes on when the others ${how} after ${waitedMs} ms`, () =>
      Outage.play(3, DURABLE, async (world, [a, ...lost]) => {
        const ids = lost.map(({ server }) => server!.nodeId);
        await world.crashBefore(a);
        await world.boot(a);
        await world.sleep(waitedMs);
        for (const { disk } of lost) disk.wipe();
        const isAlone = how === 'are removed';
        if (!isAlone) await world.boot(...lost);
        await world.sleep(isAlone ? 0 : 2 * SOON_MS);
        const { planner } = world.parts(a).membership;
        assert.ok(planner.plan(ids) !== null && planner.commit(ids) !== null);
        await world.serve(isAlone ? [a] : world.pods, '400', 3 * SOON_MS);
      }),
    );

for (const size of [3, 5])
  (size === 3 ? test : longTest)(`two of ${size} nodes that start without their volumes replace nobody`, () =>
    Outage.play(size, DURABLE, async (world, pods) => {
      const [a, b, outdated] = world.homesOf(KEYS[0]);
      await world.cluster.stop(outdated);
      assert.equal(await world.ask(a, 'SET', KEYS[0], '400'), 'OK');
      const ids = world.parts(a).ring.members;
      for (const pod of [a, b]) await world.cluster.stop(pod);
      const volumes = [a, b].map(({ disk }) => disk.snapshot());
      for (const { disk } of [a, b]) disk.wipe();
      await world.boot(a, b, outdated);
      await world.sleep(3 * SOON_MS);
      assert.match(String(await world.ask(outdated, 'GET', KEYS[0])), /NOREPLICAS/);
      assert.deepEqual(world.parts(outdated).ring.members, ids);
      for (const [i, pod] of [a, b].entries()) {
        await world.cluster.stop(pod);
        pod.disk.copy(volumes[i]);
      }
      await world.boot(a, b);
      await world.sleep(SOON_MS);
      for (const pod of pods) assert.equal(await world.ask(pod, 'GET', KEYS[0]), '400');
    }),
  );

longTest('the keys that only a fallback node holds are taken in too', () =>
  Outage.play(5, [], async (world, pods) => {
    const homes = world.homesOf(KEYS[0]);
    const fallback = pods.find((pod) => !homes.includes(pod))!;
    for (const home of homes) world.cluster.kill(home);
    await world.sleep(SOON_MS);
    assert.equal(await world.ask(fallback, 'SET', KEYS[0], '400'), 'OK');
    for (const pod of pods) world.cluster.kill(pod);
    for (const pod of pods) world.configure(pod, 'live', ...DURABLE);
    await Promise.all([world.serve(pods, '400', 2 * SOON_MS, [KEYS[0]]), world.boot(...pods)]);
  }),
);

longTest('a member whose disk fills up during the wait does not prolong it', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    await world.crashBefore(c);
    await world.boot(a, b);
    await world.refuse([a, b], 3000, CRASHED);
    b.disk.failing = 'SQLITE_FULL: database or disk is full';
    await Promise.all([world.serve([a, c], '400', 3 * SOON_MS), world.boot(c)]);
    b.disk.failing = null;
  }),
);

longTest('no key expires during the wait, since the absent member may have a later expiry time', () =>
  Outage.play(3, [...DURABLE, ['expire-wait', '1']], async (world, [a, b, c]) => {
    for (const key of KEYS) await world.ask(a, 'EXPIRE', key, '15');
    await world.crashBefore(c);
    await world.boot(a, b);
    await world.refuse([a, b], 40_000, CRASHED);
    for (const pod of [a, b]) assert.match(String(await world.ask(pod, 'INFO', 'stats')), /expired_keys:0\r/);
    await world.bootUnderLoad(c, '400');
  }),
);

// ------------------------------------------------------------------ who does not wait

for (const size of [3, 5])
  for (const how of ['stayed up', 'was stopped cleanly'])
    (size === 3 ? test : longTest)(`a majority of ${size} nodes does not wait if one of them ${how}`, () =>
      Outage.play(size, DURABLE, async (world, [witness, ...others]) => {
        for (const pod of others) world.cluster.powerCut(pod);
        if (how !== 'stayed up') await world.cluster.stop(witness, { isUrgent: true });
        const back = others.slice(1);
        await world.boot(...back, ...(how === 'stayed up' ? [] : [witness]));
        await world.serve([witness, ...back], '900');
      }),
    );

longTest('a member that has stayed up behind a cut ends the wait of the others', () =>
  Outage.play(5, DURABLE, async (world, [witness, absent, ...back]) => {
    const { network } = world.cluster;
    for (const pod of [absent, ...back]) world.cluster.powerCut(pod);
    network.partition(
      [witness.host],
      back.map(({ host }) => host),
    );
    await world.boot(...back);
    await world.refuse(back, 5000, CRASHED);
    network.healAll();
    await world.serve([witness, ...back], '900', 2 * SOON_MS);
  }),
);

for (const [what, directives] of [
  ['the cache profile', []],
  ['a cluster whose keys all belong to a group', [...DURABLE, ['linearizable-keys', 'all', '*']]],
] as [string, string[][]][])
  longTest(`${what} does not wait`, () =>
    Outage.play(3, directives, async (world, [a, b, c]) => {
      for (const pod of [a, b, c]) world.cluster.powerCut(pod);
      await world.boot(a, b);
      await world.serve([a, b], '900');
      assert.doesNotMatch(world.said.join(), /does not serve yet/);
    }),
  );

longTest('a key group serves during the wait', () =>
  Outage.play(3, [...DURABLE, LOCKS], async (world, [a, b, c]) => {
    assert.equal(await world.ask(a, 'SET', 'lock:a', 'held'), 'OK');
    for (const pod of [a, b, c]) world.cluster.powerCut(pod);
    await world.boot(a, b);
    await world.serve([a, b], 'held', SOON_MS, ['lock:a']);
    await world.refuse([a, b], 5000, CRASHED);
    assert.equal(await world.ask(b, 'DEL', 'lock:a'), 1);
  }),
);

longTest('a member that knows no such wait, like one of the last release, is not waited with', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    world.parts(a).rpc['answerers'].delete(ASK_COMEBACK.kind);
    for (const pod of [b, c]) world.cluster.powerCut(pod);
    await world.boot(b);
    await world.serve([a, b], '900');
  }),
);

longTest('a program on the client core gets no reply from the past, and goes on after the wait', () => {
  const scene = new ClientScene(3, [...DURABLE, ['appendfsync', 'always']]);
  return scene.play(async () => {
    const program = await scene.program(['SET balance 900']);
    const [a, b, c] = scene.machines;
    const snapshots = [a, b].map(({ disk }) => disk.snapshot());
    await program.send('SET balance 400');
    await scene.time.sleep(2000);
    for (const machine of scene.machines) scene.kill(machine);
    for (const [i, { disk }] of [a, b].entries()) disk.copy(snapshots[i]);
    for (const machine of [a, b]) await restart(scene, machine);
    void scene.time.sleep(20_000).then(() => restart(scene, c));
    const endMs = scene.time.monotonic() + 20_000 + 2 * SOON_MS;
    for (let reply = ''; reply !== '400'; await scene.time.sleep(200)) {
      reply = String(await program.send('GET balance'));
      assert.match(reply, /^400$|LOADING|TRYAGAIN/);
      assert.ok(scene.time.monotonic() < endMs, reply);
    }
  });
});

// ------------------------------------------------------------------ restores

for (const [size, directives] of [
  [3, []],
  [5, DURABLE],
] as [number, string[][]][])
  (size === 3 ? test : longTest)(`${size} restored members serve only when all have compared their keys`, () =>
    Outage.play(size, directives, async (world, [last, ...others]) => {
      const keys = await world.restoreBefore(last);
      await world.boot(...others);
      await world.sleep(ABSENT_MS + SOON_MS);
      await world.refuse(others, 2000, RESTORED);
      await world.cluster.stop(others[0]);
      world.cluster.kill(others[1]);
      await world.boot(others[0], others[1]);
      await world.sleep(SOON_MS);
      await world.refuse(others, 2000, RESTORED);
      await world.bootUnderLoad(last, '400', keys);

      // The comparison is needed only once.
      await world.sleep(1000);
      for (const pod of world.pods) await world.cluster.stop(pod);
      await world.boot(...others);
      await world.serve(others, '400', SOON_MS, keys);
    }),
  );

longTest('the key groups of restored members wait too', () =>
  Outage.play(3, [['linearizable-keys', 'all', '*']], async (world, [a, b, c]) => {
    await world.restoreBefore(c);
    for (const pod of [a, b, c]) pod.disk.deleteLogs();
    await world.boot(a, b);
    await world.refuse([a, b], 20_000, RESTORED);
    await world.bootUnderLoad(c, '400');
  }),
);

for (const how of ['is removed', 'starts empty'])
  longTest(`restored members go on when the one without a backup ${how}`, () =>
    Outage.play(3, DURABLE, async (world, [a, b, c]) => {
      const { nodeId } = c.server!;
      await world.restoreBefore(b);
      await world.boot(a, b);
      await world.refuse([a, b], 3000, RESTORED);
      c.disk.wipe();
      if (how === 'is removed') assert.ok(await world.cluster.expel(nodeId, SOON_MS));
      else await world.boot(c);
      await world.serve([a, b], '400', 3 * SOON_MS);
    }),
  );

longTest('a restored node that rejoins a running cluster waits for no absent member', () =>
  Outage.play(3, DURABLE, async (world, [a, b, c]) => {
    for (const pod of [b, c]) world.cluster.kill(pod);
    b.disk.values.set('restored', Buffer.from('yes'));
    await world.boot(b);
    await world.serve([a, b], '900', 2 * SOON_MS);
  }),
);

longTest('a restored member without cluster directives serves at once', () =>
  Outage.play(3, DURABLE, async (world, [a]) => {
    await world.restoreBefore(a);
    world.configure(a, null);
    await world.boot(a);
    await world.serve([a], '400');
  }),
);
