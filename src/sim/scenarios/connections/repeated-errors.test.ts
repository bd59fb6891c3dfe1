// @isolation simulated
/**
 * An error that clients repeat by themselves has changed nothing (`base/error-codes`), wherever the error comes from.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_LEASED_KEYS } from '../../../server/routing/scatter.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { ErrorReply } from '../../world/resp-reader.ts';

const KEYS = Array.from({ length: 200 }, (_, i) => `key${i}`);
const BESIDE_WRITES = /^-?ERR the script or transaction may have written, but one of its commands failed: [a-z]/;

test('a write without enough copies is in doubt, a refused one is not, and errorstats counts each', () => {
  const scene = new GroupScene(3, { settings: [['write-min-nodes', '2']] });
  return scene.play(async () => {
    const [coordinator] = scene.homes('k');
    scene.isolate(coordinator);
    assert.match(String(await scene.call(coordinator, 'INCR', 'k')), /^-INDOUBT .* it may /);
    await scene.time.sleep(1000);
    assert.match(String(await scene.call(coordinator, 'INCR', 'k')), /^-NOREPLICAS .* nothing was changed$/);
    const stats = String(await scene.call(coordinator, 'INFO', 'errorstats'));
    assert.deepEqual(stats.match(/errorstat_.*/g), ['errorstat_INDOUBT:count=1', 'errorstat_NOREPLICAS:count=1']);
  });
});

test('a script or transaction passes on TRYAGAIN only if it has no effect', () => {
  // With one copy of each key, `KEYS` fails while a node is down.
  const scene = new GroupScene(2, { n: 1, r: 1, w: 1, settings: [] });
  return scene.play(async () => {
    const [node, lost] = scene.machines;
    const key = KEYS.find((k) => scene.homes(k)[0] === node)!;
    scene.kill(lost);
    await scene.time.sleep(1000);
    const run = async (script: string) => String(await scene.call(node, 'EVAL', script, 1, key));
    const [write, list] = ["redis.call('incr', KEYS[1])", "redis.pcall('keys', '*')"];
    assert.match(await run(`redis.call('get', KEYS[1]) return ${list}`), /^-TRYAGAIN /);
    assert.match(await run(`redis.pcall('lpush', KEYS[1]) return ${list}`), /^-TRYAGAIN /);
    assert.match(await run(`${write} return redis.call('keys', '*')`), /^-TRYAGAIN /);
    assert.equal(await scene.call(node, 'GET', key), null);
    assert.match(await run(`local failed = ${list} ${write} return failed`), BESIDE_WRITES);
    assert.match(await run(`redis.call('publish', 'c', 'm') return ${list}`), /^-TRYAGAIN /);
    assert.equal(await run(`${write} return redis.error_reply('TRYAGAIN my own')`), '-TRYAGAIN my own');
    assert.equal(await scene.call(node, 'GET', key), '2');

    const client = scene.strictClient();
    await client.connect(node.address);
    const errorIn = async (...commands: string[][]) => {
      const { reply } = (await client.send([['multi'], ...commands, ['exec']])).at(-1)!;
      return [reply].flat().find((reply) => reply instanceof ErrorReply)!.message;
    };
    assert.match(await errorIn(['get', key], ['keys', '*']), /^TRYAGAIN /);
    assert.match(await errorIn(['keys', '*'], ['incr', key]), /^EXECABORT .*: TRYAGAIN /);
    assert.match(await errorIn(['incr', key], ['eval', `return ${list}`, '0']), /^EXECABORT .*: TRYAGAIN /);
    assert.equal(await scene.call(node, 'GET', key), '2');
  });
});

for (const minimum of ['read-min-nodes', 'write-min-nodes'])
  test(`a DEL of which one key lacks ${minimum} is refused whole, and is in doubt if it has run in parts`, () => {
    const scene = new GroupScene(5, { partitions: 64, settings: [[minimum, '2']] });
    return scene.play(async () => {
      const [node, ...others] = scene.machines;
      const lost = others.slice(0, 2);
      const lostHomes = (key: string) => scene.homes(key).filter((home) => lost.includes(home)).length;
      const refused = KEYS.find((key) => lostHomes(key) === 2 && lost.includes(scene.homes(key)[0]))!;
      const served = KEYS.find((key) => lostHomes(key) < 2 && !scene.homes(refused).includes(scene.homes(key)[0]))!;
      assert.equal(await scene.call(node, 'MSET', refused, 1, served, 1), 'OK');
      // `read-min-nodes` concerns a write only while its coordinator must read first. That would end when the
      // coordinator has fetched the fallbacks' data.
      for (const { server } of scene.machines)
        server!.routing!.cluster.repair.syncState.gainProvisional = async () => {};
      for (const machine of lost) scene.kill(machine);
      await scene.time.sleep(20);
      assert.match(String(await scene.call(node, 'DEL', served, refused)), /^-NOREPLICAS /);
      assert.equal(await scene.call(node, 'EXISTS', served), 1);
      const many = [...Array(MAX_LEASED_KEYS.value).fill(served), refused];
      assert.match(String(await scene.call(node, 'DEL', ...many)), /^-INDOUBT some of the keys/);
      assert.equal(await scene.call(node, 'EXISTS', served), 0);
    });
  });

test('FT.DROPINDEX DD is in doubt only once it has deleted a key', () => {
  const scene = new GroupScene(4, { settings: [['write-min-nodes', '3']] });
  return scene.play(async () => {
    const [node, lost] = scene.machines;
    await scene.call(node, 'FT.CREATE', 'ix', 'SCHEMA', 't', 'TEXT');
    for (const isRefused of [true, false])
      await scene.call(node, 'HSET', KEYS.find((key) => scene.homes(key).includes(lost) === isRefused)!, 't', 'text');
    // The node is lost after the command has checked its quorum, and before it deletes keys.
    const { searches } = node.server!;
    const search = searches.search.bind(searches);
    searches.search = async (asked) => {
      scene.kill(lost);
      await scene.time.sleep(5000);
      return search(asked);
    };
    const drop = async () => String(await scene.call(node, 'FT.DROPINDEX', 'ix', 'DD'));
    assert.match(await drop(), /^-INDOUBT [^;]*; the index stays, and some of its keys may be deleted$/);
    assert.match(await drop(), /^-NOREPLICAS .*nothing was changed$/);
  });
});

test('a part of a command that was not saved because the disk is full gets an error in doubt', () => {
  const scene = new GroupScene(3, { settings: [], appendfsync: 'always' });
  return scene.play(async () => {
    const [node] = scene.machines;
    const keys = [true, false].map((isOwn) => KEYS.find((key) => (scene.homes(key)[0] === node) === isOwn)!);
    for (const key of keys) await scene.call(node, 'SET', key, 1);
    await scene.time.sleep(100);
    // The part runs when its key has been read from the replicas, in a tick that has no other output for the client.
    node.server!.routing!.cluster.repair.syncState.lose();
    node.disk.failing = 'SQLITE_FULL: database or disk is full';
    const many = [...Array(MAX_LEASED_KEYS.value).fill(keys[1]), keys[0]];
    assert.match(String(await scene.call(node, 'DEL', ...many)), /^-INDOUBT /);
    node.disk.failing = null;
  });
});
