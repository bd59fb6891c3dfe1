/** MurmurHash64A, which Redis uses for HyperLogLogs and Bloom filters, without BigInt. */

/** The last hash, as two words. They are signed, as the engine allocates larger numbers. */
export let hashHigh = 0;
export let hashLow = 0;

/** Multiplies by the constant of MurmurHash64A, 0xc6a4a7935bd1e995. */
function multiply(): void {
  const a = hashLow & 0xffff;
  const b = hashLow >>> 16;
  const c = 0xe995;
  const d = 0x5bd1;
  const middle = b * c + ((a * c) >>> 16);
  const other = a * d + (middle & 0xffff);
  const carry = b * d + (middle >>> 16) + (other >>> 16);
  hashHigh = (carry + Math.imul(hashHigh, 0x5bd1e995) + Math.imul(hashLow, 0xc6a4a793)) | 0;
  hashLow = Math.imul(hashLow, 0x5bd1e995);
}

/** h ^= h >>> 47 */
function xorShift(): void {
  hashLow = hashLow ^ (hashHigh >>> 15);
}

/** Reads bytes as a number, the lowest first. */
function wordAt(buf: Uint8Array, from: number, end: number): number {
  let word = 0;
  for (let i = Math.min(end, from + 4) - 1; i >= from; i--) word = (word << 8) | buf[i];
  return word;
}

/** Hashes buf[start, end). */
export function murmur64(buf: Uint8Array, start: number, end: number, seedHigh: number, seedLow: number): void {
  hashHigh = 0;
  hashLow = end - start;
  multiply();
  let resultLow = hashLow ^ seedLow;
  let resultHigh = hashHigh ^ seedHigh;
  let at = start;
  for (; at + 8 <= end; at += 8) {
    hashLow = wordAt(buf, at, end);
    hashHigh = wordAt(buf, at + 4, end);
    multiply();
    xorShift();
    multiply();
    hashLow = hashLow ^ resultLow;
    hashHigh = hashHigh ^ resultHigh;
    multiply();
    resultLow = hashLow;
    resultHigh = hashHigh;
  }
  hashLow = resultLow ^ wordAt(buf, at, end);
  hashHigh = resultHigh ^ wordAt(buf, at + 4, end);
  if (at < end) multiply();
  xorShift();
  multiply();
  xorShift();
}
