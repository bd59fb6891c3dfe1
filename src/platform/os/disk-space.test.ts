// @isolation process
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { constants } from 'node:os';
import { test } from 'node:test';
import { getSystemErrorName } from 'node:util';
import { isDiskFull } from '../../ports/engine.ts';
import { diskSpace } from './disk-space.ts';

test('blocks count in frsize where Node.js reports it, and otherwise in bsize', async (t) => {
  for (const units of [{ bsize: 1 << 20, frsize: 512 }, { bsize: 512, frsize: 0 }, { bsize: 512 }]) {
    t.mock.method(fs.promises, 'statfs', async () => ({ ...units, blocks: 10, bfree: 4, bavail: 2 }), { times: 1 });
    assert.deepEqual(await diskSpace('.'), { size: 5120, used: 3072, free: 1024 });
  }
});

test('an exceeded quota is a full disk, whatever this Node.js calls it', () => {
  const { EDQUOT, ENOSPC, EIO } = constants.errno;
  const isFull = (errno: number) => isDiskFull(new Error(`${getSystemErrorName(-errno)}: write`));
  assert.deepEqual([EDQUOT, ENOSPC, EIO].map(isFull), [true, true, false]);
});
