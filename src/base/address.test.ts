// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressOf, hostAndPort } from './address.ts';

test('an IPv6 address is read with brackets or without, and written with them', () => {
  for (const address of ['[fd00::7]:6379', 'fd00::7:6379']) {
    assert.deepEqual(hostAndPort(address), { host: 'fd00::7', port: 6379 });
    assert.equal(addressOf(hostAndPort(address)), '[fd00::7]:6379');
  }
  assert.equal(addressOf(hostAndPort('g-0.gramme:6379')), 'g-0.gramme:6379');
});
