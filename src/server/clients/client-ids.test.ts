// @isolation simulated @quick
/** Client ids differ among the nodes of a cluster, and rise on each node whatever its clock does. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ClientIds } from './client-ids.ts';

const MEMBERS = ['0a', '1b', '2c'];
const NOW = Date.UTC(2030, 0, 1);

test('members that accept many clients in the same ms issue different ids', () => {
  const all = MEMBERS.map((id) => new ClientIds(id)).flatMap((ids) =>
    Array.from({ length: 2000 }, () => ids.next(NOW, MEMBERS)),
  );
  assert.equal(new Set(all).size, all.length);
});

test('ids stay rising safe integers when the clock jumps or the members change', () => {
  const ids = new ClientIds('1b');
  let last = 0;
  for (const now of [0, NOW, NOW - 60_000, Date.UTC(2094, 0, 1), Date.UTC(2200, 0, 1), NOW])
    for (const members of [[], MEMBERS, ['1b']]) {
      const id = ids.next(now, members);
      assert.ok(Number.isSafeInteger(id) && id > last);
      last = id;
    }
});
