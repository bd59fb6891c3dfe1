// @isolation simulated
/** Linked sites: each answers by itself, and all come to hold the same keys. */

import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

const SHAPES = cases(
  [[3, 1]],
  [
    [1, 1],
    [3, 3],
    [5, 1, 1],
  ],
);

/** The shapes of a story that only `npm run test:long` plays. */
const LONG_SHAPES = cases(
  [],
  [
    [3, 1],
    [1, 1],
    [3, 3],
    [5, 1, 1],
  ],
);

/** A test for each shape, on sites that are in step. */
function story(name: string, tell: (s: SiteScene) => Promise<void>, shapes = SHAPES, settings: string[][] = []): void {
  for (const sizes of shapes)
    scaledTest(`${sizes.join('+')} nodes: ${name}`, () => {
      const s = new SiteScene({ seed: 1, sizes, settings });
      return s.play(async () => {
        await s.startAll();
        await tell(s);
      });
    });
}

const sum = (s: SiteScene, of: (server: NonNullable<SiteScene['machines'][0]['server']>) => number) =>
  s.machines.reduce((all, { server }) => all + (server === null ? 0 : of(server)), 0);

story('commands answer at local speed, and each write crosses each link once', async (s) => {
  const [a, b] = s.sites;
  // A rare slow fsync would look like a wait for another site.
  for (const { disk } of s.machines) disk.times = { ...disk.times, sync: { min: 3, mean: 3 } };
  await s.time.sleep(2000);
  const exchanged = () => sum(s, (server) => server.sites!.links!.bus.stats.keys);
  const before = exchanged();
  const lines = ['SET s v', 'INCR c', 'HSET h f v', 'SADD t m', 'ZADD z 1 m', 'RPUSH l x', 'XADD x * f v', 'PFADD p x'];
  for (const site of [a, b])
    for (const line of [...lines, 'GET s', 'EVAL return(redis.call("incr",KEYS[1])) 1 c']) {
      const began = s.time.monotonic();
      assert.doesNotMatch(String(await s.call(site, ...line.split(' '))), /^-/);
      assert.ok(s.time.monotonic() - began < 15, `${line}: ${s.time.monotonic() - began} ms`);
    }
  await s.ready();
  await s.expectEverywhere('4', 'GET', 'c');
  await s.expectEverywhere(['x', 'x'], 'LRANGE', 'l', 0, -1);
  await s.expectEverywhere(2, 'XLEN', 'x');
  const stats = (server: Parameters<Parameters<typeof sum>[1]>[0]) => server.sites!.links!;
  const sent = sum(s, (server) => stats(server).sender.stats.sent);
  assert.equal(sent, 2 * (lines.length + 1) * (s.sites.length - 1));
  assert.equal(
    sum(s, (server) => stats(server).receiver.stats.taken),
    sent,
  );
  assert.equal(exchanged(), before);
});

story(
  'after a long cut counters add up, deleted keys stay deleted, and both carts show',
  async (s) => {
    const [a, b] = s.sites;
    await s.call(a, 'MSET', 'gone', 'x', 'cart', 'book');
    await s.call(a, 'HSET', 'big', ...Array.from({ length: 6000 }, (_, i) => `item ${i}`));
    await s.ready();
    s.cut(b);
    await s.call(a, 'DEL', 'gone');
    await s.call(b, 'SET', 'long', 'x'.repeat(1 << 20));
    await s.call(b, 'HDEL', 'big', 'item 0');
    for (const [i, site] of [a, b].entries()) {
      await s.call(site, 'INCRBY', 'count', 5 + i);
      await s.call(site, 'SET', 'cart', ['pen', 'cup'][i]);
    }
    await s.time.sleep(120_000);
    assert.equal(a.machines[0].server!.sites!.status().find((x) => x.name === 'b')!.state, 'unreachable');
    assert.ok(a.machines[0].server!.sites!.status().find((x) => x.name === 'b')!.lagMs >= 100_000);
    await s.heal();
    await s.expectEverywhere('11', 'GET', 'count');
    await s.expectEverywhere(0, 'EXISTS', 'gone');
    await s.expectEverywhere(1 << 20, 'STRLEN', 'long');
    await s.expectEverywhere(2999, 'HLEN', 'big');
    const [token, carts] = (await s.call(a, 'DGET', 'cart')) as [string, string[]];
    assert.deepEqual(carts, ['cup', 'pen']);
    assert.match(
      String(await s.call(b, 'DSET', 'cart', 'both', 'CONTEXT', token)),
      /^g1\./,
      'a token holds in any site',
    );
    await s.ready();
    assert.deepEqual(((await s.call(a, 'DGET', 'cart')) as unknown[])[1], ['both']);
  },
  LONG_SHAPES,
);

