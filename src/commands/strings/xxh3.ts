/**
 * The 64-bit XXH3 hash without a seed (https://github.com/Cyan4973/xxHash), which `DIGEST` returns for a string.
 *
 * Inputs of up to 240 bytes need only a few 64-bit multiplications, which use BigInts. Longer inputs run through eight
 * accumulators, 64 bytes at a time. Those are kept as 32-bit halves, which is a hundred times faster.
 */
const MASK = (1n << 64n) - 1n;
const PRIME32_1 = 0x9e3779b1;
const PRIME32_2 = 0x85ebca77n;
const PRIME32_3 = 0xc2b2ae3dn;
const PRIME64_1 = 0x9e3779b185ebca87n;
const PRIME64_2 = 0xc2b2ae3d27d4eb4fn;
const PRIME64_3 = 0x165667b19e3779f9n;
const PRIME64_4 = 0x85ebca77c2b2ae63n;
const PRIME64_5 = 0x27d4eb2f165667c5n;
const PRIME_MX1 = 0x165667919e3779f9n;
const PRIME_MX2 = 0x9fb21c651e98df25n;

const SECRET = Buffer.from(
  'b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221' +
    'b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8' +
    'a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb' +
    '170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e',
  'hex',
);

/** Bytes that the sums take at a time, and how many times before they are stirred. */
const STRIPE = 64;
const STRIPES = 16;

const wrap = (n: bigint) => n & MASK;
const secret = (at: number) => SECRET.readBigUInt64LE(at);

function foldedProduct(a: bigint, b: bigint): bigint {
  const product = a * b;
  return (product & MASK) ^ (product >> 64n);
}

function avalanche(h: bigint): bigint {
  h = wrap((h ^ (h >> 37n)) * PRIME_MX1);
  return h ^ (h >> 32n);
}

function avalanche64(h: bigint): bigint {
  h = wrap((h ^ (h >> 33n)) * PRIME64_2);
  h = wrap((h ^ (h >> 29n)) * PRIME64_3);
  return h ^ (h >> 32n);
}

const rotate = (h: bigint, bits: bigint) => wrap(h << bits) | (h >> (64n - bits));

function upTo16(b: Buffer): bigint {
  const n = b.length;
  if (n === 0) return avalanche64(secret(56) ^ secret(64));
  if (n < 4) {
    const combined = ((b[0] << 16) | (b[n >> 1] << 24) | b[n - 1] | (n << 8)) >>> 0;
    return avalanche64(BigInt((combined ^ SECRET.readUInt32LE(0) ^ SECRET.readUInt32LE(4)) >>> 0));
  }
  if (n <= 8) {
    const both = BigInt(b.readUInt32LE(n - 4)) | (BigInt(b.readUInt32LE(0)) << 32n);
    let h = both ^ secret(8) ^ secret(16);
    h = wrap((h ^ rotate(h, 49n) ^ rotate(h, 24n)) * PRIME_MX2);
    h = wrap((h ^ ((h >> 35n) + BigInt(n))) * PRIME_MX2);
    return h ^ (h >> 28n);
  }
  const low = b.readBigUInt64LE(0) ^ secret(24) ^ secret(32);
  const high = b.readBigUInt64LE(n - 8) ^ secret(40) ^ secret(48);
  const swapped = Buffer.alloc(8);
  swapped.writeBigUInt64LE(low);
  return avalanche(wrap(BigInt(n) + swapped.readBigUInt64BE(0) + high + foldedProduct(low, high)));
}

function upTo240(b: Buffer): bigint {
  const n = b.length;
  const mix = (at: number, s: number) =>
    foldedProduct(b.readBigUInt64LE(at) ^ secret(s), b.readBigUInt64LE(at + 8) ^ secret(s + 8));
  let sum = BigInt(n) * PRIME64_1;
  if (n <= 128) {
    for (let i = (n - 1) >> 5; i >= 0; i--) sum += mix(16 * i, 32 * i) + mix(n - 16 * (i + 1), 32 * i + 16);
    return avalanche(wrap(sum));
  }
  for (let i = 0; i < 8; i++) sum += mix(16 * i, 16 * i);
  sum = avalanche(wrap(sum));
  for (let i = 8; i < n >> 4; i++) sum += mix(16 * i, 16 * (i - 8) + 3);
  return avalanche(wrap(sum + mix(n - 16, 119)));
}

