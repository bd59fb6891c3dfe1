// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { CLOCK_TOLERANCE_MS } from '../../base/limits.ts';
import { agreedOffset } from './clock-vote.ts';

const exactly = (offset: number) => ({ least: offset, most: offset });
const right = fc.integer({ min: -500, max: 500 });
const anyClock = fc.oneof(right, fc.integer({ min: -1e11, max: 1e11 }), fc.integer({ min: -5000, max: 5000 }));

test('half of the clocks or fewer move the time nowhere, whatever they show and whoever answers', async () => {
  const world = fc.integer({ min: 2, max: 5 }).chain((voters) =>
    fc.record({
      voters: fc.constant(voters),
      wrong: fc.array(anyClock, { maxLength: voters >> 1 }),
      others: fc.array(right, { minLength: voters, maxLength: voters }),
      first: fc.nat(voters - 1),
      answers: fc.nat(voters - 1),
      offset: right,
    }),
  );
  await fc.assert(
    fc.property(world, ({ voters, wrong, others, first, answers, offset }) => {
      const clocks = [...wrong, ...others].slice(0, voters);
      const [own, ...rest] = [...clocks.slice(first), ...clocks.slice(0, first)].map(exactly);
      const agreed = agreedOffset(offset, own, rest.slice(0, answers), voters);
      assert.ok(Math.abs(agreed ?? offset) < 500 + CLOCK_TOLERANCE_MS, String(agreed));
    }),
    { numRuns: 3000 },
  );
});

test('most clocks take the time along, however far', () => {
  assert.equal(agreedOffset(0, exactly(0), [exactly(9e9), exactly(9e9 + 30)], 3), 9e9);
  assert.equal(agreedOffset(0, exactly(-9e9), [exactly(-9e9 - 30)], 2), -9e9);
  assert.equal(agreedOffset(0, exactly(9e9), [exactly(9e9)], 5), null);
});

test('a slow answer does not move the time away from a clock that fits it', () => {
  const slow = { least: -300, most: 10 };
  assert.equal(agreedOffset(-200, exactly(5), [slow, slow], 3), 5);
});
