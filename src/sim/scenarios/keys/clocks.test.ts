// @isolation simulated
/** One wrong clock destroys nothing, and is named. */
import assert from 'node:assert/strict';
import { CLOCK_LEASE_MS } from '../../../base/limits.ts';
import { msOfHlc } from '../../../causality/clock.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';
import { planted } from '../../world/planted.ts';

const DAY_MS = 86_400_000;
const YEAR_MS = 365 * DAY_MS;
const SESSIONS = Array.from({ length: 12 }, (_, i) => `session:${i}`);
/** Longer than `expire-settle`, and than the time between two votes. */
const LONG_MS = 7000;

type Ask = (at: Machine, ...words: (string | number)[]) => Promise<unknown>;

function askIn(cluster: SimCluster): Ask {
  return async (at, ...words) => {
    const outcome = await cluster.client().call(at.address, words.map(String), 8000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  };
}

/** Plays on a cluster in which each session has an hour to live. */
function withSessions(nodes: number, story: (cluster: SimCluster, ask: Ask) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes, appendfsync: 'always' });
  const ask = askIn(cluster);
  return cluster.play(async () => {
    for (const key of SESSIONS) assert.equal(await ask(cluster.machines[0], 'SET', key, 1, 'EX', 3600), 'OK');
    await story(cluster, ask);
  });
}

/** Uses each session through a node, and checks that it is as it was made. */
async function expectSessions(ask: Ask, at: Machine): Promise<void> {
  for (const key of SESSIONS) {
    assert.equal(await ask(at, 'INCRBY', key, 0), 1, `${key} at ${at.name}`);
    const ttl = Number(await ask(at, 'TTL', key));
    assert.ok(ttl > 2800 && ttl <= 3601, `${key} at ${at.name} has ${ttl} s`);
  }
}

const timeErrorOf = ({ time }: SimCluster, { server }: Machine) => Math.abs(server!.clock.now() - time.now());
const timestampErrorOf = ({ time }: SimCluster, { server }: Machine) => msOfHlc(server!.store.hlc.next()) - time.now();

const oneClockJumps = (nodes: number, ms: number) =>
  withSessions(nodes, async (cluster, ask) => {
    const [wrong, other] = cluster.machines;
    cluster.skew(wrong, ms);
    await cluster.time.sleep(LONG_MS);
    for (const at of [other, wrong]) await expectSessions(ask, at);
    assert.ok(timeErrorOf(cluster, wrong) < 5 && Math.abs(timestampErrorOf(cluster, wrong)) < 5);
    const said = `its clock is ${Math.abs(ms) / 1000} s ${ms > 0 ? 'ahead' : 'behind'}, and is ignored`;
    assert.ok(String(await ask(wrong, 'INFO', 'persistence')).includes(`clock_trouble:${said}`));
    assert.equal(wrong.log!.last.filter((line) => line.includes(said)).length, 1);
    assert.equal(other.server!.clockTrouble, null);
    cluster.skew(wrong, 0);
    assert.equal(wrong.server!.clockTrouble, null);
  });

for (const [nodes, ms] of cases(
  [[3, DAY_MS]],
  [
    [2, -DAY_MS],
    [2, DAY_MS],
    [3, -DAY_MS],
    [7, YEAR_MS],
  ],
))
  scaledTest(`one clock of ${nodes} jumps by ${ms / DAY_MS} days, and is ignored`, () => oneClockJumps(nodes, ms));

test('without the vote that deletes sessions', () =>
  assert.rejects(
    planted('trustsOwnClock', () => oneClockJumps(3, DAY_MS)),
    /session:\d+ at n1/,
  ));

longTest('an isolated node keeps its time', () =>
  withSessions(3, async (cluster, ask) => {
    const [alone, ...others] = cluster.machines;
    cluster.network.partition(
      [alone.host],
      others.map((m) => m.host),
    );
    await cluster.time.sleep(2000);
    cluster.skew(alone, DAY_MS);
    await cluster.time.sleep(LONG_MS);
    await expectSessions(ask, alone);
  }),
);

