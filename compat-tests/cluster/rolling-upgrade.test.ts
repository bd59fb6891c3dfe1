// @isolation shared
/**
 * Nodes of the last release are upgraded one by one, and clients write at old and new ones. Afterwards all counts are
 * right, also when the nodes have gone back, on their files or on an empty disk. The test builds that release from
 * the repository's history.
 */

import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import { longTest } from '../../src/sim/effort.ts';
import { hostsOf, open } from '../connect/clients.ts';
import { NODE_FLAGS } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { ProcessNode } from '../harness/node.ts';
import { unpackCommit } from '../harness/old-tree.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { GRAMME, startNodes } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { DEADLINE_MS, eventually } from '../harness/waiting.ts';

/** The commit of 0.11.0. */
const OLD = '6b4c085b';
const KEYS = Array.from({ length: 60 }, (_, i) => `h${i}`);

const hasHistory = spawnSync('git', ['cat-file', '-e', `${OLD}^{commit}`], { cwd: ROOT }).status === 0;
const skip = needs('git, and a clone with the history of the last release', hasHistory);

/**
 * Builds the server of the old release, and returns its path. The release's own build takes many times as long as
 * esbuild does.
 */
async function buildOldServer(t: TestContext): Promise<string> {
  const directory = await unpackCommit(OLD, temporaryDirectory(t));
  // The bundle looks for the scripts of its threads in folders beside its own, such as `../sqlite`.
  const threads = ['sqlite/thread', 'net/beacon-thread'].map((name) => `${name}=src/platform/${name}.ts`);
  const entries = ['dist/main=src/main.ts', ...threads];
  const options = ['--bundle', '--platform=node', '--format=esm', '--packages=external', '--outdir=.'];
  // A single file would import the optional package `sqlite3` at its start, and fail where that is not installed.
  const lazyImports = ['--splitting', '--chunk-names=dist/[name]-[hash]'];
  const esbuild = path.join(ROOT, 'node_modules/.bin/esbuild');
  await promisify(execFile)(esbuild, [...entries, ...options, ...lazyImports], { cwd: directory });
  return path.join(directory, 'bin/gramme-server');
}

/** Checks that messages cross between the releases in both directions, and have the same id at all nodes. */
async function checkMessages(nodes: readonly ProcessNode[]): Promise<void> {
  const subscribers = await Promise.all(nodes.map(({ host, port }) => RawConnection.connect(host, port)));
  for (const subscriber of subscribers)
    for (const line of ['HELLO 3', 'CLIENT CAPA message-ids', 'SUBSCRIBE news']) await subscriber.send(line.split(' '));
  const script =
    "redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[1]) return redis.call('PUBLISH', 'news', 'text')";
  for (const node of nodes)
    for (const words of [
      ['PUBLISH', 'news', 'text'],
      ...KEYS.slice(0, 6).map((key) => ['EVAL', script, '1', `published:${key}`]),
    ]) {
      for (const { pushes } of subscribers) pushes.length = 0;
      assert.equal(await node.call(words[0], ...words.slice(1)), nodes.length);
      const ids = new Set<string>();
      for (const subscriber of subscribers) {
        const { pushes } = subscriber;
        await subscriber.until(() => pushes.some((push) => push.includes('text')));
        assert.equal(pushes.pop(), '>3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$4\r\ntext\r\n');
        assert.equal(pushes.length, 1);
        for (const push of pushes) ids.add(push);
      }
      assert.equal(ids.size, 1);
    }
  await Promise.all(subscribers.map((subscriber) => subscriber.close()));
}

/** Checks that `DSET KEEPTTL` works at both releases, and that a client with a large id keeps its order. */
async function checkWrites(nodes: readonly ProcessNode[]): Promise<void> {
  assert.ok(Number(await nodes[0].call('CLIENT', 'ID')) > 2 ** 32);
  for (const node of nodes) {
    const client = await node.connect();
    for (const key of KEYS.slice(0, 20)) {
      const replies = await client
        .pipeline()
        .set(key, 'old', 'PXAT', 4e12)
        .call('DSET', key, 'new', 'KEEPTTL', 'W', 2)
        .get(key)
        .pexpiretime(key)
        .del(key)
        .exec();
      const [, [error], [, value], [, deadline]] = replies!;
      assert.deepEqual([error, value, deadline], [null, 'new', 4e12]);
    }
    client.disconnect();
  }
}

