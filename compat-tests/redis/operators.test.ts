// @isolation shared
// What Redis 8 and Valkey give operators beyond Redis 7.0, and nodes that do not answer CLUSTER.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import type { TestContext } from 'node:test';
import { Redis, type RedisOptions } from 'ioredis';
import { configOf, logOf } from '../../src/embed/directives.ts';
import type { Directives } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { sharedNodes, startNode } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';

const threeNodes = sharedNodes({ count: 3 });

/** Returns what sends a line of words. */
function connect(t: TestContext, options: RedisOptions) {
  const redis = new Redis({ host: '127.0.0.1', enableReadyCheck: false, retryStrategy: null, protocol: 2, ...options });
  t.after(() => redis.disconnect());
  return <T = string>(line: string) => redis.call(...(line.split(' ') as [string])) as Promise<T>;
}

async function alone(t: TestContext, directives: Directives = {}) {
  const node = await startNode(t, { directives });
  return { node, send: connect(t, { port: node.port }) };
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => i).join(' ');

test('INFO keysizes counts keys in memory and on disk alike', async (t) => {
  const files = { engine: 'sqlite', dir: temporaryDirectory(t), 'cluster-partitions': 4 } as const;
  const { node, send } = await alone(t, files);
  const writes = [
    'MSET a  b 1 c abc',
    'INCRBY n 100',
    'SETRANGE d 2000000 x',
    'RPUSH l a b',
    `SADD s ${numbers(20_000)}`,
  ];
  writes.push(`ZADD z ${numbers(2048)}`, 'HSET h a b', 'XADD x * a b', 'SET gone 1', 'DEL gone', 'COPY l l DB 3');
  for (const line of writes) await send(line);
  const expected = [
    '# Keysizes',
    'db0_distrib_strings_sizes:0=1,1=1,2=2,1M=1',
    'db0_distrib_lists_items:2=1',
    'db0_distrib_sets_items:16K=1',
    'db0_distrib_zsets_items:1K=1',
    'db0_distrib_hashes_items:1=1',
    'db3_distrib_lists_items:2=1',
    '',
  ].join('\r\n');
  assert.equal(await send('INFO keysizes'), expected);
  await node.terminate();
  const cold = await alone(t, { ...files, maxmemory: 1 });
  assert.equal(await cold.send('INFO keysizes'), expected);
});

test('subexpiry follows the TTLs of fields, at every replica', async (t) => {
  const three = await threeNodes();
  const send = connect(t, { port: three.ports[0] });
  const steps: [line: string, hashes: number][] = [
    ['SET other 1', 0],
    ['HSETEX h EX 100 FIELDS 2 a 1 b 2', 1],
    ['COPY h i', 2],
    ['HPERSIST h FIELDS 1 a', 2],
    ['HPERSIST h FIELDS 1 b', 1],
    ['RENAME i j', 1],
    ['SET j text', 0],
    ['HEXPIRE h 100 FIELDS 1 a', 1],
    ['HSET h a 3', 0],
    ['HEXPIRE h 100 FIELDS 1 a', 1],
    ['DEL h', 0],
  ];
  for (const [line, hashes] of steps) {
    await send(line);
    for (const node of three.nodes)
      await eventually(async () =>
        assert.match(String(await node.call('INFO', 'keyspace')), new RegExp(`subexpiry=${hashes}\r`), line),
      );
  }
  for (const line of ['HSETEX h EX 100 FIELDS 1 a 1', 'FLUSHALL', 'SET other 1']) await send(line);
  assert.match(await send('INFO keyspace'), /subexpiry=0\r/);
});

test('INFO tells of expiry, slow commands and pauses', async (t) => {
  const { send } = await alone(t, { 'cluster-zone': 'west' });
  for (const line of ['SET k v PX 1', 'HSETEX h PX 1 FIELDS 2 a 1 b 2']) await send(line);
  await eventually(async () => assert.match(await send('INFO stats'), /subkeys_active:2.*_keys_active:1/s));
  await send('CONFIG SET slowlog-log-slower-than 0 slowlog-entry-max-argc 2 slowlog-entry-max-string-len 1');
  await send('MGET a b c');
  assert.deepEqual((await send<unknown[][]>('SLOWLOG GET 1'))[0][3], ['M... (3 more bytes)', '... (3 more arguments)']);
  await send('CONFIG RESETSTAT');
  await send('CLIENT PAUSE 900000 WRITE');
  const info = await send('INFO everything');
  for (const field of [
    /slowlog_commands_count:2\r/,
    /pause:.*slowlog_count=1,/,
    /paused_actions:write/,
    /zone:west/,
    /_keys_active:0/,
  ])
    assert.match(info, field);
});

test('clients are counted, and chosen by filters', async (t) => {
  const { node, send } = await alone(t);
  const worker = connect(t, { port: node.port, connectionName: 'worker', db: 2 });
  await worker('PING');
  const totals = async () =>
    /tot-net-in=(\d+) tot-net-out=(\d+) tot-cmds=(\d+)/
      .exec(await send('CLIENT LIST NAME worker'))!
      .slice(1)
      .map(Number);
  const before = await totals();
  await Promise.all([worker('PING'), worker('PING')]);
  assert.deepEqual(
    (await totals()).map((n, i) => n - before[i]),
    [28, 14, 2],
  );
  const listed = {
    'DB 2': 1,
    'DB 2 NOT-NAME worker': 0,
    'IP 127.0.0.1 FLAGS N': 2,
    'SKIPME yes': 1,
    'IDLE 99': 0,
    'ID 1 2 DB 0': 1,
    'NOT-ID 1 NOT-ID 2': 0,
  };
  for (const [filters, count] of Object.entries(listed))
    assert.equal((await send(`CLIENT LIST ${filters}`)).split('\n').length - 1, count, filters);
  await assert.rejects(send('CLIENT KILL NAME worker DB 99'), /between 0 and 15/);
  assert.equal(await send('CLIENT KILL NAME worker'), 1);
});

