// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NO_GROUPS } from '../ring/key-groups.ts';
import { followGroupList } from './follow-group-list.ts';
import type { GrammeServer } from './server.ts';

test('the warning about an outdated directive gives a command with the prefixes as the operator wrote them', () => {
  const advice: string[] = [];
  followGroupList({
    config: { get: () => 'jobs café:', list: () => [], reflect() {} },
    store: { keys: { groups: NO_GROUPS }, regrouper: { onSwitch: [] } },
    listChanges: { ended: { add() {} } },
    log: { warn: ({ commands }: { commands: string }) => advice.push(commands) },
  } as unknown as GrammeServer);
  assert.deepEqual(advice, ["gramme group add jobs 'café:'"]);
});