longTest('nodes are upgraded one by one, and go back', { skip }, async (t) => {
  const command = [process.execPath, ...NODE_FLAGS, await buildOldServer(t)];
  const cluster = await startNodes(t, { count: 3, mode: 'process', command, directives: { 'write-min-nodes': 2 } });
  const redis = await open(t, hostsOf(cluster.nodes));
  const stopFor = async (program: readonly string[], node: ProcessNode) => {
    await succeeds('may-stop', '--timeout', String(DEADLINE_MS / 1000), ...node.at);
    assert.equal(await node.terminate(), 0);
    node.launch = { ...node.launch, command: program };
  };
  const upgrade = async (node: ProcessNode) => {
    await stopFor(GRAMME, node);
    await node.restart();
    await cluster.settled();
  };
  const goBack = async (node: ProcessNode) => {
    await stopFor(command, node);
    if (node === cluster.node(0)) fs.rmSync(node.directory, { recursive: true });
    await node.restart();
    await eventually(() => succeeds('status', '--check', ...node.at));
  };
  const hasSession = () =>
    eventually(async () => {
      await redis.del('nothing');
      const infos = await Promise.all(cluster.nodes.map((node) => node.info('clients')));
      assert.deepEqual(infos.map((info) => info.get('sessions')).sort(), ['0', '0', '1']);
    });
  const allCount = (keys: number) =>
    eventually(async () => assert.deepEqual(await cluster.callAll('DBSIZE'), [keys, keys, keys]));
  const allAggregate = async (steps: string, ...rows: (string | null)[][]) => {
    const results = rows.map((row) => ['extra_attributes', row, 'values', []]);
    for (const reply of (await cluster.callAll('FT.AGGREGATE', 'i', '*', ...steps.split(' '))) as unknown[][])
      assert.deepEqual(reply[reply.indexOf('results') + 1], results, steps);
  };

  await upgrade(cluster.node(0));
  await assert.rejects(cluster.node(0).call('DYNAMO', 'GROUPS', 'COLOCATE', 'h'), /still runs the previous release/);
  await checkMessages(cluster.nodes);
  await hasSession();
  await checkWrites(cluster.nodes);
  // `CLIENT GETNAME` makes a transaction run on its client's node, whichever node has made the key's version token.
  for (const node of cluster.nodes)
    for (const key of KEYS.slice(0, 10)) {
      for (const line of [`SET ${key} 1`, `DEL ${key}`, `WATCH ${key}`, 'MULTI', 'CLIENT GETNAME'])
        await node.call(...(line.split(' ') as [string]));
      assert.deepEqual(await node.call('EXEC'), [null]);
    }
  for (const [i, key] of KEYS.entries()) assert.equal(await cluster.node(i % 3).call('HSET', key, 'f', String(i)), 1);
  await cluster.node(0).call('FT.CREATE', 'i', 'FILTER', '@f>=10', 'SCHEMA', 'f', 'NUMERIC');
  await allAggregate('LOAD * FILTER @f<50 SORTBY 2 @f DESC LIMIT 1 2', ['f', '48'], ['f', '47']);
  await allAggregate('APPLY year("x") AS y GROUPBY 1 @y REDUCE MIN 1 @f AS f', ['y', null, 'f', '10']);
  await allAggregate('SORTBY 1 @f MAX 1 LIMIT 1 1', ['f', '11']);
  // A flush at either release removes the scripts of both, and a script that the old release has loaded outlives it.
  const load = async (at: number, source: string) => String(await cluster.node(at).call('SCRIPT', 'LOAD', source));
  for (const at of [0, 1]) {
    const shas = [await load(0, 'return 0'), await load(1, 'return 1')];
    for (const [i, sha] of shas.entries()) assert.deepEqual(await cluster.callAll('EVALSHA', sha, 0), [i, i, i]);
    await cluster.node(at).call('SCRIPT', 'FLUSH');
    for (const sha of shas) assert.deepEqual(await cluster.callAll('SCRIPT', 'EXISTS', sha), [[0], [0], [0]]);
  }
  const kept = await load(2, 'return 2');
  await upgrade(cluster.node(1));
  await checkMessages(cluster.nodes);
  await hasSession();
  await upgrade(cluster.node(2));
  await hasSession();
  assert.deepEqual(await cluster.callAll('EVALSHA', kept, 0), [2, 2, 2]);
  await allCount(KEYS.length);
  await allAggregate('SORTBY 1 @f MAX 1 LIMIT 1 1', ['f', '11']);

  // The last release gets the keys, the indexes and the list of groups from this one.
  for (const name of ['j', 'gone', 'k']) await cluster.node(0).call('FT.CREATE', name, 'SCHEMA', 'f', 'NUMERIC');
  await cluster.node(0).call('FT.DROPINDEX', 'gone');
  await succeeds('group', 'add', 'locks', 'lock:', ...cluster.node(0).at);
  await cluster.node(0).call('SET', 'lock:a', 'mine');
  await succeeds('group', 'colocate', 'h', ...cluster.node(0).at);
  // These are the first steps of the way back.
  await cluster.node(0).call('CONFIG', 'SET', 'colocate-auto', 'no');
  await succeeds('group', 'spread', ...cluster.node(0).at);
  for (const node of cluster.nodes) await goBack(node);
  assert.equal(await cluster.node(0).call('GETDEL', 'lock:a'), 'mine');
  for (const names of await cluster.callAll('FT._LIST')) assert.deepEqual((names as string[]).sort(), ['i', 'j', 'k']);
  for (const node of cluster.nodes)
    await eventually(async () => assert.equal((await node.info('dynamo')).get('groups_serving'), '1'));
  await allCount(KEYS.length);
  await cluster.node(1).call('DEL', ...KEYS);
  await allCount(0);
});

