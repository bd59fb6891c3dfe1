// @isolation shared @quick
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { GrammeError } from '../base/errors.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { Config, parseArguments, parseConfigText, type Setting } from './config.ts';
import { DIRECTIVES } from './directives.ts';
import { fileBytes } from './file-text.ts';
import { followReplicaDirectives, writeMinOf } from './replica-directives.ts';
import { readValue } from './value-forms.ts';
import { type GuardFacts, weakGuards } from './weak-guards.ts';

const none = (path: string): never => {
  throw new Error(`no ${path}`);
};
const read = (text: string) => new Config(parseConfigText(text, none, 'test.conf'));

function refused(run: () => unknown): string {
  try {
    run();
  } catch (error) {
    assert.ok(error instanceof GrammeError && error.code === 'CONFIG', String(error));
    return error.message;
  }
  assert.fail('nothing was refused');
}

const example = readFileSync(new URL('../../conf/gramme.conf', import.meta.url), 'utf8');

test('every default is canonical', () => {
  for (const d of DIRECTIVES) {
    const { value, refusal } = readValue(d, d.initial);
    assert.equal(refusal, null, d.name);
    assert.equal(d.merge?.('', value, false) ?? value, d.initial, d.name);
  }
  const names = DIRECTIVES.flatMap((d) => [d.name, ...d.aliases]);
  assert.equal(new Set(names).size, names.length);
});

test('the example file has every directive with its default and its sentence, and nothing else', () => {
  const known = new Map(DIRECTIVES.map((d) => [d.name, d]));
  const documented = new Map<string, { about: string; settings: string[] }>();
  let about: string[] = [];
  for (const line of [...example.split('\n'), '']) {
    const setting = /^#?([a-z][\w-]*) (.*)$/.exec(line);
    if (setting !== null && known.has(setting[1])) {
      const found = documented.get(setting[1]) ?? { about: about.join(' '), settings: [] };
      found.settings.push(`${setting[1]} ${setting[2]}`);
      documented.set(setting[1], found);
    } else if (line.startsWith('# ')) about.push(line.slice(2).trim());
    else if (line === '') about = [];
    else if (line !== '#') assert.fail(`not a directive: ${line}`);
  }
  for (const d of DIRECTIVES) {
    const found = documented.get(d.name);
    assert.ok(found !== undefined, `conf/gramme.conf lacks ${d.name}`);
    const also = d.aliases.length > 0 ? ` (Also: ${d.aliases.join(', ')}.)` : '';
    assert.equal(found.about, d.about + also, d.name);
    const value = read(found.settings.join('\n')).get(d.name);
    assert.equal(value, d.initial, `the example's ${d.name} is not its default`);
  }
});

test('the example file serves this machine, with its data beside it', () => {
  const config = read(example);
  assert.equal(config.get('bind'), '127.0.0.1 -::1');
  assert.equal(config.num('port'), 6379);
  assert.equal(config.get('dir'), './data');
  for (const d of DIRECTIVES) assert.equal(config.get(d.name), d.initial);
});

test('values are read as Redis reads them', () => {
  const config = read(`
    # a comment
    PORT 7000
    bind 10.0.0.1   10.0.0.2
    requirepass "a b\\x41"
    maxmemory 1gb
    save 900 1
    save 300 10
    client-output-buffer-limit replica 1mb 2kb 3
    loglevel VERBOSE
    hash-max-ziplist-entries 7
    unixsocketperm 770
    notify-keyspace-events KEA
    maxmemory-policy allkeys-LRU
    list-max-ziplist-entries 3
  `);
  assert.equal(config.num('port'), 7000);
  assert.deepEqual(config.list('bind'), ['10.0.0.1', '10.0.0.2']);
  assert.equal(config.get('requirepass'), 'a bA');
  assert.equal(config.num('maxmemory'), 2 ** 30);
  assert.equal(config.get('maxmemory-policy'), 'allkeys-lru');
  assert.equal(config.get('save'), '900 1 300 10');
  assert.equal(
    config.get('client-output-buffer-limit'),
    'normal 0 0 0 slave 1048576 2048 3 pubsub 33554432 8388608 60',
  );
  assert.equal(config.get('loglevel'), 'verbose');
  assert.equal(config.num('hash-max-listpack-entries'), 7);
  assert.equal(config.get('unixsocketperm'), '770');
  assert.equal(config.get('notify-keyspace-events'), 'AKE');
});

