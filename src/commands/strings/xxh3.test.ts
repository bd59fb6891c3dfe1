// @isolation simulated @quick
/** Against the digests that the original gives (xxHash 0.8) of bytes (7 i + i / 251) mod 256. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { xxh3 } from './xxh3.ts';

const DIGESTS: readonly (readonly [length: number, digest: string])[] = [
  [0, '2d06800538d394c2'],
  [1, 'c44bdff4074eecdb'],
  [3, 'c3489259e968ad9e'],
  [4, 'd3d60c1519014e89'],
  [8, 'b88dee77f6bf6980'],
  [9, '03688dcad730d826'],
  [16, '9da23836adf2be1e'],
  [17, 'f34c3c9cf5a112d1'],
  [32, '99cb9ad0f1a11fbe'],
  [33, 'c077b45492d29cde'],
  [64, '6efb76ff16f37561'],
  [65, '2640848e9137156b'],
  [96, '764d2d5db92942df'],
  [97, '077acb7e5f4fd940'],
  [128, '65f3c2c00fa93185'],
  [129, '28065c6ec25f5b25'],
  [144, '600e8d345ff9620d'],
  [240, '4917a75c0ef8eed7'],
  [241, '541b19226f0052e8'],
  [256, 'f2331523b74cf0a4'],
  [1024, 'ba464919c6bb3ccd'],
  [1025, '2aa0034e7827ee42'],
  [1088, '6120d50233c9c660'],
  [2048, '956f98bea3210c05'],
  [2049, 'e26adc81a9c9e336'],
  [100000, '4e16d63e05fac6ed'],
];

test('digests of every kind of length', () => {
  for (const [length, digest] of DIGESTS)
    assert.equal(
      xxh3(Buffer.from(Array.from({ length }, (_, i) => (7 * i + Math.floor(i / 251)) % 256))),
      digest,
      `${length} bytes`,
    );
});
