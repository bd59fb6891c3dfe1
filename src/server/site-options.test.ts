// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config, parseArguments } from '../config/config.ts';
import { siteOptions } from './site-options.ts';

test('the port for other sites follows the one that clients use, unless seeds name that of 0.4.0', () => {
  const own = { host: '', busPort: 1, clientPort: 1, hostname: '', candidates: [], loopback: '::1' };
  const portOf = (words: string) => siteOptions(new Config(parseArguments(words.split(' ')).settings), own).port;
  assert.equal(portOf('--tls-port 6380'), 17379);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-seeds a:17380'), 17380);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-seeds a:11000'), 11000);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-port 7'), 7);
});
