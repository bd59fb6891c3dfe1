// @isolation simulated
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../sim/cluster.ts';
import { longTest, test } from '../sim/effort.ts';
import { VirtualTime } from '../sim/world/time.ts';
import { LOOK_MS, MAX_SHARE, MIN_SHARE, PERIOD_LOOKS, Scheduler } from './scheduler.ts';
import { LONG_SLICE_MS, MAX_REST_MS, PIECE_KEYS, SLICE_MS, type Task } from './task.ts';

const STEP_MS = 0.25;

/** A scheduler on a clock that also advances with each step of work. */
async function make(changes = {}) {
  const time = new VirtualTime();
  const clients = { perMs: 1, latencyMs: 2, ceilingMs: 50, idleShare: 1, ...changes };
  let busyUntil = 0;
  const monotonic = () => Math.max(time.monotonic(), busyUntil);
  const after = (ms: number, run: () => void) => time.after(monotonic() - time.monotonic() + ms, run);
  const timers = { after, every: time.every.bind(time), endOfTick: (run: () => void) => void after(0, run) };
  const scheduler = new Scheduler({ now: monotonic, monotonic }, timers);
  let operations = 0;
  scheduler.foreground = {
    operations: () => (operations += clients.perMs * LOOK_MS),
    latencyMs: () => clients.latencyMs,
    ceilingMs: () => clients.ceilingMs,
    idleShare: () => clients.idleShare,
  };
  scheduler.start();
  const periods = (n: number) => time.advance(n * PERIOD_LOOKS * LOOK_MS);
  /** Works without end. */
  const employ = (task: Task) => {
    const done = { ms: 0, longestMs: 0 };
    void (async () => {
      for (let stretch = 0; ;) {
        if (task.mustYield()) {
          await task.turn();
          stretch = 0;
        }
        busyUntil = monotonic() + STEP_MS;
        stretch += STEP_MS;
        done.ms += STEP_MS;
        done.longestMs = Math.max(done.longestMs, stretch);
      }
    })();
    return done;
  };
  await periods(1);
  const compute = (ms: number) => void (busyUntil = monotonic() + ms);
  return { time, clients, scheduler, periods, employ, compute, ...scheduler.tasks };
}

function assertNear(found: number, expected: number): void {
  assert.ok(Math.abs(found - expected) <= expected * 0.15, `${found} for ${expected}`);
}

test('without clients, and with a ceiling of 0, nothing rests', async () => {
  for (const [changes, sliceMs] of [
    [{ perMs: 0 }, LONG_SLICE_MS],
    [{ ceilingMs: 0 }, SLICE_MS],
  ] as const) {
    const { scheduler, periods, employ, disk } = await make(changes);
    const done = employ(disk);
    await periods(2);
    assertNear(done.ms, 2000);
    assert.deepEqual([done.longestMs, scheduler.restedMs, disk.pieceOf(2048)], [sliceMs, 0, 2048]);
  }
});

test('without clients, pieces that wait for nothing let the event loop turn after each slice', async () => {
  const { time, periods, compute, handoff } = await make({ perMs: 0 });
  const piecesAt = new Map<number, number>();
  const piece = async () => {
    compute(1);
    piecesAt.set(time.monotonic(), (piecesAt.get(time.monotonic()) ?? 0) + 1);
  };
  void (async () => {
    for (let i = 0; i < 10 * LONG_SLICE_MS; i++) await handoff.runPiece(piece);
  })();
  await periods(1);
  assert.deepEqual([...piecesAt.values()], new Array(10).fill(LONG_SLICE_MS));
});

test('with clients a slice is a millisecond, and the tasks divide the share', async () => {
  const { periods, employ, disk, scrub } = await make({ perMs: 10 });
  const both = [employ(disk), employ(scrub)];
  await periods(10);
  for (const { ms, longestMs } of both) {
    assertNear(ms, (10_000 * MIN_SHARE) / 2);
    assert.equal(longestMs, SLICE_MS);
  }
  assertNear(disk.workedMs, both[0].ms);
  assert.deepEqual([disk.pieceOf(2048), disk.pieceOf(10)], [PIECE_KEYS, 10]);
});

test('the share grows while it is used and not felt', async () => {
  const { clients, scheduler, periods, employ, disk } = await make();
  await periods(10);
  assert.equal(scheduler.share, MIN_SHARE, 'new work begins slowly');
  employ(disk);
  for (const felt of [{ latencyMs: 4 }, { ceilingMs: 1 }, { idleShare: 0.1 }, { perMs: 5 }]) {
    Object.assign(clients, { perMs: 1, latencyMs: 2, ceilingMs: 50, idleShare: 1 });
    await periods(11);
    assert.equal(scheduler.share, MAX_SHARE);
    Object.assign(clients, felt);
    await periods(1);
    assert.equal(scheduler.share, MAX_SHARE / 2, JSON.stringify(felt));
    await periods(3);
    assert.equal(scheduler.share, MIN_SHARE);
  }
  clients.perMs = 0;
  await periods(1);
  assert.equal(scheduler.share, 1);
});

