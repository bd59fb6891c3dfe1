// @isolation simulated
/** Every walk over keys sees each key that exists throughout, and every wait goes on, across a change of the groups. */
import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';
import { ListChangeScene } from '../../scenes/list-change-scene.ts';

const KEYS = Array.from({ length: 60 }, (_, i) => `bull:${i}`);
const CHANGES = [
  ['ADD', 'jobs', 'bull:'],
  ['REMOVE', 'jobs'],
];

/** Returns a home replica of the group `jobs`, which has rows to move in both changes. */
function holderOf({ machines }: ListChangeScene) {
  return machines.find(({ server }) => {
    const { keys, routing, nodeId } = server!;
    return routing?.cluster.ring.homes(keys.partitionOf(slotOf('jobs'))).includes(nodeId) ?? true;
  })!;
}

function play(nodes: number, story: (s: ListChangeScene, change: string[]) => Promise<void>) {
  return withLimits({ 'regroup-page-names': 8 }, () => {
    const s = new ListChangeScene(nodes);
    return s.play(async () => {
      for (const key of KEYS) await s.call(holderOf(s), 'HSET', key, 'text', 'word');
      for (const change of CHANGES) await story(s, change);
    });
  });
}

/** Begins a change, and makes the machine's disk hang when half of its rows have moved. */
async function moveHalf(s: ListChangeScene, change: string[], machine = holderOf(s)): Promise<void> {
  const { regrouper, keys } = machine.server!.store;
  void s.call(machine, 'DYNAMO', 'GROUPS', ...change);
  await s.time.waitFor('moved rows', () => keys.lock.has(KEYS[0]) && regrouper.movedKeys >= 16, 20_000, 0.05);
  machine.disk.hang = { parts: ['rows'], onlySyncs: false };
}

async function finish(s: ListChangeScene, afterMs: number): Promise<void> {
  await s.time.sleep(afterMs);
  for (const { disk } of s.machines) disk.endHang();
  await s.ended();
}

const SCANS = {
  SCAN: (cursor: string) => ['SCAN', cursor, 'COUNT', 4],
  'SCAN in a script': (cursor: string) => ['EVAL', "return redis.call('scan', ARGV[1], 'COUNT', 4)", 0, cursor],
};

for (const nodes of cases([1], [4])) {
  for (const [name, wordsFor] of Object.entries(SCANS))
    scaledTest(`${name} starts over, beside other scans with the same cursors, on ${nodes} nodes`, () =>
      play(nodes, async (s, change) => {
        async function scan(from: string, found: Set<string>, enough = Number.POSITIVE_INFINITY): Promise<string> {
          const [cursor, keys] = (await s.call(holderOf(s), ...wordsFor(from))) as [string, string[]];
          for (const key of keys) found.add(key);
          return cursor === '0' || found.size >= enough ? cursor : scan(cursor, found, enough);
        }
        const slow = [new Set<string>(), new Set<string>()];
        const cursors = [await scan('0', slow[0], 50), await scan('0', slow[1], 50)];
        await scan('0', new Set());
        await s.change(...change);
        for (const [i, found] of slow.entries()) {
          await scan(cursors[i], found);
          assert.equal(found.size, KEYS.length);
        }
      }),
    );

  scaledTest(`an index that is built while rows move finds all keys, on ${nodes} nodes`, () =>
    play(nodes, async (s, change) => {
      await moveHalf(s, change);
      const created = s.call(holderOf(s), 'FT.CREATE', change[0], 'SCHEMA', 'text', 'TEXT');
      await finish(s, 500);
      assert.equal(await created, 'OK');
      assert.deepEqual(await s.call(holderOf(s), 'FT.SEARCH', change[0], 'word', 'LIMIT', 0, 0), [KEYS.length]);
    }),
  );

  scaledTest(`clients stay blocked during a long move, and time out as usual, on ${nodes} nodes`, () =>
    play(nodes, async (s, change) => {
      const at = holderOf(s);
      await s.call(at, 'XGROUP', 'CREATE', 'bull:stream', change[0], '$', 'MKSTREAM');
      const waits = [
        s.call(at, 'BLPOP', 'bull:list', 0),
        s.call(at, 'XREAD', 'BLOCK', 0, 'STREAMS', 'bull:stream', '$'),
        s.call(at, 'XREADGROUP', 'GROUP', change[0], 'w', 'BLOCK', 0, 'STREAMS', 'bull:stream', '>'),
      ];
      const brief = s.call(at, 'BLPOP', 'bull:empty', 3);
      await s.time.sleep(100);
      await moveHalf(s, change);
      assert.equal(await brief, null);
      await finish(s, 500);
      await s.call(at, 'RPUSH', 'bull:list', 'job');
      await s.call(at, 'XADD', 'bull:stream', '*', 'f', 'job');
      for (const reply of await Promise.all(waits)) assert.match(JSON.stringify(reply), /"job"/);
    }),
  );
}

