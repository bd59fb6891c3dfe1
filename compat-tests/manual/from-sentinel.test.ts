// @isolation process
/**
 * A reader follows docs/FROM-SENTINEL.md on machines of their own, and takes the way back. These machines reach no
 * registry, so they have the package already, and `installing.test.ts` runs the page's commands of npm.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { shellWord } from '../../src/base/logged-text.ts';
import { VERSION } from '../../src/base/version.ts';
import { releaseTest } from '../../src/sim/effort.ts';
import { interpreter, needing, pythonWith } from '../clients/programs/interpreters.ts';
import { isolate, scratchDirectory } from '../deploy/isolation.ts';
import type { LinuxHost } from '../deploy/linux-host.ts';
import { Operator, SETTLE_MS } from '../deploy/operator.ts';
import { Child } from '../harness/child.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { noRedis } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually } from '../harness/waiting.ts';
import { blocksOf } from './pages.ts';

const PAGE = 'docs/FROM-SENTINEL.md';
const skip = isolate() || noRedis || needs('redis-cli');
const [
  look,
  _pack,
  init,
  install,
  check,
  proxy,
  _client,
  copy,
  copyAgain,
  wayBack,
  kill,
  production,
  rehearse,
  ...rest
] = blocksOf(PAGE, 'sh');

/** Each program counts in a loop, and prints a line for each step. It ends when its input does. */
const PROGRAMS = {
  'app.mjs': `${blocksOf(PAGE, 'js')[0]}
    import { Queue, Worker } from 'bullmq';
    process.stdin.resume().on('end', () => process.exit());
    const queue = new Queue('mail', { connection: redis });
    new Worker('mail', async () => { console.log(await redis.incr('mails')); await queue.add('next', {}, { delay: 50 }); }, { connection: redis });
    await queue.add('first', {});`,
  'tasks.py': `${blocksOf(PAGE, 'python')[0]}
@app.task(name="next")
def next_of(n):
    return n + 1
if __name__ == "__main__":
    n = 0
    while True:
        n = next_of.apply_async((n,), countdown=0.05).get(timeout=60)
        print(n, flush=True)`,
  'page.php': `<?php ${blocksOf(PAGE, 'php')[0]}
    session_id('ada'); session_start(); $_SESSION['seen'] = ($_SESSION['seen'] ?? 0) + 1; session_write_close();
    echo $redis->incr('pages') === $_SESSION['seen'] ? $_SESSION['seen'] : 'the session differs', "\\n";`,
};

/** The reader's clone, with stand-ins for the programs that reach other machines. */
class Reader {
  readonly operator: Operator;
  private readonly bin = scratchDirectory('bin');
  private logins = '';
  private readonly scope: Scope;

  constructor(scope: Scope) {
    this.scope = scope;
    this.operator = new Operator(scope);
    const { cwd, prefix } = this.operator;
    fs.symlinkSync(`${prefix}/bin`, `${cwd}/bin`);
    fs.writeFileSync(`${cwd}/gramme-${VERSION}.tgz`, '');
    this.program('sudo', 'exec "$@"');
    this.program('npm', 'for tarball; do :; done; test -f "$tarball"');
    this.program('ssh', 'host=$2; shift 2; exec "at-$host" "$*"');
    this.program(
      'scp',
      `for host; do :; done; for file; do [ ! -e "$file" ] || cp -r "$file" "${this.bin}/\${host%:}"; done`,
    );
    // The application has its own packages, and `gramme-client` has the files of `gramme/client`.
    const modules = `${cwd}/app/node_modules`;
    fs.mkdirSync(`${modules}/gramme-client`, { recursive: true });
    fs.symlinkSync(`${ROOT}/node_modules/bullmq`, `${modules}/bullmq`);
    fs.writeFileSync(`${modules}/gramme-client/index.js`, `exports.connect = require('gramme/client').connect;`);
    for (const [file, code] of Object.entries(PROGRAMS)) fs.writeFileSync(`${cwd}/app/${file}`, code);
  }