// the high half of the last product
let high = 0;

/** The product of two numbers of 32 bits: its low half. */
function multiply(a: number, b: number): number {
  const [a0, a1, b0, b1] = [a & 0xffff, a >>> 16, b & 0xffff, b >>> 16];
  const low = a0 * b0;
  const middle = a1 * b0 + (low >>> 16);
  const other = a0 * b1 + (middle & 0xffff);
  high = (a1 * b1 + Math.floor(middle / 65536) + Math.floor(other / 65536)) >>> 0;
  return Math.imul(a, b) >>> 0;
}

/** sums[i] += low and high. */
function add(sums: Uint32Array, i: number, low: number, highHalf: number): void {
  const sum = sums[2 * i] + low;
  sums[2 * i] = sum;
  sums[2 * i + 1] += highHalf + (sum > 0xffffffff ? 1 : 0);
}

function addStripe(sums: Uint32Array, b: Buffer, at: number, s: number): void {
  for (let i = 0; i < 8; i++) {
    const [p, q] = [at + 8 * i, s + 8 * i];
    const low = (b[p] | (b[p + 1] << 8) | (b[p + 2] << 16) | (b[p + 3] << 24)) >>> 0;
    const top = (b[p + 4] | (b[p + 5] << 8) | (b[p + 6] << 16) | (b[p + 7] << 24)) >>> 0;
    add(sums, i ^ 1, low, top);
    const product = multiply((low ^ SECRET.readInt32LE(q)) >>> 0, (top ^ SECRET.readInt32LE(q + 4)) >>> 0);
    add(sums, i, product, high);
  }
}

function stir(sums: Uint32Array): void {
  for (let i = 0; i < 8; i++) {
    const [low, top] = [sums[2 * i], sums[2 * i + 1]];
    // shifted by 47
    const l = (low ^ (top >>> 15) ^ SECRET.readInt32LE(128 + 8 * i)) >>> 0;
    const t = (top ^ SECRET.readInt32LE(132 + 8 * i)) >>> 0;
    sums[2 * i] = multiply(l, PRIME32_1);
    sums[2 * i + 1] = high + Math.imul(t, PRIME32_1);
  }
}

const START = [PRIME32_3, PRIME64_1, PRIME64_2, PRIME64_3, PRIME64_4, PRIME32_2, PRIME64_5, BigInt(PRIME32_1)];

function long(b: Buffer): bigint {
  const n = b.length;
  const sums = Uint32Array.from(START.flatMap((x) => [Number(x & 0xffffffffn), Number(x >> 32n)]));
  const stripes = Math.floor((n - 1) / STRIPE);
  for (let i = 0; i < stripes; i++) {
    addStripe(sums, b, i * STRIPE, 8 * (i % STRIPES));
    if (i % STRIPES === STRIPES - 1) stir(sums);
  }
  addStripe(sums, b, n - STRIPE, 121);
  const sum = (i: number) => BigInt(sums[2 * i]) | (BigInt(sums[2 * i + 1]) << 32n);
  let result = BigInt(n) * PRIME64_1;
  for (let i = 0; i < 8; i += 2) result += foldedProduct(sum(i) ^ secret(11 + 8 * i), sum(i + 1) ^ secret(19 + 8 * i));
  return avalanche(wrap(result));
}

/** As 16 hexadecimal digits. */
export function xxh3(b: Buffer): string {
  const h = b.length <= 16 ? upTo16(b) : b.length <= 240 ? upTo240(b) : long(b);
  return h.toString(16).padStart(16, '0');
}
