// @isolation shared
// A reader follows the checklist "Moving from Sentinel" of docs/MIGRATING.md, and takes the way back.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { longTest, releaseTest } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { noRedis } from '../harness/releases.ts';
import { eventually } from '../harness/waiting.ts';
import { scratchProject, stepsOf } from './pages.ts';

// The page's machines become addresses of 127.0.0.0/8, which only Linux has without any setup.
const skip = noRedis || needs('redis-cli') || needs('Linux', process.platform === 'linux');

async function followChecklist(t: TestContext, keepsPlainText: boolean): Promise<void> {
  const [port, sentinelPort, cwd] = [await freePort(2), await freePort(), scratchProject(t)];
  const ports = { 6379: port, 6380: port + 1, 16379: port + 10_000, 26379: sentinelPort };
  const localised = (text: string) =>
    text
      .replace(/\b10\.0\.([01]\.\d)\b/g, '127.1.$1')
      .replace(/\b([12]?6379|6380)\b/g, (shown) => String(ports[Number(shown) as keyof typeof ports]));
  const steps = stepsOf('docs/MIGRATING.md', 'Moving from Sentinel').map(localised);
  const [find, init, plainLines, check, copy, compare, secureProgram, wayBack, stop, ...rest] = steps;
  assert.deepEqual(rest, []);
  const plainProgram = secureProgram.replace(/ *username, password, tls,\n.*\n/, "password: 'PASSWORD',\n");
  const program = keepsPlainText ? plainProgram : secureProgram;

  mkdirSync(join(cwd, 'bin'));
  for (const name of ['gramme', 'gramme-server']) symlinkSync(join(ROOT, 'bin', name), join(cwd, 'bin', name));
  const env = { ...process.env, PATH: `${cwd}/bin:${process.env['PATH']}` };
  let logins = '';
  const shell = (script: string) => new Child(t, ['bash', '-ec', logins + script], { name: script, cwd, env });
  const run = async (script: string) => {
    const { code, output } = await shell(script).exited();
    assert.equal(code, 0, output);
    return output;
  };
  const launch = async (line: string, sign: string) => {
    const child = shell(`exec ${line}`);
    await child.printed(sign);
    return child;
  };
  const interrupt = async (tool: Child) => {
    tool.signal('SIGINT');
    const { code, output } = await tool.exited();
    assert.match(output, /\ncomplete: .*\n$/);
    assert.equal(code, 0);
  };
  /** Runs the page's program with these Sentinels. It counts a visit and takes a lock. */
  const visit = (code: string) => {
    const imports = "import { readFileSync } from 'node:fs'; import { Redis } from 'ioredis';";
    const work = "console.log(await redis.incr('visits'), await redis.set('lock:a', 1, 'NX')); redis.disconnect();";
    writeFileSync(join(cwd, 'program.mjs'), `${imports}\n${code}${work}`);
    return run(`'${process.execPath}' program.mjs`);
  };
  const oldProgram = plainProgram
    .replace(/^const tls.*/m, '')
    .replace(/sentinels: .*/, localised("sentinels: [{ host: '10.0.1.1', port: 26379 }],"));

  const primary = 'redis-server --bind 10.0.1.1 --port 6379 --requirepass PASSWORD --repl-diskless-sync-delay 0';
  const sentinel =
    'bind 10.0.1.1\nport 26379\nsentinel monitor mymaster 10.0.1.1 6379 1\nsentinel auth-pass mymaster PASSWORD';
  writeFileSync(join(cwd, 'sentinel.conf'), localised(sentinel));
  const old = [
    await launch(localised(primary), 'Ready to accept'),
    await launch('redis-server sentinel.conf --sentinel', '+monitor'),
  ];
  assert.equal(await visit(oldProgram), '1 OK\n');

  assert.match(await run(find), new RegExp(`^127.1.1.1\n${port}\n.*redis_version`, 's'));
  // In place of `install.sh`, the nodes run as a rehearsal, on free ports.
  await run(`${init.trim()} --local`);
  const edit = (file: string, change = (text: string) => text) => {
    const path = join(cwd, 'gramme-cluster', file);
    const text = readFileSync(path, 'utf8').replace(/^(?!.*gramme-cluster).*/gm, localised);
    writeFileSync(path, change(text.replace(/^metrics-.*/gm, '')));
  };
  const inPlainText = (text: string) =>
    `${text.replace(/^(port|sentinel-tls|user default) .*/gm, '')}${plainLines}sentinel-login no\n`;
  for (const file of ['ops.env', 'app.env']) edit(file);
  const startNode = (i: number) => {
    edit(`127.1.0.${i}/gramme.conf`, keepsPlainText ? inPlainText : undefined);
    return launch(`gramme-server gramme-cluster/127.1.0.${i}/gramme.conf`, 'Ready to accept');
  };
  await Promise.all([1, 2, 3].map(startNode));
  await eventually(async () => assert.match(await run(check), /127.1.0.3.*all is well/s));
  logins = '. gramme-cluster/ops.env; . gramme-cluster/app.env; ';

  const forth = await launch(copy, 'up to date: programs may be moved now');
  assert.equal(await visit(oldProgram), '2 null\n');
  await interrupt(forth);
  await run(compare);
  assert.equal(await visit(program), '3 null\n');

  const back = await launch(wayBack, 'up to date');
  assert.equal(await visit(program), '4 null\n');
  await interrupt(back);
  await run(compare);
  assert.equal(await visit(oldProgram), '5 null\n');

  await run(stop);
  for (const server of old) assert.equal((await server.exited()).code, 0);
}

longTest('a reader moves from Sentinel to nodes with TLS, and back', { skip }, (t) => followChecklist(t, false));
releaseTest('a reader moves from Sentinel and changes only host names', { skip }, (t) => followChecklist(t, true));
