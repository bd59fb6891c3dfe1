// @isolation simulated @quick

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import { Client } from '../../connection/client.ts';
import type { Connection } from '../../ports/transport.ts';
import { Delays } from '../../services/stats/delays.ts';
import { Sla } from '../../services/stats/sla.ts';
import type { SlowRequests } from '../../services/stats/slow-requests.ts';
import { IDLE_LISTENER, Output } from './output.ts';

const zero = () => 0;

function setUp(sla = new Sla(zero, zero)) {
  const ends: (() => void)[] = [];
  const output = new Output(
    { endOfTick: (run) => void ends.push(run) },
    { sla, delays: new Delays(zero), slowRequests: {} as SlowRequests },
  );
  const clients: { client: Client; sent: () => string }[] = [];
  const connect = () => {
    let text = '';
    const connection = {
      write(buf: Buffer, start: number, end: number) {
        text += buf.latin1Slice(start, end);
        return true;
      },
      pending: () => 0,
      end() {},
    } as unknown as Connection;
    const client = new Client(clients.length + 1, connection, 0);
    clients.push({ client, sent: () => text });
    return clients.at(-1)!;
  };
  const endTick = () => {
    for (const run of ends.splice(0)) run();
  };
  return { output, connect, endTick };
}

test('what is written for another client in the middle of a reply goes to that one alone', () => {
  const { output, connect, endTick } = setUp();
  const [a, b] = [connect(), connect()];
  const w = output.select(a.client);
  w.raw('+a1\r\n');
  output.select(b.client).raw('+b1\r\n');
  output.select(a.client);
  w.raw('+a2\r\n');
  endTick();
  assert.equal(a.sent(), '+a1\r\n+a2\r\n');
  assert.equal(b.sent(), '+b1\r\n');
});

test('replies behind a placeholder wait for it, and other clients do not', () => {
  const { output, connect, endTick } = setUp();
  const [a, b] = [connect(), connect()];
  output.select(a.client).raw('+1\r\n');
  const placeholder = output.addPlaceholder(a.client);
  output.select(a.client).raw('+3\r\n');
  output.select(b.client).raw('+b\r\n');
  endTick();
  output.queues.drainDelayed();
  assert.equal(a.sent(), '+1\r\n');
  assert.equal(b.sent(), '+b\r\n');
  output.select(a.client).raw('+4\r\n');
  endTick();
  assert.equal(a.sent(), '+1\r\n');
  output.fill(placeholder, Buffer.from('+2\r\n'));
  output.fill(placeholder, Buffer.from('+twice\r\n'));
  endTick();
  assert.equal(a.sent(), '+1\r\n+2\r\n+3\r\n+4\r\n');
});

test('a tick is held for its quorum batch, later ticks too, and a patch takes the place of one reply', () => {
  const { output, connect, endTick } = setUp();
  const [a, b] = [connect(), connect()];
  const quorumBatch = new QuorumBatch(1);
  let await_: QuorumBatch | null = quorumBatch;
  output.start({ ...IDLE_LISTENER, quorumBatchToAwait: () => await_ });
  output.select(a.client).raw('+1\r\n');
  const start = output.w.pos;
  output.select(a.client).raw('+old\r\n');
  const end = output.w.pos;
  output.select(a.client).raw('+3\r\n');
  endTick();
  // A tick without writes of its own also waits for the previous quorum batch.
  output.select(b.client).raw('+b\r\n');
  endTick();
  const placeholder = output.patch(quorumBatch, a.client, start, end);
  assert.ok(placeholder);
  await_ = null;
  quorumBatch.isDone = true;
  output.releaseReady();
  endTick();
  output.queues.drainDelayed();
  assert.equal(a.sent(), '+1\r\n');
  assert.equal(b.sent(), '+b\r\n');
  output.fill(placeholder, Buffer.from('+2\r\n'));
  endTick();
  assert.equal(a.sent(), '+1\r\n+2\r\n+3\r\n');
  assert.equal(output.patch(quorumBatch, a.client, start, end), null, 'it has gone out');
});

test('a reply that is patched or filled later counts as late as it is, and once', () => {
  let now = 1000;
  let commands = 0;
  const sla = new Sla(
    () => now,
    () => commands,
  );
  sla.limitMs = 300;
  const { output, connect, endTick } = setUp(sla);
  const a = connect();
  const quorumBatch = new QuorumBatch(1);
  output.start({ ...IDLE_LISTENER, quorumBatchToAwait: () => (quorumBatch.isDone ? null : quorumBatch) });
  output.select(a.client).raw('+1\r\n');
  const placeholder = output.addPlaceholder(a.client);
  const start = output.w.pos;
  output.select(a.client).raw('+old\r\n');
  const end = output.w.pos;
  commands += 3;
  now += 1;
  endTick();
  const patch = output.patch(quorumBatch, a.client, start, end);
  assert.ok(patch);
  quorumBatch.isDone = true;
  output.releaseReady();
  endTick();
  assert.deepEqual([sla.requests, sla.withinLimit, sla.percentile(100) < 1.2], [3, 3, true]);
  now += 99;
  output.fill(placeholder, Buffer.from('+2\r\n'));
  output.fill(placeholder, Buffer.from('+2\r\n'));
  now += 300;
  output.fill(patch, Buffer.from('+3\r\n'));
  endTick();
  assert.equal(a.sent(), '+1\r\n+2\r\n+3\r\n');
  const inHistogram = sla['addUp'](60).reduce((sum, n) => sum + n, 0);
  assert.deepEqual([sla.requests, sla.withinLimit, inHistogram], [3, 2, 3]);
  // The three replies took 1, 100 and 400 ms. The histogram is accurate to an eighth.
  for (const [percent, ms] of [
    [33, 1],
    [66, 100],
    [100, 400],
  ]) {
    const found = sla.percentile(percent);
    assert.ok(found >= ms && found <= ms * 1.125, `${found} for ${ms}`);
  }
});
