// @isolation simulated
/** Sliding sessions in whole clusters: a key lives until its last acknowledged deadline, with its contents. */

import assert from 'node:assert/strict';
import { LARGE_BYTES } from '../../../crdt/core/recent-events.ts';
import { checkConvergence } from '../../checkers/convergence.ts';
import type { Machine } from '../../cluster.ts';
import { bulkSeeds, longTest, test, tieredTest } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import { SeededRandom } from '../../world/random.ts';

const LONG = 'x'.repeat(5000);

interface Kind {
  make: string[];
  read: string;
  shows: unknown;
  /** Sets the deadline `T`. */
  slide?: string;
}

const KINDS: Record<string, Kind> = {
  string: { make: ['SET K ada'], read: 'GET K', shows: 'ada', slide: 'GETEX K PXAT T' },
  counter: { make: ['INCRBY K 7'], read: 'GET K', shows: '7' },
  based: { make: ['SET K 10', 'INCR K'], read: 'GET K', shows: '11' },
  long: { make: [`SET K ${LONG}`, 'APPEND K y'], read: 'GET K', shows: `${LONG}y` },
  hash: { make: ['HSET K a 1', 'HINCRBY K n 2'], read: 'HMGET K a n', shows: ['1', '2'] },
  list: { make: ['RPUSH K b c', 'LPUSH K a'], read: 'LRANGE K 0 -1', shows: ['a', 'b', 'c'] },
  set: { make: ['SADD K a b'], read: 'SCARD K', shows: 2 },
  zset: { make: ['ZADD K 1 a', 'ZINCRBY K 2 a'], read: 'ZSCORE K a', shows: '3' },
  stream: { make: ['XADD K 1-1 a b'], read: 'XLEN K', shows: 1 },
  hll: { make: ['PFADD K a b c'], read: 'PFCOUNT K', shows: 3 },
  field: { make: ['HSET K f v'], read: 'HGET K f', shows: 'v', slide: 'HPEXPIREAT K T FIELDS 1 f' },
};

function words(line: string, key: string, deadline = 0): string[] {
  return line.split(' ').map((word) => (word === 'K' ? key : word === 'T' ? String(deadline) : word));
}

class Session {
  readonly key: string;
  readonly kind: Kind;
  /** The latest deadline that was acknowledged, and that was asked for. */
  promised = 0;
  asked = 0;

  constructor(name: string, i: number) {
    this.key = `${name}:${i}`;
    this.kind = KINDS[name];
  }

  async begin(s: Scene, deadline: number): Promise<void> {
    const at = s.cluster.machines.find((m) => m.server !== null)!;
    for (const line of this.kind.make) assert.equal((await s.cluster.ask(at, words(line, this.key))).kind, 'ok');
    assert.ok(await this.slide(s, at, deadline));
  }

  async slide(s: Scene, at: Machine, deadline: number): Promise<boolean> {
    this.asked = deadline;
    const outcome = await s.cluster.ask(at, words(this.kind.slide ?? 'PEXPIREAT K T', this.key, deadline), 8000);
    const isDone = outcome.kind === 'ok' && ['1', 'ada'].includes(String(outcome.reply));
    if (isDone) this.promised = deadline;
    return isDone;
  }

  async check(s: Scene, isThere: boolean): Promise<void> {
    for (const m of s.cluster.machines) {
      const outcome = await s.cluster.ask(m, words(isThere ? this.kind.read : 'EXISTS K', this.key));
      assert.deepEqual([this.key, outcome], [this.key, { kind: 'ok', reply: isThere ? this.kind.shows : 0 }]);
    }
  }
}

function sessions(each: number): Session[] {
  return Object.keys(KINDS).flatMap((name) => Array.from({ length: each }, (_, i) => new Session(name, i)));
}

async function play(s: Scene, all: readonly Session[], scene: () => Promise<void>): Promise<void> {
  await s.play(async () => {
    await scene();
    const differences = async () => checkConvergence(await s.cluster.copies(all.map((x) => x.key))).problems;
    // replicas differ for a moment while a tombstone is reaped
    for (let i = 0; i < 60 && (await differences()).length > 0; i++) await s.sleep(1000);
    assert.deepEqual(await differences(), []);
  });
}

async function heal(s: Scene): Promise<void> {
  s.cluster.network.healAll();
  for (const m of s.cluster.machines) if (m.state === 'down') void s.cluster.start(m);
  assert.ok(await s.cluster.ready(60_000));
  await s.sleep(10_000);
}

