// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import { CommandStat } from '../../connection/command-stat.ts';
import { Argv } from '../../resp/argv.ts';
import { Stats } from './stats.ts';

const client = { callerName: 'n', callerAddress: '127.0.0.1:5' } as Client;

function make() {
  const clock = { ms: 1000, now: () => clock.ms, monotonic: () => clock.ms };
  const config = new Config();
  return { clock, config, stats: new Stats(clock, config) };
}

test('a command counts its calls and their time', () => {
  const { stats } = make();
  const get = new CommandStat('get');
  for (let i = 0; i < 90; i++) get.recordCall(3, stats.tracking);
  for (let i = 0; i < 10; i++) get.recordCall(1000, stats.tracking);
  assert.equal(get.calls, 100);
  assert.equal(get.totalUsec(), 90 * 3 + 10_000);
  assert.equal(get.percentile(50), 3);
  assert.equal(get.percentile(99), 1000);
  assert.deepEqual(get.cumulative(), [
    [4, 90],
    [1056, 100],
  ]);
  stats.reset([get]);
  assert.equal(get.calls, 0);
  assert.deepEqual(get.cumulative(), []);
});

test('calls that were not timed are reckoned as the next one that was, and the latest as the last', () => {
  const { stats } = make();
  const get = new CommandStat('get');
  assert.ok(get.calls >= get.nextTimedCall, 'the first is to be timed');
  get.recordCall(10, stats.tracking);
  assert.ok(get.calls < get.nextTimedCall);
  get.calls += 3;
  get.recordCall(500, stats.tracking);
  assert.equal(get.totalUsec(), 10 + 4 * 500);
  get.calls += 100;
  assert.ok(get.calls >= get.nextTimedCall);
  assert.deepEqual(get.cumulative(), [
    [16, 1],
    [528, 105],
  ]);
  assert.equal(get.totalUsec(), 10 + 104 * 500);
  assert.equal(get.percentile(99), 500);
});

test('percentiles are within a quarter of the truth', () => {
  const { stats } = make();
  const stat = new CommandStat('x');
  for (let usec = 1; usec <= 100_000; usec += 7) stat.recordCall(usec, stats.tracking);
  for (const p of [1, 10, 50, 90, 99, 99.9]) {
    const truth = p * 1000;
    const found = stat.percentile(p);
    assert.ok(found >= truth * 0.99 && found <= truth * 1.26 + 8, `${p}: ${found} for ${truth}`);
  }
  assert.equal(stat.cumulative().at(-1)![1], stat.calls);
});

test('without tracking there is no histogram', () => {
  const { stats, config } = make();
  assert.equal(config.set([['latency-tracking', 'no']]), null);
  const stat = new CommandStat('x');
  stat.recordCall(5, stats.tracking);
  assert.equal(stat.histogram, null);
  assert.equal(stat.percentile(50), 0);
});

test('error replies are counted by code', () => {
  const { stats } = make();
  for (const text of ['ERR no', '-ERR no', 'WRONGTYPE Operation', '-made by a script', 'one-word'])
    stats.countErrorReply(text);
  assert.deepEqual(
    [...stats.errors],
    [
      ['ERR', 3],
      ['WRONGTYPE', 1],
      ['made', 1],
    ],
  );
  for (let i = 0; i < 1000; i++) stats.countErrorReply(`E${i} invented`);
  assert.ok(stats.errors.size <= 128);
  assert.equal(stats.totalErrorReplies, 1005);
});

test('rates are averages of the last samples', () => {
  const { stats, clock } = make();
  stats.cron();
  for (let i = 0; i < 40; i++) {
    stats.commands += 50;
    stats.netIn += 1024;
    clock.ms += 100;
    stats.cron();
  }
  assert.equal(stats.operations.perSecond(), 500);
  assert.equal(stats.input.perSecond(), 10 * 1024);
  assert.equal(stats.output.perSecond(), 0);
  stats.reset([]);
  clock.ms += 100;
  stats.cron();
  assert.equal(stats.operations.perSecond(), 0);
});

test('the slow log truncates as Redis does and keeps the latest', () => {
  const { stats, config, clock } = make();
  const record = (usec: number, words: string[]) =>
    stats.recordSlow({ stat: new CommandStat('get'), ms: usec / 1000, args: stats.shorten(Argv.from(words)) }, client);
  record(9_999, ['GET']);
  assert.equal(stats.slowlog.length, 0);
  const settings = [
    ['slowlog-max-len', '2'],
    ['slowlog-log-slower-than', '0'],
  ] as const;
  assert.equal(config.set(settings), null);
  record(1, ['GET', 'a']);
  clock.ms = 6000;
  record(2, ['SET', 'a', 'v'.repeat(200)]);
  clock.ms = 7000;
  record(3.4, ['DEL', ...Array.from({ length: 40 }, (_, i) => `k${i}`)]);
  const [first, second] = stats.slowlog;
  assert.deepEqual([first.id, first.time, second.id, second.time, second.usec], [1, 6, 2, 7, 3]);
  assert.equal(first.args[2], `${'v'.repeat(128)}... (72 more bytes)`);
  assert.equal(second.args.length, 32);
  assert.equal(second.args[31], '... (10 more arguments)');
  config.set([['slowlog-log-slower-than', '-1']]);
  record(1e9, ['GET', 'a']);
  assert.equal(stats.slowlog.length, 2);
});

test('the latency monitor keeps the worst of each second', () => {
  const { stats, config, clock } = make();
  stats.latency('command', 50);
  assert.equal(stats.events.size, 0);
  config.set([['latency-monitor-threshold', '10']]);
  stats.latency('command', 9);
  stats.latency('command', 50.7);
  stats.latency('command', 20);
  clock.ms = 2000;
  stats.latency('command', 30);
  const e = stats.events.get('command')!;
  assert.deepEqual(e.samples, [
    { time: 1, ms: 50 },
    { time: 2, ms: 30 },
  ]);
  assert.equal(e.max, 50);
  for (let s = 3; s < 400; s++) {
    clock.ms = s * 1000;
    stats.latency('command', 11);
  }
  assert.equal(e.samples.length, 160);
  assert.equal(stats.resetLatency(['nope']), 0);
  assert.equal(stats.resetLatency(['command']), 1);
});