story(
  'a session that one site keeps alive stays, and one that nobody does is removed everywhere',
  async (s) => {
    const [a, b] = s.sites;
    const names = Array.from({ length: 12 }, (_, i) => `session${i}`);
    for (const key of [...names, 'idle']) {
      await s.call(a, 'HSET', key, ...Array.from({ length: 600 }, (_, i) => `item ${i}`));
      await s.call(a, 'EXPIRE', key, 10);
    }
    await s.ready();
    s.cut(b);
    for (const key of names) assert.equal(await s.call(b, 'EXPIRE', key, 3600), 1);
    await s.time.sleep(40_000);
    assert.equal(await s.call(a, 'EXISTS', ...names), 0);
    assert.equal(await s.call(a, 'DBSIZE'), 0);
    assert.equal(await s.call(a, 'EVAL', 'return redis.call("dbsize")', 0), 0);
    const expired = () => sum(s, (server) => server.keys.stats.expired);
    assert.equal(expired(), 0, 'nobody removes what a site that is cut off may have extended');
    await s.heal();
    for (const key of names) await s.expectEverywhere(300, 'HLEN', key);
    await s.time.sleep(5000);
    assert.equal(expired(), 1);
    await s.expectEverywhere(0, 'EXISTS', 'idle');
  },
  LONG_SHAPES,
);

story(
  'tombstones wait for a site that is away, and go when it is back or forgotten',
  async (s) => {
    const [a, b] = s.sites;
    const keys = Array.from({ length: 20 }, (_, i) => `k${i}`);
    const held = async (site: typeof a) =>
      [...(await site.copies(keys)).values()].flat().filter((copy) => copy.context).length;
    const deleteInCut = async () => {
      for (const key of keys) await s.call(a, 'SET', key, 'x');
      await s.ready();
      s.cut(b);
      for (const key of keys) await s.call(a, 'DEL', key);
      await s.time.sleep(90_000);
      assert.equal(await held(a), keys.length * a.n);
    };
    await deleteInCut();
    await s.heal();
    await s.until('no tombstone is left', async () => (await held(a)) + (await held(b)) === 0, 200_000);
    await s.expectEverywhere(0, 'EXISTS', ...keys);
    await deleteInCut();
    assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'FORGET', 'b'), 'OK');
    await s.until('no tombstone is left', async () => (await held(a)) === 0, 200_000);
    s.network.healAll();
    await s.restart(a);
    await s.time.sleep(15_000);
    assert.equal(await s.call(a, 'EXISTS', ...keys), 0, 'a forgotten site brings nothing back');
    assert.match(String(await s.call(b, 'DYNAMO', 'SITES')), /refused.*site b is forgotten/);
  },
  LONG_SHAPES,
);

story('a flush reaches all sites, and later writes of others stay', async (s) => {
  const [a, b] = s.sites;
  s.cut(b);
  await s.call(b, 'SET', 'old', 'x');
  await s.time.sleep(100);
  assert.equal(await s.call(a, 'FLUSHALL'), 'OK');
  await s.time.sleep(100);
  await s.call(b, 'SET', 'new', 'x');
  assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 9, 500), s.sites.length - 2);
  await s.restart(a);
  await s.heal();
  await s.expectEverywhere([null, 'x'], 'MGET', 'old', 'new');
  assert.match(String(await s.call(b, 'SWAPDB', 0, 0)), /^-ERR SWAPDB/);
});

story('WAIT and SYNC return when the writes can be read, and not in a cut', async (s) => {
  const [a, b] = s.sites;
  const others = s.sites.length - 1;
  for (let i = 1; i <= 10; i++) {
    const value = 'x'.repeat(i % 3 === 0 ? 300_000 + i : i);
    await s.call(a.machines.at(-1)!, 'SET', `k${i}`, value);
    if (i % 2 === 0) assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', others, 0), others);
    else assert.equal(await s.call(b, 'DYNAMO', 'SITES', 'SYNC', 0), others);
    assert.equal(await s.call(b.machines.at(-1)!, 'STRLEN', `k${i}`), value.length);
  }
  s.cut(b);
  await s.call(a, 'SET', 'late', 'x');
  assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', others, 1000), others - 1);
  assert.equal(await s.call(b, 'DYNAMO', 'SITES', 'SYNC', 1000), 0);
  const waiting = s.call(a, 'DYNAMO', 'SITES', 'WAIT', others, 0);
  await s.time.sleep(12_000);
  s.network.healAll();
  assert.equal(await waiting, others);
  assert.equal(await s.call(b, 'GET', 'late'), 'x');
  for (const words of [
    ['WAIT', 1],
    ['WAIT', 'x', 1],
    ['WAIT', 1, -1],
    ['SYNC', 'x'],
    ['FORGET', 'nobody'],
    ['FORGET', 'a'],
  ])
    assert.match(String(await s.call(a, 'DYNAMO', 'SITES', ...words)), /^-ERR /);
});