test('the digest and the scrub that begin during a move wait for its end', () =>
  play(1, async (s, change) => {
    const at = holderOf(s);
    const { scrub } = at.server!.store;
    const before = await s.call(at, 'DEBUG', 'DIGEST');
    await moveHalf(s, change);
    const { passes } = scrub;
    const [digest, scrubbed] = [s.call(at, 'DEBUG', 'DIGEST'), scrub.runPass()];
    await s.time.sleep(500);
    assert.equal(scrub.passes, passes);
    await finish(s, 0);
    await scrubbed;
    assert.equal(await digest, before);
    assert.ok(scrub.failure === null && at.server!.store.damage.isEmpty);
  }));

longTest('keys whose time runs out during a move expire afterwards, although nobody reads them', () =>
  play(3, async (s, change) => {
    for (let i = 0; i < 20; i++) await s.call(holderOf(s), 'SET', `bull:brief${i}`, 1, 'PX', 2000);
    await moveHalf(s, change);
    await finish(s, 3000);
    await s.time.sleep(30_000);
    for (const { server } of s.machines) assert.equal(server!.keys.databases[0].keys, KEYS.length);
  }),
);

longTest('keys that have left a group are evicted like all others, although they are on disk only', () =>
  play(1, async (s, change) => {
    const at = holderOf(s);
    for (const key of KEYS) await s.call(at, 'HSET', key, 'large', 'x'.repeat(20_000));
    await s.change(...change);
    await s.call(at, 'CONFIG', 'SET', 'maxmemory', 400_000, 'maxmemory-policy', 'allkeys-lru');
    await s.time.sleep(5000);
    const count = (await s.call(at, 'DBSIZE')) as number;
    assert.ok(change[0] === 'ADD' ? count === KEYS.length : count < KEYS.length / 2, `${count} keys are left`);
  }),
);

longTest('a client that has stopped waiting keeps no later client from being woken, wherever its key has been', () =>
  play(4, async (s, [verb]) => {
    const queues = KEYS.map((key) => `${key}:queue`);
    for (const change of verb === 'ADD' ? [...CHANGES, ...CHANGES] : []) {
      let woken = 0;
      for (const [i, queue] of queues.entries()) void s.call(s.machines[i % 4], 'BLPOP', queue, 0).then(() => woken++);
      await s.time.sleep(100);
      await s.change(...change);
      for (const queue of queues) await s.call(holderOf(s), 'RPUSH', queue, 'job');
      await s.time.sleep(500);
      assert.equal(woken, queues.length);
    }
  }),
);

