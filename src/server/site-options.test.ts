// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config, parseArguments } from '../config/config.ts';
import { checkSiteDirectives, siteOptions } from './site-options.ts';

test('the port for other sites follows the one that clients use', () => {
  const own = { host: '', busPort: 1, clientPort: 1, hostname: '', candidates: [], loopback: '::1' };
  const portOf = (words: string) => siteOptions(new Config(parseArguments(words.split(' ')).settings), own).port;
  assert.equal(portOf('--tls-port 6380'), 17379);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-seeds a:17380'), 17380);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-seeds a:11000'), 17380);
  assert.equal(portOf('--port 0 --tls-port 6380 --site-port 7'), 7);
});

test('CONFIG SET does not remove the secret that other sites need', () => {
  const config = new Config(parseArguments('--site-seeds a:17379 --cluster-secret old'.split(' ')).settings);
  checkSiteDirectives(config);
  assert.match(config.set([['cluster-secret', '']])!, /site-seeds needs cluster-secret/);
  assert.equal(config.set([['cluster-secret', 'new']]), null);
});
