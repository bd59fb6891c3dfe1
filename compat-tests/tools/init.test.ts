// @isolation shared
/** The files that `gramme init` writes, and its refusals. `deploy/init.test.ts` runs the files. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { hash, X509Certificate } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { Config, parseConfigText } from '../../src/config/config.ts';
import { contradictions } from '../../src/config/contradictions.ts';
import { fileBytes } from '../../src/config/file-text.ts';
import { weakGuards } from '../../src/config/weak-guards.ts';
import { filesOf } from '../../src/platform/os/file-patterns.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';
import { runHere } from '../harness/tool-here.ts';

const THREE = ['gramme-1.example.org', '10.0.0.2', 'fd00::3'];

/** Returns the content of each file below a folder, and '' for each folder. */
function contents(folder: string): Record<string, string> {
  const read = (file: string) => (fs.statSync(file).isFile() ? fs.readFileSync(file, 'utf8') : '');
  const names = fs.readdirSync(folder, { recursive: true, encoding: 'utf8' }).sort();
  return Object.fromEntries(names.map((name) => [name, read(path.join(folder, name))]));
}

async function cluster(t: Scope, args: string[], name = 'cluster') {
  const out = path.join(temporaryDirectory(t), name);
  const init = (...more: string[]) => runHere('init', '--out', out, ...more);
  const { code, said } = await init(...args);
  assert.equal(code, 0, said);
  const read = (file: string) => fs.readFileSync(path.join(out, file), 'latin1');
  const textOf = (file: string) => fileBytes(fs.readFileSync(file));
  const included = (pattern: string) => filesOf(pattern).map((file) => [file, textOf(file)] as const);
  const configOf = (host: string) => new Config(parseConfigText(textOf(`${out}/${host}/gramme.conf`), included));
  const variable = (file: string, name: string) =>
    execFileSync('sh', ['-c', `. "$0" && printenv ${name}`, path.join(out, file)], { encoding: 'utf8' }).trim();
  return { out, said, init, read, configOf, variable };
}

test('each node has a key of its own, and announces what its certificate has', async (t) => {
  const { said, read, configOf } = await cluster(t, THREE);
  const authority = new X509Certificate(read('ca.crt'));
  for (const host of THREE) {
    const [certificate, config] = [new X509Certificate(read(`${host}/node.crt`)), configOf(host)];
    assert.ok(certificate.verify(authority.publicKey));
    assert.equal(host === THREE[0] ? certificate.checkHost(host) : certificate.checkIP(host), host);
    assert.deepEqual([config.get('bind'), config.get('cluster-announce-ip')], ['* -::*', host]);
    assert.ok(said.includes(`expire on ${new Date(certificate.validTo).toISOString().slice(0, 10)}`));
  }
  assert.equal(new Set(['ca.key', ...THREE.map((host) => `${host}/node.key`)].map(read)).size, 4);
});

test('an alias is in every certificate, also after --add and --renew, until others are given', async (t) => {
  const aliases = ['--alias', 'DB.example.org', '--alias', '10.0.0.100', '--alias', 'fd00:0::64', '--alias', THREE[0]];
  const { init, read } = await cluster(t, [...THREE, ...aliases]);
  const hosts = [...THREE, 'fourth'];
  const namesOf = (host: string) => new X509Certificate(read(`${host}/node.crt`)).subjectAltName!.split(', ').slice(1);
  const shared = ['DNS:db.example.org', 'IP Address:10.0.0.100', 'IP Address:FD00:0:0:0:0:0:0:64'];
  const expected = [shared, ...Array(3).fill([...shared, `DNS:${THREE[0]}`])];
  for (const args of [['--add', 'fourth'], ['--renew']]) {
    assert.equal((await init(...args)).code, 0);
    assert.deepEqual(hosts.map(namesOf), expected);
  }
  assert.match((await init('--renew', '--alias', 'db:6379')).said, /has a port/);
  assert.deepEqual(hosts.map(namesOf), expected);
  assert.equal((await init('--renew', '--alias', 'other')).code, 0);
  assert.deepEqual(hosts.map(namesOf), Array(4).fill(['DNS:other']));
});

