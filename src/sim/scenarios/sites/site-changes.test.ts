// @isolation simulated
/**
 * Linked sites while they change: one is forgotten, two clusters of one merge, a cut ends under load, a fault lasts.
 */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, scaledTest, seeds, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

test("sites link fully although their nodes' host names are known only within each", () => {
  const s = new SiteScene({ seed: 1, sizes: [2, 2] });
  for (const [i, machine] of s.machines.entries())
    machine.directives = [...machine.directives, ['cluster-announce-hostname', `gramme-${i % 2}.svc`]];
  return s.play(async () => {
    await s.startAll();
    for (const machine of s.machines) {
      assert.match(String(await s.call(machine, 'DYNAMO', 'SITES')), /linked_nodes,2/);
      assert.deepEqual(await s.call(machine, 'DYNAMO', 'SITES', 'UNREACHED'), []);
    }
  });
});

test('what a forgotten site had sent to one site only is not missing in another that is in step', () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1, 1] });
  const [a, b, c] = s.sites;
  return s.play(async () => {
    await s.startAll();
    s.cut(c, [a]);
    await s.call(c, 'SET', 'k', 'v');
    await s.until('it has arrived', async () => (await s.call(b, 'GET', 'k')) === 'v');
    c.powerCut(c.machines[0]);
    await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'c');
    await s.ready(5000, [a, b]);
    assert.equal(await s.call(a, 'GET', 'k'), 'v');
  });
});

test('a new site does not bring back the data of a forgotten one, whichever it meets first', async () => {
  for (const meetsForgottenFirst of [true, false]) {
    const s = new SiteScene({ seed: 1, sizes: [1, 1] });
    const [a, b] = s.sites;
    await s.play(async () => {
      await s.startAll();
      s.cut(b);
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'b'), 'OK');
      await s.call(b, 'SET', 'k', 'stale');
      const c = s.addSite(1);
      s.setSeeds(c, [a, b]);
      s.cut(c, [meetsForgottenFirst ? a : b]);
      await c.startAll();
      await s.time.sleep(10_000);
      s.network.healAll();
      await s.time.sleep(20_000);
      assert.equal(await s.call(a, 'GET', 'k'), null);
      const expected = meetsForgottenFirst
        ? /linked with site b, which the other has forgotten/
        : /name,c,id,\w+,state,in-step/;
      assert.match(String(await s.call(a, 'DYNAMO', 'SITES')), expected);
    });
  }
});

for (const seed of [1, 2, 3, 4])
  longTest(`keys that a forgotten site has prolonged at a third site do not expire (seed ${seed})`, () => {
    const s = new SiteScene({ seed, sizes: [1, 1, 1] });
    const [a, b, c] = s.sites;
    const keys = Array.from({ length: 200 }, (_, i) => `k${i}`);
    return s.play(async () => {
      await s.startAll();
      // Overdue keys are looked at once a second. With different TTLs, some are looked at right after the removal.
      for (const [i, key] of keys.entries()) await s.call(a, 'SET', key, 'v', 'PX', 8000 + 5 * i);
      await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 2, 0);
      s.cut(a, [b]);
      for (const key of keys) await s.call(a, 'EXPIRE', key, 3600);
      await s.call(b, 'SET', 'brief', 'v', 'EX', 1);
      await s.time.sleep(15_000 + seed * 83);
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 0), 1);
      await s.call(b, 'DYNAMO', 'SITES', 'FORGET', 'a');
      await a.stop(a.machines[0]);
      await s.time.sleep(20_000);
      for (const site of [b, c])
        assert.deepEqual([await s.call(site, 'EXISTS', ...keys), await s.call(site, 'DBSIZE')], [200, 200]);
    });
  });

