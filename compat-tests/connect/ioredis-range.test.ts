// @isolation process
/** Runs `gramme bench` and tests of `connect` on the oldest and the newest ioredis that `package.json` allows. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { IOREDIS_RANGE, OLDEST_IOREDIS } from '../../scripts/release/manifest.ts';
import { longTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { testEnvironment } from '../harness/environment.ts';
import { ROOT, TOOL } from '../harness/project.ts';
import { startNode, startNodes } from '../harness/start.ts';

const TIMEOUT_MS = 180_000;
/** The files to repeat, each with the suite that has its tests. */
const FILES = { 'lost-connection.test.ts': 'usual', 'hosts.test.ts': 'usual', 'plain-ioredis.test.ts': 'long' };

/** Prints whether `import` and `require` load the same ioredis, and from where. */
const SHOW_ORIGIN = `import('ioredis').then(({ Redis }) =>
  console.log(JSON.stringify([Redis === require('ioredis').Redis, require.resolve('ioredis/package.json')])))`;

/** Returns the output of a program. If the program fails, the error has its output too. */
async function run(env: NodeJS.ProcessEnv, program: string, ...args: string[]): Promise<string> {
  const running = promisify(execFile)(program, args, { cwd: ROOT, env, timeout: TIMEOUT_MS });
  return (await running.catch((error) => assert.fail(`${error.message}\n${error.stdout}`))).stdout;
}

for (const [which, wanted] of Object.entries({ oldest: OLDEST_IOREDIS, newest: IOREDIS_RANGE }))
  longTest(`the package works on the ${which} ioredis of its range`, async (t) => {
    const project = fs.realpathSync(temporaryDirectory(t));
    const options = ['--prefix', project, '--no-audit', '--no-fund', '--ignore-scripts'];
    await run(process.env, 'npm', 'install', ...options, `ioredis@${wanted}`);
    // With `NODE_TEST_CONTEXT`, a test file would report to a runner in a binary format.
    const env = { ...testEnvironment(project), NODE_TEST_CONTEXT: undefined };
    const node = (...args: string[]) => run(env, process.execPath, ...args);
    const manifest = path.join(project, 'node_modules', 'ioredis', 'package.json');
    assert.deepEqual(JSON.parse(await node('-e', SHOW_ORIGIN)), [true, manifest]);
    const { version } = JSON.parse(fs.readFileSync(manifest, 'utf8'));

    await t.test(`gramme bench on ioredis ${version}`, async (t) => {
      const [single, { nodes }] = await Promise.all([startNode(t), startNodes(t, { count: 2 })]);
      for (const [mode, { port }] of Object.entries({ 'one node': single, cluster: nodes[0] })) {
        const result = JSON.parse(await run(env, TOOL, 'bench', '--port', `${port}`, '--seconds', '0.1', '--json'));
        assert.deepEqual([result.mode, result.errors], [mode, 0]);
      }
    });
    for (const [name, TEST_EFFORT] of Object.entries(FILES))
      await t.test(`${name} on ioredis ${version}`, async () => {
        assert.match(
          await run(
            { ...env, TEST_EFFORT },
            process.execPath,
            '--test-reporter=tap',
            path.join(import.meta.dirname, name),
          ),
          /^# pass [1-9]/m,
        );
      });
  });
