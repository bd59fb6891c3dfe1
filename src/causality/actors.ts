/**
 * The table of actors. An *actor* is the replica id in dots and version vectors. It consists of eight random bytes, and
 * a node draws a new one for each incarnation of its data, such as a restored backup (docs/internals/CAUSALITY.md).
 *
 * In memory, a small number represents each actor. These numbers differ between processes, so only the eight-byte names
 * are stored or sent. The table gains one row for each actor that the process encounters and never shrinks. It holds no
 * state of any node.
 */
import { assert } from '../base/assert.ts';
import { textOf, u32At } from '../base/bytes.ts';
import { hash52 } from '../base/hash.ts';

export const ACTOR_BYTES = 8;

const names: string[] = [''];
/** Two 32-bit hash words for each actor. They depend only on the actor's name, so context hashes agree on all nodes. */
const words: number[] = [0, 0];
const numbers = new Map<string, number>([['', 0]]);

/** Returns the local number for an actor's eight-byte latin1 name, and assigns one if needed. 0 means no actor. */
export function actorNumber(name: string): number {
  let n = numbers.get(name);
  if (n === undefined) {
    n = names.length;
    names.push(name);
    const h = hash52(name);
    words.push(h | 0, (h / 1048576) | 0);
    numbers.set(name, n);
  }
  return n;
}

/** The number of actors that `actorAt` remembers. It is a power of two. */
const CACHED_ACTORS = 64;
/** A direct-mapped cache with three words for each actor: the two halves of its name, and its number. */
const cache = new Uint32Array(3 * CACHED_ACTORS);

/** Returns the number of the actor whose eight-byte name is at offset `at`. A known name is not decoded. */
export function actorAt(buf: Buffer, at: number): number {
  const low = u32At(buf, at);
  const high = u32At(buf, at + 4);
  const i = 3 * (low & (CACHED_ACTORS - 1));
  if (cache[i] !== low || cache[i + 1] !== high || cache[i + 2] === 0) {
    cache[i] = low;
    cache[i + 1] = high;
    cache[i + 2] = actorNumber(textOf(buf, at, at + ACTOR_BYTES));
  }
  return cache[i + 2];
}

/**
 * Returns a 52-bit hash of one interval of a causal context. A context's hash is the sum of the hashes of its
 * intervals, so their order does not matter.
 */
export function intervalHash(actor: number, from: number, to: number): number {
  let a = words[2 * actor] ^ Math.imul(from | 0, 0x9e3779b1) ^ Math.imul((from / 4294967296) | 0, 0x85ebca77);
  a = Math.imul(a ^ (a >>> 16), 0x85ebca6b);
  a ^= Math.imul(to | 0, 0xc2b2ae3d) ^ Math.imul((to / 4294967296) | 0, 0x27d4eb2f);
  a = Math.imul(a ^ (a >>> 13), 0xc2b2ae35);
  a ^= a >>> 16;
  let b = words[2 * actor + 1] ^ Math.imul(to | 0, 0x165667b1) ^ Math.imul((from / 4294967296) | 0, 0x9e3779b1);
  b = Math.imul(b ^ (b >>> 15), 0x2c1b3c6d);
  b ^= Math.imul(from | 0, 0x297a2d39) ^ (to / 4294967296);
  b = Math.imul(b ^ (b >>> 12), 0x7feb352d) ^ a;
  b ^= b >>> 15;
  return (b & 0xfffff) * 4294967296 + (a >>> 0);
}

export function actorName(n: number): string {
  const name = names[n];
  assert(name !== undefined, "an actor's number comes from the table of this process");
  return name;
}

/** Returns the actor's name as sixteen hex digits, for display. */
export function actorHex(n: number): string {
  return Buffer.from(names[n], 'latin1').toString('hex');
}

/** Compares two actors by name, which gives the same order on every node. */
export function compareActors(a: number, b: number): number {
  if (a === b) return 0;
  return names[a] < names[b] ? -1 : 1;
}