test('an entry that is merged in late is kept by ACKED, and leaves no lag when it is read', () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1] });
  const [a, b] = s.sites;
  const call = (site: typeof a, line: string) => s.call(site, ...line.split(' '));
  const lagOf = async (key: string) => ((await call(b, `XINFO GROUPS ${key}`)) as unknown[][])[0].at(-1);
  const removals = ['XTRIM K MAXLEN 0 ACKED', 'XDELEX K ACKED IDS 1 1-1', 'XADD K ACKED MAXLEN 1 3-1 f v'];
  const keys = [...removals.keys(), 'both'].map((i) => `s${i}`);
  return s.play(async () => {
    await s.startAll();
    for (const key of keys) await call(a, `XGROUP CREATE ${key} g 0 MKSTREAM`);
    await s.ready();
    s.cut(b);
    for (const key of keys) {
      await call(a, `XADD ${key} 1-1 f late`);
      await call(b, `XADD ${key} 2-1 f v`);
      await call(b, `XREADGROUP GROUP g w NOACK STREAMS ${key} >`);
    }
    await call(a, 'XREADGROUP GROUP g w NOACK STREAMS sboth >');
    await s.heal();
    assert.equal(await lagOf('sboth'), 0);
    for (const [i, removal] of removals.entries()) {
      await call(b, removal.replace(' K ', ` s${i} `));
      assert.match(String(await call(b, `XREADGROUP GROUP g w NOACK STREAMS s${i} >`)), /late/, removal);
      assert.equal(await lagOf(`s${i}`), 0, removal);
      assert.deepEqual(await call(b, `XDELEX s${i} ACKED IDS 1 1-1`), [1], removal);
    }
  });
});

test('a new site that has heard of a forgotten one refuses it after a restart too, and still counts as new', () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1] });
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.startAll();
    s.cut(b);
    await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'b');
    await s.call(a, 'FT.CREATE', 'i', 'SCHEMA', 't', 'TEXT');
    const c = s.addSite(1);
    s.setSeeds(c, [a, b]);
    s.cut(c, [a, b]);
    await c.startAll();
    // This index makes `a` refuse the link, which `c` has already accepted.
    await s.call(c, 'FT.CREATE', 'i', 'SCHEMA', 't', 'TAG');
    await s.call(b, 'SET', 'stale', 'x');
    s.network.healAll();
    s.cut(b);
    await s.time.sleep(10_000);
    await a.stopAll();
    await s.restart(c);
    s.network.healAll();
    await s.time.sleep(10_000);
    assert.equal(await s.call(c, 'GET', 'stale'), null);
    const began = s.time.monotonic();
    assert.equal(await s.call(c, 'DYNAMO', 'SITES', 'SYNC', 1000), 0);
    assert.ok(s.time.monotonic() - began >= 1000);
  });
});

test('a site that knows that it is forgotten does not flush a site that has not heard of it', () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1, 1] });
  const [a, b, c] = s.sites;
  return s.play(async () => {
    await s.startAll();
    await s.call(a, 'SET', 'k', 'v');
    await s.ready();
    await c.stop(c.machines[0]);
    await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'b');
    await s.time.sleep(5000);
    await s.call(b, 'FLUSHALL');
    s.cut(a, [c]);
    await c.startAll();
    await s.time.sleep(10_000);
    s.network.healAll();
    await s.ready(30_000, [a, c]);
    for (const site of [a, c]) assert.equal(await s.call(site, 'GET', 'k'), 'v');
  });
});

for (const write of [
  ['SET', 'k', 'v'.repeat(200_000)],
  ['FLUSHALL'],
  ['FUNCTION', 'LOAD', "#!lua name=l\nredis.register_function('f', function() end)"],
])
  longTest(`SITES WAIT does not confirm a ${write[0]} that the other site can't store`, () => {
    const s = new SiteScene({ seed: 1, sizes: [1, 1] });
    const [a, b] = s.sites;
    return s.play(async () => {
      await s.startAll();
      await s.call(a, 'SET', 'older', 'v');
      await s.ready();
      b.machines[0].disk.failing = 'disk I/O error';
      await s.call(a, ...write);
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 50_000), 0);
      b.machines[0].disk.failing = null;
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 50_000), 1);
    });
  });

test('SITES SYNC counts only the sites that are left, and ends when none is', () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1, 1] });
  const [a, , c] = s.sites;
  return s.play(async () => {
    await s.startAll();
    s.cut(c);
    let reply: unknown;
    const waiting = s.call(a, 'DYNAMO', 'SITES', 'SYNC', 0).then((n) => (reply = n));
    await s.time.sleep(1000);
    await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'b');
    await s.time.sleep(1000);
    assert.equal(reply, undefined);
    await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'c');
    assert.equal(await waiting, 0);
  });
});