for (const isOneDown of [false, true])
  longTest(`a node that starts with a wrong clock asks ${isOneDown ? 'the one that is up' : 'the others'} first`, () =>
    withSessions(3, async (cluster, ask) => {
      const [wrong, other, third] = cluster.machines;
      if (isOneDown) cluster.kill(third);
      const { actorHex } = wrong.server!.store;
      // the second start would find what the first has reserved
      for (let starts = 0; starts < 2; starts++) {
        await cluster.stop(wrong);
        cluster.skew(wrong, YEAR_MS);
        await cluster.start(wrong);
        await expectSessions(ask, wrong);
      }
      await cluster.time.sleep(LONG_MS);
      await expectSessions(ask, other);
      assert.ok(timeErrorOf(cluster, wrong) < 50 && timestampErrorOf(cluster, wrong) < 50);
      assert.equal(wrong.server!.store.actorHex, actorHex);
    }),
  );

longTest('a node that starts with a wrong clock and hears nobody removes nothing', () =>
  withSessions(3, async (cluster, ask) => {
    const [wrong, ...others] = cluster.machines;
    for (const m of cluster.machines) await cluster.stop(m);
    cluster.skew(wrong, DAY_MS);
    await cluster.start(wrong);
    // two voters that disagree decide nothing either
    await cluster.start(others[0]);
    await cluster.time.sleep(LONG_MS);
    assert.match(others[0].server!.clockTrouble ?? '', /goes by a time that is 86400 s ahead/);
    await cluster.start(others[1]);
    await cluster.time.sleep(LONG_MS);
    for (const at of cluster.machines) await expectSessions(ask, at);
  }),
);

longTest('all clocks are wrong for a while: no write is lost to a flush, and a restart ends what is left of it', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, settings: [['databases', '2']] });
  const ask = askIn(cluster);
  const library = (n: number) => `#!lua name=l\nredis.register_function('f', function() return ${n} end)`;
  return cluster.play(async () => {
    const { machines, time } = cluster;
    const [first, second] = machines;
    for (const m of machines) cluster.skew(m, YEAR_MS);
    await time.sleep(1000);
    for (const m of machines) assert.ok(Math.abs(timeErrorOf(cluster, m) - YEAR_MS) < 5);
    for (const key of SESSIONS) await ask(first, 'SET', key, 'ahead');
    await ask(first, 'FUNCTION', 'LOAD', library(1));
    for (const m of machines) cluster.skew(m, 0);
    await time.sleep(1000);
    for (const m of machines) assert.ok(timeErrorOf(cluster, m) < 5);
    const isTold = () => /its timestamps are 315\d+ s ahead.*restart it/.test(second.server!.clockTrouble ?? '');
    await time.waitFor('it says that its timestamps are ahead', isTold, LONG_MS, 100);

    const { actorHex } = second.server!.store;
    await cluster.stop(second);
    await cluster.start(second);
    assert.ok(await cluster.ready(10_000));
    for (const key of SESSIONS) assert.equal(await ask(second, 'GETSET', key, 'right'), 'ahead');
    assert.ok(timestampErrorOf(cluster, second) < 50 && second.server!.clockTrouble === null);
    assert.notEqual(second.server!.store.actorHex, actorHex);
    await ask(second, 'FUNCTION', 'LOAD', 'REPLACE', library(2));
    await time.sleep(1000);
    assert.equal(await ask(first, 'FCALL', 'f', 0), 2);

    // this floor is a year ahead
    assert.equal(await ask(first, 'FLUSHALL'), 'OK');
    for (const round of ['soon', 'after a restart']) {
      for (const key of SESSIONS) assert.equal(await ask(second, 'SET', key, round), 'OK');
      for (const at of machines)
        assert.deepEqual(
          await ask(at, 'MGET', ...SESSIONS),
          SESSIONS.map(() => round),
        );
      await cluster.stopAll();
      assert.ok(await cluster.startAll());
    }
  });
});

