/**
 * Packs Gramme, installs the tarball into an empty project, and uses it there as in docs/EMBEDDING.md.
 * `gramme-client` gets a second project, which has no server.
 * `fresh-install.ts` and `release.ts` differ only in the Node.js and the options with which they install it.
 */

import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { ROOT } from '../../compat-tests/harness/project.ts';
import { assertClientContents, assertContents } from './contents.ts';
import { IOREDIS_RANGE, OLDEST_IOREDIS, readManifest } from './manifest.ts';

/** Builds and packs Gramme into a folder, and returns the path of the tarball. */
export function pack(folder: string): string {
  const args = ['pack', '--silent', '--ignore-scripts=false', '--pack-destination', folder];
  return path.join(folder, execFileSync('npm', args, { cwd: ROOT, encoding: 'utf8' }).trim().split('\n').at(-1)!);
}

/** The program that `gramme init` writes, relative to the project. */
const INIT_CLIENT = path.join('gramme-cluster', 'client.mjs');

/** An npm project outside the clone. */
export class Project {
  readonly env: NodeJS.ProcessEnv;
  /** The version of the project's Node.js, with which each line of output begins. */
  private readonly name: string;
  readonly folder: string;
  private readonly programs: string;
  private readonly ioredis: string;

  /**
   * @param folder must not exist yet
   * @param programs the project's PATH
   * @param ioredis the version or range of ioredis that the project installs
   */
  constructor(folder: string, programs: string, ioredis = IOREDIS_RANGE) {
    this.folder = folder;
    this.programs = programs;
    this.ioredis = ioredis;
    // npm sets variables about Gramme's own project for its scripts, which must not reach the npm of the new project.
    const inherited = Object.entries(process.env).filter(([name]) => !/^(npm_|NODE_TEST_CONTEXT)/.test(name));
    this.env = { ...Object.fromEntries(inherited), PATH: programs };
    fs.mkdirSync(folder);
    this.name = this.run('node', '--version');
  }

