// Programs whose scripts scan after they have written, or use hundreds of keys that they do not name.

import assert from 'node:assert/strict';
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Redis } from 'ioredis';
import { longTest } from '../../../src/sim/effort.ts';
import { eventually } from '../../nemesis/cluster.ts';
import { onEveryServer, type Target } from './targets.ts';

const FOLDER = fileURLToPath(new URL('elsewhere', import.meta.url));
const PROGRAM_MS = 60_000;
const HAS_CACHEOPS = 'import importlib.util as u; exit(u.find_spec("cacheops") is None)';

/** Starts Rspamd from its package, which may only be unpacked. */
function startRspamd(bin: string, dir: string, { host, port }: Target) {
  const share = join(bin, '../share/rspamd');
  writeFileSync(join(dir, 'domains'), 'test\n');
  mkdirSync(join(dir, 'languages'));
  symlinkSync(join(share, 'languages/en.json'), join(dir, 'languages/en.json'));
  const variables = {
    SERVER: `${host}:${port}`,
    DBDIR: dir,
    RUNDIR: dir,
    PLUGINSDIR: join(share, 'plugins'),
    LUALIBDIR: join(share, 'lualib'),
  };
  const args = Object.entries(variables).map(([name, value]) => `--var=${name}=${value}`);
  return spawn(join(bin, 'rspamd'), ['--no-fork', '--insecure', '-c', join(FOLDER, 'rspamd.conf'), ...args], {
    env: { ...process.env, LD_LIBRARY_PATH: join(bin, '../lib/rspamd') },
  });
}

function programs(target: Target): void {
  longTest('django-cacheops: a change drops all queries that depend on it', async (t) => {
    const python = ['python3', '/usr/bin/python3'].find((file) => spawnSync(file, ['-c', HAS_CACHEOPS]).status === 0);
    if (python === undefined) return t.skip('no django-cacheops installed');
    const env = { ...process.env, SERVER_URL: `redis://${target.host}:${target.port}/0` };
    const program = join(FOLDER, 'cacheops_shop.py');
    const { stdout } = await promisify(execFile)(python, ['-B', program], { env, timeout: PROGRAM_MS });
    assert.deepEqual(JSON.parse(stdout), { cached: 100, left: 0, price: 2000 });
  });

  longTest('Rspamd: one cycle of expiry gives every insignificant token a TTL', async (t) => {
    const bin = process.env['PATH']!.split(delimiter).find((folder) => existsSync(join(folder, 'rspamd')));
    if (bin === undefined) return t.skip('no Rspamd on the PATH');
    const redis = new Redis(target.others[0]);
    t.after(() => redis.disconnect());
    const tokens = Array.from({ length: 250 }, (_, i) => `RS_${i}`);
    await Promise.all(tokens.map((token) => redis.hset(token, 'H', 2, 'S', 1)));
    const dir = mkdtempSync(join(tmpdir(), 'gramme-rspamd-'));
    const rspamd = startRspamd(bin, dir, target);
    const ended = once(rspamd, 'close');
    let log = '';
    for (const stream of [rspamd.stdout, rspamd.stderr]) stream.on('data', (text) => (log += text));
    try {
      await eventually(PROGRAM_MS, async () => /expiry cycle|cannot perform/.test(log) || rspamd.exitCode !== null);
      assert.match(log, /finished expiry cycle in \d+ steps: 250 items checked/);
      for (const ttl of await Promise.all(tokens.map((token) => redis.ttl(token)))) assert.ok(ttl > 0);
    } finally {
      rspamd.kill();
      await ended;
      rmSync(dir, { recursive: true });
    }
  });
}

onEveryServer('programs with wide scripts', programs, ['five embedded nodes']);
