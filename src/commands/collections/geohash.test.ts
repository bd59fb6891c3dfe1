// @isolation simulated @quick
/** Tests geohashes: known values, the round trip of a position, and that the ranges of a search cover its area. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { distanceWithin, geoDistance, geohash, geoPosition, geoScore, type Position, scoresAround } from './geohash.ts';

const PALERMO: Position = [13.361389, 38.115556];
const CATANIA: Position = [15.087269, 37.502669];

const position = (most: number) =>
  fc.tuple(fc.double({ min: -180, max: 180, noNaN: true }), fc.double({ min: -most, max: most, noNaN: true }));

test('places that Redis documents', () => {
  assert.equal(geoScore(PALERMO), 3479099956230698);
  assert.equal(geohash(geoPosition(geoScore(PALERMO))), 'sqc8b49rny0');
  assert.equal(geoDistance(geoPosition(geoScore(PALERMO)), geoPosition(geoScore(CATANIA))).toFixed(4), '166274.1516');
});

test('a score stands for a place within a metre', async () => {
  await fc.assert(fc.property(position(85.05), (p) => geoDistance(p, geoPosition(geoScore(p))) < 1));
});

test('as in Redis, what rounds to longitude 180 has a score beyond the map, where no search looks', () => {
  for (const longitude of [180, 179.99999999999997]) assert.equal(geoScore([longitude, 0]), 10133099161583616);
});

test('all that lies in an area is in one of its ranges, and the ranges do not overlap', async () => {
  await fc.assert(
    fc.property(
      position(60),
      fc.tuple(fc.double(), fc.double()),
      fc.integer({ min: 1, max: 500_000 }),
      (center, at, radius) => {
        const degrees = radius / 111_000;
        const near: Position = [center[0] + (at[0] % degrees || 0), center[1] + (at[1] % degrees || 0)];
        if (near[0] < -180 || near[0] + 180 >= 360) return;
        const ranges = [...scoresAround({ center, radius })].sort(([a], [b]) => a - b);
        for (let i = 1; i < ranges.length; i++) assert.ok(ranges[i - 1][1] <= ranges[i][0]);
        const score = geoScore(near);
        if (distanceWithin({ center, radius }, near) !== null)
          assert.ok(ranges.some(([from, to]) => from <= score && score < to));
      },
    ),
    { numRuns: 2000 },
  );
});