longTest('killed voters of the last release keep the entries that they have not applied', { skip }, async (t) => {
  const command = [process.execPath, ...NODE_FLAGS, await buildOldServer(t)];
  const directives = { 'linearizable-keys': ['locks', 'lock:'] };
  const cluster = await startNodes(t, { count: 3, mode: 'process', command, directives });
  let acknowledged = 0;
  // An entry reaches the journal after up to 20 ms, so nearly every kill finds some that are only in the group's log.
  await eventually(async () => {
    await cluster.recover();
    const coordinator = await cluster.coordinatorOf('lock:n');
    for (let i = 0; i < 50; i++) acknowledged = Number(await coordinator.call('INCR', 'lock:n'));
    await Promise.all(cluster.nodes.map((node) => node.kill()));
    for (const { directory } of cluster.nodes) assert.match((await runHere('recover', directory)).out, /"doubt":true/);
  });
  for (const node of cluster.nodes) node.launch = { ...node.launch, command: GRAMME };
  // Without the third voter, the group serves only if both others have kept their votes.
  const [first, second, third] = cluster.nodes;
  await Promise.all([first.restart(), second.restart()]);
  assert.equal(await eventually(() => first.call('GET', 'lock:n')), String(acknowledged));
  await third.restart();
  await cluster.settled();
  for (const node of cluster.nodes) assert.doesNotMatch(node.log, /set aside|lost data/);

  // The way back needs no conversion, also after a crash.
  await Promise.all(cluster.nodes.map((node) => node.kill()));
  for (const node of cluster.nodes) node.launch = { ...node.launch, command };
  await Promise.all(cluster.nodes.map((node) => node.restart()));
  assert.equal(await eventually(() => third.call('GET', 'lock:n')), String(acknowledged));
  for (const node of cluster.nodes) assert.doesNotMatch(node.log, /set aside|lost data/);
});
