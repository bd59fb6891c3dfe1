// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { directivesOf } from './local.ts';

test('each node on a machine gets its own ports, and no secret as an argument', () => {
  const said = ['--metrics-port', '9121', '--tls-port 6400', '--requirepass', 'a b', '--save'];
  const rest = ['--save', ''];
  assert.deepEqual(directivesOf(0, said), ['--metrics-port', '9121', '--tls-port', '6400', ...rest]);
  const accented = ['--majority-keys', 'clé:', '--logfile', 'journal-é'];
  assert.deepEqual(directivesOf(1, accented), accented);
  assert.deepEqual(directivesOf(2, said), ['--metrics-port', '9123', '--tls-port', '6402', ...rest]);
  assert.deepEqual(directivesOf(1, ['--metrics-port', '0']), ['--metrics-port', '0']);
  assert.throws(() => directivesOf(0, ['x.conf']), /expected a directive/);
});
