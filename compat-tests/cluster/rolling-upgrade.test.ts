// @isolation process
/**
 * Nodes of 0.4.0 are upgraded one by one, and clients write at old and new ones. Afterwards all counts are
 * right. The test needs the repository's history.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { after, test } from 'node:test';
import { Redis } from 'ioredis';
import { freshDirectory, killLeftovers, Server, sleep } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { run } from '../harness/tool.ts';

/** The commit of 0.4.0. */
const OLD = '15a2cf5';
/** The project itself, not the copy of it in which compiled tests run. */
const ROOT = path.dirname(fs.realpathSync(path.join(import.meta.dirname, '..', '..', 'package.json')));
const hasHistory = spawnSync('git', ['cat-file', '-e', `${OLD}^{commit}`], { cwd: ROOT }).status === 0;
const WAIT_MS = 20_000;

after(killLeftovers);

/** Compiles the old release. Its own build would check types and join the modules too, which takes many times as long. */
function build(): string {
  const to = freshDirectory();
  fs.mkdirSync(to, { recursive: true });
  const archive = execFileSync('git', ['archive', OLD], { cwd: ROOT, maxBuffer: 2 ** 28 });
  execFileSync('tar', ['-x', '-C', to], { input: archive });
  fs.symlinkSync(path.join(ROOT, 'node_modules'), path.join(to, 'node_modules'));
  const options = ['-p', 'tsconfig.build.json', '--noCheck', '--declaration', 'false'];
  execFileSync(path.join(ROOT, 'node_modules/.bin/tsc'), options, { cwd: to });
  return to;
}

test('nodes are upgraded one by one', { skip: hasHistory ? false : 'no history here', timeout: 120_000 }, async () => {
  const old = build();
  const nodes = await Promise.all(
    [1, 2, 3].map(async () => ({ port: await freePort(), bus: await freePort(), dir: freshDirectory() })),
  );
  const seeds = nodes.map((n) => `127.0.0.1:${n.bus}`).join(' ');
  const start = ({ port, bus, dir }: (typeof nodes)[0], root: string) => {
    const own = ['--port', String(port), '--cluster-port', String(bus), '--dir', dir];
    const joins = ['--cluster-auto-join', 'yes', '--cluster-secret', 's', '--cluster-partitions', '64'];
    return new Server(path.join(root, 'bin/gramme-server'), [...own, ...joins, '--cluster-seeds', seeds], port).ready();
  };
  const servers = await Promise.all(nodes.map((n) => start(n, old)));
  const clients = nodes.map((n) => new Redis(n.port));
  // a node that is being upgraded refuses connections
  for (const c of clients) c.on('error', () => {});
  const upgrade = async (i: number) => {
    const { code, said } = await run('may-stop', '--timeout', '20', '--port', String(nodes[i].port)).done;
    assert.equal(code, 0, said);
    await servers[i].stop();
    servers[i] = await start(nodes[i], ROOT);
  };
  try {
    await upgrade(0);
    const written = 60;
    for (let i = 0; i < written; i++) assert.equal(await clients[i % 3].hset(`h${i}`, 'f', 'v'), 1);
    await upgrade(1);
    await upgrade(2);
    const counts = () => Promise.all(clients.map((c) => c.dbsize()));
    const comeTo = async (n: number) => {
      for (const end = Date.now() + WAIT_MS; (await counts()).some((x) => x !== n); await sleep(100))
        assert.ok(Date.now() < end, `${await counts()} instead of ${n}`);
    };
    await comeTo(written);
    await clients[1].del(...Array.from({ length: written }, (_, i) => `h${i}`));
    await comeTo(0);
  } finally {
    for (const c of clients) c.disconnect();
    await Promise.all(servers.map((s) => s.stop()));
  }
});
