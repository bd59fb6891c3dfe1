// @isolation shared
/**
 * Slow, silent and many clients: their cost is limited, they get all their replies in the end, and others are
 * served meanwhile. The server is a process, so that its memory can be measured.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, afterEach, before, describe } from 'node:test';
import { longTest } from '../../src/sim/effort.ts';
import { stopCleanly } from '../durability/on-disk.ts';
import type { ProcessNode } from '../harness/node.ts';
import { needs } from '../harness/programs.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { ManualScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { Attacker, isServed, MB } from './attacker.ts';

const VALUE = 'v'.repeat(10_000);
/** The replies to so many are more than a slow reader may cost. */
const GETS = 100_000;
/** File descriptors that this process and the server need besides those of idle connections. */
const SPARE_DESCRIPTORS = 200;

/** How many files this process may have open. Its children inherit the limit. */
const DESCRIPTORS = Number(/Max open files\s+(\d+)/.exec(readFileSync('/proc/self/limits', 'latin1'))?.[1] ?? 1024);
const IDLE = Math.min(10_000, DESCRIPTORS - SPARE_DESCRIPTORS);

describe('clients that cost', () => {
  const scope = new ManualScope();
  let server: ProcessNode;
  before(async () => {
    server = await startNode(scope, { mode: 'process', directives: { maxclients: 20_000, 'cluster-partitions': 16 } });
    assert.equal(await server.call('SET', 'value', VALUE), 'OK');
  });
  after(() => stopCleanly(server).finally(() => scope.end()));
  const clients = (count: number) =>
    eventually(async () => assert.equal((await server.info('clients')).get('connected_clients'), String(count)));
  afterEach(async () => {
    await isServed(server);
  });

  longTest(`a client that asks for ${(GETS * VALUE.length) / 1e6} MB and doesn't read them`, async (t) => {
    const attacker = await Attacker.connect(server.port);
    attacker.socket.pause();
    const before = server.child.rss();
    const command = encodeCommand(['GET', 'value']);
    void attacker.write(Buffer.concat(Array.from({ length: GETS }, () => command)));
    let most = 0;
    for (let i = 0; i < 20; i++) {
      await sleep(20);
      await isServed(server);
      most = Math.max(most, server.child.rss() - before);
    }
    t.diagnostic(`${(most / MB).toFixed(0)} MB more while nothing was read`);
    assert.ok(most < 150 * MB, `${(most / MB).toFixed(0)} MB for one slow reader`);

    const reply = Buffer.from(`$${VALUE.length}\r\n${VALUE}\r\n`);
    const wanted = GETS * reply.length;
    const cycle = Buffer.concat(Array.from({ length: 10 }, () => reply));
    let bytes = 0;
    let wrong = 0;
    attacker.onData = (chunk) => {
      // each chunk must be a piece of the same reply, repeated without end
      const from = bytes % reply.length;
      for (let at = 0; at < chunk.length;) {
        const start = (from + at) % reply.length;
        const n = Math.min(chunk.length - at, cycle.length - start);
        if (cycle.compare(chunk, at, at + n, start, start + n) !== 0) wrong++;
        at += n;
      }
      bytes += chunk.length;
    };
    const began = performance.now();
    attacker.socket.resume();
    await attacker.until(() => bytes >= wanted || attacker.ended, 'all replies');
    assert.equal(bytes, wanted);
    assert.equal(wrong, 0);
    t.diagnostic(`${(wanted / MB).toFixed(0)} MB read in ${((performance.now() - began) / 1000).toFixed(1)} s`);
    attacker.close();
    assert.ok(server.child.rss() - before < 200 * MB);
  });

  longTest('a client that asks for a gigabyte and leaves', async () => {
    const attacker = await Attacker.connect(server.port);
    attacker.socket.pause();
    const command = encodeCommand(['GET', 'value']);
    void attacker.write(Buffer.concat(Array.from({ length: 10_000 }, () => command)));
    await clients(2);
    await isServed(server);
    attacker.close();
    await clients(1);
  });

  longTest('headers that announce 500 MB, and then silence', async (t) => {
    const claims = ['*2\r\n$3\r\nGET\r\n$524288000\r\n', '*1048576\r\n', '*1048576\r\n$524288000\r\nabc'];
    await isServed(server);
    const before = server.child.rss();
    const attackers: Attacker[] = [];
    for (let i = 0; i < 60; i++) {
      const attacker = await Attacker.connect(server.port);
      await attacker.write(claims[i % claims.length]);
      attackers.push(attacker);
    }
    await clients(1 + attackers.length);
    await isServed(server);
    const each = (server.child.rss() - before) / attackers.length;
    t.diagnostic(`${(each / MB).toFixed(2)} MB a connection`);
    assert.ok(each < 2 * MB, `${(each / MB).toFixed(1)} MB for a header`);
    await isServed(server);
    for (const attacker of attackers) attacker.close();
  });

  longTest(`${IDLE} idle connections`, { skip: needs('a limit of 700 open files', IDLE >= 500) }, async (t) => {
    const before = server.child.rss();
    const idle: Attacker[] = [];
    while (idle.length < IDLE) {
      idle.push(
        ...(await Promise.all(
          Array.from({ length: Math.min(200, IDLE - idle.length) }, () => Attacker.connect(server.port)),
        )),
      );
    }
    await clients(1 + IDLE);
    const each = (server.child.rss() - before) / IDLE / 1024;
    await isServed(server);
    t.diagnostic(`${each.toFixed(1)} KB for each`);
    assert.ok(each < 64, `${each.toFixed(0)} KB for an idle connection`);
    // idle connections still work
    for (const attacker of [idle[0], idle[IDLE - 1]]) {
      await attacker.write('PING\r\n');
      await attacker.until(() => attacker.received === '+PONG\r\n', 'an idle connection waking up');
    }
    for (const attacker of idle) attacker.close();
    await clients(1);
  });
});