test('what a stock redis.conf says but is not done is a warning', () => {
  const config = read('daemonize yes\n');
  assert.equal(config.get('daemonize'), 'no');
  assert.equal(config.warnings.length, 1);
});

test('errors in files name the line', () => {
  assert.equal(
    refused(() => read('port 1\n\nfoo bar')),
    "test.conf:3: 'foo bar': Bad directive or wrong number of arguments",
  );
  assert.match(
    refused(() => read('port 1 2')),
    /:1: 'port 1 2': wrong number of arguments$/,
  );
  assert.match(
    refused(() => read('port abc')),
    /argument couldn't be parsed into an integer$/,
  );
  assert.match(
    refused(() => read('port "1')),
    /Unbalanced quotes in configuration line$/,
  );
  assert.match(
    refused(() => read('maxmemory-policy allkeys')),
    /'maxmemory-policy allkeys': argument\(s\) must be one of the following: volatile-lru, /,
  );
  assert.match(
    refused(() => read('replicaof 10.0.0.1 6379')),
    /cluster-seeds/,
  );
  assert.match(
    refused(() => read('loadmodule /x.so')),
    /there are no modules/,
  );
  assert.deepEqual([...read('loadmodule /usr/lib/redis/modules/rejson.so').idle], ['loadmodule']);
  assert.match(
    refused(() => read('include other.conf')),
    /can't read it: no other.conf/,
  );
  assert.match(
    refused(() => parseConfigText('include a', () => [['a', 'include a']])),
    /too deep/,
  );
});

test('includes are read in place', () => {
  const files: Record<string, string> = { a: 'port 2\ntimeout 3', b: 'nope 1' };
  const config = new Config(parseConfigText('port 1\ninclude a\ntimeout 4', (p) => [[p, files[p]]], 'm'));
  assert.equal(config.num('port'), 2);
  assert.equal(config.num('timeout'), 4);
  assert.match(
    refused(() => new Config(parseConfigText('include b', (p) => [[p, files[p]]]))),
    /^b:1: 'nope 1'/,
  );
});

test('the command line is taken as redis-server takes it', () => {
  const said = (...argv: string[]) =>
    parseArguments(argv).settings.map(({ name, values }: Pick<Setting, 'name' | 'values'>) => [name, ...values]);
  assert.deepEqual(said('--port', '7000', '--bind', 'a', 'b'), [
    ['port', '7000'],
    ['bind', 'a', 'b'],
  ]);
  assert.deepEqual(said('--port 7000', '--dir', '/x y'), [
    ['port', '7000'],
    ['dir', '/x y'],
  ]);
  assert.deepEqual(said('--save', '', '--appendonly', 'yes'), [
    ['save', ''],
    ['appendonly', 'yes'],
  ]);
  assert.deepEqual(said('--save', '--appendonly', 'yes'), [
    ['save', ''],
    ['appendonly', 'yes'],
  ]);
  assert.deepEqual(said('--save'), [['save', '']]);
  assert.deepEqual(said('--requirepass', '--x'), [['requirepass', '--x']]);
  assert.equal(parseArguments(['x.conf', '--port', '1']).file, 'x.conf');
  assert.deepEqual(said('x.conf', 'loglevel', 'verbose', '--port', '1'), [
    ['loglevel', 'verbose'],
    ['port', '1'],
  ]);
  assert.match(
    refused(() => new Config(parseArguments(['x.conf', 'loglevel', 'verbose', 'port', '1']).settings)),
    /wrong number of arguments$/,
  );
  assert.equal(parseArguments(['-']).file, '-');
  assert.equal(parseArguments(['--port', '1']).file, null);
  assert.ok(parseArguments(['--version']).version && parseArguments(['-h']).help);
  assert.match(
    refused(() => new Config(parseArguments(['--port', 'x']).settings)),
    /'--port' 'x': argument couldn't/,
  );
  const seeds = new Config(parseArguments(['--cluster-seeds', 'a:1 b:2']).settings);
  assert.deepEqual(seeds.list('cluster-seeds'), ['a:1', 'b:2']);
});

