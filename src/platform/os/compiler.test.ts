// @isolation shared @quick
/** Only a member of a cluster that is short of cores limits V8's inlining. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { test } from '../../sim/effort.ts';
import { inliningBudget } from './compiler.ts';
import { coreLimit } from './system.ts';

test('a member with two cores inlines as much as a single node', () => {
  const single = inliningBudget(false, 1);
  for (const cores of [0.5, 1, 1.9]) assert.ok(inliningBudget(true, cores) < single, `${cores} cores`);
  for (const cores of [2, 64]) assert.equal(inliningBudget(true, cores), single);
});

test('a process has the cores that its affinity and the quotas of all its control groups allow', (t) => {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'groups-'));
  t.after(() => fs.rmSync(root, { recursive: true }));
  const put = (file: string, text: string) => {
    fs.mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    fs.writeFileSync(path.join(root, file), `${text}\n`);
  };
  const limit = (allowed = 16) => coreLimit(allowed, root, path.join(root, 'own'));
  assert.equal(limit(), 16);
  put('own', '0::/system.slice/gramme.service');
  put('system.slice/gramme.service/cpu.max', 'max 100000');
  assert.equal(limit(), 16);
  put('system.slice/cpu.max', '350000 100000');
  assert.deepEqual([limit(), limit(2)], [3.5, 2]);
  put('own', '5:cpu,cpuacct:/docker/abc\n4:cpuset:/x\n0::/');
  put('cpu/cpu.cfs_quota_us', '-1');
  put('cpu/cpu.cfs_period_us', '100000');
  assert.equal(limit(), 16);
  put('cpu/docker/abc/cpu.cfs_quota_us', '25000');
  put('cpu/docker/abc/cpu.cfs_period_us', '50000');
  assert.equal(limit(), 0.5);
});
