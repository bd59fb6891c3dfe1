// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { targetIn } from './node-options.ts';

test('a URL gives only the fields that it has', () => {
  assert.deepEqual(targetIn('redis://cache'), { host: 'cache', port: '6379' });
  const all = { host: 'fd00::7', port: '6380', user: 'app', password: 'a/b', tls: true };
  assert.deepEqual(targetIn('rediss://app:a%2Fb@[fd00::7]:6380'), all);
});

test('the error of a broken URL does not show its password', () => {
  assert.throws(() => targetIn('rediss://app:se/same@[cache'), /^Error: rediss:\/\/\[cache is no address/);
  for (const sign of '/?#')
    assert.throws(() => targetIn(`redis://:p@ss${sign}w@cache`), /^Error: redis:\/\/cache is no address/);
  assert.throws(() => targetIn('app:sesame@cache'), /^Error: cache is no address/);
});
