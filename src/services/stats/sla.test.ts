// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { Sla } from './sla.ts';

const recentRequests = (sla: Sla, seconds: number) => sla['addUp'](seconds).reduce((sum, n) => sum + n, 0);

test('the share of requests that were answered in time', () => {
  let now = 1000;
  let commands = 0;
  const sla = new Sla(
    () => now,
    () => commands,
  );
  sla.limitMs = 10;
  assert.equal(sla.percentAttained(), 100);
  sla.beginTick();
  commands = 3;
  const at = sla.tickBeganAt;
  const n = sla.resetCount();
  now += 10;
  sla.onRepliesSent(n, at);
  assert.deepEqual([sla.requests, sla.withinLimit], [3, 3]);
  sla.beginTick();
  commands = 4;
  const late = [sla.resetCount(), sla.tickBeganAt];
  now += 11;
  sla.onRepliesSent(late[0], late[1]);
  assert.equal(sla.percentAttained(), 75);
  // One reply of that tick was a placeholder, and is filled late.
  sla.onLateReply(now - 5);
  assert.equal(sla.withinLimit, 3);
  sla.onLateReply(now - 50);
  assert.equal(sla.percentAttained(), 50);
});

test('counting begins again when the commands do', () => {
  let commands = 50;
  const sla = new Sla(
    () => 0,
    () => commands,
  );
  assert.equal(sla.resetCount(), 50);
  commands = 2;
  assert.equal(sla.resetCount(), 2);
  sla.onRepliesSent(2, 0);
  sla.reset();
  assert.deepEqual([sla.requests, sla.percentAttained()], [0, 100]);
});

function make() {
  const at = { ms: 5_000_000.25, commands: 0 };
  const sla = new Sla(
    () => at.ms,
    () => at.commands,
  );
  sla.limitMs = 300;
  /** A tick with this many requests, which are answered after this many ms. */
  const tick = (ms: number, requests = 1) => {
    sla.beginTick();
    at.commands += requests;
    const n = sla.resetCount();
    at.ms += ms;
    sla.onRepliesSent(n, sla.tickBeganAt);
  };
  return { at, sla, tick };
}

/** A latency is within its bucket: at most an eighth above the truth, but for the µs that it is cut to. */
function near(found: number, truth: number): void {
  assert.ok(found >= truth - 0.002 && found <= truth * 1.125 + 0.002, `${found} for ${truth}`);
}

test('percentiles are those of the requests, to the width of a bucket', () => {
  const { sla, tick } = make();
  assert.deepEqual(
    [50, 99, 99.9].map((p) => sla.percentile(p)),
    [0, 0, 0],
  );
  // 989 in 1 ms, 9 in 20, 2 in 300
  tick(1, 989);
  tick(20, 9);
  tick(300, 2);
  near(sla.percentile(50), 1);
  near(sla.percentile(98), 1);
  near(sla.percentile(99), 20);
  near(sla.percentile(99.9), 300);
  assert.equal(recentRequests(sla, 60), 1000);
});

test('percentiles of any requests, against sorting them', async () => {
  const latency = fc.oneof(fc.double({ min: 0.01, max: 2, noNaN: true }), fc.double({ min: 2, max: 800, noNaN: true }));
  await fc.assert(
    fc.property(
      fc.array(fc.record({ latency, requests: fc.integer({ min: 1, max: 20 }) }), { minLength: 1, maxLength: 60 }),
      fc.constantFrom(50, 90, 99, 99.9),
      (ticks, percent) => {
        const { sla, tick } = make();
        const all: number[] = [];
        for (const t of ticks) {
          tick(t.latency, t.requests);
          for (let i = 0; i < t.requests; i++) all.push(t.latency);
        }
        all.sort((a, b) => a - b);
        near(sla.percentile(percent), all[Math.max(1, Math.ceil((percent / 100) * all.length)) - 1]);
      },
    ),
  );
});