longTest('SITES WAIT covers the earlier commands of its pipeline, functions and indexes', () => {
  const s = new SiteScene({ seed: 1, sizes: [3, 1] });
  const [a, b] = s.sites;
  const library = "#!lua name=l\nredis.register_function('f', function() end)";
  const writes = [
    ['MSET', 'k1', '1', 'k2', '2', 'k3', '3', 'k4', '4'],
    ['FUNCTION', 'LOAD', library],
    ['FT.CREATE', 'i', 'SCHEMA', 't', 'TAG'],
  ];
  return s.play(async () => {
    await s.startAll();
    for (const write of writes) {
      s.cut(b);
      const wait = ['DYNAMO', 'SITES', 'WAIT', '1', '300'];
      const outcomes = await a.client().pipeline(a.machines[0].address, [write, wait], 5000);
      assert.deepEqual(outcomes.at(-1), { kind: 'ok', reply: 0 }, write[0]);
      s.network.healAll();
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 30_000), 1);
      await s.ready();
    }
    assert.deepEqual(await s.call(b, 'FT._LIST'), ['i']);
  });
});

for (const seed of seeds(0, 2, 10))
  scaledTest(`clients of hot keys get no error and no wait while a resync brings them (seed ${seed})`, () => {
    const s = new SiteScene({ seed, sizes: [3, 1], appendfsync: seed % 2 === 0 ? 'always' : 'everysec' });
    const [a, b] = s.sites;
    const commands = (i: number) => [
      ['INCR', 'count'],
      ['HINCRBY', 'big', 'n', '1'],
      ['LPUSH', 'list', `x${i}`],
      ['EVAL', "return redis.call('incr', KEYS[1]) + redis.call('incr', KEYS[2])", '2', 'count', 'other'],
      ['HLEN', 'big'],
    ];
    return s.play(async () => {
      await s.startAll();
      s.cut(b);
      await s.time.sleep(8000);
      await s.call(b, 'HSET', 'big', ...Array.from({ length: 6000 }, (_, i) => `item ${i}`));
      for (let i = 0; i < 20; i++) for (const words of commands(i)) await s.call(b, ...words);
      s.network.healAll();
      await s.until('the first link is up', () => b.machines[0].server!.sites!.links!.bus.nodes.size > 0);
      const untilMs = s.time.monotonic() + 1200;
      const hammer = async (address: string, kind: number) => {
        const client = a.client();
        for (let i = 0; s.time.monotonic() < untilMs; i++) {
          const [began, words] = [s.time.monotonic(), commands(i)[kind]];
          for (const outcome of await client.pipeline(address, [words, words], 5000))
            assert.equal(outcome.kind, 'ok', `${words[0]}: ${JSON.stringify(outcome)}`);
          assert.ok(s.time.monotonic() - began < s.rttMs, `${words[0]} took ${s.time.monotonic() - began} ms`);
        }
      };
      await Promise.all(
        commands(0).flatMap((_, kind) => [0, 1].map((i) => hammer(a.machines[(kind + i) % 3].address, kind))),
      );
      assert.equal(await s.call(a, 'HLEN', 'big'), 3001, 'the resync was within that time');
      await s.ready();
      await s.expectEverywhere(await s.call(b, 'GET', 'count'), 'GET', 'count');
    });
  });

for (const linked of [0, 1])
  longTest(`two clusters of one site merge, of which the ${['older', 'younger'][linked]} is linked`, () => {
    const s = new SiteScene({ seed: 1, sizes: [2, 1] });
    const [a, b] = s.sites;
    const [far] = b.machines;
    return s.play(async () => {
      const [near, apart] = [a.machines[linked], a.machines[1 - linked]];
      s.network.partition([apart.host], [near.host, far.host]);
      await b.start(far);
      for (const machine of a.machines) {
        machine.directives = [...machine.directives, ['cluster-seeds', `${machine.host}:16379`]];
        await a.start(machine);
        await s.time.sleep(10_000);
        await s.call(machine, 'INCR', 'count');
      }
      const keys = Array.from({ length: 8 }, (_, i) => `k${i}`);
      for (const key of keys) await s.call(near, 'SET', key, 'x');
      assert.equal(await s.call(near, 'DYNAMO', 'SITES', 'WAIT', 1, 20_000), 1);
      s.cut(b);
      await s.call(near, 'DEL', ...keys);
      s.network.heal(near.host, apart.host);
      s.network.heal(apart.host, near.host);
      s.setSeeds(a, s.sites);
      for (const machine of a.machines) await a.stop(machine);
      await a.startAll(100_000);
      await s.time.sleep(80_000);
      await s.heal();
      await s.expectEverywhere('2', 'GET', 'count');
      await s.expectEverywhere(0, 'EXISTS', ...keys);
    });
  });

/**
 * Faults that a cluster lives with for any time. Each may leave its nodes with different opinions of who coordinates.
 */
