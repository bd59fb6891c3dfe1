// @isolation simulated @quick
/** Tests `placementOf` with the typical cases, and checks its invariants for every combination of facts. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ACQUIRE,
  ANSWER_AS_REPLICA,
  DOUBTED,
  FORWARD,
  FRESH,
  IN_SYNC,
  LACKS_KEYS,
  OWN,
  PINNED,
  placementOf,
  READ_FIRST,
  REPLICA,
  RUN,
  TAKEN_ANYWHERE,
} from './placement.ts';

const CASES: [what: string, known: number, place: number][] = [
  ['a key of this node', OWN | IN_SYNC, RUN],
  ['... of which it may have missed something', OWN, READ_FIRST],
  ['... when that has been read', OWN | FRESH, RUN],
  ['... of one that has seen too little', OWN | IN_SYNC | DOUBTED, READ_FIRST],
  ['a plain SET where no home can be reached', OWN | TAKEN_ANYWHERE, RUN],
  ["another node's key", 0, FORWARD],
  ['... of which this node has a copy', REPLICA, ANSWER_AS_REPLICA],
  ['... when that one takes this node for the coordinator', PINNED | IN_SYNC, READ_FIRST],
  ['MGET or RENAME over keys of two other nodes', LACKS_KEYS, FORWARD],
  ['... at the one that is to run it', LACKS_KEYS | PINNED, ACQUIRE],
  ['... when it holds the leases', PINNED | FRESH, RUN],
  ['... when no node can grant them', PINNED, READ_FIRST],
];

test('each case has its place', () => {
  for (const [what, known, place] of CASES) assert.equal(placementOf(known), place, what);
});

test('whatever is known, nothing runs on what may be old', () => {
  for (let known = 0; known < 2 * LACKS_KEYS; known++) {
    const place = placementOf(known);
    const has = (bits: number) => (known & bits) === bits;
    const isSure = has(FRESH) || (has(OWN | IN_SYNC) && !has(DOUBTED));
    if (place === RUN) assert.ok(isSure || has(OWN | TAKEN_ANYWHERE), `${known}`);
    if (has(PINNED) || has(OWN)) assert.ok(place <= ACQUIRE, `${known}: it is not sent on and on`);
    else assert.ok(place > ACQUIRE, `${known}: it is another's`);
  }
});
