// @isolation simulated @quick
/** Where a node stands in its cluster, given what it knows of each member. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type MemberState, type Standing, standingAmong } from './standing.ts';

const CASES: [others: string, standing: Standing][] = [
  ['', 'majority'],
  ['quiet quiet', 'majority'],
  ['heard gone', 'majority'],
  ['heard relayed', 'majority'],
  ['quiet silent', 'fading'],
  ['silent silent', 'cut-off'],
  ['silent gone', 'minority'],
  ['gone gone', 'last'],
  ['silent', 'minority'],
  ['heard silent silent', 'minority'],
  ['quiet silent silent', 'cut-off'],
  ['heard heard silent silent', 'majority'],
  ['heard heard relayed relayed', 'cut-off'],
  ['heard relayed relayed relayed', 'cut-off'],
  ['heard relayed silent silent', 'cut-off'],
  ['heard silent silent silent', 'cut-off'],
  ['heard gone silent silent', 'minority'],
  ['heard gone gone gone', 'minority'],
];
const membersOf = (others: string) => ['self', ...others.split(' ').filter(Boolean)] as MemberState[];

test('a node is cut off whenever another may be better off, and the last only if all others have ended', () => {
  for (const [others, standing] of CASES) assert.equal(standingAmong(membersOf(others), false), standing, others);
});

test('a node that still inquires about its peers gives up no majority, and claims no minority', () => {
  assert.equal(standingAmong(membersOf('heard silent'), true), 'majority');
  for (const others of ['silent silent', 'silent gone', 'gone gone'])
    assert.equal(standingAmong(membersOf(others), true), 'unknown');
});