test('CONFIG SET refuses with the texts of Redis', () => {
  const config = new Config();
  const failed = (name: string, why: string) =>
    `ERR CONFIG SET failed (possibly related to argument '${name}') - ${why}`;
  const cases: [string, string, string][] = [
    ['maxclients', 'abc', "argument couldn't be parsed into an integer"],
    ['maxclients', '0', 'argument must be between 1 and 4294967295 inclusive'],
    ['timeout', '010', "argument couldn't be parsed into an integer"],
    ['maxmemory', '1x', 'argument must be a memory value'],
    ['databases', '3', "can't set immutable config"],
    ['dir', '/x', "can't set protected config"],
    ['appendfsync', 'xx', 'argument(s) must be one of the following: everysec, always, no'],
    ['lazyfree-lazy-expire', 'maybe', "argument must be 'yes' or 'no'"],
    ['save', '900', 'Invalid save parameters'],
    ['save', '0 1', 'Invalid save parameters'],
    ['notify-keyspace-events', 'Q', "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'."],
    ['client-output-buffer-limit', 'normal 1 2', 'Wrong number of arguments in buffer limit configuration.'],
    ['client-output-buffer-limit', 'norm 1 2 3', 'Invalid client class specified in buffer limit configuration.'],
    ['latency-tracking-info-percentiles', 'abc', 'Invalid latency-tracking-info-percentiles parameters'],
    [
      'latency-tracking-info-percentiles',
      '50 101',
      'latency-tracking-info-percentiles parameters should sit between [0.0,100.0]',
    ],
    ['shutdown-on-sigterm', 'save nosave', "shutdown options SAVE and NOSAVE can't be used simultaneously"],
    ['slowlog-log-slower-than', '-2', 'argument must be between -1 and 9223372036854775807 inclusive'],
  ];
  for (const [name, value, why] of cases) assert.equal(config.set([[name, value]]), failed(name, why));
  assert.equal(config.set([['nope', '1']]), "ERR Unknown option or number of arguments for CONFIG SET - 'nope'");
  assert.equal(
    config.set([
      ['hz', '1'],
      ['HZ', '2'],
    ]),
    failed('HZ', 'duplicate parameter'),
  );
});

test('CONFIG SET takes all pairs or none', () => {
  const config = new Config();
  assert.notEqual(
    config.set([
      ['timeout', '5'],
      ['maxclients', 'x'],
    ]),
    null,
  );
  assert.equal(config.num('timeout'), 0);
  assert.equal(
    config.set([
      ['timeout', '5'],
      ['maxclients', '6'],
    ]),
    null,
  );
  assert.equal(config.num('timeout') + config.num('maxclients'), 11);
  const heard: string[] = [];
  config.onChange('timeout', (c) => void heard.push(c.get('timeout')));
  config.onChange('maxclients', () => 'no sockets');
  assert.match(
    config.set([
      ['timeout', '7'],
      ['maxclients', '8'],
    ])!,
    /'maxclients'\) - no sockets$/,
  );
  assert.deepEqual(heard, ['7', '5']);
  assert.equal(config.num('maxclients'), 6);
});

test('aliases are the same directive', () => {
  const config = new Config();
  assert.equal(
    config.set([
      ['lua-time-limit', '6'],
      ['busy-reply-threshold', '7'],
    ]),
    null,
  );
  assert.equal(config.get('lua-time-limit'), '7');
  assert.deepEqual(config.match(['hash-max-*-value']), [
    ['hash-max-listpack-value', '64'],
    ['hash-max-ziplist-value', '64'],
  ]);
  assert.deepEqual(config.match(['MAXCLIENTS', 'nope', 'maxcl*']), [
    ['MAXCLIENTS', '10000'],
    ['maxclients', '10000'],
  ]);
});

