// @isolation shared
// A reader follows the checklist "Moving from Sentinel" of docs/MIGRATING.md, and takes the way back.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { noRedis } from '../harness/releases.ts';
import { eventually } from '../harness/waiting.ts';
import { scratchProject, stepsOf } from './pages.ts';

// The page's machines become addresses of 127.0.0.0/8, which only Linux has without any setup.
const skip = noRedis || needs('redis-cli') || needs('Linux', process.platform === 'linux');

longTest('a reader moves from Sentinel, and back', { skip }, async (t) => {
  const [port, sentinelPort, cwd] = [await freePort(), await freePort(), scratchProject(t)];
  const localised = (text: string) =>
    text
      .replace(/^gramme/gm, `'${ROOT}'/bin/gramme`)
      .replace(/\b10\.0\.([01]\.\d)\b/g, '127.1.$1')
      .replace(/\b[12]?6379\b/g, (shown) => String({ 6379: port, 16379: port + 10_000, 26379: sentinelPort }[shown]));
  const steps = stepsOf('docs/MIGRATING.md', 'Moving from Sentinel').map(localised);
  const [find, conf, start, check, copy, compare, program, wayBack, stop, ...rest] = steps;
  assert.deepEqual(rest, []);

  const shell = (script: string, at = cwd) => new Child(t, ['bash', '-ec', script], { name: script, cwd: at });
  const run = async (script: string) => {
    const { code, output } = await shell(script).exited();
    assert.equal(code, 0, output);
    return output;
  };
  const launch = async (line: string, sign: string, at = cwd) => {
    const child = shell(`exec ${line}`, at);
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
    const work = "console.log(await redis.incr('visits'), await redis.set('lock:a', 1, 'NX')); redis.disconnect();";
    writeFileSync(join(cwd, 'program.mjs'), `import { Redis } from 'ioredis';\n${code}${work}`);
    return run(`'${process.execPath}' program.mjs`);
  };
  const oldProgram = program.replace(/sentinels: .*/, localised("sentinels: [{ host: '10.0.1.1', port: 26379 }],"));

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
  const startNode = (i: number) => {
    const dir = scratchProject(t);
    writeFileSync(
      join(dir, 'gramme.conf'),
      conf.replace(/^bind .*/m, `bind 127.1.0.${i}`).replace(/^dir .*/m, `dir ${dir}`),
    );
    return launch(start, 'Ready to accept', dir);
  };
  await Promise.all([1, 2, 3].map(startNode));
  await eventually(async () =>
    assert.match(await run(check), new RegExp(`all is well.*127.1.0.[123]\n${port}\n$`, 's')),
  );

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
});
