/** When a key may be built on: tickets are numbers here, and done when the test says so. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UncommittedWrites } from './uncommitted.ts';

const SLOT = 7;
const NEIGHBOUR = SLOT ^ 1;

test('what is not decided is waited for', async () => {
  const undecided = new UncommittedWrites();
  undecided.opens(SLOT, 1);
  let decided = false;
  const waiting = undecided.decided(SLOT).then(() => {
    decided = true;
  });
  undecided.tell();
  await Promise.resolve();
  assert.ok(!decided);
  undecided.isDone(1);
  undecided.tell();
  await waiting;
  // refused, and not yet undone
  let settle = () => {};
  undecided.settles(SLOT, new Promise<void>((done) => (settle = done)));
  assert.ok(undecided.isOpen(SLOT) && undecided.isDoubtful(SLOT));
  settle();
  await undecided.decided(SLOT);
  await Promise.resolve();
  assert.ok(!undecided.isOpen(SLOT));
});

test('what was written before the latest news is doubtful until it is decided', () => {
  const undecided = new UncommittedWrites();
  undecided.holdsUp(SLOT);
  undecided.opens(SLOT, 1);
  assert.ok(!undecided.isDoubtful(SLOT), 'no news since');
  undecided.holdsUp(NEIGHBOUR);
  undecided.holdsUp(SLOT);
  assert.ok(undecided.isDoubtful(SLOT));
  assert.ok(!undecided.isDoubtful(NEIGHBOUR), 'nothing was written');
  undecided.opens(SLOT, 2);
  undecided.isDone(1);
  assert.ok(undecided.isDoubtful(SLOT), 'the second rests on the first');
  undecided.isDone(2);
  assert.ok(!undecided.isDoubtful(SLOT));
  undecided.opens(SLOT, 3);
  assert.ok(!undecided.isDoubtful(SLOT), 'it has seen the news');
});

test('slots that lie together are open each for itself, however many tickets there have been', async () => {
  const undecided = new UncommittedWrites();
  undecided.opens(SLOT, 1);
  assert.deepEqual([undecided.isOpen(SLOT), undecided.isOpen(NEIGHBOUR)], [true, false]);
  undecided.isDone(1);
  assert.ok(!undecided.isOpen(SLOT));
  // numbers beyond what is kept of them
  undecided.isDone(70_000);
  undecided.opens(SLOT, 70_001);
  undecided.opens(NEIGHBOUR, 70_002);
  assert.deepEqual([undecided.isOpen(SLOT), undecided.isOpen(NEIGHBOUR)], [true, true]);
  undecided.isDone(70_001);
  assert.deepEqual(
    [undecided.isOpen(SLOT), undecided.isOpen(NEIGHBOUR)],
    [false, true],
    'the neighbour is not waited for',
  );
});
