// @isolation simulated
/** Nodes with a key group doze while they are idle (`background/metronome`), and notice failures as soon as ever. */
import assert from 'node:assert/strict';
import { Metronome } from '../../../background/metronome.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

/** The periodic checks of two nodes may be this many ms apart although both are awake. */
const CHECK_MS = 20;

function sceneOf(dozes: boolean, tamper?: ClusterOptions['tamper']): GroupScene {
  return new GroupScene(3, {
    settings: [GROUPS[0]],
    tamper(ports, machine) {
      if (dozes) ports.timers = new Metronome(ports.clock, ports.timers, ports.beacon);
      tamper?.(ports, machine);
    },
  });
}

const isDozing = ({ server }: Machine) => server!.timers.isDozing === true;
const allDoze = (s: GroupScene) => s.time.waitFor('all nodes doze', () => s.machines.every(isDozing), 10_000, 10);

/** Returns numbers that change with every election, and whenever a node changes its opinion of a peer. */
const upheavalsOf = (s: GroupScene) =>
  s.machines.map((m) => [s.groupAt(m).ballots, m.server!.routing!.cluster.peers.epoch]);

test('the nodes of an idle group doze, and keep their coordinator', () => {
  const s = sceneOf(true);
  return s.play(async () => {
    assert.equal(await s.call(s.machines[0], 'INCR', 'balance:n'), 1);
    await s.time.sleep(2000);
    const before = upheavalsOf(s);
    let dozing = 0;
    for (let i = 0; i < 50; i++, await s.time.sleep(97)) dozing += Number(s.machines.every(isDozing));
    assert.ok(dozing >= 45, `${dozing} of 50`);
    assert.deepEqual(upheavalsOf(s), before);
    assert.equal(await s.call(s.machines[1], 'INCR', 'balance:n'), 2);
  });
});

test('a long script that wakes a dozing node causes no failover', () => {
  // The script's log line blocks its node in the middle of the script.
  const s: GroupScene = sceneOf(true, (ports, machine) => {
    const debug = (_: object, message: string) => {
      if (!message.startsWith('work')) return;
      s.block(machine);
      s.time.after(1500, () => s.resume(machine));
    };
    ports.log = Object.assign(Object.create(ports.log), { debug });
  });
  return s.play(async () => {
    await s.time.sleep(2000);
    const [coordinator, ...others] = s.roles();
    const { ballots } = s.groupAt(coordinator);
    const isTrusted = (m: Machine) =>
      m.server!.routing!.cluster.peers.isHealthy(coordinator.server!.nodeId) &&
      s.groupAt(m).holderId === coordinator.server!.nodeId;
    for (let i = 1; i <= 3; i++) {
      await allDoze(s);
      await s.time.sleep(33 * i);
      const began = s.time.monotonic();
      const watch = s.time.every(5, () => assert.ok(others.every(isTrusted)));
      const script = "redis.log(0, 'work'); return redis.call('incr', KEYS[1])";
      assert.equal(await s.call(coordinator, 'EVAL', script, 1, 'balance:n'), i);
      watch.cancel();
      assert.ok(s.time.monotonic() - began >= 1500);
    }
    assert.deepEqual([s.roles()[0], s.groupAt(coordinator).ballots], [coordinator, ballots]);
  });
});

/** Returns the ms from a fault of an idle group's coordinator until another node coordinates. */
async function msUntilReplaced(dozes: boolean, fault: (s: GroupScene, coordinator: Machine) => void): Promise<number> {
  const s = sceneOf(dozes);
  let ms = 0;
  await s.play(async () => {
    await s.time.sleep(3000);
    if (dozes) await allDoze(s);
    const [coordinator, ...others] = s.roles();
    // The fault follows a heartbeat at once, which is the worst case.
    const { log } = s.groupAt(others[0]);
    const step = log.step.bind(log);
    await new Promise<void>((resolve) => {
      log.step = (from, message) => {
        step(from, message);
        if (message.body.kind === 'append') resolve();
      };
    });
    const began = s.time.monotonic();
    fault(s, coordinator);
    await s.time.waitFor('another node serves', () => others.some((m) => s.groupAt(m).isServing), 10_000, 1);
    ms = s.time.monotonic() - began;
    coordinator.disk.endHang();
    s.resume(coordinator);
  });
  return ms;
}

function hangDisk(s: GroupScene, coordinator: Machine): void {
  coordinator.disk.hang = { parts: ['journal'], onlySyncs: true };
  void s.call(coordinator, 'INCR', 'balance:n');
}

for (const [run, what, fault] of [
  [test, 'whose disk hangs', hangDisk],
  [longTest, 'that is paused', (s: GroupScene, m: Machine) => s.pause(m)],
  [longTest, 'that is killed', (s: GroupScene, m: Machine) => s.kill(m)],
] as const)
  run(`a dozing coordinator ${what} is replaced as soon as one that is awake`, async (t) => {
    const [dozing, awake] = [await msUntilReplaced(true, fault), await msUntilReplaced(false, fault)];
    t.diagnostic(`${dozing} against ${awake} ms`);
    assert.ok(dozing <= awake + 2 * CHECK_MS, `${dozing} against ${awake} ms`);
  });