longTest('a certificate logs its user in, and renewed ones are read by themselves', { skip: noOpenssl }, async (t) => {
  const certificates = new Certificates(temporaryDirectory(t));
  for (const name of ['node', 'app', 'stranger']) certificates.make(name);
  const file = (name: string) => certificates.file(name);
  const port = await freePort();
  const { send } = await alone(t, {
    'tls-port': port,
    'tls-cert-file': file('node.crt'),
    'tls-key-file': file('node.key'),
    'tls-ca-cert-file': file('ca.crt'),
    user: 'app on +acl|whoami',
  });
  let shown: unknown;
  const as = (name: string) => {
    const [ca, cert, key] = ['ca.crt', `${name}.crt`, `${name}.key`].map((each) => fs.readFileSync(file(each)));
    return connect(t, {
      port,
      tls: { ca, cert, key, checkServerIdentity: (_, { subject }) => void (shown = subject.CN) },
    });
  };
  assert.equal(await as('app')('ACL WHOAMI'), 'default');
  await send('CONFIG SET tls-auth-clients-user CN requirepass secret tls-auto-reload-interval 1');
  assert.equal(await as('app')('ACL WHOAMI'), 'app');
  await assert.rejects(as('app')('GET k'), /NOPERM/);
  certificates.make('node', 'renewed');
  await eventually(() => as('app')('ACL WHOAMI').then(() => assert.equal(shown, 'renewed')));
  await send('ACL SETUSER app off');
  for (const name of ['app', 'stranger']) await assert.rejects(as(name)('ACL WHOAMI'), /NOAUTH/);
  assert.match(await send('INFO stats'), /acl_access_denied_tls_cert:2\r/);
});

test('the log has the name of its node, and can do without those of keys', (t) => {
  const directives = { logfile: `${temporaryDirectory(t)}/log`, 'cluster-announce-human-nodename': 'first' };
  const config = configOf(directives);
  const log = logOf(directives, config);
  for (const hides of ['no', 'yes']) {
    config.set([['hide-user-data-from-log', hides]]);
    log.warn({ key: 'private', error: 'IOERR the key "private" is damaged on disk' }, 'damage');
  }
  log.close();
  const [open, hidden] = fs.readFileSync(directives.logfile, 'utf8').split('\n');
  assert.match(open, /"key":"private".*"nodename":"first"/);
  assert.match(hidden, /^(?!.*private).*damage/);
});

test('locale-collate orders the reply of SORT at every node, and not what it stores', async (t) => {
  const three = await threeNodes();
  const sends = three.ports.map((port) => connect(t, { port }));
  const [send] = sends;
  await assert.rejects(send('CONFIG SET locale-collate nonsense'), /Invalid locale name/);
  for (const line of ['CONFIG SET locale-collate de_DE.UTF-8', 'RPUSH words z B ä c a', 'MSET w:z ä w:B Z w:c b w:a C'])
    await send(line);
  for (const each of sends) assert.equal(String(await each('SORT words ALPHA')), 'a,ä,B,c,z');
  assert.equal(String(await send('SORT words BY w:* ALPHA DESC')), 'B,a,c,z,ä');
  await send('SORT words ALPHA STORE stored');
  assert.equal(String(await send('LRANGE stored 0 -1')), 'B,a,c,z,ä');
});

test('CLUSTER SLOT-STATS tells of each slot at its master', async (t) => {
  const three = await threeNodes();
  const sends = three.ports.map((port) => connect(t, { port }));
  const master = sends[three.nodes.indexOf(await three.coordinatorOf('a'))];
  await master('CONFIG SET cluster-slot-stats-enabled net');
  for (const send of sends) await send('SET a 1');
  const stats = [[15495, ['key-count', 1, 'network-bytes-in', 81, 'network-bytes-out', 15]]];
  assert.deepEqual(await master('CLUSTER SLOT-STATS ORDERBY network-bytes-in LIMIT 1'), stats);
  for (const send of sends)
    assert.deepEqual(await send('CLUSTER SLOT-STATS SLOTSRANGE 15495 15495'), send === master ? stats : []);
  await assert.rejects(master('CLUSTER SLOT-STATS ORDERBY cpu-usec'), /Unrecognized sort metric/);
  await assert.rejects(master('CLUSTER SLOT-STATS SLOTSRANGE 0 16384'), /out of range slot/);
});

test('with cluster-commands no, nodes refuse CLUSTER and the tool works', async (t) => {
  const three = await threeNodes();
  await three.callAll('CONFIG', 'SET', 'cluster-commands', 'no');
  const [port] = three.ports;
  const send = connect(t, { port });
  for (const line of ['CLUSTER SLOTS', 'CLUSTER INFO', 'CLUSTER MYID', 'CLUSTER KEYSLOT k', 'CLUSTER HELP', 'READONLY'])
    await assert.rejects(send(line), { message: 'ERR This instance has cluster support disabled' });
  for (const line of [
    'status',
    'plan',
    'explain k',
    'bench --seconds 0.05 --clients 1 --keys 1 --reads 0',
    `export ${temporaryDirectory(t)}/dump.rdb`,
  ])
    await succeeds(...line.split(' '), '--port', String(port));
  assert.equal(await send('EXISTS bench:0'), 1);
});
