// @isolation shared
/**
 * An import replays the past: a deadline in a snapshot may have passed, although a later command extended it in time.
 * Such keys must survive, and those that nobody extended must expire.
 *
 * The test does not race a real TTL. Redis gets a distant deadline, and the test replaces it with one that has just
 * passed in all that Redis writes: in its files, and in the stream for its replicas.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as net from 'node:net';
import { join } from 'node:path';
import { tieredTest } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { releaseCases } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, onDisk, PROMPT, rewritten } from './support.ts';

/** The first deadline, which replaces each % below. All other TTLs are longer. */
const FIRST = Date.now() + 2_000_000;
const SHORT = `SET session 1 PXAT %; SET kept 1 PXAT %; SET renamed 1 PXAT %; SET goes 1 PXAT %; SET counter 1 PXAT %
  SET hour 1 EX 3600; HSET hash a 1 b 2 c 3 d 4; HPEXPIREAT hash % FIELDS 3 a b c; HEXPIRE hash 6000 FIELDS 1 d`;
const PROLONGED = `EXPIRE session 900000 GT; PERSIST kept; RENAME renamed new; EXPIRE new 10000; INCR counter
  SET late 1 PXAT %; PERSIST late; HEXPIRE hash 5000 GT FIELDS 2 a d; HEXPIRE hash 900000 GT FIELDS 1 b
  COPY hour h DB 3`;
/** Redis would remove these when the first deadline passes. */
const EXPIRED = 'DEL goes counter; HPEXPIREAT hash 1 FIELDS 1 c';

async function say(node: TestNode, lines: string): Promise<void> {
  // Redis 7.0 has no TTLs of fields.
  const lacks = (error: Error) => assert.match(error.message, /unknown command 'H/);
  for (const line of lines.replaceAll('%', String(FIRST)).split(/\s*[;\n]\s*/)) {
    const [name, ...args] = line.split(' ');
    await node.call(name, ...args).catch(lacks);
  }
}

/** Returns a time as a snapshot stores it. */
const binary = (ms: number) => Buffer.from(BigInt64Array.of(BigInt(ms)).buffer).latin1Slice();

/** Replaces the first deadline in a snapshot or in commands. The length stays, and so do all offsets. */
function backdated(bytes: Buffer, deadline: number): Buffer {
  const parts = bytes.latin1Slice().split(binary(FIRST));
  return Buffer.from(parts.join(binary(deadline)).replaceAll(String(FIRST), String(deadline)), 'latin1');
}

/** Starts a proxy for a Redis. It holds back what Redis sends to a replica until `release`, and then backdates it. */
async function startProxy(scope: Scope, redis: TestNode) {
  let held = Buffer.alloc(0);
  let deadline: number | null = null;
  let replica: net.Socket | null = null;
  const proxy = net.createServer((client) => {
    const server = net.connect(redis.port, redis.host);
    client.on('data', (bytes: Buffer) => {
      if (bytes.includes('PSYNC')) replica = client;
      server.write(bytes);
    });
    server.on('data', (bytes: Buffer) => {
      if (client !== replica) client.write(bytes);
      else if (deadline === null) held = Buffer.concat([held, bytes]);
      else client.write(backdated(bytes, deadline));
    });
    client.on('error', () => {}).on('close', () => server.destroy());
    server.on('error', () => {}).on('close', () => client.destroy());
  });
  await once(proxy.listen(0, redis.host), 'listening');
  atEnd(scope, () => proxy.close());
  return {
    url: `redis://${redis.host}:${(proxy.address() as net.AddressInfo).port}`,
    /** A snapshot that is sent without a file begins and ends with the same mark. */
    hasSnapshot: () => eventually(() => assert.match(held.latin1Slice(), /\$EOF:(\w{40}).*\1/s)),
    release(passed: number): void {
      assert.ok(held.includes(binary(FIRST), 0, 'latin1'), 'the snapshot has the first deadline');
      deadline = passed;
      replica!.write(backdated(held, passed));
    },
  };
}

for (const { name, program, skip } of releaseCases('usual'))
  tieredTest(`${name}: keys whose first deadlines have passed, and were prolonged in time`, { skip }, async (t) => {
    const files = { appendonly: true, appendfsync: 'always', rdbchecksum: false, rdbcompression: false };
    const source = await startRedis(t, { program, directives: { ...files, ...PROMPT } });
    const target = await startNode(t);
    const contentsOf = async (node: TestNode) => contents(await node.connect({ protocol: 2 }));

    // Both snapshots get the first deadline: that of the append-only folder, and that for the import.
    await say(source, `${SHORT}; BGREWRITEAOF`);
    await rewritten(source);
    const proxy = await startProxy(t, source);
    const tool = follow(t, proxy, target);
    await proxy.hasSnapshot();
    await say(source, PROLONGED);

    const passed = Date.now();
    const directory = freshDirectory();
    const [original, folder] = [source.directory, directory].map((parent) => join(parent, 'appendonlydir'));
    fs.mkdirSync(folder);
    for (const file of fs.readdirSync(original))
      fs.writeFileSync(join(folder, file), backdated(fs.readFileSync(join(original, file)), passed));
    await say(source, EXPIRED);
    const expected = await contentsOf(source);
    assert.deepEqual(Object.keys(expected).sort().join(), '0 hash,0 hour,0 kept,0 late,0 new,0 session,3 h');

    proxy.release(passed);
    await tool.printed('up to date');
    assert.deepEqual(await contentsOf(target), expected, 'followed');
    await tool.kill();

    await target.call('FLUSHALL');
    await succeeds('import', folder, ...target.at);
    assert.deepEqual(await contentsOf(target), expected, 'from the folder');
    const started = await startNode(t, { directives: onDisk(directory) });
    assert.deepEqual(await contentsOf(started), expected, 'at a first start');
  });

for (const { name, program, skip } of releaseCases('long'))
  tieredTest(`${name}: a key with the latest possible deadline is copied in every way`, { skip }, async (t) => {
    const [source, target] = await Promise.all([startRedis(t, { program, directives: PROMPT }), startNode(t)]);
    const latest = 2n ** 63n - 1n;
    await say(source, `SET k 1 PXAT ${latest}; SAVE`);
    for (const from of [[source.url], [source.url, '--scan'], [join(source.directory, 'dump.rdb')]]) {
      await succeeds('import', ...from, ...target.at);
      await succeeds('compare', source.url, target.url);
      await target.call('FLUSHALL');
    }
    const tool = follow(t, source, target);
    await tool.printed('up to date');
    // The short TTL makes the tool read the key again.
    await say(source, `MULTI; SET again 1 PX 40; PEXPIREAT again ${latest}; EXEC`);
    await interrupt(tool);
    await succeeds('compare', source.url, target.url);
  });