test('the certificates pass the strict checks of OpenSSL', { skip: needs('openssl') }, async (t) => {
  const { out } = await cluster(t, [...THREE, `${'a'.repeat(63)}.example.org`]);
  for (const file of Object.keys(contents(out)).filter((name) => name.endsWith('node.crt')))
    for (const purpose of ['sslserver', 'sslclient'])
      execFileSync('openssl', ['verify', '-x509_strict', '-purpose', purpose, '-CAfile', 'ca.crt', file], { cwd: out });
});

test("the proxy's unit finds the nodes and the application's login in its environment", async (t) => {
  const { said, read, variable } = await cluster(t, THREE);
  const lines = ['REDIS_HOSTS', 'REDIS_USERNAME', 'REDIS_PASSWORD'].map(
    (name) => `${name}=${variable('app.env', name)}\n`,
  );
  assert.equal(read('proxy.env'), lines.join(''));
  assert.match(read('gramme-proxy.service'), /^EnvironmentFile=\/etc\/gramme-proxy\/proxy\.env$/m);
  assert.ok(said.includes('install -m 600 proxy.env /etc/gramme-proxy/'));
});

test('secrets are private and not printed, and the nodes get only hashes of the passwords', async (t) => {
  const { out, said, read, configOf, variable } = await cluster(t, THREE);
  const passwords = [new URL(variable('ops.env', 'GRAMME_URL')).password, variable('app.env', 'REDIS_PASSWORD')];
  const secrets = [...passwords, configOf(THREE[0]).get('cluster-secret'), 'PRIVATE KEY'];
  assert.equal(new Set(secrets).size, 4);
  for (const secret of secrets) assert.ok(!said.includes(secret));
  for (const [file, text] of Object.entries(contents(out))) {
    if (secrets.some((secret) => text.includes(secret)))
      assert.equal(fs.statSync(`${out}/${file}`).mode & 0o777, 0o600);
    if (file.includes('/')) assert.ok(![...passwords, read('ca.key')].some((secret) => text.includes(secret)), file);
  }
  for (const password of passwords) assert.ok(read(`${THREE[1]}/gramme.conf`).includes(`#${hash('sha256', password)}`));
  assert.equal(read('.gitignore'), '*\n');
});

test('each size and profile has its directives, without a contradiction or a weak guard', async (t) => {
  const names = ['appendfsync', 'write-min-nodes', 'read-min-nodes', 'maxmemory', 'maxmemory-policy'];
  for (const [size, args, expected, printed] of [
    [1, [], 'always 2 2 0 noeviction', /durable: .* only copy/],
    [2, [], 'always 2 2 0 noeviction', /warning: With two nodes, one failure stops reads and writes/],
    [2, ['--profile', 'cache'], 'everysec 1 1 0 noeviction', /warning: With two nodes, one failure stops key groups/],
    [3, ['--profile', 'durable'], 'always 2 2 0 noeviction', /refuses reads and writes/],
    [3, ['--profile', 'cache'], 'everysec 1 1 0 noeviction', /last second of writes can be lost/],
    [3, ['--cache', '2GB'], 'everysec 1 1 2147483648 allkeys-lru', /Above 2gb, the least recently used/],
    [5, [], 'always 2 2 0 noeviction', /A fourth node ends the lead/],
  ] as const) {
    const hosts = Array.from({ length: size }, (_, i) => `node-${i}`);
    const { said, configOf } = await cluster(t, [...hosts, ...args]);
    const config = configOf(hosts[0]);
    assert.equal(names.map((name) => config.get(name)).join(' '), expected);
    assert.equal(config.num('cluster-founders'), 0);
    assert.match(said, printed);
    assert.equal(said.includes('warning'), size === 2);
    const shape = { copies: Math.min(size, 3), hosts: size, isDefaultOpen: false, sites: [] };
    assert.deepEqual([...config.warnings, ...config.idle, ...contradictions(config), ...weakGuards(config, shape)], []);
  }
});

