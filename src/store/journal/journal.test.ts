// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Engine } from '../../ports/engine.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { Journal } from './journal.ts';

test('dropping many batches moves the size of each remaining batch only once', async () => {
  const BATCHES = 1000;
  const time = new VirtualTime();
  const engine = { dropJournal: async () => {} } as unknown as Engine;
  const journal = new Journal(engine, time, time, new QuietLog(), 'always');
  for (let seq = 1; seq <= BATCHES; seq++) journal.addToBacklog(seq, seq);
  journal.start(BATCHES);
  let moves = 0;
  journal['sizes'] = new Proxy(journal['sizes'], {
    set(...args) {
      moves++;
      return Reflect.set(...args);
    },
  });
  await journal.dropUpTo(BATCHES / 2);
  assert.equal(journal.backlogBytes, (BATCHES / 4) * (BATCHES / 2 + 1 + BATCHES));
  assert.ok(moves <= BATCHES, `${moves} moves`);
});
