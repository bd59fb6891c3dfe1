// @isolation simulated @quick
/** Tests when the reclaimer starts a garbage collection, and that it starts none without a reason. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VirtualTime } from '../sim/world/time.ts';
import { BEAT_MS, Metronome } from './metronome.ts';
import { CALM_MS, Reclaimer } from './reclaimer.ts';

const MB = 1024 * 1024;

/** A process with 512 MB. Its sizes are in MB, and a collection frees all of its garbage. */
class Process {
  keys = 100;
  garbage = 0;
  objects = 20;
  young = 0;
  pauses = 0;
  private readonly collectedAt = new Set<number>();
  private workedMs = 0;
  private readonly time = new VirtualTime();
  private readonly timers = new Metronome(this.time, this.time, { setDozing() {} });

  constructor() {
    const heldBytes = () => (this.keys + this.garbage + this.objects + this.young) * MB;
    const heap = {
      sizes: () => ({ heldBytes: heldBytes(), objectBytes: this.objects * MB }),
      youngBytes: () => this.young * MB,
      workedMs: () => this.workedMs,
      startShrinking: () => {
        this.collectedAt.add(this.time.monotonic());
        this.garbage = this.young = 0;
      },
      collectNow: () => {
        this.pauses++;
        this.collectedAt.add(this.time.monotonic());
        this.garbage = 0;
      },
    };
    const host = { residentBytes: heldBytes, totalMemoryBytes: () => 512 * MB };
    new Reclaimer({ heap, host, clock: this.time, timers: this.timers, keyBytes: () => this.keys * MB }).start();
  }

  /** The number of collections. A pause that completes a shrinking counts as one with it. */
  get collections(): number {
    return this.collectedAt.size;
  }

  /** Returns the number of collections in the next `ms`, during which the main thread works for `share` of the time. */
  async run(ms: number, share: number): Promise<number> {
    const before = this.collections;
    for (let left = ms; left > 0; left -= BEAT_MS) {
      if (share > 0) this.timers.stir();
      this.workedMs += share * BEAT_MS;
      await this.time.advance(BEAT_MS);
    }
    return this.collections - before;
  }

  deleteKeys(mb: number): void {
    this.keys -= mb;
    this.garbage += mb;
  }
}

test('an idle node collects deleted keys, compacts once more, and then rests', async () => {
  const p = new Process();
  p.deleteKeys(90);
  assert.equal(await p.run(3 * CALM_MS, 0), 2);
  assert.equal(await p.run(10 * CALM_MS, 0), 0);
});

test('a collection that has shrunk only the young generation is not repeated', async () => {
  const p = new Process();
  p.young = 64;
  assert.equal(await p.run(10 * CALM_MS, 0), 1);
});

test('keys that are deleted right after a collection are collected too', async () => {
  const p = new Process();
  p.deleteKeys(40);
  while (p.collections === 0) await p.run(BEAT_MS, 0);
  p.deleteKeys(40);
  await p.run(2 * CALM_MS, 0);
  assert.equal(p.garbage, 0);
});

test('neither new keys nor garbage that is small beside the heap cause a collection', async () => {
  const p = new Process();
  p.keys += 300;
  p.garbage = 10;
  assert.equal(await p.run(2 * CALM_MS, 0.05), 0);
  p.objects += 200;
  await p.run(3 * CALM_MS, 0);
  p.garbage = 40;
  assert.equal(await p.run(2 * CALM_MS, 0), 0);
});

test('under full load, garbage waits until the process nears its limit or the load ends', async () => {
  const p = new Process();
  p.garbage = 150;
  assert.equal(await p.run(2 * CALM_MS, 0.9), 0);
  p.keys += 100;
  assert.equal(await p.run(2 * BEAT_MS, 0.9), 1);
  p.garbage = 50;
  assert.equal(await p.run(2 * CALM_MS, 0.9), 0);
  await p.run(2 * CALM_MS, 0);
  assert.equal(p.garbage, 0);
});

test('a crowded process blocks for a collection only while it has few objects', async () => {
  for (const [objects, pauses] of [
    [20, 1],
    [150, 0],
  ]) {
    const p = new Process();
    Object.assign(p, { objects, garbage: 250 });
    assert.equal(await p.run(2 * BEAT_MS, 0.9), 1);
    assert.equal(p.pauses, pauses);
  }
});

test('a huge buffer shrinks the young generation of a crowded process, and gradual garbage does not', async () => {
  for (const [mbPerBeat, youngAfter] of [
    [40, 0],
    [2, 64],
  ]) {
    const p = new Process();
    Object.assign(p, { keys: 240, young: 64 });
    await p.run(2 * BEAT_MS, 0.9);
    while (p.pauses === 0) {
      p.garbage += mbPerBeat;
      await p.run(BEAT_MS, 0.9);
    }
    assert.equal(p.young, youngAfter);
  }
});

test('under moderate load, only a large surplus is collected', async () => {
  const p = new Process();
  p.garbage = 70;
  assert.equal(await p.run(2 * CALM_MS, 0.5), 0);
  p.garbage = 100;
  assert.equal(await p.run(4 * CALM_MS, 0.5), 1);
});
