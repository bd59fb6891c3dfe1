// @isolation simulated @quick
/** Each packed key has undo records of its own, and their bytes outlast any number of later writes. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bytesOfText } from '../../base/bytes.ts';
import { slotOf } from '../../ring/slots.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { secretHash } from './key-map.ts';

async function setUp() {
  const time = new VirtualTime();
  const { keys } = await startStore({
    engine: new MemoryEngine(),
    clock: time,
    timers: time,
    random: new SeededRandom(7),
    log: new QuietLog(),
    databases: 2,
    partitions: 1,
    maxSiblings: 10,
    sync: 'everysec',
    sole: false,
  });
  keys.isSoleMember = false;
  /** Sets a packed string, and returns the undo record of that write. */
  const set = (db: number, key: string, value: string, deadline = 0) => {
    const buf = bytesOfText(key + value);
    keys.undoLog.begin();
    const { length } = key;
    assert.ok(keys.strings.setBytes(keys.databases[db], buf, 0, length, slotOf(key), length, buf.length, deadline));
    return keys.undoLog.endCommand()!;
  };
  return { keys, set, now: time.now() };
}

/** Returns two names with the same hash. Among 32-bit hashes that takes about 80,000 names. */
function collidingNames(): [string, string] {
  const seen = new Map<number, string>();
  for (let i = 0; ; i++) {
    const name = `${Math.imul(i, 0x9e3779b1)}:${i}`;
    const other = seen.get(secretHash(name));
    if (other !== undefined) return [other, name];
    seen.set(secretHash(name), name);
  }
}

test('keys with the same hash, or the same name in two databases, keep their undo records apart', async () => {
  const { keys, set } = await setUp();
  const [a, b] = collidingNames();
  const places = [
    [0, a],
    [0, b],
    [1, a],
  ] as const;
  const first = places.map(([db, key]) => set(db, key, `${db}${key}`));
  const second = places.map(([db, key]) => set(db, key, 'later'));
  for (const [i, [db, key]] of places.entries()) {
    assert.equal(second[i].earlier, first[i]);
    assert.deepEqual([second[i].o.db, second[i].o.key], [db, key]);
    keys.undo.undoChange(second[i]);
    assert.equal(keys.objectOf(keys.databases[db], key, slotOf(key))!.text(), `${db}${key}`);
  }
});

test('a replaced value of any size is decoded as it was, after the arena has begun other chunks', async () => {
  const { set, now } = await setUp();
  const values = [0, 1, 8167, 8168, 8169, 70_000, ...new Array<number>(300).fill(1000)].map((length, i) =>
    `\xff${i}\0`.repeat(length).slice(0, length),
  );
  const changes = [...values, ''].map((value, i) => set(0, 'k', value, i % 2 === 0 ? 0 : now + 1000 + i));
  assert.deepEqual(
    changes.slice(1).map(({ displaced }) => displaced.map(({ data, hlc, num }) => [data, hlc, num])),
    values.map((value, i) => [[value, changes[i].to, i % 2 === 0 ? 0 : now + 1000 + i]]),
  );
});