  /** Runs a program in the project, and returns its output. Throws if the program fails. */
  run(program: string, ...args: string[]): string {
    const { folder: cwd, env } = this;
    return execFileSync(program, args, { cwd, env, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] }).trim();
  }

  /** @param options further options of `npm install` */
  install(tarball: string, ...options: string[]): void {
    const started = Date.now();
    this.run('npm', 'init', '-y');
    this.run(
      'npm',
      'install',
      '--no-audit',
      '--no-fund',
      ...options,
      tarball,
      `ioredis@${this.ioredis}`,
      'typescript@5',
    );
    console.log(`${this.name}: installed in ${Math.round((Date.now() - started) / 1000)} s`);
  }

  /** Checks the installed files, both programs, and the module. Then tries `gramme-client` against this server. */
  async check(clientTarball: string): Promise<void> {
    assertContents(path.join(this.folder, 'node_modules', 'gramme'));
    assert.equal(this.run(this.program('gramme'), '--version'), readManifest().version);
    await this.checkServer();
    console.log(`${this.name}: the server has kept what was written`);
    this.checkExample();
    console.log(`${this.name}: the example with a cluster passes`);
    this.run(this.program('gramme'), 'init', 'a.example.org', 'b.example.org', 'c.example.org');
    assert.ok(fs.existsSync(path.join(this.folder, 'gramme-cluster', 'c.example.org', 'install.sh')));
    console.log(`${this.name}: gramme init has written a cluster's files`);
    this.checkClient('gramme/client', "import { start } from 'gramme';");
    console.log(`${this.name}: the client works, with its types`);
    this.checkClientPackage(clientTarball);
    console.log(`${this.name}: gramme-client works on ioredis ${OLDEST_IOREDIS}, with its types`);
  }

  private program(name: string): string {
    return path.join(this.folder, 'node_modules', '.bin', name);
  }

  private async checkServer(): Promise<void> {
    const port = await freePort();
    const client = `const redis = new (require('ioredis').Redis)(${port}); redis.on('error', () => {});`;
    const script = (code: string) =>
      this.run('node', '-e', `${client} (async () => { ${code}; await redis.quit(); })()`);
    for (const [signal, code, answer] of [
      ['SIGKILL', `console.log(await redis.set('greeting', 'hello'), await redis.hset('user', 'name', 'Ada'))`, 'OK 1'],
      ['SIGTERM', `console.log(await redis.get('greeting'), await redis.hget('user', 'name'))`, 'hello Ada'],
      ['SIGTERM', `console.log(await redis.dbsize())`, '2'],
    ] as const) {
      const server = spawn(this.program('gramme-server'), ['--port', String(port)], {
        cwd: this.folder,
        env: this.env,
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      const ended = once(server, 'exit');
      // A failed check or a signal ends this process, and the server must not outlive it.
      const kill = () => server.kill('SIGKILL');
      process.once('exit', kill);
      let log = '';
      for await (const chunk of server.stdout.iterator({ destroyOnReturn: false })) {
        log += chunk;
        if (log.includes('Ready to accept connections')) break;
      }
      assert.match(log, /Ready to accept connections/, log);
      assert.equal(script(code), answer);
      // Acknowledged writes are in the journal after 50 ms.
      if (signal === 'SIGKILL') await sleep(100);
      server.kill(signal);
      await ended;
      process.off('exit', kill);
    }
    assert.ok(fs.existsSync(path.join(this.folder, 'data', 'data.db')), 'the files are in ./data');
  }

  /** Installs `gramme-client` with the oldest ioredis in a project beside this one, and uses it there. */
  private checkClientPackage(tarball: string): void {
    const project = new Project(`${this.folder}-client`, this.programs, OLDEST_IOREDIS);
    project.install(tarball);
    assertClientContents(path.join(project.folder, 'node_modules', 'gramme-client'));
    fs.cpSync(path.join(this.folder, INIT_CLIENT), path.join(project.folder, INIT_CLIENT));
    const server = path.join(this.folder, 'node_modules', 'gramme', 'dist', 'index.js');
    // Only a dynamic import loads the same file in an ES module and in CommonJS.
    project.checkClient(
      'gramme-client',
      `const start = async () => (await import(${JSON.stringify(server)})).start();`,
    );
  }

  /**
   * Compiles a program with `connect` against the installed types, as an ES module and as CommonJS, and runs both.
   * @param entry the name under which the project imports the client
   * @param importStart the statement with which the program imports `start`
   */
  private checkClient(entry: string, importStart: string): void {
    const program = `
      ${importStart}
      import { connect } from '${entry}';
      import type { Redis } from 'ioredis';
      void start().then(async (server) => {
        const client = connect([server.url]);
        const plain: Redis = client;
        const copy = client.duplicate({ db: 0 });
        const merged: string = await copy.update('k', (siblings) => siblings.concat('new').join());
        // @ts-expect-error The siblings are strings.
        const siblings: number[] = (await client.dget('k'))[1];
        console.log(merged, siblings.length, await plain.get('k'));
        await Promise.all([client.quit(), copy.quit()]);
        await server.stop();
      });`;
    const files = ['client.mts', 'client.cts'];
    for (const file of files) fs.writeFileSync(path.join(this.folder, file), program);
    const common = ['--strict', '--types', 'node', '--typeRoots', path.join(ROOT, 'node_modules', '@types')];
    const tsc = path.join(ROOT, 'node_modules', '.bin', 'tsc');
    this.run(tsc, ...common, '--module', 'nodenext', ...files);
    for (const file of ['client.mjs', 'client.cjs']) assert.equal(this.run('node', file), 'new 1 new');

    const typesOnly = [...common, '--noEmit', '--skipLibCheck', '--target', 'es2022', 'app.ts'];
    fs.writeFileSync(path.join(this.folder, 'app.ts'), program);
    this.run(tsc, ...typesOnly, '--module', 'esnext', '--moduleResolution', 'bundler');
    // With this setting, TypeScript 5 ignores the field `exports` of a package.
    this.run(this.program('tsc'), ...typesOnly, '--module', 'commonjs');

    // The program of `gramme init` looks at its variables only after it has loaded the client.
    const env = { ...this.env, REDIS_HOSTS: '' };
    const { stderr } = spawnSync('node', [INIT_CLIENT], { cwd: this.folder, env, encoding: 'utf8' });
    assert.match(stderr, /^Error: REDIS_HOSTS is not set/m);
  }

  private checkExample(): void {
    const page = fs.readFileSync(path.join(ROOT, 'docs/EMBEDDING.md'), 'utf8');
    const [, file, example] = page.match(/```js\n\/\/ (siblings\.test\.mjs)\n(.*?)```/s)!;
    fs.writeFileSync(path.join(this.folder, file), example);
    assert.match(this.run('node', '--test', file), /pass 1\n/);
  }
}