story(
  'what a node had not sent when it died reaches the other site',
  async (s) => {
    const [a, b] = s.sites;
    const [coordinator, replica] = a.homes('k');
    for (const { host } of b.machines) s.network.partition([coordinator.host], [host]);
    assert.equal(await s.call(coordinator, 'INCR', 'k'), 1);
    a.kill(coordinator);
    assert.equal(await s.call(replica, 'DYNAMO', 'SITES', 'WAIT', 1, 30_000), 1);
    assert.equal(await s.call(b, 'GET', 'k'), '1');
  },
  cases([], [[3, 3]]),
);

story(
  'the last node of a site goes on exchanging',
  async (s) => {
    const [a, b] = s.sites;
    s.cut(b);
    for (const site of [a, b]) for (const machine of site.machines.slice(1)) site.kill(machine);
    await s.time.sleep(8000);
    for (const site of [a, b]) assert.equal(await s.call(site, 'INCR', 'k'), 1);
    s.network.healAll();
    assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 30_000), 1);
    await s.expectEverywhere('2', 'GET', 'k');
  },
  cases([], [[3, 3]]),
);

story(
  'writes go round a broken link',
  async (s) => {
    const [a, b] = s.sites;
    s.cut(a, [b]);
    await s.call(a, 'SET', 'k', 'v');
    await s.until('it has arrived', async () => (await s.call(b, 'GET', 'k')) === 'v', 130_000);
  },
  cases([], [[1, 1, 1]]),
);

story(
  'functions and waiting clients work across sites',
  async (s) => {
    const [a, b] = s.sites;
    const library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    assert.equal(await s.call(a, 'FUNCTION', 'LOAD', library), 'lib');
    const popped = s.call(b, 'BLPOP', 'jobs', 0);
    const read = s.call(b, 'XREAD', 'BLOCK', 0, 'STREAMS', 'log', '$');
    await s.time.sleep(500);
    await s.expectEverywhere(7, 'FCALL', 'f', 0);
    await s.call(a, 'RPUSH', 'jobs', 'job');
    await s.call(a, 'XADD', 'log', '5-1', 'f', 'v');
    assert.deepEqual(await popped, ['jobs', 'job']);
    assert.deepEqual(await read, [['log', [['5-1', ['f', 'v']]]]]);
    await s.ready();
    await s.expectEverywhere(0, 'LLEN', 'jobs');
    s.cut(b);
    await s.call(b, 'FUNCTION', 'DELETE', 'lib');
    await s.time.sleep(12_000);
    await s.heal();
    await s.expectEverywhere('-ERR Function not found', 'FCALL', 'f', 0);
  },
  LONG_SHAPES,
);

story(
  'site-owner keeps keys to one site',
  async (s) => {
    const [a, b] = s.sites;
    const refusal = /^-.*READONLY this key is written in site a only/;
    assert.equal(await s.call(a, 'RPUSH', 'jobs:1', 'x', 'y'), 2);
    await s.ready();
    const script = 'return redis.call("lpop", "jobs:1")';
    for (const words of [
      ['LPOP', 'jobs:1'],
      ['BLPOP', 'other', 'jobs:1', 0],
      ['XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'jobs:stream', '>'],
      ['MSET', 'k', 'v', 'jobs:2', 'v'],
      ['EVAL', script, 0],
    ])
      assert.match(String(await s.call(b.machines.at(-1)!, ...words)), refusal, words.join(' '));
    assert.equal(await s.call(b, 'COPY', 'jobs:1', 'copy'), 1, 'they can be read');
    assert.equal(await s.call(b, 'SET', 'jobs:b:1', 'x'), 'OK', 'the first pattern counts');
    for (const [site, differs] of [
      [a, 'a'],
      [b, ''],
    ] as const) {
      assert.equal(await s.call(site, 'CONFIG', 'SET', 'site-owner', 'jobs:* b'), 'OK');
      await s.time.sleep(1000);
      assert.match(String(await s.call(b, 'INFO', 'dynamo')), new RegExp(`site_owner_differs:${differs}\r`));
    }
    assert.equal(await s.call(b.machines.at(-1)!, 'LPOP', 'jobs:1'), 'x');
    assert.match(String(await s.call(a.machines.at(-1)!, 'LPOP', 'jobs:1')), /^-READONLY/);
    assert.match(String(await s.call(a, 'CONFIG', 'SET', 'site-owner', 'jobs:*')), /^-ERR .*pairs/);
  },
  SHAPES.filter((sizes) => sizes.length === 2),
  [
    ['site-owner', 'jobs:b:*', 'b'],
    ['site-owner', 'jobs:*', 'a'],
  ],
);
