// @isolation simulated
/** Loaded scripts outlive restarts and changes of members, and a flush removes exactly the loads before it. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { CALM } from '../../world/network.ts';

const LIMIT_MS = 60_000;
const sourceOf = (name: string) => `return '${name}'`;
const shaOf = (name: string) => hash('sha1', sourceOf(name));
const load = (name: string) => ['SCRIPT', 'LOAD', sourceOf(name)];
const exists = (name: string) => ['SCRIPT', 'EXISTS', shaOf(name)];
const FLUSH = ['SCRIPT', 'FLUSH'];

class Scene extends SimCluster {
  /** Sends a pipeline, and returns its last reply. */
  async send({ address }: Machine, ...commands: string[][]) {
    const outcome = (await this.client().pipeline(address, commands, LIMIT_MS)).at(-1)!;
    assert.ok(outcome.kind === 'ok', JSON.stringify(outcome));
    return outcome.reply;
  }

  async startUntilReady(machine: Machine) {
    await this.start(machine);
    const { status } = machine.server!.routing!.cluster;
    await this.time.waitFor('it is ready', () => status.whyNotReady() === null, LIMIT_MS, 1);
  }

  async cutOff(machine: Machine, others = this.machines.filter((m) => m !== machine)) {
    for (const { host } of others) {
      this.network.partition([machine.host], [host]);
      this.network.reset(machine.host, host);
    }
    await this.time.sleep(2000);
  }

  async heal() {
    this.network.healAll();
    assert.ok(await this.ready(LIMIT_MS));
    await this.time.sleep(2000);
  }

  /** Looks into the caches, because a command would fetch what is missing. */
  expectCached(names: string[], machines = this.members) {
    for (const { server, name } of machines) {
      const { cache } = server!.scripts;
      assert.deepEqual([...cache.loadedShas()].sort(), names.map(shaOf).sort(), name);
      assert.equal(cache.size, names.length, name);
    }
  }
}

function play(nodes: number, story: (s: Scene, machines: Machine[]) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: nodes, nodes });
  return s.play(() => s.time.sleep(500).then(() => story(s, [...s.machines])));
}

scaledTest('a restarted node has all loaded scripts when it is ready, even over slow links that break', async () => {
  for (const [nodes, how] of cases<[number, 'kill' | 'stop']>(
    [[3, 'kill']],
    [
      [5, 'stop'],
      [2, 'kill'],
    ],
  ))
    await play(nodes, async (s, machines) => {
      const names = Array.from({ length: 40 }, (_, i) => String(i).padEnd(i % 4 === 0 ? 140_000 : 1));
      for (const name of names) await s.send(machines[0], load(name));
      await s.time.sleep(500);
      for (const a of machines)
        for (const b of machines)
          s.network.setFaults(a.host, b.host, { ...CALM, delay: { kind: 'uniform', min: 15, max: 20 } });
      for (const machine of machines) {
        await s[how](machine);
        const started = s.startUntilReady(machine);
        await s.time.waitFor('it fetches', () => !!machine.server?.scripts.cache.size, LIMIT_MS, 1);
        if (nodes > 2) s.network.reset(machine.host, machines[(machine.index + 1) % nodes].host);
        await started;
        s.expectCached(names);
      }
    });
});

test('a node that has no links yet finds and flushes the scripts of its peers', () =>
  play(3, async (s, [a, b]) => {
    await s.send(a, load('x'));
    const call = ['EVALSHA', shaOf('x'), '0'];
    const keyed = ['a', 'b', 'c', 'd'].map((key) => ['EVALSHA', shaOf('x'), '1', key]);
    s.kill(b);
    for (const { host } of s.machines)
      s.network.setFaults(host, b.host, { ...CALM, delay: { kind: 'uniform', min: 15, max: 20 } });
    await s.start(b);
    const replies = await Promise.all([
      s.send(b, exists('x')),
      s.send(b, exists('y')),
      s.send(b, ['SCRIPT', 'SHOW', shaOf('x')]),
      s.send(b, ['MULTI'], call, keyed[0], ['EXEC']),
      ...[call, ...keyed].map((command) => s.send(b, command)),
    ]);
    assert.deepEqual(replies, [[1], [0], sourceOf('x'), ['x', 'x'], ...'xxxxx']);
    s.kill(b);
    await s.start(b);
    await s.send(b, FLUSH);
    s.expectCached([]);
  }));

longTest('scripts survive the replacement of all nodes', () =>
  play(3, async (s, machines) => {
    await s.send(machines[0], load('x'));
    for (const old of machines) {
      await s.startUntilReady(s.addMachine());
      s.expectCached(['x']);
      assert.ok(await s.ready(LIMIT_MS));
      assert.ok(await s.leave(old, LIMIT_MS));
    }
    s.expectCached(['x']);
  }),
);

scaledTest('a node that has missed a flush keeps only what was loaded again, whatever its clock shows', async () => {
  for (const skewMs of cases([-3_600_000], [0, 3_600_000]))
    await play(3, async (s, [a, b, c]) => {
      s.skew(c, skewMs);
      await s.send(c, load('gone'), load('again here'), ['EVAL', sourceOf('evaluated'), '0']);
      await s.send(a, load('gone too'), load('again there'));
      await s.time.sleep(100);
      await s.cutOff(c);
      await s.send(c, load('unseen'));
      await s.send(a, FLUSH);
      await s.send(c, load('again there'));
      for (const machine of [a, b]) await s.stop(machine);
      for (const machine of [a, b]) await s.start(machine);
      await s.send(b, load('again here'));
      await s.heal();
      s.expectCached(['again here', 'again there', 'unseen']);
    });
});

test('a flush that arrives late does not remove a later load', () =>
  play(3, async (s, [a, b, c]) => {
    await s.send(a, load('x'), load('y'), load('gone'));
    await s.time.sleep(100);
    s.network.clog(a.host, c.host);
    await s.send(a, FLUSH);
    await s.send(b, load('x'));
    await s.send(c, load('y'));
    s.network.unclog(a.host, c.host);
    await s.heal();
    s.expectCached(['x', 'y']);
  }));

longTest('a load directly behind a flush stays, in a pipeline and in a transaction', () =>
  play(3, async (s, machines) => {
    const steps = [FLUSH, load('x')];
    for (const machine of machines)
      for (const commands of [steps, [['MULTI'], ...steps, ['INCR', 'k'], ['EXEC']]]) {
        await s.send(machines[0], load('x'), load('gone'));
        await s.send(machine, ...commands);
        await s.time.sleep(200);
        s.expectCached(['x']);
      }
  }),
);

longTest('loads and flushes go around a dead link', () =>
  play(3, async (s, [a, , c]) => {
    await s.cutOff(a, [c]);
    await s.send(c, load('x'));
    await s.time.sleep(200);
    s.expectCached(['x']);
    await s.send(a, FLUSH);
    await s.time.sleep(200);
    s.expectCached([]);
  }),
);
