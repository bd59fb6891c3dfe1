// @isolation simulated
/** A script that removes a whole backlog, as those of BullMQ do, takes little work for each key or is refused early. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { NamedKeys } from '../../../commands/core/named-keys.ts';
import { Items } from '../../../crdt/core/items.ts';
import type { Engine } from '../../../ports/engine.ts';
import type { GrammeServer } from '../../../server/server.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const KB = 1024;
const IN_GROUP = [['linearizable-keys', 'jobs', 'q:']];
const PLACES = {
  'one node': () => new GroupScene(1, { partitions: 4, settings: [] }),
  'one node with a group': () => new GroupScene(1, { partitions: 4, settings: IN_GROUP }),
  'a group': () => new GroupScene(3, { partitions: 4, settings: IN_GROUP }),
  'three nodes': () => new GroupScene(3, { partitions: 8, settings: [['cluster-coordinators', 'each']] }),
};

/** Completes a job and removes all but the newest. Each job has six keys, of which only one exists. */
const COMPLETE = `
  redis.call('DEL', 'q:new:lock', 'q:new:a', 'q:new:b', 'q:new:c', 'q:new:d', 'q:new:e')
  redis.call('ZADD', KEYS[1], 1e9, 'new')
  local ids = redis.call('ZREVRANGE', KEYS[1], 1, -1)
  for _, id in ipairs(ids) do
    local job = 'q:' .. id
    redis.call('HGET', job, 'parent')
    redis.call('DEL', job, job .. ':1', job .. ':2', job .. ':3', job .. ':4', job .. ':5')
  end
  redis.call('ZREMRANGEBYRANK', KEYS[1], 0, -2)
  return #ids`;

class Backlog {
  readonly scene: GroupScene;
  readonly servers: GrammeServer[];
  /** The node that runs the script. */
  readonly at: Machine;

  constructor(scene: GroupScene, at: Machine) {
    this.scene = scene;
    this.at = at;
    this.servers = scene.machines.map(({ server }) => server!);
  }

  static play(place: keyof typeof PLACES, jobs: number, data: string, work: (backlog: Backlog) => Promise<void>) {
    const scene = PLACES[place]();
    return scene.play(async () => {
      const ids = Array.from({ length: jobs }, (_, i) => String(i));
      const commands = ids.map((id) => ['HSET', `q:${id}`, 'data', data]);
      commands.push(['ZADD', 'q:done', ...ids.flatMap((id) => [id, id])]);
      await scene.client().pipeline(scene.machines[0].address, commands, 10_000);
      await scene.time.sleep(100);
      const coordinates = ({ server }: Machine) => {
        const [cluster, slot] = [server!.routing?.cluster, server!.keys.groups.slotOf('q:done')];
        if (cluster === undefined) return true;
        return cluster.groups.at(slot)?.isServing ?? cluster.routeOf(slot).coordinator === null;
      };
      await work(new Backlog(scene, scene.machines.find(coordinates)!));
    });
  }

  get server(): GrammeServer {
    return this.at.server!;
  }

  call(...words: (string | number)[]): Promise<unknown> {
    return this.scene.call(this.at, ...words);
  }

  complete(): Promise<unknown> {
    return this.call('EVAL', COMPLETE, 1, 'q:done');
  }

  lowerKeyBudget(bytes: number): void {
    for (const server of this.servers) server.memory = { ...server.memory, objects: bytes };
  }

  async moveToDisk(): Promise<void> {
    for (const { store } of this.servers) {
      await store.checkpointer.drain();
      store.keyCache.clear();
    }
  }

  countRuns(t: TestContext): () => number {
    const spies = this.servers.map(({ scripts }) => t.mock.method(scripts.vm, 'run'));
    return () => spies.reduce((sum, spy) => sum + spy.mock.callCount(), 0);
  }

  assertLogged(text: RegExp): void {
    assert.equal(
      this.at.log!.last.filter((line) => / warn a script was refused/.test(line) && text.test(line)).length,
      1,
    );
  }
}

for (const place of cases<keyof typeof PLACES>(['one node with a group'], ['a group']))
  scaledTest(`a script lists none of the keys that it has at hand on ${place}`, (t) =>
    Backlog.play(place, 50, 'x', async (backlog) => {
      const add = t.mock.method(NamedKeys.prototype, 'add');
      assert.equal(await backlog.complete(), 50);
      assert.equal(add.mock.callCount(), 0);
    }),
  );

test('the keys that a script does not name are limited by their bytes, and the log names the limit', () =>
  Backlog.play('three nodes', 1, 'x', async (backlog) => {
    backlog.lowerKeyBudget(100 * KB);
    const script = `redis.call('INCR', KEYS[1]) for i = 1, 50 do redis.call('GET', ARGV[1] .. i) end return 1`;
    assert.equal(await backlog.call('EVAL', script, 1, 'q:done:n', 'short'), 1);
    for (let i = 0; i < 2; i++)
      assert.match(String(await backlog.call('EVAL', script, 1, 'q:done:n', 'long'.repeat(KB))), /too many keys/);
    assert.equal(await backlog.call('GET', 'q:done:n'), '1');
    const lines = backlog.scene.machines.flatMap(({ log }) => log!.last.filter((line) => / was refused/.test(line)));
    assert.equal(lines.length, 1);
    assert.match(lines[0], /too many keys.* raise the key budget/);
  }));

