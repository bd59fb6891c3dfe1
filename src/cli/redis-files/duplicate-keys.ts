/** Detects keys that occur twice in a snapshot, using eight bytes of memory per key. */
import { crc64 } from '../../rdb/encoding.ts';

function hashOf(name: string): bigint {
  const [high, low] = crc64(Buffer.from(name, 'latin1'));
  return (BigInt(high) << 32n) | BigInt(low);
}

/**
 * Returns a name that occurs twice, or null if there is none.
 * @param names yields all names; it is called a second time only if two names have the same hash
 */
export async function repeatedIn(names: () => AsyncIterable<string>): Promise<string | null> {
  let hashes = new BigUint64Array(1024);
  let count = 0;
  for await (const name of names()) {
    if (count === hashes.length) {
      const more = new BigUint64Array(2 * count);
      more.set(hashes);
      hashes = more;
    }
    hashes[count++] = hashOf(name);
  }
  const sorted = hashes.subarray(0, count).sort();
  const suspects = new Set<bigint>();
  for (let i = 1; i < count; i++) if (sorted[i] === sorted[i - 1]) suspects.add(sorted[i]);
  if (suspects.size === 0) return null;
  const seen = new Set<string>();
  for await (const name of names()) {
    if (seen.has(name)) return name;
    if (suspects.has(hashOf(name))) seen.add(name);
  }
  return null;
}