const LASTING: Record<string, (s: SiteScene, machine: Machine, next: Machine) => unknown> = {
  'only one node wants a single coordinator': (_, m) => m.server!.config.set([['cluster-coordinators', 'one']]),
  'a link is down': (s, m, next) => s.network.partition([m.host], [next.host]),
  'a link is down one way': (s, m, next) => s.network.cut(m.host, next.host),
  'a disk is full': (_, m) => {
    m.disk.failing = 'SQLITE_FULL: database or disk is full';
  },
};

for (const [name, bring] of Object.entries(LASTING))
  for (const at of [0, 1, 2])
    longTest(`all keys cross while ${name} (node ${at})`, () => {
      const s = new SiteScene({ seed: 1, sizes: [3, 1] });
      const [a, b] = s.sites;
      const [machine, next, third] = [0, 1, 2].map((i) => a.machines[(at + i) % 3]);
      const keys = Array.from({ length: 40 }, (_, i) => `k${i}`);
      const write = (to: Machine, value: string) => s.call(to, 'MSET', ...keys.flatMap((key) => [key, value]));
      return s.play(async () => {
        await s.startAll();
        bring(s, machine, next);
        await write(third, 'first');
        await s.time.sleep(20_000);
        for (const [from, to] of [
          [b.machines[0], third],
          [third, b.machines[0]],
        ]) {
          assert.equal(await write(from, from.name), 'OK');
          assert.equal(await s.call(from, 'DYNAMO', 'SITES', 'WAIT', 1, 20_000), 1, `at ${from.name}`);
          assert.deepEqual(await s.call(to, 'MGET', ...keys), Array(keys.length).fill(from.name));
        }
        machine.disk.failing = null;
      });
    });

longTest('what a node writes that is no member yet reaches the other site', () => {
  const s = new SiteScene({ seed: 1, sizes: [3, 1] });
  const [a, b] = s.sites;
  const keys = Array.from({ length: 8 }, (_, i) => `k${i}`);
  return s.play(async () => {
    await s.startAll();
    const guest = a.addMachine();
    guest.directives = [...guest.directives, ['cluster-auto-join', 'no']];
    await a.start(guest);
    await s.time.sleep(5000);

    assert.equal(await s.call(guest, 'MSETNX', ...keys.flatMap((key) => [key, 'x'])), 1);
    assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 5000), 1);
    assert.equal(await s.call(b, 'EXISTS', ...keys), keys.length);
  });
});

longTest('keys that an isolated member of another site has prolonged do not expire', () => {
  const s = new SiteScene({ seed: 1, sizes: [3, 1] });
  const [a, b] = s.sites;
  // Each site removes the expired keys of half of the partitions, so the names must spread over all of them.
  const keys = Array.from({ length: 40 }, (_, i) => `k${i * 7919}`);
  return s.play(async () => {
    await s.startAll();
    const [isolated, ...others] = s.machines;
    for (const key of keys) await s.call(a, 'SET', key, 'v', 'EX', 15);
    await s.ready();
    // The stop closes the member's links, so the other site does not wait for its heartbeats.
    await a.stop(isolated, { isUrgent: true });
    await s.time.sleep(100);
    s.network.partition(
      [isolated.host],
      others.map(({ host }) => host),
    );
    await a.start(isolated);
    await s.time.sleep(8000);
    for (const key of keys) assert.deepEqual(await a.ask(isolated, ['EXPIRE', key, '3600']), { kind: 'ok', reply: 1 });
    await s.time.sleep(40_000);
    s.network.healAll();
    await s.ready(60_000);
    await s.time.sleep(5000);
    for (const site of [a, b]) assert.equal(await s.call(site, 'EXISTS', ...keys), keys.length);
  });
});

longTest("SITES WAIT does not confirm a key that the other site has fetched by itself and can't store", () => {
  const s = new SiteScene({ seed: 1, sizes: [1, 1] });
  const [a, b] = s.sites;
  const [{ disk }] = b.machines;
  // Such a value is too long for the feed, so each site compares the partition after its own write.
  const long = 'v'.repeat(140_000);
  return s.play(async () => {
    await s.startAll();
    for (let ms = 0; ms < 200; ms += 20) {
      await s.call(b, 'SET', `{tag}theirs${ms}`, long);
      await s.time.sleep(10 + ms);
      disk.failing = 'disk I/O error';
      await s.call(a, 'SET', `{tag}ours${ms}`, long);
      assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 2000), 0, `after ${ms} ms`);
      disk.failing = null;
      await s.time.sleep(2000);
      await s.ready();
    }
  });
});
