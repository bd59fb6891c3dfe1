// Programs whose scripts scan after they have written, or use hundreds of keys that they do not name.

import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Redis } from 'ioredis';
import { laterTest } from '../../../src/sim/effort.ts';
import { Child } from '../../harness/child.ts';
import { freshDirectory } from '../../harness/directories.ts';
import { findProgram, needs } from '../../harness/programs.ts';
import { atEnd, type Scope } from '../../harness/scope.ts';
import { FOLDER, needing, pythonWith, resultOf } from './interpreters.ts';
import { onEveryServer, type Target } from './targets.ts';

const withCacheops = pythonWith('cacheops');

/** Starts Rspamd from its package, which may only be unpacked. */
function startRspamd(scope: Scope, { host, port }: Target): Child {
  const [bin, dir] = [dirname(findProgram('rspamd')!), freshDirectory()];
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
  const command = [join(bin, 'rspamd'), '--no-fork', '--insecure', '-c', join(FOLDER, 'rspamd.conf'), ...args];
  const rspamd = new Child(scope, command, { env: { ...process.env, LD_LIBRARY_PATH: join(bin, '../lib/rspamd') } });
  // SIGKILL would leave its worker running.
  atEnd(scope, () => rspamd.terminate());
  return rspamd;
}

function programs(target: Target): void {
  laterTest(
    'django-cacheops: a change drops all queries that depend on it',
    needing('the Python package django-cacheops', withCacheops, async (python) => {
      assert.deepEqual(await resultOf(target, python, 'cacheops_shop.py'), { cached: 100, left: 0, price: 2000 });
    }),
  );

  laterTest(
    'Rspamd: one cycle of expiry gives every insignificant token a TTL',
    { skip: needs('rspamd') },
    async (t) => {
      const redis = new Redis(target.others[0]);
      atEnd(t, () => redis.disconnect());
      const tokens = Array.from({ length: 250 }, (_, i) => `RS_${i}`);
      await Promise.all(tokens.map((token) => redis.hset(token, 'H', 2, 'S', 1)));
      const rspamd = startRspamd(t, target);
      await rspamd.printed(/expiry cycle|cannot perform/);
      assert.match(rspamd.log, /finished expiry cycle in \d+ steps: 250 items checked/);
      for (const ttl of await Promise.all(tokens.map((token) => redis.ttl(token)))) assert.ok(ttl > 0);
    },
  );
}

onEveryServer('programs with wide scripts', programs, ['five embedded nodes']);