test('the manual shows the file that the command writes', async (t) => {
  const page = fs.readFileSync(path.join(ROOT, 'docs/CLUSTER.md'), 'utf8');
  const args = /gramme init (gramme-1\.example.*)/.exec(page)![1].split(' ');
  const { read } = await cluster(t, args);
  const written = read(`${args[0]}/gramme.conf`)
    .replace(/#[\da-f]{64}/g, '#HASH')
    .replace(/[\da-f]{48}/, 'SECRET');
  assert.equal(/```conf\n(.*?)```/s.exec(page)![1], written);
});

test('odd characters in prefixes and in the path stay text', async (t) => {
  const prefixes = ['"a', "b'", '#c', '\\x41', '$(d)', '`e`', 'é:', '键:', 'f=g', ';h'];
  const name = `it's "é键" $(x) [*] \\n`;
  const args = [
    '127.0.0.11',
    '--local',
    '--group',
    `odd=${prefixes}`,
    '--group',
    'jobs=bull:',
    '--colocate',
    `${prefixes}`,
  ];
  const { out, init, configOf, variable } = await cluster(t, args, name);
  assert.equal((await init('--add', '127.0.0.12')).code, 0);
  for (const host of ['127.0.0.11', '127.0.0.12']) {
    const config = configOf(host);
    assert.equal(config.get('linearizable-keys'), `jobs bull: ; odd ${prefixes.toSorted().join(' ')}`);
    assert.deepEqual(config.list('colocated-keys'), prefixes.toSorted());
    const own = ['bind', 'metrics-bind', 'dir', 'tls-key-file'].map((directive) => config.get(directive));
    assert.deepEqual(own, [host, host, `${out}/${host}/data`, `${out}/${host}/node.key`]);
  }
  assert.equal((await init('--add', '127.0.0.13')).code, 0);
  const founding = (host: string) => [
    configOf(host).list('cluster-seeds').length,
    configOf(host).num('cluster-founders'),
  ];
  assert.deepEqual(['127.0.0.11', '127.0.0.12', '127.0.0.13'].map(founding).join(' '), '2,0 2,0 3,0');
  assert.equal(variable('ops.env', 'GRAMME_CACERT'), `${out}/ca.crt`);
});

test('bad arguments get their reason, and leave nothing behind', async (t) => {
  const parent = temporaryDirectory(t);
  const badHosts = ['', 'a b', 'a;b', '$(a)', 'a\nb', '../a', '..', 'a.', 'a..b', 'a-', 'a_b', 'é', 'u@a', 'a,b'];
  const refusals: [RegExp, ...string[][]][] = [
    [/at least one host/, []],
    [/is no host/, ...[...badHosts, 'a'.repeat(64), 'fe80::1%eth0', 'redis://a', '[a]'].map((host) => ['good', host])],
    [/no valid IP address/, ['10.0.0.256'], ['10.1'], ['010.0.0.1'], ['3'], ['0x7f000001']],
    [/has a port/, ['a:6379'], ['10.0.0.1:7000'], ['[fd00::1]:6379']],
    [/can't be the address/, ['0.0.0.0'], ['::'], ['224.0.0.1'], ['255.255.255.255'], ['fe80::1'], ['::ffff:10.0.0.1']],
    [/twice/, ['a', 'b', 'a'], ['a', 'A'], ['fd00::1', '[FD00:0::1]']],
    [/a file has that name/, ['a', 'ca.crt'], ['OPS.env']],
    [/use --local/, ['127.0.0.11', '127.0.0.12'], ['a', 'localhost']],
    [/no loopback address/, ['10.0.0.1', '--local'], ['localhost', '--local']],
    [/--cache needs a size/, ...['', '0', '512', '1.5gb', '50%', '1gb\nport 1'].map((size) => ['a', '--cache', size])],
    [/contradicts/, ['a', '--cache', '1gb', '--profile', 'durable']],
    [/Allowed choices/, ['a', '--profile', 'fast']],
    [/write a name and its prefixes/, ...['locks', 'locks=', '=lock:'].map((group) => ['a', '--group', group])],
    [
      /control characters/,
      ['a', '--group', 'g=a\nport 1'],
      ['a', '--group', 'g=a\r'],
      ['a', '--out', `${parent}/a\nb`],
    ],
    [/must not be empty/, ...['g=a,', 'g=a b', 'g=;'].map((group) => ['a', '--group', group])],
    [/not patterns/, ['a', '--group', 'g=lock:*'], ['a', '--colocate', 'lock:*']],
    [/--colocate: a prefix must not/, ...['a,', 'a b', 'a\nport 1'].map((prefixes) => ['a', '--colocate', prefixes])],
    [/match the same keys/, ['a', '--group', 'g=a', '--group', 'h=ab']],
    [/cannot be used with/, ['a', '--add', '--renew'], ['a', '--add', '--cache', '1gb'], ['--renew', '--group', 'g=a']],
    [/has no ca.crt/, ['a', '--add'], ['--renew']],
    [/ENAMETOOLONG/, ['a', '--out', `${parent}/made/${'x'.repeat(300)}`]],
  ];
  for (const [why, ...cases] of refusals)
    for (const args of cases) {
      const { code, err } = await runHere('init', '--out', `${parent}/new/cluster`, ...args);
      assert.match(err, why, JSON.stringify(args));
      assert.deepEqual([code !== 0, contents(parent)], [true, {}]);
    }
});

test('nothing is overwritten, and a damaged folder is refused whole', async (t) => {
  const { out, init } = await cluster(t, THREE);
  const refuses = async (why: RegExp, ...args: string[]) => {
    const before = contents(path.dirname(out));
    const { code, err } = await init(...args);
    assert.match(err, why);
    assert.deepEqual([code !== 0, contents(path.dirname(out))], [true, before]);
  };
  await refuses(/has the files of a cluster already/, 'other');
  await refuses(/is not empty/, 'other', '--out', path.dirname(out));
  await refuses(/twice/, '--add', 'new', 'GRAMME-1.example.org');
  await refuses(/not made with --local/, '--add', '127.0.0.14', '--local');
  await refuses(/has no folder for other/, '--renew', 'other');
  fs.mkdirSync(`${out}/taken`);
  await refuses(/exists already/, '--add', 'new', 'taken');
  fs.writeFileSync(`${out}/${THREE[0]}/node.key`, 'torn');
  await refuses(/node.key is no usable key/, '--renew');
  fs.copyFileSync(`${out}/${THREE[1]}/node.key`, `${out}/ca.key`);
  await refuses(/the key does not belong to the certificate/, '--renew');
  fs.writeFileSync(`${out}/ca.key`, '');
  await refuses(/damaged/, '--add', 'new');
});

test('a further node has the edits of the others, but none of their own lines', async (t) => {
  const { out, init, configOf } = await cluster(t, ['a.example.org']);
  const file = `${out}/a.example.org/gramme.conf`;
  const edited = `\ufeff${fs.readFileSync(file, 'utf8')}notify-keyspace-events Ex\ncluster-zone rack-1\n`;
  fs.writeFileSync(file, edited.replaceAll('\n', '\r\n'));
  const before = contents(out);
  const { said } = await init('--add', '10.0.0.2');
  assert.match(said, /Install the folder of a.example.org again/);
  assert.match(said, /fourth node ends the lead.*warning: With two nodes, one failure stops reads and writes/s);
  assert.doesNotMatch(said, /CONFIG SET/);
  for (const name of ['ops.env', 'app.env', 'proxy.env'])
    before[name] = before[name].replace(/(NODES|HOSTS)=.*/, '$&,10.0.0.2:6379');
  assert.deepEqual({ ...contents(out), ...before }, contents(out));
  const [old, added] = ['a.example.org', '10.0.0.2'].map(configOf);
  const differing = added.match(['*']).filter(([name, value]) => old.match([name])[0][1] !== value);
  assert.deepEqual(Object.fromEntries(differing), {
    'cluster-host': '10.0.0.2',
    'cluster-zone': '',
    'cluster-seeds': 'a.example.org:16379 10.0.0.2:16379',
    'cluster-announce-ip': '10.0.0.2',
    'cluster-announce-hostname': '',
  });
  assert.deepEqual(...([added, old].map(({ users }) => users.map(({ values }) => values)) as [unknown, unknown]));
});

test('a durable server whose file lacks the minimums gets them when it grows, unless it has others', async (t) => {
  const hosts = ['127.0.0.11', '127.0.0.12'];
  for (const [profile, own, expected, command] of [
    ['durable', '', '2 2', 'CONFIG SET write-min-nodes 2 read-min-nodes 2'],
    ['durable', 'read-min-nodes 1', '2 1', 'CONFIG SET write-min-nodes 2'],
    ['cache', '', '1 1', undefined],
  ]) {
    const { out, init, read, configOf } = await cluster(t, [hosts[0], '--local', '--profile', profile!]);
    const file = `${hosts[0]}/gramme.conf`;
    fs.writeFileSync(`${out}/${file}`, read(file).replace(/^\w+-min-nodes .*\n/gm, '') + own);
    assert.equal(/CONFIG SET.*/.exec((await init('--add', hosts[1])).said)?.[0], command);
    for (const config of hosts.map(configOf))
      assert.equal(`${config.get('write-min-nodes')} ${config.get('read-min-nodes')}`, expected);
  }
});

test('a renewal changes only certificates, and replaces a key that was removed', async (t) => {
  const { out, init, read } = await cluster(t, THREE);
  const changedBy = async (...args: string[]) => {
    const before = contents(out);
    assert.equal((await init('--renew', ...args)).code, 0);
    return Object.entries(contents(out)).flatMap(([file, text]) => (before[file] === text ? [] : [file]));
  };
  fs.cpSync(`${out}/${THREE[0]}`, `${out}/${THREE[0]}.bak`, { recursive: true });
  assert.deepEqual(await changedBy(), THREE.map((host) => `${host}/node.crt`).sort());
  fs.rmSync(`${out}/${THREE[1]}/node.key`);
  assert.deepEqual(await changedBy(THREE[1]), [`${THREE[1]}/node.crt`, `${THREE[1]}/node.key`]);
  const authority = new X509Certificate(read('ca.crt'));
  for (const host of THREE) assert.ok(new X509Certificate(read(`${host}/node.crt`)).verify(authority.publicKey));
});

test('each .env file lists all nodes, also after --add to a file with edits', async (t) => {
  const { out, init, read, variable } = await cluster(t, THREE);
  const nodes = () => variable('ops.env', 'GRAMME_NODES').split(',');
  const three = ['gramme-1.example.org:6379', '10.0.0.2:6379', '[fd00::3]:6379'];
  assert.deepEqual(nodes(), three);
  fs.writeFileSync(`${out}/ops.env`, `${read('ops.env')}export OWN=yes`);
  await init('--add', 'fourth');
  assert.deepEqual(nodes().sort(), [...three, 'fourth:6379'].sort());
  fs.writeFileSync(`${out}/ops.env`, read('ops.env').replace(',fourth:6379', ''));
  await init('--add', 'fifth');
  assert.deepEqual(nodes().sort(), [...three, 'fifth:6379'].sort());
  const five = [...three, 'fourth:6379', 'fifth:6379'].join();
  assert.deepEqual(
    [variable('app.env', 'REDIS_HOSTS'), read('proxy.env').split('\n')[0]],
    [five, `REDIS_HOSTS=${five}`],
  );
  assert.deepEqual([variable('ops.env', 'OWN'), fs.statSync(`${out}/ops.env`).mode & 0o777], ['yes', 0o600]);
});

test('a node that has moved gets a certificate for its new address, and half a move gets a warning', async (t) => {
  const { out, init, read } = await cluster(t, [...THREE, '--alias', 'db']);
  const move = (from: string, to: string, folder: string) =>
    fs.writeFileSync(`${out}/${folder}/gramme.conf`, read(`${folder}/gramme.conf`).replaceAll(from, to));
  move(THREE[0], 'renamed', THREE[0]);
  fs.renameSync(`${out}/10.0.0.2`, `${out}/10.0.0.9`);
  const { err } = await init('--renew');
  assert.match(err, /10.0.0.9 is left out, but its gramme.conf is for 10.0.0.2\./);
  assert.match(err, /gets certificates for gramme-1.example.org, but its gramme.conf is for renamed\./);
  assert.match((await init('--renew', '10.0.0.9')).err, /has no folder for 10.0.0.9\n.*is left out/);
  move('10.0.0.2', '10.0.0.9', '10.0.0.9');
  assert.equal((await init('--renew', '10.0.0.9')).code, 0);
  assert.equal(new X509Certificate(read('10.0.0.9/node.crt')).subjectAltName, 'IP Address:10.0.0.9, DNS:db');
});

test('client.mjs finds the client outside of any project', async (t) => {
  const { out } = await cluster(t, THREE);
  const { stderr } = spawnSync(process.execPath, [`${out}/client.mjs`], { env: {}, encoding: 'utf8' });
  assert.match(stderr, /Error: REDIS_HOSTS is not set/);
});

test('a clone with the settings of Git for Windows has scripts without CRLF', { skip: needs('git') }, (t) => {
  const clone = temporaryDirectory(t);
  const git = (...args: string[]) => execFileSync('git', ['-c', 'core.autocrlf=true', ...args], { cwd: clone });
  for (const name of ['.gitattributes', 'bin', 'conf'])
    fs.cpSync(`${ROOT}/${name}`, `${clone}/${name}`, { recursive: true });
  git('init', '--quiet');
  git('-c', 'core.safecrlf=false', 'add', '.');
  git('checkout-index', '--all', '--prefix=copy/');
  const files = Object.entries(contents(`${clone}/copy`));
  assert.ok(files.length > 10);
  assert.deepEqual(
    files.flatMap(([name, text]) => (text.includes('\r') ? name : [])),
    [],
  );
});

test("a further node gets none of the first node's addresses, and an old install.sh gets a warning", async (t) => {
  for (const [given, expected] of [
    ['10.0.0.2', '127.0.0.1'],
    ['"192.168.0.2"', '127.0.0.1'],
    ['*', '*'],
    ['127.0.0.1', '127.0.0.1'],
  ]) {
    const { out, init, configOf } = await cluster(t, ['10.0.0.2']);
    fs.appendFileSync(`${out}/10.0.0.2/gramme.conf`, `metrics-bind ${given}\nsite-announce 10.0.0.2:17379\n`);
    fs.writeFileSync(`${out}/10.0.0.2/install.sh`, 'older');
    const { err } = await init('--add', '10.0.0.4');
    assert.match(err, /The install.sh of 10.0.0.2 is not that of this release/);
    assert.equal(err.includes('metrics-bind is not copied'), given !== expected);
    const added = configOf('10.0.0.4');
    assert.deepEqual([added.get('metrics-bind'), added.get('site-announce')], [expected, '']);
  }
});