for (const nodes of [1, 4])
  longTest(`commands that reach moving keys without naming them wait no longer than others, on ${nodes} nodes`, () =>
    play(nodes, async (s, change) => {
      if (change[0] === 'ADD') await s.change('ADD', 'other', 'own:');
      const lists = ['ids:a', 'ids:b', 'ids:c', 'ids:d', 'own:ids'];
      for (const key of lists) await s.call(holderOf(s), 'SADD', key, ...KEYS.keys());
      await moveHalf(s, change);
      const began = s.time.monotonic();
      const commands = lists.flatMap((key) => [
        ['SORT_RO', key, 'GET', 'bull:*->text'],
        ['EVAL', "redis.call('sadd', KEYS[1], 'x') return redis.call('hlen', 'bull:1')", 1, key],
      ]);
      const calls = s.machines.flatMap((at) => commands.map((words) => s.call(at, ...words)));
      for (const reply of await Promise.all(calls)) assert.match(String(reply), /^-TRYAGAIN .* moving/);
      assert.ok(s.time.monotonic() - began < 3000);
      await finish(s, 0);
      for (const key of lists) assert.equal(await s.call(holderOf(s), 'SCARD', key), KEYS.length);
    }),
  );

longTest('a SORT waits no longer than others if its own coordinator is moving the rows of its pattern keys', () =>
  play(3, async (s, change) => {
    await s.call(s.machines[0], 'SADD', 'ids', ...KEYS.keys());
    const coordinator = s.machines.find((m) => m.server!.routing!.cluster.routeOf(slotOf('ids')).coordinator === null)!;
    await moveHalf(s, change, coordinator);
    const began = s.time.monotonic();
    const commands = [
      ['SORT_RO', 'ids', 'GET', 'bull:*->text'],
      ['SORT', 'ids', 'BY', 'bull:*->text', 'ALPHA', 'STORE', 'sorted'],
    ];
    const calls = s.machines.flatMap((at) => commands.map((words) => s.call(at, ...words)));
    for (const reply of await Promise.all(calls)) assert.match(String(reply), /^-TRYAGAIN .* moving/);
    assert.ok(s.time.monotonic() - began < 3000);
    await finish(s, 0);
    assert.equal(await s.call(coordinator, 'EXISTS', 'sorted'), 0);
    assert.deepEqual(await s.call(coordinator, ...commands[0]), Array(KEYS.length).fill('word'));
  }),
);

longTest('a change ends while transactions keep borrowing keys that do not move', () =>
  play(4, async (s, change) => {
    let isOver = false;
    const script = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
    const workers = Array.from({ length: 12 }, async (_, i) => {
      for (; !isOver; await s.time.sleep(20)) await s.call(s.machines[i % 4], 'EVAL', script, 2, `a:${i}`, `b:${i}`);
    });
    await s.time.sleep(500);
    const ms = await s.change(...change).finally(() => (isOver = true));
    await Promise.all(workers);
    assert.ok(ms < 5000, `${ms} ms`);
    for (const key of KEYS) assert.equal(await s.call(s.machines[1], 'HGET', key, 'text'), 'word');
  }),
);

longTest('a change waits for a node that leaves meanwhile, and still holds the only copies of moved keys', () => {
  const s = new ListChangeScene(3, {
    n: 1,
    settings: [
      ['cluster-r', '1'],
      ['cluster-w', '1'],
    ],
  });
  const story = async () => {
    const keys = Array.from({ length: 2000 }, (_, i) => `bull:${i}`);
    await s.change(...CHANGES[0]);
    await s.call(holderOf(s), 'MSET', ...keys.flatMap((key) => [key, 1]));
    await s.time.sleep(1000);
    const holder = s.machines.find(({ server }) => server!.keys.databases[0].keys === keys.length)!;
    const other = s.machines.find((machine) => machine !== holder)!;
    assert.equal(await s.call(other, 'DYNAMO', 'GROUPS', ...CHANGES[1]), 'OK');
    assert.equal(await s.call(other, 'DYNAMO', 'LEAVE', holder.server!.nodeId), 'OK');
    await s.call(other, 'DYNAMO', 'PLAN');
    assert.equal(typeof (await s.call(other, 'DYNAMO', 'COMMIT')), 'number');
    await s.time.waitFor('the end of the move', () => s.changesAt(other).move === null, 60_000, 1);
    assert.equal(await s.call(other, 'EXISTS', ...keys), keys.length);
    await s.ended();
  };
  return withLimits({ 'stray-batch-keys': 1, 'stray-moved-keys': 1 }, () => s.play(story));
});
