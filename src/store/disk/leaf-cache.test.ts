// @isolation simulated
/**
 * Large collections of which only some leaves are in memory: what a command reads from disk, that clients see the same
 * as from a server that has everything, and damage.
 */

import assert from 'node:assert/strict';
import { addHash } from '../../base/hash.ts';
import { TUNABLES } from '../../base/tunable.ts';
import { hashEntry } from '../../crdt/core/entry.ts';
import type { EntryRow } from '../../ports/engine.ts';
import { positionOf } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { checkConvergence } from '../../sim/checkers/convergence.ts';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { cases, effort, longTest, scaledTest, seeds, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import type { Reply } from '../../sim/world/client.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { LARGE_KEY_BYTES } from '../keyspace/key-accounts.ts';
import { headOf } from './batch-loads.ts';
import { DIRECTORY, ITEMS, isLeafRow } from './leaf-rows.ts';

const COUNT = 400;
const KEYS = ['h', 's', 'z', 'l', 'x'];
const WHOLE = ['HGETALL h', 'SMEMBERS s', 'ZRANGE z 0 -1 WITHSCORES', 'LRANGE l 0 -1', 'XRANGE x - +'];

/** In a line, `@7` stands for a long name or value, so that a leaf has few. */
const wordsOf = (line: string) =>
  line.split(' ').map((w) => (w[0] === '@' ? w.padEnd(200, '.') : w.replaceAll('_', ' ')));
const times = (n: number, make: (i: number) => string) => Array.from({ length: n }, (_, i) => make(i)).join(' ');

const FILL: Record<string, string[]> = {
  h: [`HSET h ${times(COUNT, (i) => `f${i} @${i}`)}`],
  s: [`SADD s ${times(COUNT, (i) => `@${i}`)}`],
  z: [`ZADD z ${times(COUNT, (i) => `${i}.1 @${i}`)}`, 'ZRANK z @1'],
  l: [`RPUSH l ${times(COUNT, (i) => `@${i}`)}`],
  x: Array.from({ length: COUNT / 4 }, (_, i) => `XADD x 1-${i + 1} @a @b @c @${i}`),
};

class Scene {
  readonly cluster: SimCluster;
  /** Rows of leaves that each machine has read. */
  readonly leavesRead = [0, 0, 0];
  /** Is asked before each commit of rows. */
  failsCheckpoint = () => false;
  /** How long the disks take for each row of entries that they read, in ms. */
  rowMs = 0;

  constructor(seed: number, nodes: number, beside?: Scene) {
    this.cluster = new SimCluster({
      seed,
      nodes,
      beside: beside && [beside.cluster, 1],
      tamper: ({ engine }, { index }) => {
        const [entries, commitRows] = [engine.entries.bind(engine), engine.commitRows.bind(engine)];
        engine.entries = async (...args) => {
          const rows = await entries(...args);
          this.leavesRead[index] += rows.filter(isLeafRow).length;
          if (this.rowMs > 0) await this.cluster.time.sleep(rows.length * this.rowMs);
          return rows;
        };
        engine.commitRows = (meta) =>
          this.failsCheckpoint() ? Promise.reject(new Error('no luck')) : commitRows(meta);
      },
    });
  }

  get stores() {
    return this.cluster.machines.map((m) => m.server!.store);
  }

  /** That of the hash. */
  get coordinator() {
    return this.cluster.homes('h')[0].server!.store;
  }

  async ask(line: string, machine = this.cluster.machines[0]): Promise<Reply> {
    const outcome = await this.cluster.ask(machine, wordsOf(line), 20_000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  }

  async askAll(lines: readonly string[], machine?: Machine): Promise<Reply[]> {
    const replies: Reply[] = [];
    for (const line of lines) replies.push(await this.ask(line, machine));
    return replies;
  }

  async start(): Promise<void> {
    assert.ok(await this.cluster.startAll());
    await this.askAll(Object.values(FILL).flat());
    // each node builds the order for itself
    for (const machine of this.cluster.machines) await this.ask('ZRANK z @1', machine);
    // the first scrub reads all rows
    await this.cluster.time.sleep(3000);
  }

  async reload(): Promise<void> {
    await this.cluster.time.sleep(20);
    for (const store of this.stores) await store.reload();
    this.leavesRead.fill(0);
  }

  /** Changes the first row of the hash with this prefix; null removes it. */
  async harm(prefix: string, change: (row: EntryRow) => Buffer | null): Promise<void> {
    const { engine } = this.coordinator;
    const pos = positionOf(slotOf('h'), 'h');
    const row = (await engine.entries(0, pos, 'h')).find(({ field }) => field[0] === prefix)!;
    const payload = change(row);
    const name = Buffer.from(`h${row.field}${row.actor}`, 'latin1');
    const at = [0, pos, 0, 1, 1, row.field.length, 1 + row.field.length, 0];
    await engine.beginRows();
    await engine.writeRows({
      bytes: Buffer.concat([name, payload ?? Buffer.alloc(0)]),
      ...{ puts: [], deletes: [], entryClears: [] },
      entryPuts: payload === null ? [] : [[...at, name.length, payload.length]],
      entryDeletes: payload === null ? [at] : [],
    });
    await engine.commitRows({});
  }

  play(scene: () => Promise<void>): Promise<void> {
    return this.cluster.time.until(scene(), 3_600_000);
  }
}

/** A command, and the most leaves that any node may read for it. */
const COSTS: readonly [string, number][] = [
  ...['HLEN h', 'TTL h', 'TYPE z', 'EXISTS l s', 'EXPIRE h 9999', 'SCAN 0 COUNT 1 TYPE hash'].map(
    (x): [string, number] => [x, 0],
  ),
  ['HGET h f7', 1],
  ['HSET h f7 v', 1],
  ['HINCRBY h n 1', 1],
  ['HMGET h f1 f2 f3', 3],
  ['HDEL h f8', 1],
  ['HSCAN h 0 COUNT 5', 1],
  ['SADD s new', 1],
  ['SISMEMBER s @3', 1],
  ['ZSCORE z @9', 1],
  ['ZADD z 300 @9', 3],
  ['ZRANK z @20', 2],
  ['ZRANGE z 0 2', 1],
  ['LPUSH l v', 1],
  ['RPOP l', 1],
  ['LINDEX l 200', 1],
  ['XADD x 2-1 a b', 2],
  ['XRANGE x 1-50 + COUNT 1', 2],
  ["EVAL redis.call('lpush',KEYS[1],'v')_return_redis.call('lindex',KEYS[1],200) 1 l", 2],
];

for (const nodes of cases([1], [3]))
  scaledTest(`a command on a cold collection reads the leaves that it needs (${nodes} nodes)`, async () => {
    const scene = new Scene(1, nodes);
    await scene.play(async () => {
      await scene.start();
      for (const [lines, most] of [...COSTS, ['MULTI;HSET h f1 v;HGET h f2;EXEC', 2] as const]) {
        if (lines.startsWith('SCAN')) for (const store of scene.stores) store.keyCache.limit = 50_000;
        await scene.reload();
        assert.doesNotMatch(String(await scene.askAll(lines.split(';'))), /ERR/, lines);
        await scene.cluster.time.sleep(50);
        assert.ok(Math.max(...scene.leavesRead) <= most, `${lines}: ${scene.leavesRead} leaves`);
      }
    });
    assert.deepEqual(scene.cluster.problems, []);
  });

/** Returns a function that makes up the next commands. */
function commands(random: SeededRandom): () => string[] {
  const int = (n: number) => random.int(n);
  const any = () => int(COUNT + 50);
  const some = (make: () => string) => times([1, 1, 1, 2, 5, 30, 150][int(7)], make);
  let id = 1;
  const single: (() => string)[] = [
    () => `HSET h ${some(() => `f${any()} @${any()}`)}`,
    () => `HDEL h ${some(() => `f${any()}`)}`,
    () => `HMGET h ${some(() => `f${any()}`)}`,
    () => `HINCRBY h n${int(5)} ${any()}`,
    () => `HSETNX h f${any()} v`,
    () => `SADD s ${some(() => `@${any()}`)}`,
    () => `SREM s ${some(() => `@${any()}`)}`,
    () => `SMISMEMBER s ${some(() => `@${any()}`)}`,
    () => `ZADD z ${some(() => `${any()}.3 @${any()}`)}`,
    () => `ZADD z ${some(() => `${any()}.3 @${any()}`)}`,
    () => `ZINCRBY z ${any() - 200}.7 @${any()}`,
    () => `ZREM z ${some(() => `@${any()}`)}`,
    () => `ZRANK z @${any()}`,
    () => `ZPOP${int(2) ? 'MIN' : 'MAX'} z ${int(25)}`,
    () => `ZRANGEBYSCORE z ${any()} +inf WITHSCORES LIMIT 0 30`,
    () => `ZCOUNT z ${any()} ${any()}`,
    () => ((at) => `ZREMRANGEBYRANK z ${at} ${at + int(25)}`)(any()),
    () => `${int(2) ? 'L' : 'R'}PUSH l ${some(() => `@${any()}`)}`,
    () => `${int(2) ? 'L' : 'R'}POP l ${[1, 1, 30, 130][int(4)]}`,
    () => `LMOVE l l ${int(2) ? 'LEFT RIGHT' : 'RIGHT LEFT'}`,
    () => `LSET l ${any()} @${any()}`,
    () => ((at) => `LRANGE l ${at} ${at + int(50)}`)(any()),
    () => `LTRIM l ${int(25)} ${-1 - int(25)}`,
    () => `XADD x ${int(3) ? '' : `MAXLEN ${80 + int(20)} `}${++id}-1 @a @b @c @${any()}`,
    () => `XDEL x 1-${int(100)} ${int(id)}-1`,
    () => `XREVRANGE x ${int(id) + 1} - COUNT 7`,
    () => ['HLEN h', 'SCARD s', 'ZCARD z', 'LLEN l', 'XLEN x', 'HGET l f', 'INCR n'][int(7)],
    () => `${['PERSIST #', 'EXPIRE # 99999', 'TYPE #'][int(3)].replace('#', KEYS[int(5)])}`,
  ];
  const one = () => single[int(single.length)]();
  const script =
    'local_r,i={},1_while_ARGV[i]_do_local_n=ARGV[i]+0_r[#r+1]=redis.pcall(unpack(ARGV,i+1,i+n))_i=i+n+1_end_return_r';
  return () => {
    const kind = int(100);
    const parts = Array.from({ length: 1 + int(5) }, one);
    const key = KEYS[int(5)];
    if (kind < 70) return [parts[0]];
    if (kind < 80) return ['MULTI', ...parts, 'EXEC'];
    if (kind < 90)
      return [`EVAL ${script} 6 n ${KEYS.join(' ')} ${parts.map((x) => `${x.split(' ').length} ${x}`).join(' ')}`];
    if (kind < 93) return [WHOLE[int(5)]];
    if (kind < 95) return [`WATCH ${key}`, 'MULTI', ...parts, 'EXEC'];
    if (kind < 97) return [`COPY ${key} copy REPLACE`, 'DEL copy'];
    if (kind < 98) return [`HEXPIRE h 99999 FIELDS 1 f${any()}`];
    return key === 'x' ? parts : [int(2) ? `DEL ${key}` : `PEXPIRE ${key} 0`, ...FILL[key]];
  };
}

/** Small hashes are shown in the order in which their fields came, which a second run of a script may not keep. */
const comparable = (lines: readonly string[], replies: Reply[]) =>
  replies.map((reply, i) => (lines[i] === WHOLE[0] ? (reply as string[]).toSorted() : reply));

for (const nodes of [1, 3])
  for (const seed of seeds(0, 3, 12))
    longTest(`with little memory clients see the same as with much (${nodes} nodes, seed ${seed})`, async () => {
      const small = new Scene(seed, nodes);
      const ample = new Scene(seed, 1, small);
      const { cluster } = small;
      const random = new SeededRandom(seed);
      const next = commands(random);
      const compare = async (lines: readonly string[]) => {
        const replies = await small.askAll(lines, cluster.machines[random.int(nodes)]);
        const said = lines.map((line) => line.slice(0, 300)).join('; ');
        assert.deepEqual(comparable(lines, replies), comparable(lines, await ample.askAll(lines)), said);
      };
      let partialSteps = 0;
      await small.play(async () => {
        await Promise.all([small.start(), ample.start()]);
        for (let step = 0; step < effort(nodes === 1 ? 50 : 25, 800); step++) {
          for (const store of small.stores) store.keyCache.limit = step % 100 < 70 ? 60_000 : 400_000;
          if (small.stores.some(({ keys }) => !keys.partialKeys.isEmpty)) partialSteps++;
          await compare(next());
          const luck = random.int(100);
          const machine = cluster.machines[random.int(nodes)];
          if (luck < 40) await cluster.time.sleep(random.int(300));
          else if (luck < 46) await small.reload();
          else if (luck < 52) {
            let failures = machine.server!.store.checkpointer.failure === null ? 1 : 0;
            small.failsCheckpoint = () => failures-- > 0;
            await machine.server!.store.checkpointer.drain().catch(() => {});
            small.failsCheckpoint = () => false;
          } else if (luck < 54) {
            await machine.server!.store.journal.flush();
            if (luck === 52) cluster.kill(machine);
            else await cluster.stop(machine);
            if (nodes > 1) await cluster.time.sleep(1000);
            await cluster.start(machine);
            assert.ok(await cluster.ready(60_000));
          }
        }
        await compare(WHOLE);
        await small.reload();
        await compare(WHOLE);
        for (const machine of cluster.machines) {
          const { scrub, damage } = machine.server!.store;
          await scrub.runPass();
          assert.deepEqual([scrub.failure, damage.trouble, damage.healedRows], [null, null, 0]);
          for (const key of KEYS) {
            const state = (await cluster.object(machine, key))?.state;
            if (state) assert.equal([...state.entries()].map(hashEntry).reduce(addHash, 0), state.checksum(), key);
          }
        }
        assert.deepEqual(checkConvergence(await cluster.copies(KEYS)).problems, []);
      });
      assert.ok(partialSteps > 10, `${partialSteps} steps with partial keys`);
      assert.deepEqual(
        cluster.problems.filter((problem) => !problem.includes('no luck')),
        [],
      );
    });

test('a collection that is larger than memory is written and read within the limit', async () => {
  const scene = new Scene(1, 1);
  await scene.play(async () => {
    await scene.start();
    const [{ keyCache, keys }] = scene.stores;
    keyCache.limit = 40_000;
    for (let i = 0; i < 40; i++) {
      await scene.cluster.time.sleep(100);
      assert.deepEqual(await scene.askAll([`HSET h f${i} v${i}`, `HGET h f${i >> 1}`]), [0, `v${i >> 1}`]);
    }
    assert.ok(scene.leavesRead[0] > 0);
    await scene.cluster.time.sleep(600);
    assert.ok(keys.accounts.bytes <= keyCache.limit, `${keys.accounts.bytes} bytes`);
    assert.equal(keys.isKnown(keys.databases[0], 'h', slotOf('h')), true);
  });
});

test('a collection shrinks while some of its leaves are pinned, but not while it is pinned whole', async () => {
  const scene = new Scene(1, 1);
  await scene.play(async () => {
    await scene.start();
    const [store] = scene.stores;
    const place = store.placeOf(store.keys.databases[0], 'h');
    const absent = () => store.keys.partialKeys.at(place)?.state?.absent?.count ?? 0;
    const [leaf] = headOf(store.keys, place)!.state!.collections()[0].trees[0].leaves();
    const unpinWhole = store.keyCache.pin([place]);
    store.keyCache.pin([{ ...place, leaves: [leaf] }]);
    store.keyCache.limit = 10_000;
    await scene.cluster.time.sleep(1000);
    assert.equal(absent(), 0);
    unpinWhole();
    await scene.cluster.time.sleep(1000);
    assert.ok(absent() > 0);
    assert.equal(leaf.absentFrom, null);
  });
});

test('a command that needs more than the load limit is refused before it has read that much', () =>
  withLimits({ 'disk-page-bytes': 8192 }, async () => {
    const scene = new Scene(1, 1);
    await scene.play(async () => {
      await scene.start();
      scene.stores[0].setMemoryLimit(20_000);
      await scene.reload();
      for (const line of ['HGETALL h', 'HEXPIRE h 9 FIELDS 1 f1'])
        assert.match(String(await scene.ask(line)), /OOM the command needs more of a key/, line);
      assert.ok(scene.leavesRead[0] === 0, `${scene.leavesRead[0]} leaves`);
      assert.match(String(await scene.ask('LRANGE l 0 -1')), /OOM the command needs more of a key/);
      assert.deepEqual(await scene.askAll(['HDEL h f1', 'DEL l']), [1, 1]);
    });
  }));

test('the first members that unloaded leaves keep are counted, and a set stops growing when they fill the memory', async () => {
  const scene = new Scene(1, 1);
  const memberOf = (i: number) => String(i).padEnd(800, 'x');
  await scene.play(async () => {
    assert.ok(await scene.cluster.startAll());
    const [store] = scene.stores;
    store.setMemoryLimit(100_000);
    store.keys.wholeKeyBytes = 100_000;
    let count = 0;
    for (; (await scene.ask(`SADD s ${memberOf(count)}`)) === 1; await scene.cluster.time.sleep(100))
      assert.ok(++count < 500, 'the set has no limit');
    assert.ok(count * 800 > 100_000, `the set is refused with ${count} members`);
    await scene.reload();
    assert.equal(await scene.ask('SCARD s'), count);
    const o = store.keys.partialKeys.list()[0];
    assert.ok(o.cost > o.state!.absent!.count * 800, `${o.cost} bytes are counted`);
    assert.match(String(await scene.ask('SADD s new')), /OOM the key must fit/);
    for (let i = 0; i < count - 20; i++) assert.equal(await scene.ask(`SREM s ${memberOf(i)}`), 1);
    assert.equal(await scene.ask('SADD s new'), 1);
  });
});

test('a payload that restores to more than a node can store at once is refused', async () => {
  const scene = new Scene(1, 1);
  await scene.play(async () => {
    await scene.start();
    const restore = "EVAL return_redis.call('restore',KEYS[2],0,redis.call('dump',KEYS[1])) 2 l copy";
    scene.stores[0].keys.spareBytes = 200_000;
    assert.match(String(await scene.ask(restore)), /OOM the command needs more of a key/);
    scene.stores[0].keys.spareBytes = 500_000;
    assert.equal(await scene.ask(restore), 'OK');
  });
});

for (const nodes of cases([1], [3]))
  for (const seed of seeds(1, 3, 12))
    scaledTest(`a replay that reads only some leaves restores every write (${nodes} nodes, seed ${seed})`, () =>
      withLimits({ [LARGE_KEY_BYTES.name]: 1024 }, async () => {
        const scene = new Scene(seed, nodes);
        const { cluster } = scene;
        const next = commands(new SeededRandom(seed));
        const crash = async () => {
          const [machine] = cluster.machines;
          await machine.server!.store.journal.flush();
          cluster.kill(machine);
          if (nodes > 1) await cluster.time.sleep(1000);
          await cluster.start(machine);
          await machine.server!.store.keys.catchUpAll();
          assert.ok(await cluster.ready(60_000));
        };
        await scene.play(async () => {
          await scene.start();
          for (let round = 0; round < effort(3, 20); round++) {
            await scene.reload();
            for (let i = 0; i < 12; i++) await scene.askAll(next());
            const before = comparable(WHOLE, await scene.askAll(WHOLE));
            await crash();
            assert.deepEqual(comparable(WHOLE, await scene.askAll(WHOLE)), before);
          }
        });
        assert.deepEqual(cluster.problems, []);
      }),
    );

const IN_PARTS = {
  'state-whole-bytes': 1024,
  'key-part-bytes': 8192,
  'key-part-additions': 16,
  'key-part-plan-bytes': 16_384,
};

for (const seed of seeds(0, 5, 40))
  scaledTest(`replicas that are repaired in parts come to the same state (seed ${seed})`, () =>
    withLimits(IN_PARTS, async () => {
      const scene = new Scene(seed, 3);
      const { cluster } = scene;
      const random = new SeededRandom(seed);
      const next = commands(random);
      const write = async (at: Machine, count: number) => {
        for (let i = 0; i < count; i++) await scene.askAll(next(), at);
      };
      const restart = async (machine: Machine) => {
        await machine.server?.store.journal.flush();
        if (machine.state === 'up') cluster.kill(machine);
        await cluster.start(machine);
      };
      const parts = TUNABLES.get('key-part-additions')!;
      const before = parts.timesReached;
      await scene.play(async () => {
        await scene.start();
        for (let round = 0; round < 3; round++) {
          const [a, b, c] = [0, 1, 2].map((i) => cluster.machines[(round + seed + i) % 3]);
          const isCut = (round + seed) % 2 === 0;
          if (isCut) cluster.network.partition([a.host, b.host], [c.host]);
          else cluster.kill(c);
          await cluster.time.sleep(3000);
          await write(a, 60);
          if (isCut) await write(c, 30);
          const expected = isCut ? null : comparable(WHOLE, await scene.askAll(WHOLE, a));
          // A restart loses the recent events, and leaves the leaves on disk.
          for (const machine of [a, b]) await restart(machine);
          cluster.network.healAll();
          await restart(c);
          await cluster.time.sleep(random.int(300));
          await restart([a, c][random.int(2)]);
          assert.ok(await cluster.ready(60_000));
          if (expected !== null) assert.deepEqual(comparable(WHOLE, await scene.askAll(WHOLE, c)), expected);
          await write(b, 10);
          if (round === 2) await cluster.join();
          await cluster.time.sleep(20_000);
          assert.deepEqual(checkConvergence(await cluster.copies(KEYS)).problems, []);
          const damaged = cluster.members.map(({ server }) => server!.routing!.cluster.repair.stats.damaged);
          assert.deepEqual(new Set(damaged), new Set([0]));
        }
      });
      assert.ok(parts.timesReached > before);
      assert.deepEqual(cluster.problems, []);
    }),
  );

longTest('a repair in parts ends although reading the whole collection takes longer than a frame may', () =>
  withLimits({ ...IN_PARTS, 'key-part-bytes': 32_768 }, async () => {
    const scene = new Scene(1, 2);
    const { cluster } = scene;
    const [a, b] = cluster.machines;
    await scene.play(async () => {
      assert.ok(await cluster.startAll());
      for (let i = 0; i < 200; i++) await scene.ask(`HSET big f${i} ${'x'.repeat(20_000)}`);
      await scene.reload();
      cluster.kill(b);
      await cluster.time.sleep(3000);
      await scene.askAll(['HSET big last 1', 'HDEL big f7']);
      // The restart loses the events that `b` lacks.
      await a.server!.store.reload();
      cluster.kill(a);
      scene.rowMs = 50;
      // Leaves do not stay in memory, as if the collection were larger than it.
      for (const machine of [a, b]) machine.directives = [['maxmemory', '1mb']];
      await Promise.all([cluster.start(a), cluster.start(b)]);
      await cluster.time.sleep(120_000);
      const [one, other] = scene.stores.map((store) =>
        headOf(store.keys, store.placeOf(store.keys.databases[0], 'big'))?.contextHash(),
      );
      assert.ok(one !== undefined);
      assert.equal(other, one);
    });
  }),
);

// The replay applies all records before a flush first, so it meets the key twice.
for (const later of ['HSET h f300 b', 'HEXPIRE h 9999 FIELDS 1 f300'])
  test(`a replay finds the leaves for ${later.split(' ')[0]} behind the flush of another database`, () =>
    withLimits({ [LARGE_KEY_BYTES.name]: 1024 }, async () => {
      const scene = new Scene(1, 1);
      const { cluster } = scene;
      const [machine] = cluster.machines;
      machine.directives = [['databases', '2']];
      await scene.play(async () => {
        await scene.start();
        await scene.reload();
        const { store } = machine.server!;
        void store.checkpointer.pauseDuring(() => new Promise(() => {}));
        const client = cluster.strictClient();
        await client.connect(machine.address);
        await client.send(['HSET h f1 a', 'SELECT 1', 'SET k v', 'FLUSHDB', 'SELECT 0', later].map(wordsOf));
        const before = await scene.ask('HMGET h f1 f300');
        assert.equal((before as string[])[0], 'a');
        await store.journal.flush();
        cluster.kill(machine);
        await cluster.start(machine);
        assert.deepEqual(await scene.ask('HMGET h f1 f300'), before);
      });
      assert.deepEqual(cluster.problems, []);
    }));

const flipped = ({ payload }: EntryRow) => Buffer.from(payload.map((byte, i) => (i === 20 ? byte ^ 1 : byte)));

for (const nodes of cases([1], [3]))
  for (const how of nodes === 1 ? ['lost', 'changed', 'of an earlier write'] : ['changed'])
    scaledTest(`a leaf that is ${how} never looks empty (${nodes} nodes)`, async () => {
      const scene = new Scene(2, nodes);
      await scene.play(async () => {
        await scene.start();
        let earlier: Buffer | null = null;
        await scene.harm(ITEMS, ({ payload }) => (earlier = Buffer.from(payload)));
        await scene.ask(FILL.h[0]);
        await scene.reload();
        await scene.harm(ITEMS, (row) => (how === 'lost' ? null : how === 'changed' ? flipped(row) : earlier));
        const fields = `h ${times(COUNT, (i) => `f${i}`)}`;
        // the key has a change that is not checkpointed when the damage is found
        await scene.ask('EXPIRE h 9999');
        const reply = await scene.ask(`HMGET ${fields}`, scene.cluster.homes('h')[0]);
        if (nodes === 1) assert.match(String(reply), /IOERR the key "h" is damaged/);
        else assert.deepEqual(reply, wordsOf(times(COUNT, (i) => `@${i}`)));
        assert.equal(scene.coordinator.damage.healedRows, nodes === 1 ? 0 : 1);
      });
    });

test('damage that the scrub finds is mended from memory if the leaf is there, and reported if it is not', async () => {
  for (const isThere of [true, false]) {
    const scene = new Scene(2, 1);
    await scene.play(async () => {
      await scene.start();
      await scene.reload();
      // the first leaf, or none
      await scene.ask(isThere ? 'HSCAN h 0 COUNT 1' : 'HLEN h');
      await scene.harm(ITEMS, flipped);
      await scene.stores[0].scrub.runPass();
      await scene.cluster.time.sleep(3000);
      assert.equal(scene.stores[0].damage.trouble, isThere ? null : 'the key "h" is damaged on disk');
      await scene.reload();
      assert.match(String(await scene.ask('HVALS h')), isThere ? /^(@\d+\.+,?){400}$/ : /IOERR/);
    });
  }
});

test('without a sound directory a collection is read whole, and its next checkpoint writes one', async () => {
  const scene = new Scene(2, 1);
  await scene.play(async () => {
    await scene.start();
    for (const change of [flipped, () => null]) {
      await scene.reload();
      await scene.harm(DIRECTORY, change);
      scene.leavesRead.fill(0);
      assert.equal(await scene.ask('HSET h f1 v'), 0);
      assert.ok(scene.leavesRead[0] > 10);
      await scene.reload();
      assert.deepEqual([await scene.ask('HGET h f1'), scene.leavesRead[0]], ['v', 1]);
    }
  });
});

for (const nodes of cases([1], [3]))
  scaledTest(`a partial key expires, is flushed, and has the digest of the whole one (${nodes} nodes)`, async () => {
    const scene = new Scene(3, nodes);
    await scene.play(async () => {
      await scene.start();
      const digest = await scene.ask('DEBUG DIGEST');
      await scene.reload();
      await scene.askAll(['HLEN h', 'LINDEX l 5']);
      assert.equal(await scene.ask('DEBUG DIGEST'), digest);
      await scene.reload();
      await scene.askAll(['PEXPIRE h 100', 'LPUSH l v']);
      await scene.cluster.time.sleep(6000);
      assert.deepEqual(
        scene.stores.map(({ keys }) => keys.databases[0].keys),
        new Array(nodes).fill(KEYS.length - 1),
      );
      await scene.askAll(['FLUSHALL', 'LPUSH l w']);
      await scene.reload();
      assert.deepEqual(await scene.askAll(['LRANGE l 0 -1', 'DBSIZE']), [['w'], 1]);
    });
    assert.deepEqual(scene.cluster.problems, []);
  });

test('a large collection is checkpointed before a stop, and long before the journal is full', async () => {
  const scene = new Scene(4, 1);
  const { cluster } = scene;
  const [machine] = cluster.machines;
  const push = () => cluster.ask(machine, ['RPUSH', 'l', ...new Array(8).fill('v'.repeat(200_000))]);
  await scene.play(async () => {
    assert.ok(await cluster.startAll());
    await push();
    await cluster.stop(machine);
    await cluster.start(machine);
    assert.equal(scene.stores[0].replay.batches, 0);
    for (let i = 0; i < 6; i++) await push();
    await cluster.time.sleep(500);
    assert.ok(scene.stores[0].journal.backlogBytes < 2_000_000);
    assert.equal(await scene.ask('LLEN l'), 56);
  });
});
