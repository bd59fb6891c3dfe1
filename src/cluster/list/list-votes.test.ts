// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { verdictOf } from './list-votes.ts';

type Stance = NonNullable<ReturnType<Parameters<typeof verdictOf>[1]['get']>>;
const [VOTED, MOVED]: Stance[] = [{ step: 'voted' }, { step: 'moved' }];
const without = (id: string): Stance => ({ step: 'voted', without: id });
const atA = (a: Stance, b: Stance | undefined, c: Stance | undefined, haveAllVoted = false) =>
  verdictOf('a', new Map(Object.entries({ a, b, c })), haveAllVoted);

test('a voter moves when it sees all votes, or a member that has', () => {
  assert.equal(atA(VOTED, VOTED, undefined), 'wait');
  assert.equal(atA(VOTED, without('c'), VOTED, true), 'move');
  assert.equal(atA(VOTED, undefined, MOVED), 'move');
});

test('a voter that has given up on a member counts no votes, and follows only the others', () => {
  assert.equal(atA(without('c'), VOTED, VOTED, true), 'wait');
  assert.equal(atA(without('c'), VOTED, MOVED, true), 'wait');
  assert.equal(atA(without('c'), MOVED, undefined), 'move');
});

test('a step is abandoned when all have given up on one member, or each on some member', () => {
  assert.equal(atA(without('c'), without('c'), MOVED), 'abandon');
  assert.equal(atA(without('c'), without('a'), without('b')), 'abandon');
  assert.equal(atA(without('c'), without('a'), VOTED), 'wait');
  assert.equal(atA(without('c'), undefined, without('a')), 'wait');
});
