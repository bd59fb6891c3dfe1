// @isolation simulated
/** Tests how a replica catches up on the events that it has missed. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { CollectionChange } from './collection-change.ts';

const SLOT = slotOf('k');
const OTHER = actorNumber('another1');
const LARGE = 'x'.repeat(100_000);

async function setUp() {
  const time = new VirtualTime();
  const store = await startStore({
    engine: new MemoryEngine(),
    clock: time,
    timers: time,
    random: new SeededRandom(7),
    log: new QuietLog(),
    databases: 1,
    partitions: 1,
    maxSiblings: 10,
    sync: 'everysec',
  });
  const { keys } = store;
  keys.isSoleMember = false;
  const [db] = keys.databases;
  const object = () => keys.objectOf(db, 'k', SLOT)!;
  const write = (work: (change: CollectionChange) => void) => {
    const change = new CollectionChange(keys, db, Argv.from(['k']), 0, HASH);
    work(change);
    change.done();
  };
  const get = (name: string) => object().state!.itemsOf(HASH)!.get(hashField(name))?.data ?? null;
  return { keys, db, object, write, get };
}

/**
 * Simulates another replica with a copy of `state`. `remove` deletes a hash field there, and `missed` returns the
 * events that were made there since.
 */
function replicaOf(state: KeyState) {
  const theirs = state.clone();
  const seen = theirs.context.clone();
  let to = theirs.context.highest();
  const remove = (name: string) => {
    const { field, actor, hlc } = theirs.get(hashField(name))!;
    const removes = [{ field, actor, hlc }];
    theirs.apply({ actor: OTHER, from: to, to: ++to, covers: null, coversGone: [], removes, adds: [] }, true);
  };
  return { theirs, remove, missed: () => theirs.eventsMissedBy(seen)! };
}

test('missed events are applied in batches, and count as newer state only once', async () => {
  const { keys, db, object, write } = await setUp();
  write((c) => c.put(hashField('large'), LARGE));
  write((c) => {
    for (let i = 0; i < 10; i++) c.put(hashField(String(i)), 'v');
  });
  const { theirs, remove, missed } = replicaOf(object().toState());
  for (let i = 0; i < 10; i++) remove(String(i));
  const first = missed();
  assert.equal(keys.remoteEvents.catchUp(db, 'k', SLOT, first, 4), true);
  assert.equal(object().state!.itemsOf(HASH)!.size, 7);
  assert.equal(keys.remoteEvents.catchUp(db, 'k', SLOT, first), false);
  assert.equal(first.hasNewerState, true);
  assert.equal(fingerprint(object().toState()), fingerprint(theirs));
  const again = missed();
  keys.remoteEvents.catchUp(db, 'k', SLOT, again);
  assert.equal(again.hasNewerState, false);
  assert.equal(again.hash, object().contextHash());
  keys.remoteEvents.catchUp(db, 'k', SLOT, MissedEvents.nothing(new Context()));
  assert.equal(fingerprint(object().toState()), fingerprint(theirs));
});

test('an undo does not restore what another node has removed as well', async () => {
  const { keys, db, object, write, get } = await setUp();
  write((c) => {
    c.put(hashField('large'), LARGE);
    for (const name of ['both', 'mine']) c.put(hashField(name), 'v');
  });
  const { remove, missed } = replicaOf(object().toState());
  remove('both');
  keys.undoLog.begin();
  write((c) => c.removeAll(['both', 'mine'].map((name) => object().state!.itemsOf(HASH)!.get(hashField(name))!)));
  const change = keys.undoLog.endCommand()!;
  keys.remoteEvents.catchUp(db, 'k', SLOT, missed());
  keys.undo.undoChange(change);
  assert.deepEqual([get('both'), get('mine')], [null, 'v']);
});