test('the keys of a list of jobs are leased once, and stay packed', (t) =>
  Backlog.play('three nodes', 200, 'x', async (backlog) => {
    const acquire = t.mock.method(backlog.server.routing!.cluster.leases.holder, 'acquireKeys');
    const unpacks = backlog.servers.map(({ keys }) => t.mock.method(keys.packed, 'toObject'));
    assert.equal(await backlog.complete(), 200);
    const sizes = acquire.mock.calls.map(({ arguments: [{ own, grantedKeys }] }) =>
      [own, ...grantedKeys.values()].reduce((sum, places) => sum + places.length, 0),
    );
    assert.equal(sizes.filter((size) => size > 200).length, 1, `leases of ${sizes} keys`);
    for (const { mock } of unpacks) assert.ok(mock.callCount() < 10, `${mock.callCount()} keys were unpacked`);
  }));

longTest('nodes that a wide script has stalled compare their partitions, and do not read each key', (t) =>
  Backlog.play('three nodes', 400, 'x', async (backlog) => {
    const clusters = backlog.servers.map(({ routing }) => routing!.cluster);
    const { holder } = backlog.server.routing!.cluster.leases;
    const acquireKeys = holder.acquireKeys.bind(holder);
    holder.acquireKeys = (plan, callbacks) => {
      if (plan.own.length > 200) for (const { repair } of clusters) repair.syncState.lose();
      acquireKeys(plan, callbacks);
    };
    const reads = clusters.map(({ reads }) => t.mock.method(reads, 'read'));
    assert.equal(await backlog.complete(), 400);
    for (const { mock } of reads) assert.ok(mock.callCount() < 10, `${mock.callCount()} keys were read`);
  }),
);

test('a script whose keys on disk lie far apart runs only a few times', (t) =>
  Backlog.play('one node', 10, 'x', async (backlog) => {
    await backlog.moveToDisk();
    const runs = backlog.countRuns(t);
    const script = `for i = 0, 9 do for _ = 1, 1100 do redis.call('EXISTS', KEYS[1]) end redis.call('EXISTS', 'q:' .. i) end`;
    assert.equal(await backlog.call('EVAL', script, 1, 'q:done'), null);
    assert.ok(runs() <= 5, `${runs()} runs`);
  }));

test('deleted keys count towards the memory of a script, and are packed again when it is undone', () =>
  Backlog.play('one node', 100, 'x', async (backlog) => {
    const { accounts } = backlog.server.keys;
    const before = accounts.objectBytes;
    backlog.lowerKeyBudget(90 * KB);
    assert.match(String(await backlog.complete()), /writes more .* raise the key budget/);
    backlog.assertLogged(/writes more/);
    assert.ok(accounts.objectBytes < before + 10 * KB, `${accounts.objectBytes - before} bytes more`);
    assert.equal(await backlog.call('DBSIZE'), 101);
    assert.equal(await backlog.call('HGET', 'q:99', 'data'), 'x');
  }));

test('a script that removes the elements of a list one by one does not scan the list for each', (t) =>
  Backlog.play('one node', 1, 'x', async (backlog) => {
    const elements = Array.from({ length: 700 }, (_, i) => String(i % 200));
    await backlog.call('RPUSH', 'q:wait', ...elements);
    const scans = t.mock.method(Items.prototype, 'walkData');
    // Absent values make the script build an index. A push in between must not be missed.
    const steps = [0, 1].flatMap(() => [
      ...Array.from({ length: 60 }, (_, i) => ['LREM', 1, `absent${i}`] as const),
      ...[1, -1, 2, -2, 0, -9, 9].flatMap((count, i) => [0, 1].map(() => ['LREM', count, String(i)] as const)),
      ['RPUSH', 0, '1'] as const,
    ]);
    const expected = steps.map(([name, count, value]) => {
      if (name === 'RPUSH') return elements.push(value);
      const found = elements.flatMap((element, i) => (element === value ? [i] : []));
      const taken = count < 0 ? found.slice(count) : found.slice(0, count || undefined);
      for (const i of taken.reverse()) elements.splice(i, 1);
      return taken.length;
    });
    const calls = steps.map(
      ([name, count, value]) => `redis.call('${name}', KEYS[1], ${name === 'LREM' ? `${count},` : ''} '${value}')`,
    );
    assert.deepEqual(await backlog.call('EVAL', `return {${calls}}`, 1, 'q:wait'), expected);
    assert.ok(scans.mock.callCount() <= 40, `${scans.mock.callCount()} scans`);
    assert.deepEqual(await backlog.call('LRANGE', 'q:wait', 0, -1), elements);
  }));

/** Gives a simulated engine the sizes of its rows, which only an engine with files has. */
function tellSizes(engine: Engine): void {
  const sizeAt = async (place: number[]) => (await engine.load(place))[0]?.state.length ?? 0;
  engine.bytesAt = (places) => Promise.all(places.map(sizeAt));
}

for (const place of cases<keyof typeof PLACES>(['one node'], ['a group', 'three nodes']))
  scaledTest(`a script whose values do not fit is refused before they are read on ${place}`, () =>
    Backlog.play(place, 200, 'x'.repeat(3 * KB), async (backlog) => {
      await backlog.moveToDisk();
      const { engine, keyCache } = backlog.server.store;
      tellSizes(engine);
      // Neither the keys in memory nor those on disk exceed the limit by themselves.
      for (let id = 0; id < 100; id++) await backlog.call('HLEN', `q:${id}`);
      const { loads, limit, objectLimit } = keyCache;
      keyCache.limit = 500 * KB;
      keyCache.objectLimit = 330 * KB;
      assert.match(String(await backlog.complete()), /hold more .* let the script use fewer/);
      backlog.assertLogged(/hold more .* raise the (key budget|load limit)/);
      assert.ok(keyCache.loads - loads < 50, `${keyCache.loads - loads} keys were read`);
      Object.assign(keyCache, { limit, objectLimit });
      assert.equal(await backlog.complete(), 200);
    }),
  );
