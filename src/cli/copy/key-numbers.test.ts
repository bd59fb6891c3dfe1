// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../sim/world/random.ts';
import { KeyNumbers } from './key-numbers.ts';

test('the table agrees with a Map while keys come and go', () => {
  const [numbers, model, random] = [new KeyNumbers(), new Map<string, number>(), new SeededRandom(1)];
  for (let i = 0; i < 50_000; i++) {
    const [db, key] = [random.int(2), `k${(i >> 3) + random.int(2000)}`];
    assert.equal(numbers.get(db, key), model.get(`${db} ${key}`) ?? 0);
    const number = random.int(3) === 0 ? 0 : 2 ** 48 + i;
    numbers.set(db, key, number);
    model.set(`${db} ${key}`, number);
  }
});
