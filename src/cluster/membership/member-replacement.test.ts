// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { predecessorOf } from './member-replacement.ts';

const pod = (id: string, host: string, name: string) => ({ id, host, name, bus: `10.0.0.${id}:16379` });

test('a pod replaces the member of its name, although one of unknown name has the same machine and port', () => {
  const members = [pod('1', 'machine-0', ''), pod('2', 'machine-0', 'gramme-3:16379'), pod('3', 'machine-1', '')];
  assert.equal(predecessorOf(pod('4', 'machine-0', 'gramme-3:16379'), members), '2');
  assert.equal(predecessorOf(pod('4', 'machine-1', ''), members), '3');
  assert.equal(predecessorOf(pod('4', 'machine-0', ''), members), null);
});
