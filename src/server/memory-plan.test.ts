// @isolation simulated @quick
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { test } from 'node:test';
import { Config } from '../config/config.ts';
import { memoryLimit } from '../platform/os/system.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { logMemoryPlan, planMemory, planPartitions } from './memory-plan.ts';

const MB = 2 ** 20;
const configOf = (directives: Record<string, string>) =>
  new Config(Object.entries(directives).map(([name, value]) => ({ name, values: [value], where: name })));
const host = (total: number, heap: number) => ({ totalMemoryBytes: () => total * MB, heapLimitBytes: () => heap * MB });

test('all that a server takes fits into a small container, and a large machine gives what the heap allows', () => {
  const small = planMemory(configOf({}), host(512, 352));
  assert.ok(128 + (1.5 * small.keys) / MB + (1.25 * small.cache) / MB + (2 * small.reply) / MB < 512);
  assert.ok(small.isTight && small.keys >= 100 * MB);
  const large = planMemory(configOf({}), host(24_000, 4144));
  assert.equal(large.keys, 2072 * MB);
  assert.equal(large.cache, 32 * MB);
  assert.ok(!large.isTight);
});

test('clients with TLS get a third of the memory', () => {
  assert.equal(planMemory(configOf({}), host(512, 352)).tlsClients, 2730);
  assert.ok(planMemory(configOf({}), host(2048, 1400)).tlsClients > 10_000);
});

test('maxmemory is as the operator says, who is told when there is less than that', () => {
  const asked = configOf({ maxmemory: '1gb', 'maxmemory-clients': '5%' });
  const plan = planMemory(asked, host(512, 352));
  assert.equal(plan.keys, 1024 * MB);
  assert.equal(plan.clients, 0.05 * 1024 * MB);
  const log = new QuietLog();
  logMemoryPlan(asked, host(512, 352), log);
  assert.match(log.lines[0].message, /^maxmemory is 1024 MB, and the server may have 512 MB for everything/);
});

test('the memory of a container is the least of what its groups may have', () => {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'groups-'));
  const put = (file: string, text: string) => {
    fs.mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    fs.writeFileSync(path.join(root, file), text);
  };
  const limit = () => memoryLimit(8192 * MB, root, path.join(root, 'own'));
  try {
    assert.equal(limit(), 8192 * MB);
    put('own', '0::/system.slice/gramme.service\n');
    put('system.slice/memory.max', 'max\n');
    assert.equal(limit(), 8192 * MB);
    put('system.slice/gramme.service/memory.max', `${700 * MB}\n`);
    assert.equal(limit(), 700 * MB);
    put('system.slice/gramme.service/memory.high', 'max\n');
    put('system.slice/memory.high', `${600 * MB}\n`);
    assert.equal(limit(), 600 * MB);
    // Inside a container, the container's cgroup appears as the root of the hierarchy.
    put('memory.max', `${512 * MB}\n`);
    assert.equal(limit(), 512 * MB);
    put('own', '5:cpu:/x\n4:memory:/docker/abc\n0::/\n');
    put('memory.max', 'max');
    put('memory/memory.limit_in_bytes', '9223372036854771712\n');
    assert.equal(limit(), 8192 * MB);
    put('memory/docker/abc/memory.limit_in_bytes', `${256 * MB}\n`);
    assert.equal(limit(), 256 * MB);
  } finally {
    fs.rmSync(root, { recursive: true });
  }
});

test('a single node with many databases takes fewer partitions, and a member that has no room for its own is refused', () => {
  const partitions = (databases: number, total: number, hasPeers = false) =>
    planPartitions(configOf({ databases: String(databases) }), host(total, 4144), hasPeers);
  assert.deepEqual([partitions(16, 256), partitions(256, 24_000), partitions(256, 512, true)], [1024, 1024, 1024]);
  assert.deepEqual([partitions(1000, 24_000), partitions(16_384, 24_000), partitions(16_384, 512)], [256, 16, 4]);
  assert.throws(() => partitions(256, 128, true), /lower 'databases'/);
});
