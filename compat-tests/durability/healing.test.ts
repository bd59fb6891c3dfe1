// @isolation shared
/** A damaged row is replaced: by what a client writes over it, from memory, or from the key's other homes. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { configOf, logOf } from '../../src/embed/directives.ts';
import { HostedNode } from '../../src/embed/hosted-node.ts';
import type { SqliteEngine } from '../../src/platform/sqlite/engine.ts';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { engineOf } from '../../src/startup/serve.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { busAddressOf } from '../harness/node.ts';
import { info, Pipeline, text } from '../harness/pipeline.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { embedOn, pipelineTo, startOn } from './on-disk.ts';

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

const status = (port: number) => runHere('status', '--check', '--port', `${port}`);
const ELEMENTS = Array.from({ length: 1000 }, (_, i) => `element ${i};`);

/** An embedded server can only be shut down. A process is also killed. */
for (const start of cases<typeof embedOn | typeof startOn>([embedOn], [startOn]))
  scaledTest(
    'a single node names damaged keys, serves the others, and lets them be overwritten or deleted',
    async (t) => {
      const directory = temporaryDirectory(t);
      let server = await start(t, directory);
      let client = await pipelineTo(t, server);
      const restart = async (how: 'stop' | 'kill', between = () => {}) => {
        await client.call('SAVE');
        await (how === 'kill' && start === startOn ? server.kill() : server.terminate());
        between();
        server = await start(t, directory);
        client = await pipelineTo(t, server);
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
      const ill = await status(server.port);
      assert.equal(ill.code, 1);
      assert.match(ill.out, /and 4 more are damaged on disk/);

      assert.equal(await client.call('SET', 'a', 'anew'), '+OK\r\n');
      assert.equal(await client.call('MSET', 'misnamed', 'anew', 'timed', 'anew'), '+OK\r\n');
      assert.equal(await client.call('DEL', 'b', 'list', 'missing'), ':2\r\n');
      assert.equal(await client.call('RPUSH', 'list', ...ELEMENTS.slice(100)), ':900\r\n');
      for (const step of [
        () => {},
        () => restart('kill'),
        () => client.call('DEBUG', 'RELOAD'),
        () => restart('stop'),
      ]) {
        await step();
        for (const key of ['a', 'misnamed', 'timed']) assert.equal(text(await client.call('GET', key)), 'anew');
        assert.equal(await client.call('EXISTS', 'b'), ':0\r\n');
        assert.equal(await client.call('LLEN', 'list'), ':900\r\n');
        assert.match(await client.call('KEYS', '*'), /^\*6\r/);
        assert.match((await info(client, 'keyspace')).get('db0')!, /^keys=6,expires=0,/);
        assert.equal((await info(client, 'dynamo')).get('integrity_check'), 'ok');
      }
      assert.equal((await status(server.port)).code, 0);
    },
  );

test('the scrub writes a damaged row again from memory', async (t) => {
  const directives = { engine: 'sqlite', dir: temporaryDirectory(t), 'cluster-partitions': 16 } as const;
  const node = new HostedNode();
  const config = configOf(directives, { port: await freePort() });
  const log = logOf(directives, config);
  await node.start(config, await engineOf(config, log), log);
  const { store } = node.server;
  const client = await Pipeline.connect(config.num('port'));
  try {
    await client.call('SET', 'k', 'precious');
    await store.checkpointer.drain();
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

test('a member fetches damaged keys from its replicas unasked, and refuses them while it reaches none', async (t) => {
  // The harness's embedded clusters have no files, so these three servers are started one by one.
  const ports = [await freePort(), await freePort(), await freePort()];
  const directories = ports.map(() => temporaryDirectory(t));
  const cluster = { 'cluster-seeds': ports.map(busAddressOf), 'cluster-auto-join': true, 'cluster-secret': 'tests' };
  const start = (i: number) =>
    embedOn(t, directories[i], { ...cluster, port: ports[i], 'cluster-port': ports[i] + BUS_OFFSET });
  let [bad, ...good] = await Promise.all([0, 1, 2].map(start));
  await eventually(async () => {
    for (const node of [bad, ...good]) {
      const fields = await node.info('cluster', 'dynamo');
      assert.deepEqual(
        ['cluster_size', 'peers_alive', 'partitions_moving'].map((name) => fields.get(name)),
        ['3', '2', '0'],
      );
    }
  });
  // The damaged name will be that of another key.
  await bad.call('MSET', 'a', 'value-a', 'misnamed', 'value-b', 'misnamee', 'sound', 'j', 'value-j');
  await bad.call('RPUSH', 'list', ...ELEMENTS);
  assert.equal(await bad.call('WAIT', '2', '0'), 2);
  await bad.call('DEBUG', 'RELOAD');
  await bad.call('APPEND', 'j', ' and more');
  assert.equal(await bad.call('WAIT', '2', '0'), 2);
  for (const member of [bad, ...good]) await member.terminate();
  spoilRows(directories[0], 'value-a', 'misnamed', 'value-j', 'element 500;');

  bad = await start(0);
  for (const words of [
    ['GET', 'a'],
    ['GET', 'misnamed'],
    ['DEL', 'j'],
  ])
    await assert.rejects(bad.call(words[0], words[1]), /IOERR .* damaged on disk, and no other node/);
  good = await Promise.all([1, 2].map(start));
  const field = async (name: string) => (await bad.info('dynamo')).get(name);
  await eventually(async () => assert.equal(await field('keys_healed'), '4'));
  assert.equal(await field('integrity_check'), 'ok');
  const digests = await Promise.all([bad, ...good].map((member) => member.call('DEBUG', 'DIGEST')));
  assert.equal(new Set(digests).size, 1);
  await eventually(async () => {
    const { code, said } = await status(bad.port);
    assert.equal(code, 0, said);
  });

  await bad.call('DEBUG', 'RELOAD');
  for (const member of good) await member.terminate();
  assert.deepEqual(await bad.call('MGET', 'a', 'misnamed', 'j'), ['value-a', 'value-b', 'value-j and more']);
  assert.deepEqual(await bad.call('LRANGE', 'list', '0', '-1'), ELEMENTS);
  assert.equal(await bad.call('GET', 'misnamee'), 'sound');
  assert.equal(await bad.call('DBSIZE'), 5);
});
