/** Describes a node's copy of a key in the form that the convergence checker compares, and verifies its checksum. */
import { assert } from '../base/assert.ts';
import { addHash } from '../base/hash.ts';
import { actorHex } from '../causality/actors.ts';
import { isTombstone } from '../crdt/collections/head.ts';
import { hashEntry } from '../crdt/core/entry.ts';
import type { StoredKey } from '../store/memory/stored-key.ts';
import type { Copy } from './checkers/convergence.ts';
import { fingerprint } from './checkers/fingerprint.ts';

export function copyOf(node: number, o: StoredKey | null): Copy {
  // An empty object only records that the disk has no row of the key.
  if (o === null || (o.contextHash() === 0 && isTombstone(o.toState())))
    return { node, context: null, state: null, live: false };
  const state = o.toState();
  // Verifies the state's checksum. With a wrong checksum, a healthy copy would be replaced as damaged.
  const sum = [...state.entries()].reduce((all, e) => addHash(all, hashEntry(e)), 0);
  assert(state.checksum() === sum, `the checksum of ${o.key} is the sum of its entries' hashes`);
  const context = o.context();
  const intervals = context.actors.map((a, i) => `${actorHex(a)}:(${context.froms[i]},${context.tos[i]}]`);
  return {
    node,
    context: intervals.sort().join(' '),
    state: fingerprint(state),
    live: !isTombstone(state),
  };
}