longTest('a node prolongs keys in a cut and dies: the others hide them until it is back', async () => {
  const s = new Scene({ seed: 1, nodes: 3, appendfsync: 'always' });
  const all = sessions(2);
  await play(s, all, async () => {
    const [a, ...others] = s.cluster.machines;
    const first = s.time.now() + 10_000;
    for (const x of all) await x.begin(s, first);
    for (const m of others) s.cut(a, m);
    await s.sleep(3000);
    const kept = all.filter((x) => x.key.endsWith(':0'));
    for (const x of kept) assert.ok(await x.slide(s, a, first + 3_600_000));
    await s.cluster.stop(a);
    await s.sleep(first + 7000 - s.time.now());
    for (const m of others) assert.equal(await say(s, m, 'DBSIZE'), 0);
    // so that they are on disk only
    for (const m of others) await s.cluster.stop(m);
    await heal(s);
    for (const x of all) await x.check(s, kept.includes(x));
  });
});

/** Runs a line that must not fail, and returns its reply. */
async function say(s: Scene, at: Machine, line: string | string[]): Promise<unknown> {
  const outcome = await s.cluster.client().call(at.address, typeof line === 'string' ? line.split(' ') : line, 8000);
  assert.ok(outcome.kind === 'ok', JSON.stringify(outcome));
  return outcome.reply;
}

longTest('DEL and SET of a hidden key win against a later deadline from elsewhere', async () => {
  const s = new Scene({ seed: 3, nodes: 3, appendfsync: 'always' });
  const all = sessions(3);
  const [kept, deleted, set] = [0, 1, 2].map((i) => all.filter((x) => x.key.endsWith(`:${i}`)));
  await play(s, all, async () => {
    const [a, b, c] = s.cluster.machines;
    const first = s.time.now() + 10_000;
    for (const x of all) await x.begin(s, first);
    for (const m of [b, c]) s.cut(a, m);
    await s.sleep(3000);
    for (const x of all) assert.ok(await x.slide(s, a, first + 3_600_000));
    await s.sleep(first + 7000 - s.time.now());
    s.cut(b, c);
    await s.sleep(3000);
    for (const x of deleted) await say(s, b, `DEL ${x.key}`);
    for (const x of set) await say(s, b, `SET ${x.key} new`);
    s.heal(a, c);
    await s.sleep(10_000);
    for (const x of all) assert.equal(await say(s, c, `EXISTS ${x.key}`), 1, x.key);
    for (const m of [a, c]) s.cluster.kill(m);
    await heal(s);
    for (const x of set) assert.deepEqual([x.key, await say(s, a, `GET ${x.key}`)], [x.key, 'new']);
    for (const x of deleted) await x.check(s, false);
    for (const x of kept) await x.check(s, true);
  });
});

test('a write to a hidden key makes a new one, which gets the deadline that was asked for elsewhere', async () => {
  const s = new Scene({ seed: 4, nodes: 3 });
  const WRITES: [kind: string, write: string, read: string, shows: unknown][] = [
    ['hash', 'HSET K b 2', 'HMGET K a b', [null, '2']],
    ['set', 'SADD K c', 'SCARD K', 1],
    ['counter', 'INCR K', 'GET K', '1'],
    ['based', 'INCR K', 'GET K', '1'],
    ['long', 'APPEND K z', 'GET K', 'z'],
    // these find nothing to change, and remove nothing
    ['list', 'LPOP K', 'LLEN K', 3],
    ['string', 'EXPIRE K 1', 'GET K', 'ada'],
  ];
  const all = WRITES.map(([kind, ...use]) => ({ x: new Session(kind, 0), use }));
  const keys = all.map(({ x }) => x);
  await play(s, keys, async () => {
    const [a, b, c] = s.cluster.machines;
    const first = s.time.now() + 8000;
    for (const x of keys) await x.begin(s, first);
    for (const m of [b, c]) s.cut(a, m);
    await s.sleep(3000);
    for (const x of keys) assert.ok(await x.slide(s, a, first + 3_600_000));
    await s.sleep(first + 100 - s.time.now());
    for (const { x, use } of all) await say(s, b, words(use[0], x.key));
    await heal(s);
    for (const { x, use } of all) {
      assert.deepEqual([x.key, await say(s, c, words(use[1], x.key))], [x.key, use[2]]);
      assert.equal(await say(s, c, `PEXPIRETIME ${x.key}`), x.promised, x.key);
    }
  });
});