test('CONFIG REWRITE keeps lines and comments, and adds what is new', () => {
  const old = '# mine\nport 7000\n\ninclude x.conf\nmaxmemory 100\nsave 1 2\nsave 3 4\n';
  const config = new Config(parseConfigText(old, () => [], 'f'));
  config.set([
    ['maxmemory', '2gb'],
    ['timeout', '9'],
    ['requirepass', 'a "b" c'],
    ['save', '5 6'],
  ]);
  const text = config.rewrite(old);
  assert.equal(
    text,
    '# mine\nport 7000\n\ninclude x.conf\nmaxmemory 2gb\nsave 5 6\n# Generated by CONFIG REWRITE\ntimeout 9\nrequirepass "a \\"b\\" c"\n',
  );
  const again = new Config(parseConfigText(text, () => [], 'f'));
  for (const d of DIRECTIVES) assert.equal(again.get(d.name), config.get(d.name), d.name);
  assert.equal(again.rewrite(text), text);
});

test('an included file does not undo what CONFIG REWRITE has written', () => {
  const files: Record<string, string> = {
    x: 'user ann on nopass ~* +@all\nuser bob on nopass ~* +get\ntimeout 5\nsave 1 2',
  };
  const include = (p: string) => [[p, files[p]] as const];
  const old = 'timeout 3\ninclude x\nuser cat on nopass ~* +get\n';
  const config = new Config(parseConfigText(old, include));
  assert.equal(config.num('timeout'), 5);
  config.set([
    ['timeout', '0'],
    ['save', '5 6'],
  ]);
  config.userLines = () => ['user ann on nopass ~a +@all', 'user cat on nopass ~* +get'];
  const text = config.rewrite(old);
  const again = new Config(parseConfigText(text, include));
  assert.equal(again.num('timeout'), 0);
  assert.equal(again.get('save'), '5 6');
  assert.deepEqual(
    again.users.map(({ values }) => values.join(' ')),
    ['ann on nopass ~a +@all', 'cat on nopass ~* +get', 'bob off'],
  );
});

test('files are read as people save them', () => {
  const saved = (text: string, encoding: BufferEncoding) => fileBytes(Buffer.from(text, encoding));
  const text = 'requirepass p\xe4ss\r\nlogfile /tmp/x\r\n';
  assert.equal(read(saved(text, 'latin1')).get('requirepass'), 'p\xe4ss');
  assert.equal(read(saved(text, 'utf8')).get('requirepass'), 'p\xc3\xa4ss');
  assert.equal(read(saved(`\ufeff${text}`, 'utf8')).get('requirepass'), 'p\xc3\xa4ss');
  assert.equal(read(saved(`\ufeff${text}`, 'utf16le')).get('requirepass'), 'p\xc3\xa4ss');
  assert.equal(read(saved('requirepass voil\xe0\r\n', 'utf8')).get('requirepass'), 'voil\xc3\xa0');
  assert.equal(read(text).get('logfile'), '/tmp/x');
  assert.equal(read(text).rewrite(text), text.replace('p\xe4ss', '"p\\xe4ss"'));
});

test('what later releases say is taken, and told once', () => {
  const config = read(
    'locale-collate ""\nmptcp yes\nHZ 20\ncommandlog-execution-slower-than 7\ntls-auth-clients-user off\n',
  );
  assert.deepEqual([...config.idle], ['mptcp', 'hz']);
  assert.equal(config.num('slowlog-log-slower-than'), 7);
  assert.equal(
    config.set([
      ['commandlog-slow-execution-max-len', '9'],
      ['lookahead', '4'],
      ['tls-auth-clients-user', 'cn'],
    ]),
    null,
  );
  assert.deepEqual(
    config.match(['slowlog-max-len', 'lookahead', 'tls-*-user', 'bio-*']).map(([, value]) => value),
    ['9', '4', 'CN', ''],
  );
});