test('a single node hides keys when its clock jumps ahead, and has them again when it is back', () =>
  withSessions(1, async (cluster, ask) => {
    const [node] = cluster.machines;
    await ask(node, 'HSET', 'hash', 'f', 'v');
    await ask(node, 'EXPIRE', 'hash', 3600);
    await ask(node, 'SET', 'brief', 1, 'PX', 500);
    cluster.skew(node, DAY_MS);
    await cluster.time.sleep(LONG_MS);
    assert.equal(await ask(node, 'EXISTS', 'hash', ...SESSIONS), 0);
    assert.equal(node.server!.keys.stats.expired, 1);
    assert.match(node.server!.clockTrouble ?? '', /has jumped 86400 s ahead/);
    cluster.skew(node, 0);
    await expectSessions(ask, node);
    assert.equal(await ask(node, 'HGET', 'hash', 'f'), 'v');
  }));

for (const sizes of cases(
  [[1, 1]],
  [
    [1, 3],
    [2, 1],
  ],
))
  scaledTest(`sites of ${sizes.join(' and ')} nodes vote together`, () => {
    const s = new SiteScene({ seed: 1, sizes });
    const ask: Ask = (at, ...words) => s.call(at, ...words);
    return s.play(async () => {
      await s.startAll();
      const [a, b] = s.sites;
      const [wrong, other] = [a.machines[0], b.machines[0]];
      for (const key of SESSIONS) await ask(other, 'SET', key, 1, 'EX', 3600);
      await s.ready();
      a.skew(wrong, DAY_MS);
      await s.time.sleep(LONG_MS);
      await expectSessions(ask, wrong);
      await a.stop(wrong);
      await a.start(wrong);
      await s.ready();
      await s.time.sleep(LONG_MS);
      for (const at of [wrong, other]) await expectSessions(ask, at);
      assert.match(wrong.server!.clockTrouble ?? '', /its clock is 86400 s ahead, and is ignored/);
    });
  });

for (const crashes of [1, 4])
  (crashes === 1 ? test : longTest)(
    `a write after ${crashes} crashes yields to a later write, and to a later flush`,
    () =>
      withSessions(3, async (cluster, ask) => {
        const [crashed, ...others] = cluster.machines;
        const hosts = others.map(({ host }) => host);
        cluster.network.partition([crashed.host], hosts);
        const crashAndWrite = async (key: string) => {
          for (let i = 0; i < crashes; i++) {
            cluster.kill(crashed);
            await cluster.start(crashed);
            const began = cluster.time.monotonic();
            assert.equal(await ask(crashed, 'SET', key, 'earlier'), 'OK');
            assert.ok(cluster.time.monotonic() - began < CLOCK_LEASE_MS + 100);
          }
          await cluster.time.sleep(5);
        };
        await crashAndWrite('flushed');
        await ask(others[0], 'FLUSHDB');
        await crashAndWrite('k');
        assert.equal(await ask(others[0], 'SET', 'k', 'later'), 'OK');
        cluster.network.healAll();
        assert.ok(await cluster.ready(60_000));
        await cluster.time.sleep(LONG_MS);
        for (const at of cluster.machines) assert.deepEqual(await ask(at, 'MGET', 'k', 'flushed'), ['later', null]);
      }),
  );

longTest('a member whose peers are down waits out its lease too, and a single server does not', async () => {
  for (const nodes of [1, 3])
    await withSessions(nodes, async (cluster, ask) => {
      const [crashed] = cluster.machines;
      for (const machine of cluster.machines) cluster.kill(machine);
      const began = cluster.time.monotonic();
      await cluster.start(crashed);
      assert.equal(await ask(crashed, 'SET', 'k', 'v'), 'OK');
      if (nodes === 1) assert.ok(cluster.time.monotonic() - began < CLOCK_LEASE_MS / 4);
      else assert.ok(timestampErrorOf(cluster, crashed) <= 1);
    });
});
