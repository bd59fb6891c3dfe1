// @isolation process
/**
 * A data directory is deleted or moved while the server runs: it must stop acknowledging writes, as they would be lost.
 */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after } from 'node:test';
import { Redis } from 'ioredis';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { killLeftovers, sleep, start } from './server.ts';

const TOOL = path.join(import.meta.dirname, '..', '..', 'bin', 'gramme');
const home = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-lost-'));

after(killLeftovers);
after(() => fs.rmSync(home, { recursive: true, force: true }));

for (const [name, lose] of cases<[string, (dir: string) => void]>(
  [['deleted', (dir) => fs.rmSync(dir, { recursive: true })]],
  [['moved', (dir) => fs.renameSync(dir, `${dir}-elsewhere`)]],
))
  scaledTest(`a data directory that is ${name}`, async (t) => {
    const dir = path.join(home, name);
    const server = await start(dir);
    const redis = new Redis(server.port);
    t.after(() => redis.disconnect());
    await redis.set('before', 'yes');
    lose(dir);
    const refused = () =>
      redis.set('after', 'no').then(
        () => false,
        (error) => /^MISCONF/.test(error.message),
      );
    const until = Date.now() + 5000;
    while (!(await refused())) {
      assert.ok(Date.now() < until, 'it goes on taking writes');
      await sleep(50);
    }
    assert.equal(await redis.get('before'), 'yes');
    await sleep(1500);
    assert.ok(await refused(), 'it stays so');
    assert.match(server.output, /was deleted or moved while the server runs: save its keys with 'gramme export'/);

    const gramme = (...args: string[]) =>
      spawnSync(process.execPath, [TOOL, ...args, '--port', String(server.port)], { encoding: 'utf8' });
    const status = gramme('status', '--check');
    assert.equal(status.status, 1);
    assert.match(status.stdout, /problem .* takes no writes: .* was deleted or moved/);
    const file = path.join(home, `${name}.rdb`);
    assert.equal(gramme('export', file).status, 0);
    await server.stop();

    const again = await start(path.join(home, `${name}-again`), '--dbfilename', 'none');
    assert.equal(spawnSync(process.execPath, [TOOL, 'import', file, '--port', String(again.port)]).status, 0);
    const later = new Redis(again.port);
    t.after(() => later.disconnect());
    assert.equal(await later.get('before'), 'yes');
    await again.stop();
  });