test('the directives of Redis 8.10 and the modules that its file loads are accepted', () => {
  const modules = ['redisbloom', 'redisearch', 'rejson', 'redistimeseries'];
  const templates = ['min', 'max', 'rdb-load-min', 'rdb-load-max'].map((word) => `hash-${word}-template-entries 8`);
  const config = read(
    [
      ...modules.map((name) => `loadmodule ./modules/${name}/${name}.so`),
      ...templates,
      ...['hash-rdb-load-template-disassembly-threshold 2', 'backupdirname "copies"', 'backup-sealed-ttl 60'],
      ...['tls-expected-peer-name "a.example b.example"', 'preload-file rdb:/backup/dump.rdb', 'repl-compression 3'],
      ...['bf-error-rate 0.01', 'cf-bucket-size 4', 'ts-num-threads 2', 'maxmemory-policy allkeys-LRM'],
    ].join('\n'),
  );
  assert.match(config.warnings.join('\n'), /^.*redistimeseries.so': Gramme has no time series.*$/);
  assert.equal(config.get('maxmemory-policy'), 'allkeys-lrm');
  assert.equal(config.set([['hash-min-template-entries', '0']]), null);
  for (const line of ['preload-file dump.rdb', 'bf-error-rate 0.001'])
    assert.throws(() => read(line), /PATH|BF.RESERVE/);
  assert.throws(
    () => followReplicaDirectives(config, true, new QuietLog()),
    /tls-expected-peer-name: .*cluster-secret/,
  );
});

test('a node that says it is a Redis Cluster can not refuse CLUSTER', () => {
  assert.match(
    refused(() => read('cluster-commands no\ncluster-enabled yes')),
    /tells clients to use CLUSTER/,
  );
  assert.match(read('cluster-enabled yes').set([['cluster-commands', 'no']])!, /tells clients to use CLUSTER/);
});

test('files of a byte or two are read', () => {
  for (const text of ['', '\n', '\r\n']) assert.equal(fileBytes(Buffer.from(text)), text);
});

test('what only tunes Redis is accepted and listed', () => {
  const lines = ['activedefrag yes', 'syslog-enabled yes', 'server_cpulist 0-7:2', 'tls-dh-params-file dh.pem'];
  lines.push('shutdown-on-sigterm save failover', 'propagation-error-behavior panic', 'repl-diskless-load flushdb');
  assert.deepEqual(
    [...read(lines.join('\n')).idle],
    lines.map((line) => line.split(' ')[0]),
  );
});

test('the directives that a takeover reads are not listed as having no effect', () => {
  const lines = ['dbfilename a.rdb', 'appendfilename a.aof', 'appenddirname a', 'aof-load-truncated no', 'hz 20'];
  assert.deepEqual([...read(lines.join('\n')).idle], ['hz']);
});

test('a guard that can not do its job says so', () => {
  const well = { copies: 3, hosts: 3, isDefaultOpen: false, sites: ['b'] };
  const cases: [lines: string, facts: Partial<GuardFacts>, said: RegExp][] = [
    ['min-replicas-to-write 1', { copies: 1 }, /^min-replicas-to-write asks for more copies than there are/],
    ['write-min-nodes 3', { copies: 2 }, /^write-min-nodes asks for more/],
    ['read-min-nodes 3', { copies: 2 }, /^read-min-nodes asks for more/],
    ['cluster-n 1\nwrite-min-nodes 2', { copies: 1 }, /^write-min-nodes asks for more/],
    ['durable-writes 2', { copies: 2 }, /^durable-writes asks for more/],
    ['', { hosts: 2 }, /on one machine/],
    ['requirepass x', { isDefaultOpen: true }, /needs no password/],
    ['site-name a\nsite-owner x:* a y:* b', { sites: [] }, /names b, and no site/],
    ['site-name a\nsite-owner x:* a', { sites: ['a'] }, /2 sites have that site-name/],
  ];
  for (const [lines, facts, said] of cases) {
    assert.deepEqual(weakGuards(read(lines), well), []);
    assert.match(weakGuards(read(lines), { ...well, ...facts }).join(), said);
  }
  assert.match(weakGuards(read('engine memory\nappendfsync always'), well).join(), /keeps nothing on disk/);
  assert.deepEqual(weakGuards(read('write-min-nodes 2\nread-min-nodes 2'), { ...well, copies: 1, hosts: 1 }), []);
});

test('what is promised about replicas holds for nodes, or is said not to', () => {
  assert.equal(writeMinOf(read('min-slaves-to-write 1')), 2);
  assert.equal(writeMinOf(read('min-replicas-to-write 1\nwrite-min-nodes 3')), 3);
  assert.equal(writeMinOf(read('min-replicas-to-write 1\nmin-replicas-max-lag 0')), 1);
  const warnings = (text: string, hasPeers: boolean) => {
    const said: string[] = [];
    const log = Object.assign(new QuietLog(), { warn: (_: unknown, line: string) => said.push(line) });
    followReplicaDirectives(read(text), hasPeers, log);
    return said.join();
  };
  assert.equal(warnings('tls-replication yes', false) + warnings('tls-replication yes\ntls-cluster yes', true), '');
  assert.match(
    refused(() => warnings('tls-replication yes', true)),
    /only tls-cluster yes encrypts/,
  );
  const encrypted = read('tls-replication yes\ntls-cluster yes');
  followReplicaDirectives(encrypted, true, new QuietLog());
  assert.match(encrypted.set([['tls-cluster', 'optional']])!, /only tls-cluster yes encrypts/);
});

test('after a refused CONFIG SET, no listener sees a mixture of old and new values', () => {
  const config = read('cluster-secret old\ncluster-new-secret new');
  const seen = new Set<string>();
  for (const name of ['cluster-secret', 'cluster-new-secret'])
    config.onChange(name, () => seen.add(`${config.get('cluster-secret')},${config.get('cluster-new-secret')}`));
  config.onChange('tls-cluster', () => 'refused');
  const pairs = Object.entries({ 'cluster-secret': 'new', 'cluster-new-secret': '', 'tls-cluster': 'yes' });
  assert.match(config.set(pairs)!, /refused$/);
  assert.deepEqual([...seen], ['new,', 'old,new']);
});

test('paths are text, for clients and in files', () => {
  const config = new Config();
  const path = '/schlüssel 钥匙.crt';
  const bytes = Buffer.from(path).latin1Slice();
  assert.equal(config.set([['tls-cert-file', bytes]]), null);
  assert.equal(config.get('tls-cert-file'), path);
  assert.deepEqual(config.match(['tls-cert-*']), [['tls-cert-file', bytes]]);
  assert.equal(read(config.rewrite('')).get('tls-cert-file'), path);
});

test('patterns of keys add up, and are the bytes that clients send', () => {
  const bytes = (text: string) => Buffer.from(text).latin1Slice();
  const file = bytes('majority-keys lock:*\nmajority-keys bü:* 库:*\nsite-owner ä:* b\nlinearizable-keys g 队:\n');
  for (const config of [read(file), read(read(file).rewrite(file))]) {
    assert.deepEqual(config.list('majority-keys'), ['lock:*', 'bü:*', '库:*'].map(bytes));
    assert.deepEqual(config.list('site-owner'), [bytes('ä:*'), 'b']);
    assert.equal(config.set([['linearizable-keys', bytes('g 队:')]]), null);
  }
  assert.equal(new Config(parseArguments(['--majority-keys', 'ü*']).settings).get('majority-keys'), bytes('ü*'));
});

test('a file with bare CR line ends is not one comment', () => {
  assert.equal(read(fileBytes(Buffer.from('# ours\rrequirepass word\rport 7000\r'))).get('requirepass'), 'word');
});

test('no error shows a secret', () => {
  for (const name of ['requirepass', 'masterauth', 'cluster-secret', 'cluster-new-secret', 'tls-key-file-pass'])
    for (const run of [
      () => read(`${name} "hidden`),
      () => read(`${name} hidden hidden`),
      () => new Config(parseArguments([`--${name}`, 'hidden', 'hidden']).settings),
      () => new Config(parseArguments([`--${name} hidden hidden`]).settings),
    ])
      assert.doesNotMatch(refused(run), /hidden/);
});