longTest('a few fields are kept alive while very many expire', async () => {
  const s = new Scene({ seed: 5, nodes: 3 });
  const fields = Array.from({ length: 1500 }, (_, i) => `f${i}`);
  await play(s, [], async () => {
    const [a, b, c] = s.cluster.machines;
    const first = s.time.now() + 10_000;
    for (const key of ['some', 'all']) {
      await say(s, a, `HSET ${key} ${fields.join(' 1 ')} 1${key === 'some' ? ' stays 1 deleted 1' : ''}`);
      await say(s, a, `HPEXPIREAT ${key} ${first} FIELDS ${fields.length} ${fields.join(' ')}`);
    }
    for (const m of [b, c]) s.cut(a, m);
    await s.sleep(3000);
    await say(s, b, 'HDEL some deleted');
    for (const key of ['some', 'all']) {
      await say(s, a, `HPERSIST ${key} FIELDS 2 f1 f998`);
      await say(s, a, `HGETEX ${key} PERSIST FIELDS 1 f700`);
      await say(s, a, `HEXPIRE ${key} 3600 FIELDS 2 f2 f999`);
    }
    await s.sleep(first + 7000 - s.time.now());
    await heal(s);
    const kept = ['f1', 'f2', 'f700', 'f998', 'f999'];
    assert.deepEqual(((await say(s, b, 'HKEYS some')) as string[]).sort(), [...kept, 'stays']);
    assert.deepEqual(((await say(s, b, 'HKEYS all')) as string[]).sort(), kept);
    assert.deepEqual(await say(s, b, 'HTTL all FIELDS 2 f1 f700'), [-1, -1]);
  });
});

for (const [bytes, areBack] of [
  [1, false],
  [2 * LARGE_BYTES, true],
] as const)
  longTest(`five nodes: a stand-in prolongs its copy of ${bytes} bytes when it reaches no home`, async () => {
    const s = new Scene({ seed: 2, nodes: 5 });
    const x = new Session('hash', 0);
    await play(s, [x], async () => {
      const homes = s.cluster.homes(x.key);
      const first = s.time.now() + 15_000;
      for (const m of homes.slice(1)) s.cluster.kill(m);
      await s.sleep(3000);
      await say(s, homes[0], ['HSET', x.key, 'filler', 'x'.repeat(bytes)]);
      await x.begin(s, first);
      const fallback = s.cluster.machines.find((m) => !homes.includes(m) && s.has(m, x.key))!;
      for (const m of s.cluster.machines) if (m !== fallback) s.cut(m, fallback);
      // then every home knows the key, and lacks only the new deadline
      if (areBack) for (const m of homes.slice(1)) void s.cluster.start(m);
      await s.sleep(4000);
      assert.ok(await x.slide(s, fallback, first + 3_600_000));
      await s.sleep(first + 8000 - s.time.now());
      await heal(s);
      await x.check(s, true);
    });
  });

for (const seed of bulkSeeds(0, 6, 100)) {
  const nodes = seed % 2 === 0 ? 5 : 3;
  tieredTest(`sliding sessions on ${nodes} nodes under cuts, dead links and kills, seed ${seed}`, async () => {
    const s = new Scene({ seed, nodes, appendfsync: 'always' });
    const random = new SeededRandom(seed);
    const all = sessions(3);
    await play(s, all, async () => {
      const { machines, network } = s.cluster;
      const pick = () => machines[random.int(nodes)];
      for (const x of all) await x.begin(s, s.time.now() + 12_000);
      const end = s.time.now() + 45_000;
      const use = async (x: Session) => {
        let at = pick();
        // a third are abandoned, and the last deadline of the others outlasts the healing
        const isAbandoned = random.int(3) === 0;
        const last = s.time.now() + random.int(45_000);
        while (s.time.now() < last) {
          await s.sleep(1000 + random.int(4000));
          if (random.int(4) === 0) at = pick();
          await x.slide(s, at, s.time.now() + 12_000);
        }
        if (!isAbandoned) await x.slide(s, at, end + 3_600_000);
      };
      const harm = async () => {
        while (s.time.now() < end) {
          const [a, b] = [pick(), pick()];
          const how = random.int(5);
          if (how < 3) for (const m of machines) if (m !== a && (how < 2 || m !== b)) s.cut(a, m);
          if (how === 3 && a !== b) s.cut(a, b);
          if (how === 4 && a.state !== 'down') s.cluster.kill(a);
          await s.sleep(3000 + random.int(20_000));
          if (random.int(3) === 0) continue;
          network.healAll();
          for (const m of machines) if (m.state === 'down') void s.cluster.start(m);
          await s.sleep(random.int(3000));
        }
      };
      await Promise.all([harm(), ...all.map(use)]);
      await heal(s);
      await s.sleep(13_000);
      const now = s.time.now();
      const [living, over] = [all.filter((x) => x.promised > now), all.filter((x) => x.asked < now)];
      assert.ok(living.length > 0 && over.length > 0);
      for (const x of living) await x.check(s, true);
      for (const x of over) await x.check(s, false);
    });
  });
}
