// @isolation simulated @quick
/** The names of messages; `sim/scenarios/messages` has the failures that make a session publish a message again. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Budget } from '../../base/budget.ts';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import { KEEP_MS } from './kept-messages.ts';
import { NameReader, newRepeats, writeName } from './message-names.ts';

const original = (session: string, sequence: number, index = 0) => ({ session, sequence, index, isCopy: false });
const copy = (session: string, sequence: number, index = 0) => ({ session, sequence, index, isCopy: true });
const filter = () => newRepeats(new Budget(() => new ReplyError('OOM')));

test('the names of a frame are read as they were written', () => {
  const names = [original('a', 2), original('a', 2, 1), null, original('a', 2 ** 40), copy('a', 4, 70), copy('b', 4)];
  const [w, reader] = [new ByteWriter(), new NameReader()];
  for (const [i, name] of names.entries()) writeName(w, name, names[i - 1]?.session);
  const r = new ByteReader(w.toBuffer());
  for (const name of names) assert.deepEqual(reader.read(r) ? reader.copy() : null, name);
  assert.ok(r.done);
});

test('a message of a pipeline passes once, whether its original or its copy comes first', () => {
  const repeats = filter();
  const reused = original('a', 0);
  for (reused.sequence = 2; reused.sequence <= 6; reused.sequence += 2)
    assert.equal(repeats.isRepeat(reused, 'n', 0), false);
  const later = [copy('a', 6), copy('a', 8), original('a', 6, 1), original('a', 8), original('a', 10)];
  assert.deepEqual(
    later.map((name) => repeats.isRepeat(name, 'n', 0)),
    [true, false, false, true, false],
  );
});

test('a session that keeps publishing is remembered through the generations', () => {
  const repeats = filter();
  for (let round = 1; round <= 3; round++) {
    repeats.isRepeat(original('a', 2 * round), 'n', 0);
    repeats.sweep(round * 3 * KEEP_MS);
    assert.equal(repeats.isRepeat(copy('a', 2 * round), 'n', 0), true);
  }
});
