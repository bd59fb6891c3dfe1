// @isolation shared
// The image's redis-cli prints what Redis's own prints, and ends with the same code.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { createServer } from 'node:net';
import { PassThrough } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { before, test } from 'node:test';
import { main } from '../../src/cli/redis-cli/main.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { fileScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const directory = freshDirectory('gramme-cli-');
const socket = `${directory}/socket`;
const AUTH = { REDISCLI_AUTH: 'secret' };
const scope = fileScope();
let node: TestNode;

before(async () => {
  node = await startNode(scope, {
    directives: { requirepass: 'secret', unixsocket: socket, user: 'app on >p@ss ~* +@all' },
  });
  fs.writeFileSync(`${directory}/echo.lua`, 'return {KEYS, ARGV, {}, 7, false}');
});

type Case = [line: string, env?: Record<string, string>, input?: string];

const wordsOf = (line: string) => `-p ${node.port} ${line}`.trim().split(' ');

async function ours(...[line, env = AUTH, input = '']: Case) {
  const [stdin, stdout, stderr] = [new PassThrough().end(input), new PassThrough(), new PassThrough()];
  const [out, err] = [buffer(stdout), text(stderr)];
  const code = await main(wordsOf(line), { stdin, stdout, stderr, env });
  stdout.end();
  stderr.end();
  return { line, code, out: (await out).latin1Slice(), err: await err };
}

async function real(...[line, env = AUTH, input = '']: Case) {
  const child = spawn('redis-cli', wordsOf(line), { env: { PATH: process.env['PATH'], ...env } });
  child.stdin.on('error', () => {}).end(input);
  const [out, err, [code]] = await Promise.all([buffer(child.stdout), text(child.stderr), once(child, 'close')]);
  return { line, code, out: out.latin1Slice(), err };
}

test('health checks and scripts get what they get from the real one', { skip: needs('redis-cli') }, async () => {
  const cases: Case[] = [
    ['ping'],
    ['ping', {}],
    ['-e ping', {}],
    ['-a secret ping', {}],
    ['-a wrong ping'],
    ['-e -a wrong ping'],
    ['--no-auth-warning --user app --pass p@ss acl whoami'],
    ['-h localhost -c PING'],
    [`-s ${socket} ping`],
    [`-u redis://secret@127.0.0.1:${node.port}/2 set two 2`, {}],
    [`-u redis://app:p%40ss@127.0.0.1:${node.port} acl whoami`],
    [`-p ${await freePort()} ping`],
    ['--raw incrby ping 0'],
    ['--no-raw incrby ping 0'],
    ['-n 2 get two'],
    ['get missing'],
    ['keys none'],
    ['nonsense'],
    ['--nonsense'],
    ['-a'],
    ['info modules cluster'],
    ['--no-raw info cluster'],
    ['-x set long', AUTH, 'ü\r\n'.repeat(100_000)],
    ['get long'],
    ['--no-raw echo ü'],
    ['-d , mget ping missing ping'],
    ['-r 2 -i 0.01 ping'],
    ['--scan --pattern p*'],
    [`--eval ${directory}/echo.lua a b , c`],
    [`--no-raw --eval ${directory}/echo.lua a`],
    ['', {}, 'auth secret\n\nset big 9007199254740992\nincr big\necho "\\xff ü"\necho "\nnonsense\nping'],
  ];
  for (const one of cases) assert.deepEqual(await ours(...one), await real(...one));
});

test('nothing runs in another database than the one that was asked for', async () => {
  assert.equal((await ours('-n 99 set stray 1')).code, 1);
  assert.equal((await ours('exists stray')).out, '0\n');
});

test('with -c a command follows MOVED, and logs in again', async (t) => {
  const port = await freePort();
  const answer = (data: Buffer) => (/AUTH|multi/.test(String(data)) ? '+OK\r\n' : `-MOVED 1 :${node.port}\r\n`);
  const former = createServer((client) => client.on('data', (data: Buffer) => client.write(answer(data))));
  await once(former.listen(port, '127.0.0.1'), 'listening');
  t.after(() => former.close());
  assert.match((await ours(`-p ${port} incr moved`)).out, /^MOVED/);
  assert.match((await ours(`-p ${port} -c`, AUTH, 'multi\nincr moved')).out, /^OK\nMOVED/);
  assert.equal((await ours(`-p ${port} -c incr moved`)).out, '1\n');
});

test('a subscriber prints messages until the server stops', async () => {
  const heard = ours('subscribe news');
  await eventually(async () => assert.equal((await ours('publish news hello')).out, '1\n'));
  assert.deepEqual(await ours('shutdown'), { line: 'shutdown', code: 0, out: '', err: '' });
  const { code, out } = await heard;
  assert.deepEqual([code, out], [1, 'subscribe\nnews\n1\nmessage\nnews\nhello\n']);
});
