// @isolation process
/** A damaged row is replaced: by what a client writes over it, from memory, or from the key's other homes. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { configOf, logOf } from '../../src/embed/directives.ts';
import { HostedNode } from '../../src/embed/hosted-node.ts';
import type { SqliteEngine } from '../../src/platform/sqlite/engine.ts';
import { engineOf } from '../../src/serve.ts';
import { info, Pipeline, text } from '../harness/pipeline.ts';
import { eventually, TestCluster } from '../nemesis/cluster.ts';
import { freshDirectory, killLeftovers, start } from './server.ts';

after(killLeftovers);

const DEBUG = ['--enable-debug-command', 'yes'];

/** Changes the last letter of each of these texts in the rows, wherever it stands. */
function spoil(bytes: Buffer, ...texts: string[]): Buffer {
  for (const one of texts) {
    assert.ok(bytes.includes(one), one);
    for (let at = bytes.indexOf(one); at >= 0; at = bytes.indexOf(one, at + 1)) bytes[at + one.length - 1] ^= 1;
  }
  return bytes;
}

function spoilRows(directory: string, ...texts: string[]): void {
  const file = join(directory, 'data.db');
  writeFileSync(file, spoil(readFileSync(file), ...texts));
}

const status = (port: number) => spawnSync('bin/gramme', ['status', '--check', '--port', `${port}`]);
const ELEMENTS = Array.from({ length: 1000 }, (_, i) => `element ${i};`);

test('a single node names damaged keys, serves the others, and lets them be overwritten or deleted', async () => {
  const directory = freshDirectory();
  let server = await start(directory, ...DEBUG);
  let client = await Pipeline.connect(server.port);
  const restart = async (how: 'stop' | 'kill', between = () => {}) => {
    await client.call('SAVE');
    await server[how]();
    between();
    server = await start(directory, ...DEBUG);
    client = await Pipeline.connect(server.port);
  };
  await client.call('MSET', 'a', 'value-a', 'misnamed', 'value-c', 'sound', 'value-d', 'j', 'value-j');
  await client.call('HSET', 'b', 'f', 'value-b');
  await client.call('SET', 'timed', 'value-t', 'EX', '1000');
  await client.call('RPUSH', 'list', ...ELEMENTS);
  await client.call('DEBUG', 'RELOAD');
  await client.call('HSET', 'b', 'g', 'in the journal');
  await client.call('SET', 'j', 'in the journal');
  await restart('stop', () =>
    spoilRows(directory, 'value-a', 'value-b', 'misnamed', 'value-j', 'value-t', 'element 500;'),
  );

  for (const key of ['a', 'b', 'misnamed', 'timed', 'list'])
    assert.match(await client.call('TYPE', key), new RegExp(`^-IOERR the key "${key}" is damaged`));
  assert.equal(text(await client.call('GET', 'sound')), 'value-d');
  assert.equal(text(await client.call('GET', 'j')), 'in the journal');
  for (const words of ['APPEND a x', 'SET a x NX', 'SET a x KEEPTTL', 'GETDEL a', 'KEYS *'])
    assert.match(await client.call(...words.split(' ')), /^-IOERR /, words);
  assert.equal((await info(client, 'dynamo')).get('keys_damaged'), '5');
  const ill = status(server.port);
  assert.equal(ill.status, 1);
  assert.match(`${ill.stdout}`, /and 4 more are damaged on disk/);

  assert.equal(await client.call('SET', 'a', 'anew'), '+OK\r\n');
  assert.equal(await client.call('MSET', 'misnamed', 'anew', 'timed', 'anew'), '+OK\r\n');
  assert.equal(await client.call('DEL', 'b', 'list', 'missing'), ':2\r\n');
  assert.equal(await client.call('RPUSH', 'list', ...ELEMENTS.slice(100)), ':900\r\n');
  for (const step of [() => {}, () => restart('kill'), () => client.call('DEBUG', 'RELOAD'), () => restart('stop')]) {
    await step();
    for (const key of ['a', 'misnamed', 'timed']) assert.equal(text(await client.call('GET', key)), 'anew');
    assert.equal(await client.call('EXISTS', 'b'), ':0\r\n');
    assert.equal(await client.call('LLEN', 'list'), ':900\r\n');
    assert.match(await client.call('KEYS', '*'), /^\*6\r/);
    assert.match((await info(client, 'keyspace')).get('db0')!, /^keys=6,expires=0,/);
    assert.equal((await info(client, 'dynamo')).get('integrity_check'), 'ok');
  }
  assert.equal(status(server.port).status, 0);
  client.close();
  await server.kill();
});

test('the scrub writes a damaged row again from memory', async () => {
  const directives = { engine: 'sqlite', dir: freshDirectory() } as const;
  const node = new HostedNode();
  const config = configOf(directives, { port: await node.transport.reserve('127.0.0.1') });
  const log = logOf(directives, config);
  await node.start(config, await engineOf(config, log), log);
  const { store } = node.server;
  const client = await Pipeline.connect(config.num('port'));
  try {
    await client.call('SET', 'k', 'precious');
    await store.fold.drain();
    await (store.engine as SqliteEngine)['data'].exec('UPDATE keys SET deadline = 1');
    await store.scrub.runPass();
    assert.equal(store.damage.healedRows, 1);
    await store.reload();
    assert.equal(text(await client.call('GET', 'k')), 'precious');
    assert.equal(store.trouble, null);
  } finally {
    client.close();
    await node.server.shutdown();
    node.kill();
  }
});

test('a member fetches damaged keys from its replicas unasked, and refuses them while it reaches none', async () => {
  const cluster = await TestCluster.start(3, '--cluster-partitions', '16');
  try {
    const [bad, ...good] = cluster.members;
    // the damaged name will be that of another key
    await bad.call('MSET', 'a', 'value-a', 'misnamed', 'value-b', 'misnamee', 'sound', 'j', 'value-j');
    await bad.call('RPUSH', 'list', ...ELEMENTS);
    assert.equal(await bad.call('WAIT', '2', '10000'), 2);
    await bad.call('DEBUG', 'RELOAD');
    await bad.call('APPEND', 'j', ' and more');
    assert.equal(await bad.call('WAIT', '2', '10000'), 2);
    for (const member of cluster.members) await member.server.stop();
    spoilRows(bad.directory, 'value-a', 'misnamed', 'value-j', 'element 500;');

    await bad.restart();
    for (const words of [
      ['GET', 'a'],
      ['GET', 'misnamed'],
      ['DEL', 'j'],
    ])
      await assert.rejects(bad.call(words[0], words[1]), /IOERR .* damaged on disk, and no other node/);
    for (const member of good) await member.restart();
    const field = async (name: string) => (await bad.info('dynamo')).get(name);
    assert.ok(await eventually(30_000, async () => (await field('keys_healed')) === '4'));
    assert.equal(await field('integrity_check'), 'ok');
    const digests = () => Promise.all(cluster.members.map((m) => m.call('DEBUG', 'DIGEST')));
    assert.equal(new Set(await digests()).size, 1);
    assert.ok(await eventually(30_000, async () => status(bad.port).status === 0));

    await bad.call('DEBUG', 'RELOAD');
    for (const member of good) await member.kill();
    assert.deepEqual(await bad.call('MGET', 'a', 'misnamed', 'j'), ['value-a', 'value-b', 'value-j and more']);
    assert.deepEqual(await bad.call('LRANGE', 'list', '0', '-1'), ELEMENTS);
    assert.equal(await bad.call('GET', 'misnamee'), 'sound');
    assert.equal(await bad.call('DBSIZE'), 5);
  } finally {
    await cluster.end();
  }
});
