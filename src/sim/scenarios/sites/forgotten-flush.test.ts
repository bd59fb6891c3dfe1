// @isolation simulated
/** A flush that a site makes after it was forgotten does not reach the nodes that know, and all other flushes do. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

/** The site `a` forgets the site `b`, which keeps running. */
class Forgetting extends SiteScene {
  constructor(sizes: number[]) {
    super({ seed: 1, sizes });
  }

  async begin(): Promise<void> {
    await this.startAll();
    await this.call(this.sites[0], 'SET', 'k', 'v');
    await this.ready();
  }

  /** Cuts these machines and the site `b` off from all other machines. */
  async leaveWithB(...machines: Machine[]): Promise<void> {
    const side = [...machines, ...this.sites[1].machines];
    const rest = this.machines.filter((m) => !side.includes(m));
    this.network.partition(
      side.map((m) => m.host),
      rest.map((m) => m.host),
    );
    await this.time.sleep(3000);
  }

  async forget(): Promise<void> {
    assert.equal(await this.call(this.sites[0], 'DYNAMO', 'SITES', 'FORGET', 'b'), 'OK');
    await this.time.sleep(1000);
  }

  async flushAt(at: Machine, reaches: Machine, command = 'FLUSHALL'): Promise<void> {
    assert.equal(await this.call(at, command), 'OK');
    await this.until('the flush has arrived', () => reaches.server!.keys.databases[0].keys === 0);
    await this.time.sleep(1000);
  }

  async reconnect(): Promise<void> {
    this.network.healAll();
    await this.time.sleep(20_000);
  }
}

for (const [sizes, wasDown, command] of [
  [[1, 1, 1], false, 'FLUSHALL'],
  [[1, 1, 1], true, 'FLUSHDB'],
  [[2, 3, 2], false, 'FLUSHALL'],
] as const)
  (sizes[0] === 1 && !wasDown ? test : longTest)(
    `among sites of ${sizes}, one that was ${wasDown ? 'down' : 'cut off'} passes on no ${command} of a forgotten site`,
    () => {
      const s = new Forgetting([...sizes]);
      const [a, b, c] = s.sites;
      return s.play(async () => {
        await s.begin();
        if (wasDown) await c.stopAll();
        await s.leaveWithB(...c.machines);
        await s.forget();
        if (wasDown) await c.startAll();
        await s.flushAt(b.machines[0], c.machines[0], command);
        await s.reconnect();
        for (const m of a.machines) assert.equal(await s.call(m, 'GET', 'k'), 'v');
        assert.match(String(await s.call(a, 'DYNAMO', 'SITES')), /refused.*has taken a flush .* forgotten/);
        await s.call(a, 'FLUSHALL');
        await s.ready(30_000, [a, c]);
      });
    },
  );

for (const wasDown of [false, true])
  longTest(`a member that was ${wasDown ? 'down' : 'cut off'} stays out with the flush of a forgotten site`, () => {
    const s = new Forgetting([3, 1]);
    const [a, b] = s.sites;
    const absent = a.machines[2];
    return s.play(async () => {
      await s.begin();
      if (wasDown) await a.stop(absent);
      await s.leaveWithB(absent);
      await s.forget();
      if (wasDown) await a.start(absent);
      await s.flushAt(b.machines[0], absent);
      for (let starts = 0; starts < 2; starts++) {
        await s.reconnect();
        for (const m of a.machines.slice(0, 2)) assert.equal(await s.call(m, 'GET', 'k'), 'v');
        assert.match(String(await s.call(absent, 'GET', 'k')), /^-CLUSTERDOWN/);
        await a.stop(absent);
        await a.start(absent);
      }
      a.wipe(absent);
      await a.start(absent);
      await s.time.sleep(20_000);
      assert.equal(await s.call(absent, 'GET', 'k'), 'v');
    });
  });

longTest('a site that was refused for a flush keeps serving when an empty node joins it', () => {
  const s = new Forgetting([1, 1, 3]);
  const [, b, c] = s.sites;
  return s.play(async () => {
    await s.begin();
    await s.leaveWithB(...c.machines);
    await s.forget();
    await s.flushAt(b.machines[0], c.machines[0]);
    await s.reconnect();
    await c.join();
    assert.ok(await c.ready(30_000));
    for (const m of c.machines) assert.equal(await s.call(m, 'SET', 'later', 'v'), 'OK');
  });
});

longTest('a flush from before a site was forgotten reaches the site that has forgotten it', () => {
  const s = new Forgetting([1, 1, 1]);
  const [a, b, c] = s.sites;
  return s.play(async () => {
    await s.begin();
    await s.leaveWithB(...c.machines);
    await s.flushAt(b.machines[0], c.machines[0]);
    await s.forget();
    await s.reconnect();
    await s.ready(30_000, [a, c]);
    assert.equal(await s.call(a, 'GET', 'k'), null);
  });
});

longTest('a site that has not heard of the removal still passes on its own flush', () => {
  const s = new Forgetting([1, 1, 1]);
  const [a, b, c] = s.sites;
  return s.play(async () => {
    await s.begin();
    await s.leaveWithB(...c.machines);
    await s.forget();
    await s.flushAt(c.machines[0], b.machines[0]);
    await s.reconnect();
    await s.ready(30_000, [a, c]);
    assert.equal(await s.call(a, 'GET', 'k'), null);
  });
});
