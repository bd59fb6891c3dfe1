// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diskFindings, roomOf } from './disks.ts';
import type { NodeStatus } from './status-model.ts';

function levels(percent: number, freeGb: number, seconds: number): string {
  const room = roomOf({
    ...{ disk_size_bytes: '1', disk_free_bytes: String(freeGb * 2 ** 30) },
    ...{ disk_used_percent: String(percent), disk_full_in_seconds: String(seconds) },
  });
  const nodes = [{ address: 'a:1', disk: '', room } as NodeStatus];
  return (['problem', 'warning'] as const).filter((level) => diskFindings(nodes, level).length > 0).join();
}

test('a disk is a warning from 80 % on, and a problem when it is about to be full', () => {
  assert.equal(levels(79.9, 10, -1), '');
  assert.equal(levels(80, 10, -1), 'warning');
  assert.equal(levels(20, 80, 1800), 'warning', 'an import does not fail the check');
  assert.equal(levels(80, 10, 1800), 'problem');
  assert.equal(levels(96, 400, -1), 'warning');
  assert.equal(levels(96, 0.5, -1), 'problem');
  assert.equal(roomOf({}), null, 'a node without a disk');
});
