// @isolation simulated @quick
/** The decisions of `connect` that need no server. `compat-tests/connect` has the rest. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { test } from 'node:test';
import { COMMANDS } from '../commands/index.ts';
import { readHosts } from './addresses.ts';
import type { CircuitOptions } from './core/front.ts';
import { RequestQueue } from './core/request-queue.ts';
import { RequestReader } from './core/request-reader.ts';
import { MAX_SCRIPT_BYTES, Scripts } from './core/scripts.ts';
import { healthOf, isGood, type Known, preferredOf, type Report } from './health/host-health.ts';
import { encode } from './wire/values.ts';

test('entries are names, addresses and URLs, and a URL speaks for all of them', () => {
  const entries = ['a', ' b:1 ', '::1', '[::2]:2', 'a:7000', 'rediss://u:p%2F@my_host/3'];
  const { addresses, options } = readHosts(entries, { port: 7000 });
  const shown = addresses.map(({ host, port }) => `${host} ${port}`);
  assert.deepEqual(shown, ['a 7000', 'b 1', '::1 7000', '::2 2', 'my_host 7000']);
  assert.deepEqual(options, { port: 7000, username: 'u', password: 'p/', db: 3, tls: {} });
});

test('a bad entry is refused by its position, without its password', () => {
  const bad = ['', 'a b', 'a,b', 'a:0', 'a:99999', 'a:x', 'u:secret@a', 'http://a', 'redis://a/x', 'redis://a?db=1', 7];
  for (const entry of [...bad, 'redis://:secret@a', 'redis://:%@a', 'rediss://a'])
    assert.throws(
      () => readHosts(['redis://:first@z', entry as string], {}),
      (error: Error) => /^entry 2 /.test(error.message) && !error.message.includes('secret'),
      String(entry),
    );
  for (const hosts of [[], 'a', undefined]) assert.throws(() => readHosts(hosts as string[], {}), /a list of hosts/);
  assert.throws(() => readHosts(['a'], { sentinels: [] }), /sentinels/);
});

test("the commands that are sent again agree with the server's table", () => {
  const kind = (...words: string[]) => {
    const queue = new RequestQueue();
    new RequestReader(queue, new Scripts(), {} as CircuitOptions).read(encode(words));
    return queue.first!.kind;
  };
  /** They are flagged as reads, but have effects, or are for the server's own use. */
  const others = ['ft.cursor del', 'ft.cursor read', 'dynamo allkeys', 'dynamo groups', 'watch|marks'];
  for (const top of COMMANDS)
    for (const spec of top.subcommands ?? [top]) {
      const words = spec === top ? [top.name] : [top.name, spec.name];
      if (others.includes(words.join(' ')) || spec.isReadPart) continue;
      if (spec.flags.includes('readonly')) assert.equal(kind(...words), 'read', words.join(' '));
      if (spec.flags.includes('write')) assert.match(kind(...words), /write|blocking/, words.join(' '));
    }
  for (const name of ['eval', 'EVALSHA', 'fcall', 'publish', 'spublish', 'unknown']) assert.equal(kind(name), 'write');
  assert.equal(kind('xreadgroup', 'GROUP', 'block', 'c', 'STREAMS', 'block', '>'), 'write');
  assert.equal(kind('XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', '0', 'STREAMS', 's', '>'), 'blocking');
});

test('only a program that has logged in gets its scripts kept, and a script in use outlasts idle ones', () => {
  const [scripts, queue, admission] = [new Scripts(), new RequestQueue(), { isAdmitted: false }];
  const reader = new RequestReader(queue, scripts, {} as CircuitOptions, admission);
  const sha = (text: string) => hash('sha1', text);
  for (const text of ['refused', 'accepted']) reader.read(encode(['EVAL', text, '0']));
  const [refused, accepted] = queue.all();
  refused.onReply!(Buffer.from('-NOAUTH\r\n'), 0);
  admission.isAdmitted = true;
  accepted.onReply!(Buffer.from('+OK\r\n'), 0);
  assert.deepEqual([scripts.textOf(sha('refused')), scripts.textOf(sha('accepted'))], [undefined, 'accepted']);

  const large = Array.from({ length: 12 }, (_, i) => String(i).padEnd(MAX_SCRIPT_BYTES / 4));
  for (const text of large)
    reader.read(Buffer.concat([encode(['EVALSHA', sha('accepted'), '0']), encode(['EVAL', text, '0'])]));
  assert.deepEqual([scripts.textOf(sha(large[0])), scripts.textOf(sha('accepted'))], [undefined, 'accepted']);
});

function host(id: string, says: Partial<Report> = {}, known: Partial<Known> = {}): Known {
  const report = {
    id,
    isFit: true,
    hasMajority: true,
    preferred: '',
    stopping: [],
    lost: [],
    busy: [],
    saysGoodbye: true,
    sessions: 2,
    ...says,
  };
  return { id, report, isServing: true, silentMs: 0, unfitMs: 0, gatewayMs: 0, ...known };
}

test('a node is left by its own report, by that of a witness with a majority, or after the timeout', () => {
  const silent = (silentMs: number) => host('a', {}, { silentMs });
  const cases: [Known, Known, string][] = [
    [silent(400), host('b', { lost: ['a'] }), 'gone'],
    [silent(200), host('b', { lost: ['a'] }), 'well'],
    [silent(5800), host('b', { lost: ['a'], hasMajority: false }), 'well'],
    [silent(5800), host('b', { lost: ['a'] }, { silentMs: 400 }), 'well'],
    [silent(6000), host('b'), 'gone'],
    [silent(60_000), host('b', { busy: ['a'] }), 'well'],
    [host('a', { hasMajority: false }), host('b', { lost: ['a'] }), 'unwell'],
    [host('a', { hasMajority: false }), host('b', { lost: ['a'], hasMajority: false }), 'well'],
    [host('a', { isFit: false }, { unfitMs: 2000 }), host('b'), 'unwell'],
    [host('a', { isFit: false }, { unfitMs: 2000 }), host('b', { isFit: false }), 'well'],
    [host('a', { stopping: ['a'] }), host('b'), 'stopping'],
    [host('a'), host('b', { stopping: ['a'] }), 'well'],
    [host('a', {}, { report: null }), host('b', { stopping: ['a'] }), 'stopping'],
  ];
  for (const [i, [own, other, verdict]] of cases.entries())
    assert.equal(healthOf([own, other], own, 6000), verdict, `case ${i}`);
  assert.equal(isGood([cases[6][0], cases[6][1]], cases[6][0]), false);
});

test('the preferred node needs most witnesses, of which two hosts of one node are one', () => {
  const [a, b] = [host('a', { preferred: 'a' }), host('b', { preferred: 'b' })];
  assert.equal(preferredOf([a, host('a', { preferred: 'a' }), b]), undefined);
  assert.equal(preferredOf([a, b, host('c', { preferred: 'b' })]), b);
  assert.equal(preferredOf([host('c', { preferred: 'd' })]), undefined);
});
