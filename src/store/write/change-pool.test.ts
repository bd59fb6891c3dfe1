// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HASH, SET } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { ChangePool } from './change-pool.ts';
import { CollectionChange } from './collection-change.ts';

async function open() {
  const time = new VirtualTime();
  const ports = { engine: new MemoryEngine(), clock: time, timers: time, random: new SeededRandom(1) };
  const options = { log: new QuietLog(), databases: 1, partitions: 16, maxSiblings: 10, sync: 'everysec' } as const;
  const { keys } = await time.during(startStore({ ...ports, ...options }));
  const pool = new ChangePool(keys);
  const begin = (key: string, anew = false) => pool.begin(keys.databases[0], Argv.from([key]), 0, HASH, anew);
  return { keys, pool, begin };
}

test('a reused change equals a new one in every field, whatever the fields have held', async () => {
  const { keys, pool, begin } = await open();
  const used = begin('a');
  for (const name of Object.keys(used)) if (name !== 'keys') Object.assign(used, { [name]: ['stale'] });
  pool.afterHandler();
  const args = [keys.databases[0], Argv.from(['b']), 0, SET, false] as const;
  assert.equal(pool.begin(...args), used);
  assert.deepEqual(used, new CollectionChange(keys, ...args));
});

test('a change that something may still use is never lent again', async () => {
  const { pool, begin } = await open();
  const kept = [begin('of a handler that has thrown, or that has run another handler')];
  pool.beforeHandler();
  kept.push(begin('replaced', true));
  const first = begin('first');
  kept.push(begin('second'));
  pool.afterHandler();
  pool.afterHandler();
  pool.beforeHandler();
  assert.equal(begin('next'), first);
  assert.equal(new Set([...kept, first, begin('beside it')]).size, 5);
  assert.deepEqual(kept.map(({ key }) => key).slice(1), ['replaced', 'second']);
});
