// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SlicedCopy } from '../../crdt/batch/copy.ts';
import { GroupScene } from '../../sim/scenes/group-scene.ts';

const SOURCES = ['SET ?text v', 'SADD ?set 1', 'GEOADD ?geo 1 1 m', 'SET ?old v', 'SET ?older v'];
/** `?` stands for the prefix of the keys, and `!` for the key that the command creates. */
const COPIES = [
  ...['COPY ?set !', 'RENAME ?old !', 'RENAMENX ?older !', 'SORT ?set STORE !', 'BITOP NOT ! ?text'],
  ...['UNION', 'INTER', 'DIFF'].flatMap((name) => [`S${name}STORE ! ?set`, `Z${name}STORE ! 1 ?geo`]),
  ...['ZRANGESTORE ! ?geo 0 -1', 'GEOSEARCHSTORE ! ?geo FROMMEMBER m BYRADIUS 1 km'],
  ...['GEORADIUS ?geo 1 1 1 km STORE !', 'GEORADIUSBYMEMBER ?geo m 1 km STORE !'],
];

const PLACES = [
  ['on one node', 1, ''],
  ['with leases', 3, ''],
  ['when they are forwarded', 3, '{tag}'],
  ['in a group', 3, 'balance:'],
] as const;

/** Makes all stores look overloaded until the result is called. */
function overload({ machines }: GroupScene): () => void {
  let isOverloaded = true;
  for (const { server } of machines) {
    server!.store.isOverloaded = () => isOverloaded;
    // The commands stand for those that have arrived before the input is paused.
    server!['connections'].input.throttle = () => {};
  }
  return () => (isOverloaded = false);
}

for (const [where, nodes, prefix] of PLACES)
  test(`huge writes wait for an overloaded store, and then run once, ${where}`, () => {
    const scene = new GroupScene(nodes, prefix === 'balance:' ? {} : { settings: [] });
    return scene.play(async () => {
      const { machines, time } = scene;
      const value = 'x'.repeat(2000);
      await scene.call(machines[0], 'SET', `${prefix}first`, '1');
      for (const { server } of machines) server!.store.keys.accounts.hugeBytes = value.length;
      const endOverload = overload(scene);
      const script = "redis.call('APPEND', KEYS[1], ARGV[1]) return redis.call('APPEND', KEYS[2], ARGV[1])";
      const commands = ['a', 'b', 'c'].flatMap((name) => [
        ['APPEND', `${prefix}${name}1`, value],
        ['EVAL', script, '2', `${prefix}${name}2`, `${prefix}${name}3`, value],
      ]);
      const replies: unknown[] = [];
      const all = commands.map(async (words, i) => {
        const outcome = await scene.client().call(machines[i % nodes].address, words, 10_000);
        replies.push(outcome.kind === 'ok' ? outcome.reply : outcome.message);
      });
      await time.sleep(1000);
      assert.deepEqual(replies, []);
      endOverload();
      await Promise.all(all);
      assert.deepEqual(replies, Array(commands.length).fill(value.length));
    });
  });

for (const [where, nodes, prefix] of PLACES)
  test(`copies wait for an overloaded store, and then run once and in order, ${where}`, () => {
    const scene = new GroupScene(nodes, prefix === 'balance:' ? {} : { settings: [] });
    const wordsOf = (line: string, i = 0) => line.replace('!', `?made${i}`).replaceAll('?', prefix).split(' ');
    return scene.play(async () => {
      const { machines, time } = scene;
      for (const line of SOURCES) await scene.call(machines[0], ...wordsOf(line));
      const endOverload = overload(scene);
      let done = 0;
      const replies = COPIES.map(async (line, i) => {
        const commands = [wordsOf(line, i), wordsOf('EXISTS !', i)];
        const outcomes = await scene.client().pipeline(machines[i % nodes].address, commands, 10_000);
        done++;
        return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message));
      });
      await time.sleep(1000);
      assert.equal(done, 0);
      endOverload();
      const expected = COPIES.map((line) => [line.startsWith('RENAME ') ? 'OK' : 1, 1]);
      assert.deepEqual(await Promise.all(replies), expected);
    });
  });

for (const line of ['COPY ? ?copy', 'RENAME ? ?renamed', 'MOVE ? 1'])
  for (const isLarge of [true, false])
    test(`${line.split(' ')[0]} prepares ${isLarge ? 'large keys one at a time' : 'other keys side by side'}`, (t) => {
      const scene = new GroupScene(1, { settings: [['databases', '2']] });
      return scene.play(async () => {
        const [machine] = scene.machines;
        const lists = ['a', 'b', 'c'];
        const items = Array.from({ length: 20_000 }, (_, i) => i);
        for (const list of lists) await scene.call(machine, 'RPUSH', list, ...items);
        const { keys, slicer } = machine.server!.store;
        keys.accounts.hugeBytes = isLarge ? 125e3 : 125e6;
        slicer['pause'] = () => scene.time.sleep(20);
        const { mock } = t.mock.method(SlicedCopy.prototype, 'step');
        const replies = lists.map((list) => scene.call(machine, ...line.replaceAll('?', list).split(' ')));
        assert.deepEqual(new Set(await Promise.all(replies)), new Set([line.startsWith('RENAME') ? 'OK' : 1]));
        const copies = mock.calls.map((call) => call.this);
        const turns = copies.filter((copy, i) => copy !== copies[i - 1]).length;
        assert.ok(isLarge ? turns === lists.length : turns > lists.length, `${turns} turns`);
      });
    });

test('other keys leave the memory before a huge copy is made, and its source stays', () => {
  const scene = new GroupScene(1, { settings: [] });
  return scene.play(async () => {
    const [machine] = scene.machines;
    const { store } = machine.server!;
    const { accounts } = store.keys;
    const item = 'x'.repeat(10_000);
    await scene.call(machine, 'RPUSH', 'list', ...Array(100).fill(item));
    for (let i = 0; i < 30; i++) await scene.call(machine, 'SET', `other${i}`, item.repeat(10));
    await store.checkpointer.drain();
    const before = accounts.bytes;
    store.setMemoryLimit(before * 1.05, before * 1.05);
    accounts.hugeBytes = 500_000;
    const { loads } = store.keyCache;
    assert.equal(await scene.call(machine, 'COPY', 'list', 'copy'), 1);
    assert.ok(accounts.bytes < 0.75 * before, `${accounts.bytes} of ${before} bytes`);
    assert.ok(store.keyCache.loads - loads <= 1, 'only the target may be looked up on disk');
    await scene.time.sleep(100);
    assert.equal(accounts.reservedBytes, 0);
  });
});