test('a backlog takes more, however slow clients are', async () => {
  for (const backlog of [0.25, 0.5, 1]) {
    const { periods, employ, disk } = await make({ latencyMs: 500 });
    disk.backlog = () => backlog;
    const done = employ(disk);
    await periods(2);
    assertNear(done.ms / 2000, MIN_SHARE + (1 - MIN_SHARE) * backlog);
  }
});

test('a piece counts also if it fails; its rest is bounded, and holds up no other task', async () => {
  const { time, scheduler, repair, hints } = await make({ perMs: 10 });
  const waitOf = async (task: Task) => {
    const began = time.monotonic();
    return Math.round(
      await time.until(
        task.runPiece(async () => time.monotonic() - began),
        1000,
      ),
    );
  };
  const fail = (ms: number) => {
    const piece = repair.runPiece(() => time.sleep(ms).then(() => Promise.reject(new Error('the link broke'))));
    return assert.rejects(time.until(piece, 2 * ms), /the link broke/);
  };
  await fail(10);
  assert.deepEqual([await waitOf(hints), await waitOf(repair)], [0, 90]);
  await fail(60_000);
  assert.equal(await waitOf(repair), MAX_REST_MS);
  await fail(60_000);
  time.after(5, () => scheduler.stop());
  assert.equal(await waitOf(repair), 5);
});

/**
 * One of three nodes misses 5000 keys and comes back, with or without clients that are answered more slowly than the
 * threshold. How long until it knows that it has missed nothing (tenure), and until all hints have been delivered?
 */
async function comeback(thresholdMs: number, busy: boolean) {
  const cluster = new SimCluster({ seed: 7, nodes: 3, settings: [['background-latency-ms', String(thresholdMs)]] });
  const { time } = cluster;
  const parts = (m: Machine) => m.server!.routing!.cluster;
  const found = { share: 0, inSyncMs: 0, hintsMs: 0 };
  await cluster.play(async () => {
    const [a, b, c] = cluster.machines;
    cluster.kill(c);
    await time.sleep(3000);
    const client = cluster.client();
    for (let i = 0; i < 10; i++) {
      const sets = Array.from({ length: 500 }, (_, k) => ['SET', `k${i * 500 + k}`, 'v']);
      await client.pipeline(a.address, sets, 8000);
    }
    const held = () => parts(a).hints.count + parts(b).hints.count;
    assert.equal(held(), 5000);
    let stopped = !busy;
    const clients = [a, b].map(async (m) => {
      const one = cluster.client();
      while (!stopped) {
        await one.call(m.address, ['SET', `x${m.index}`, 'v'], 8000);
        await time.sleep(10);
      }
    });
    await time.sleep(3000);
    // simulated work takes no time, so the clock of this task runs ahead for each key that is sent
    for (const m of [a, b]) {
      const monotonic = () => time.monotonic() + STEP_MS * parts(m).stateTransfer.stats.sent;
      Object.assign(m.server!.store.scheduler.tasks.hints, { clock: { monotonic } });
    }
    found.share = a.server!.store.scheduler.share;
    const began = time.monotonic();
    // while it has missed much it coordinates nothing (`behind`)
    let coordinatesAt = 0;
    await cluster.start(c);
    while (found.hintsMs === 0 || found.inSyncMs === 0) {
      await time.sleep(20);
      const ms = time.monotonic() - began;
      assert.ok(ms < 60_000, `${held()} hints are left`);
      if (found.hintsMs === 0 && held() === 0) found.hintsMs = ms;
      const own = Array.from({ length: parts(c).ring.partitions }, (_, p) => p).filter((p) =>
        parts(c).routes.coordinates(p),
      );
      if (coordinatesAt === 0 && own.length > 0) coordinatesAt = ms;
      const partitionsInSync = own.length > 0 && own.every((p) => parts(c).readiness.isInSync(p));
      if (found.inSyncMs === 0 && partitionsInSync) found.inSyncMs = Math.max(1, ms - coordinatesAt);
    }
    stopped = true;
    await Promise.all(clients);
  });
  return found;
}

longTest('hints wait for slow clients and for nobody else; tenure waits for nobody', async () => {
  const free = await comeback(0, true);
  const held = await comeback(1, true);
  const calm = await comeback(1, false);
  assert.deepEqual([free.share, held.share, calm.share], [1, MIN_SHARE, 1]);
  assert.ok(held.hintsMs > 2 * free.hintsMs, `${held.hintsMs} ms with slow clients, ${free.hintsMs} without rests`);
  // it is looked at each 20 ms
  assert.ok(calm.hintsMs <= free.hintsMs + 20, `${calm.hintsMs} ms without clients, ${free.hintsMs} without rests`);
  for (const { inSyncMs } of [held, calm]) assert.ok(inSyncMs <= free.inSyncMs + 50, `${inSyncMs}, ${free.inSyncMs}`);
});
