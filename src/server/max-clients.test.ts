// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config } from '../config/config.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { fitMaxClients } from './max-clients.ts';

const configOf = (directives: Record<string, string>) =>
  new Config(Object.entries(directives).map(([name, value]) => ({ name, values: [value], where: name })));

test('maxclients leaves files for the data, and for other nodes', () => {
  const fitted = (files: number, directives: Record<string, string> = {}) => {
    const config = configOf(directives);
    const log = new QuietLog();
    assert.equal(fitMaxClients(config, files, log), null);
    return [config.num('maxclients'), log.lines.map((line) => line.message).join(' ')] as const;
  };
  assert.deepEqual(fitted(20_000), [10_000, '']);
  assert.deepEqual(fitted(Number.POSITIVE_INFINITY), [10_000, '']);
  assert.deepEqual(fitted(1024, { maxclients: '500' }), [500, '']);
  const [alone, told] = fitted(1024);
  assert.equal(alone, 928);
  assert.match(told, /^You requested maxclients of 10000 requiring at least 10096 max file descriptors\. /);
  assert.match(told, /Current maximum open files is 1024\. maxclients has been reduced to 928 to compensate/);
  assert.equal(fitted(1024, { 'cluster-port': '1' })[0], 672);
});

test('more clients than there can be are refused, and a server without any does not start', () => {
  const config = configOf({});
  fitMaxClients(config, 1024, new QuietLog());
  assert.match(config.set([['maxclients', '929']]) ?? '', /not able to handle .* clients, try with 928$/);
  assert.equal(config.num('maxclients'), 928);
  assert.equal(config.set([['maxclients', '100']]), null);
  assert.match(fitMaxClients(configOf({}), 96, new QuietLog()) ?? '', /^Your current 'ulimit -n' of 96 is not enough/);
});
