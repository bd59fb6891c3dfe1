// @isolation simulated @quick
/** Tests the lock table: a claim gets all of its keys or none, older claims go first, and no deadlock forms. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { slotOf } from '../../ring/slots.ts';
import type { Database, KeyPlace } from '../../store/keyspace/database.ts';
import { Claim, LockTable } from './lock-table.ts';

const DB = { index: 0 } as Database;
const place = (key: string): KeyPlace => ({ db: DB, key, slot: slotOf(key) });
const soon = () => new Promise<void>((resolve) => setImmediate(resolve));

function claim(log: string[], age: number, keys: string, by = 'n1'): Claim {
  const name = `${age}:${keys}`;
  return new Claim(
    { age, by, number: 1 },
    [...keys].map(place),
    () => log.push(`${name} has`),
    () => log.push(`${name} lost`),
  );
}

test('a claim has all of its keys or none; what waits has them in the order of age', async () => {
  const locks = new LockTable();
  const log: string[] = [];
  const first = claim(log, 1, 'ab');
  const [third, second] = [claim(log, 3, 'bc'), claim(log, 2, 'b')];
  for (const c of [first, third, second]) locks.acquire(c);
  assert.deepEqual(log, ['1:ab has']);
  assert.deepEqual(
    [locks.isHeld(place('b')), locks.isHeld(place('c'))],
    [true, false],
    'a claim that waits holds nothing',
  );
  assert.deepEqual([locks.isFree(slotOf('a')), locks.isFree(slotOf('c'))], [false, true]);
  locks.release(first);
  await soon();
  locks.release(second);
  await soon();
  assert.deepEqual(log, ['1:ab has', '2:b has', '3:bc has']);
  locks.release(third);
  await soon();
  assert.equal(locks['locks'].size, 0);
  for (const key of 'abc') assert.ok(locks.isFree(slotOf(key)));
});

test('an older claim takes keys from a younger one, unless that is pinned', async () => {
  const locks = new LockTable();
  const log: string[] = [];
  const [young, pinned, old] = [claim(log, 5, 'a'), claim(log, 6, 'b'), claim(log, 1, 'ab')];
  locks.acquire(young);
  locks.acquire(pinned);
  pinned.isPinned = true;
  locks.acquire(old);
  await soon();
  assert.deepEqual(log, ['5:a has', '6:b has', '5:a lost']);
  assert.deepEqual([young.isOver, old.isHeld], [true, false]);
  locks.release(pinned);
  await soon();
  assert.equal(log.at(-1), '1:ab has');
});

test('of two that began at one moment the lower name is the older', async () => {
  const locks = new LockTable();
  const log: string[] = [];
  const [a, b] = [claim(log, 1, 'x', 'n2'), claim(log, 1, 'x', 'n1')];
  locks.acquire(a);
  locks.acquire(b);
  await soon();
  assert.deepEqual([a.isOver, b.isHeld], [true, true]);
});

test('commands that wait have their turn before the next claim, and see the key free', async () => {
  const locks = new LockTable();
  const log: string[] = [];
  const [first, second] = [claim(log, 1, 'a'), claim(log, 2, 'a')];
  locks.acquire(first);
  locks.acquire(second);
  locks.wait(place('a'), () => log.push(`command, held: ${locks.isHeld(place('a'))}`));
  locks.release(first);
  assert.deepEqual(log, ['1:a has'], 'not from within end');
  await soon();
  assert.deepEqual(log, ['1:a has', 'command, held: false', '2:a has']);
});

test('nodes that lock in any order: every transaction has all its keys at last', async () => {
  const transaction = fc.record({
    age: fc.integer({ min: 1, max: 6 }),
    keys: fc.uniqueArray(fc.constantFrom(...'abcd'), { minLength: 1 }),
  });
  await fc.assert(
    fc.property(
      fc.array(transaction, { minLength: 2, maxLength: 6 }),
      fc.iterator(fc.nat(), { minLength: Number.POSITIVE_INFINITY }),
      async (list, dice) => {
        // Each key is on a node of its own.
        const nodes = new Map([...'abcd'].map((k) => [k, new LockTable()]));
        let done = 0;
        const begin = (t: (typeof list)[number], number: number): void => {
          let left = t.keys.length;
          let over = false;
          const claims: Claim[] = [];
          const end = () => {
            over = true;
            for (const [i, c] of claims.entries()) nodes.get(t.keys[i])!.release(c);
          };
          const granted = () => {
            if (--left > 0) return;
            // The transaction has all its keys, so it is pinned now and finishes a little later.
            for (const c of claims) c.isPinned = true;
            setImmediate(() => {
              end();
              done++;
            });
          };
          const wounded = () => {
            if (over) return;
            end();
            setImmediate(() => begin(t, number));
          };
          for (const _ of t.keys)
            claims.push(new Claim({ age: t.age, by: 'n', number }, [place(t.keys[claims.length])], granted, wounded));
          const order = t.keys.map((_, i) => i).sort(() => (dice.next().value! % 2 === 0 ? 1 : -1));
          for (const i of order) if (!over) nodes.get(t.keys[i])!.acquire(claims[i]);
        };
        list.forEach(begin);
        for (let i = 0; i < 400 && done < list.length; i++) await soon();
        assert.equal(done, list.length);
        await soon();
        for (const locks of nodes.values()) assert.equal(locks['locks'].size, 0);
      },
    ),
    { numRuns: 100 },
  );
});

test('a waiting claim is examined once when many of its keys are released', async (t) => {
  const locks = new LockTable();
  const log: string[] = [];
  const [wide, blocker, next] = [claim(log, 1, 'abcdefgh'), claim(log, 2, 'z'), claim(log, 3, 'abcdefghz')];
  for (const c of [wide, blocker, next]) locks.acquire(c);
  const grant = t.mock.method(locks as unknown as { grant(claim: Claim): void }, 'grant');
  locks.release(wide);
  await soon();
  assert.deepEqual([grant.mock.callCount(), next.isHeld], [1, false]);
  locks.release(blocker);
  await soon();
  assert.ok(next.isHeld);
});

test('readers share their keys, and neither they nor a write starve', async () => {
  const locks = new LockTable();
  const log: string[] = [];
  const reader = (age: number) => {
    const [granted, wounded] = ['has', 'lost'].map((what) => () => log.push(`${age} ${what}`));
    const made = new Claim({ age, by: 'n1', number: age, isShared: true }, [place('a')], granted, wounded);
    locks.acquire(made);
    return made;
  };
  const first = [reader(2), reader(1)];
  assert.deepEqual([locks.isHeld(place('a'), false), locks.isHeld(place('a'), true)], [false, true]);
  locks.wait(place('a'), () => log.push('write'));
  const later = [reader(5), reader(6)];
  for (const one of first) locks.release(one);
  await soon();
  assert.deepEqual(log.splice(0), ['2 has', '1 has', 'write', '5 has', '6 has']);

  later[0].isPinned = true;
  const writer = claim(log, 3, 'a');
  locks.acquire(writer);
  await soon();
  assert.deepEqual(log.splice(0), ['6 lost']);
  locks.release(later[0]);
  await soon();
  assert.deepEqual([log, locks.isHeld(place('a'), false)], [['3:a has'], true]);
  locks.release(writer);
  await soon();
  assert.equal(locks['locks'].size, 0);
});