  private program(name: string, script: string): void {
    fs.writeFileSync(`${this.bin}/${name}`, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }

  /** Makes machines that `ssh` and `scp` reach. */
  machines(names: string[]): LinuxHost[] {
    const hosts = this.operator.machines(names);
    for (const { name, inside } of hosts) {
      fs.mkdirSync(`${this.bin}/${name}`);
      this.program(`at-${name}`, `cd ${this.bin}/${name} && exec ${inside.map(shellWord).join(' ')} sh -c "$1"`);
    }
    return hosts;
  }

  launch(script: string, before: readonly string[] = []): Child {
    const { cwd, path } = this.operator;
    const env = { HOME: cwd, PATH: `${this.bin}:${path}:${process.env['PATH']}`, PYTHONDONTWRITEBYTECODE: '1' };
    return new Child(this.scope, [...before, 'sh', '-ec', this.logins + script], {
      name: script,
      cwd,
      env,
      hasInput: true,
    });
  }

  async run(script: string, before?: readonly string[]): Promise<string> {
    const { code, output } = await this.launch(script, before).exited(SETTLE_MS);
    assert.equal(code, 0, output);
    return output;
  }

  async waitUntilWell(): Promise<void> {
    await eventually(async () => assert.match(await this.run(check), /^all is well.*\nmembers +3 /s), SETTLE_MS);
    this.logins = '. gramme-cluster/ops.env; . gramme-cluster/app.env; ';
  }

  /** Starts an import, and resolves when it is up to date with a function that ends it as the page says. */
  async follow(line: string): Promise<() => Promise<void>> {
    const tool = this.launch(`exec ${line}`);
    await tool.printed('up to date');
    return async () => {
      await eventually(() => assert.match(tool.log.match(/up to date|don't move/g)!.at(-1)!, /up to date/));
      tool.signal('SIGINT');
      const { code, output } = await tool.exited();
      assert.match(output, /\ncomplete: .*\n$/);
      assert.equal(code, 0);
    };
  }

  /** Starts the page's programs. Resolves with a check that each goes on, and has counted every number once. */
  async startPrograms(python: string, php: string, where: readonly string[], pages: number) {
    const start = (line: string) => this.launch(`cd app; ${line}`, where);
    const worker = start(`exec ${python} -m celery -A tasks worker -P threads`);
    const counters: [Child, number][] = [
      [start('exec node app.mjs'), 0],
      [start(`exec ${python} tasks.py`), 0],
      [start(`while [ ! -e stop ]; do ${php} page.php; sleep 0.1; done`), pages],
    ];
    const linesOf = ({ log }: Child) => log.split('\n').slice(0, -1);
    const goOn = async () => {
      for (const [program, from] of counters) {
        const { length } = linesOf(program);
        await eventually(() => assert.ok(linesOf(program).length > length + 2, program.log));
        const lines = linesOf(program);
        assert.deepEqual(
          lines,
          lines.map((_, i) => String(from + i + 1)),
        );
      }
    };
    const stop = async () => {
      fs.writeFileSync(`${this.operator.cwd}/app/stop`, '');
      for (const program of [worker, counters[0][0], counters[1][0]]) await program.kill();
      await counters[2][0].exited();
      return Number(linesOf(counters[2][0]).at(-1));
    };
    await goOn();
    return { goOn, stop };
  }
}

async function move(t: Scope, python: string, php: string): Promise<void> {
  assert.deepEqual(rest, []);
  const reader = new Reader(t);
  const [db1, db2, db3, web1, redis1] = reader.machines(['db1', 'db2', 'db3', 'web1', 'redis1']);
  const sentinel =
    'sentinel monitor mymaster 127.0.0.1 6379 1\nsentinel auth-pass mymaster PASSWORD\nprotected-mode no';
  fs.writeFileSync(`${reader.operator.cwd}/sentinel.conf`, sentinel);
  const primary = 'exec redis-server --requirepass PASSWORD --repl-diskless-sync-delay 0 --save ""';
  await reader.launch(primary, redis1.inNetwork).printed('Ready to accept');
  await reader.launch('exec redis-server sentinel.conf --sentinel', redis1.inNetwork).printed('+monitor');
  /** Loads the page's PHP at the machine of Redis, where 127.0.0.1:6379 is that server. */
  const pageOnRedis = async () =>
    Number(await reader.run(`REDIS_PASSWORD=PASSWORD ${php} app/page.php`, redis1.inNetwork));
  assert.equal(await pageOnRedis(), 1);

  assert.equal(await reader.run(look), '127.0.0.1\n6379\ndatabases\n16\nnotify-keyspace-events\n\n');
  await reader.run(init + install);
  await reader.waitUntilWell();
  await reader.run(proxy);
  await eventually(() => assert.match(web1.log, /ready/));

  // The first import ends before the switch, so the reader needs the second.
  await (await reader.follow(copy))();
  const endCopy = await reader.follow(copyAgain);
  assert.equal(await pageOnRedis(), 2);
  await endCopy();
  const programs = await reader.startPrograms(python, php, web1.inNetwork, 2);

  const endWayBack = await reader.follow(wayBack);
  const pids = [db1, db2, db3].map(({ pid }) => pid);
  await reader.run(kill);
  assert.equal(new Set([...pids, db1.pid, db2.pid, db3.pid]).size, 6);
  await programs.goOn();
  await reader.waitUntilWell();
  await reader.run(production);

  const pages = await programs.stop();
  await endWayBack();
  assert.equal(await pageOnRedis(), pages + 1);
}

async function rehearsal(t: Scope, python: string, php: string): Promise<void> {
  const reader = new Reader(t);
  await reader.run(rehearse);
  atEnd(t, () => reader.run('kill -9 $(cat gramme-cluster/pid gramme-cluster/*/pid)'));
  await reader.waitUntilWell();
  const programs = await reader.startPrograms(python, php, [], 0);
  const restart = /^ +(bin\/gramme-server.*)/m.exec(rehearse)![1];
  await reader.run(`host=127.0.0.11; kill -9 $(cat gramme-cluster/$host/pid); sleep 1; ${restart}`);
  await programs.goOn();
  await reader.waitUntilWell();
  await programs.stop();
}

const withPhpredis = interpreter('php', '-r', 'exit(class_exists("Redis") ? 0 : 1);');
const STORIES = { 'moves from Sentinel, kills each node, and goes back': move, 'rehearses on one machine': rehearsal };

for (const [name, story] of Object.entries(STORIES))
  releaseTest(
    `a reader ${name}`,
    { skip },
    needing('the Python package celery', pythonWith('celery'), (python, t) =>
      needing('php with phpredis', withPhpredis, (php) => story(t, python, php))(t),
    ),
  );