test('what takes longer than a minute counts as a minute', () => {
  const { sla, tick } = make();
  tick(200_000);
  near(sla.percentile(50), 60_000);
});

test('the window forgets, second by second', () => {
  const { at, sla, tick } = make();
  tick(50, 10);
  at.ms += 30_000;
  tick(1, 10);
  near(sla.percentile(99), 50);
  assert.deepEqual([recentRequests(sla, 3), recentRequests(sla, 60)], [10, 20]);
  near(sla.percentile(99, 5), 1);
  at.ms += 29_000;
  assert.equal(recentRequests(sla, 60), 20);
  at.ms += 1000;
  assert.equal(recentRequests(sla, 60), 10);
  near(sla.percentile(99), 1);
  at.ms += 1_000_000;
  assert.deepEqual([recentRequests(sla, 60), sla.percentile(99)], [0, 0]);
  assert.equal(sla.requests, 20);
});

test('a reply that comes later than its tick moves one request to its own time', () => {
  const { at, sla, tick } = make();
  tick(1, 9);
  sla.beginTick();
  const { tickBeganAt } = sla;
  at.commands += 1;
  const n = sla.resetCount();
  // filled before its tick is sent: it goes out with it, and is counted so
  at.ms += 400;
  sla.onLateReply(tickBeganAt);
  assert.equal(recentRequests(sla, 60), 9);
  sla.onRepliesSent(n, tickBeganAt);
  assert.deepEqual([recentRequests(sla, 60), sla.requests, sla.withinLimit], [10, 10, 9]);
  near(sla.percentile(99), 400);
  // later ticks, and then the late reply
  const first = tickBeganAt - 1;
  tick(1, 5);
  sla.onLateReply(first + 0.5);
  assert.deepEqual([recentRequests(sla, 60), sla.withinLimit], [15, 13]);
  near(sla.percentile(99), 402);
  near(sla.percentile(85), 1);
  // the tick itself was late already: it is not late twice
  at.ms += 500;
  sla.onLateReply(tickBeganAt);
  assert.deepEqual([recentRequests(sla, 60), sla.withinLimit], [15, 13]);
  near(sla.percentile(100), 901);
});

test('a command without a reply in its own tick is looked for in the next', () => {
  const { at, sla, tick } = make();
  sla.beginTick();
  const waitingAt = sla.tickBeganAt;
  at.commands++;
  at.ms += 1;
  // nothing was written in that tick, so its command is counted with the next one's
  tick(1, 1);
  assert.equal(recentRequests(sla, 60), 2);
  at.ms += 100;
  sla.onLateReply(waitingAt);
  assert.equal(recentRequests(sla, 60), 2);
  near(sla.percentile(50), 1);
  near(sla.percentile(99), 102);
});

test('a reply that is later than all remembered ticks still counts', () => {
  const { at, sla, tick } = make();
  const long = at.ms;
  for (let i = 0; i < 20_000; i++) tick(0.02);
  sla.onLateReply(long);
  assert.equal(recentRequests(sla, 60), 20_000);
  near(sla.percentile(100), 400);
});

test('RESETSTAT forgets all', () => {
  const { at, sla, tick } = make();
  tick(5, 10);
  sla.reset();
  assert.deepEqual([sla.requests, sla.withinLimit, recentRequests(sla, 60), sla.percentile(99.9)], [0, 0, 0, 0]);
  at.ms += 400;
  sla.onLateReply(at.ms - 400);
  assert.deepEqual([sla.withinLimit, recentRequests(sla, 60)], [0, 0]);
  tick(1, 3);
  near(sla.percentile(99), 1);
});

test('a late reply finds its tick after billions of ticks', () => {
  for (const ticks of [0, 2 ** 31, 2 ** 40]) {
    let now = 0;
    const sla = new Sla(
      () => now,
      () => 0,
    );
    sla['ticks'] = ticks;
    for (; now < 20_000; now++) sla.beginTick();
    for (let at = 19_950; at < 20_000; at++) assert.equal(sla['tickAt'](at), ticks + at);
  }
});
