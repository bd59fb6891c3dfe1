// @isolation simulated
/**
 * Periodic work keeps its period while a node is in use, an idle node wakes rarely, and failures are noticed as soon.
 */
import assert from 'node:assert/strict';
import { DOZE_MS } from '../ports/clock.ts';
import { problemsOf } from '../sim/checkers/verdict.ts';
import { type ClusterOptions, SimCluster } from '../sim/cluster.ts';
import { longTest, seeds, test } from '../sim/effort.ts';
import { runSeed } from '../sim/runs/run.ts';
import { VirtualTime } from '../sim/world/time.ts';
import { AWAKE_BEATS, BEAT_MS, Metronome } from './metronome.ts';

const withMetronome: ClusterOptions['tamper'] = (ports) => {
  ports.timers = new Metronome(ports.clock, ports.timers, ports.beacon);
};

test('work runs at its own period while the metronome is stirred, and once per beat while it dozes', async () => {
  const time = new VirtualTime();
  const changes: boolean[] = [];
  const metronome = new Metronome(time, time, { setDozing: (isDozing) => changes.push(isDozing) });
  const periods = [20, 50, 100, 125, 1000];
  const runs = periods.map(() => 0);
  const timers = periods.map((ms, i) => metronome.every(ms, () => runs[i]++));
  const runsIn = async (ms: number) => {
    runs.fill(0);
    await time.advance(ms);
    return [...runs];
  };
  const stirring = time.every(DOZE_MS, () => metronome.stir());
  await time.advance(2010);
  assert.deepEqual(await runsIn(2000), [100, 40, 20, 16, 2]);
  stirring.cancel();
  await time.advance(AWAKE_BEATS * BEAT_MS + DOZE_MS);
  assert.deepEqual(await runsIn(2000), [20, 20, 20, 16, 2]);
  metronome.stir();
  assert.equal((await runsIn(BEAT_MS))[0], 1);
  assert.deepEqual(changes, [true, false]);
  for (const timer of timers) timer.cancel();
  assert.deepEqual(await runsIn(2000), [0, 0, 0, 0, 0]);
});

const idleCluster = (tamper?: ClusterOptions['tamper']) =>
  new SimCluster({ seed: 1, nodes: 3, partitions: 16, tamper });
const peersOf = (cluster: SimCluster, i: number) => [
  ...cluster.machines[i].server!.routing!.cluster.peers.byId.values(),
];

test('an idle cluster dozes, suspects nobody, and stores the next write within the usual time', () => {
  const cluster = idleCluster(withMetronome);
  return cluster.play(async () => {
    const { time, machines } = cluster;
    const { timers, store } = machines[0].server!;
    await time.sleep(5000);
    const { epoch } = machines[0].server!.routing!.cluster.peers;
    let dozing = 0;
    for (let i = 0; i < 100; i++, await time.sleep(97)) dozing += Number(timers.isDozing);
    assert.ok(dozing >= 95, `${dozing} %`);
    assert.equal(machines[0].server!.routing!.cluster.peers.epoch, epoch);
    await cluster.client().call(machines[1].address, ['SET', 'k', 'v'], 1000);
    await time.sleep(BEAT_MS + 10);
    assert.deepEqual([timers.isDozing, store.journal.w.pos], [false, 0]);
  });
});

/** Returns how long the first node takes to suspect a peer that is stopped while the cluster is idle, for each try. */
async function timesToSuspect(tamper?: ClusterOptions['tamper']): Promise<number[]> {
  const cluster = idleCluster(tamper);
  const times: number[] = [];
  await cluster.play(async () => {
    const { time, machines } = cluster;
    for (let i = 0; i < 12; i++) {
      await time.sleep(8000 + 17 * i);
      const began = time.monotonic();
      cluster.pause(machines[2]);
      while (peersOf(cluster, 0).every((peer) => peer.isHealthy)) await time.sleep(1);
      times.push(time.monotonic() - began);
      cluster.resume(machines[2]);
    }
  });
  return times;
}

longTest('a node that dozes notices a failure as soon as one that does not', async () => {
  const [dozing, awake] = [await timesToSuspect(withMetronome), await timesToSuspect()];
  assert.ok(Math.max(...dozing) <= Math.max(...awake), `${dozing} against ${awake}`);
});

longTest('a node that is blocked while it dozes is not suspected', () => {
  const cluster = idleCluster(withMetronome);
  return cluster.play(async () => {
    const { time, machines } = cluster;
    for (let i = 0; i < 6; i++) {
      await time.sleep(5000 + 17 * i);
      cluster.block(machines[2]);
      for (let ms = 0; ms < 1500; ms += 5, await time.sleep(5))
        assert.ok(peersOf(cluster, 0).every((peer) => peer.isHealthy));
      cluster.resume(machines[2]);
    }
  });
});

for (const seed of seeds(0, 4, 40))
  longTest(`random faults lose nothing while nodes doze between rare commands (seed ${seed})`, async () => {
    const result = await runSeed({
      seed,
      nodes: seed % 2 === 1 ? 3 : 5,
      seconds: 20,
      faults: ['busy', 'pause', 'kill', 'cut'],
      linearizable: seed % 4 === 3,
      workload: { thinkMs: 3000 },
      cluster: { tamper: withMetronome },
    });
    assert.deepEqual(problemsOf(result.verdicts), []);
  });
