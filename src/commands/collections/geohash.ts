/**
 * Converts between coordinates and Redis's geohashes, which interleave 26 bits each of longitude and latitude into a
 * 52-bit number. Nearby positions mostly have nearby numbers, so a few ranges of numbers cover an area.
 *
 * The constants and the order of operations match Redis's, so that distances agree to the last printed digit.
 */
import { EARTH_RADIUS_METERS, MAX_LATITUDE, RADIANS } from '../../search/core/distances.ts';
export type Position = readonly [longitude: number, latitude: number];

/** A cell of the grid that results from halving the map `step` times in both directions. */
interface Cell {
  x: number;
  y: number;
  step: number;
}

/** A search area: a circle or an axis-aligned box, with sizes in metres. */
export type Area = { center: Position } & ({ radius: number } | { width: number; height: number });

const STEPS = 26;
const MAX_LONGITUDE = 180;
const HALF_MAP = 20037726.37;
/** The factor that shifts a number by 13 bits, which is half of a coordinate's bits. */
const HALF_BITS = 2 ** 13;
const TWO_26 = 2 ** 26;

// ---------------------------------------------------------------------- weaving

/** Spreads the 16 lowest bits of `n` to the even bit positions, with a zero bit above each. */
function spreadBits(n: number): number {
  let v = (n | (n << 8)) & 0x00ff00ff;
  v = (v | (v << 4)) & 0x0f0f0f0f;
  v = (v | (v << 2)) & 0x33333333;
  return (v | (v << 1)) & 0x55555555;
}

function gatherBits(n: number): number {
  let v = n & 0x55555555;
  v = (v | (v >>> 1)) & 0x33333333;
  v = (v | (v >>> 2)) & 0x0f0f0f0f;
  v = (v | (v >>> 4)) & 0x00ff00ff;
  return (v | (v >>> 8)) & 0xffff;
}

function interleave(x: number, y: number): number {
  const low = spreadBits(y % HALF_BITS) | (spreadBits(x % HALF_BITS) << 1);
  const high = spreadBits(Math.floor(y / HALF_BITS)) | (spreadBits(Math.floor(x / HALF_BITS)) << 1);
  return high * TWO_26 + low;
}

function cellOf([longitude, latitude]: Position, step: number, maxLatitude = MAX_LATITUDE): Cell {
  const x = ((longitude + MAX_LONGITUDE) / (2 * MAX_LONGITUDE)) * 2 ** step;
  const y = ((latitude + maxLatitude) / (2 * maxLatitude)) * 2 ** step;
  return { x: Math.floor(x), y: Math.floor(y), step };
}

/** Returns the bounds of a cell, in degrees. */
function boundsOf({ x, y, step }: Cell): { west: number; east: number; south: number; north: number } {
  const longitude = (n: number) => -MAX_LONGITUDE + (n / 2 ** step) * (2 * MAX_LONGITUDE);
  const latitude = (n: number) => -MAX_LATITUDE + (n / 2 ** step) * (2 * MAX_LATITUDE);
  return { west: longitude(x), east: longitude(x + 1), south: latitude(y), north: latitude(y + 1) };
}

export function geoScore(position: Position): number {
  const { x, y } = cellOf(position, STEPS);
  return interleave(x, y);
}

/** Returns the centre of the cell that a score encodes. A score that is no geohash still yields a valid position. */
export function geoPosition(score: number): Position {
  // The limit is 54 bits instead of 52, because the cell of longitude 180 needs one more bit for its coordinate.
  const n = Math.floor(Math.min(Math.max(score, 0), 2 ** 54 - 2));
  const low = n % TWO_26;
  const high = Math.floor(n / TWO_26);
  const x = gatherBits(high >>> 1) * HALF_BITS + gatherBits(low >>> 1);
  const y = gatherBits(high) * HALF_BITS + gatherBits(low);
  const { west, east, south, north } = boundsOf({ x, y, step: STEPS });
  const clamp = (v: number, most: number) => Math.min(Math.max(v, -most), most);
  return [clamp((west + east) / 2, MAX_LONGITUDE), clamp((south + north) / 2, MAX_LATITUDE)];
}

const ALPHABET = '0123456789bcdefghjkmnpqrstuvwxyz';

/**
 * Returns the standard geohash string of a position (geohash.org). Unlike a score, the string refers to a map that
 * extends to the poles. Its last character is always 0.
 */
export function geohash(position: Position): string {
  const { x, y } = cellOf(position, STEPS, 90);
  const bits = interleave(x, y);
  let text = '';
  for (let shift = 47; shift >= 2; shift -= 5) text += ALPHABET[Math.floor(bits / 2 ** shift) % 32];
  return `${text}0`;
}

// ---------------------------------------------------------------------- distances

function latitudeDistance(a: number, b: number): number {
  return EARTH_RADIUS_METERS * Math.abs(b * RADIANS - a * RADIANS);
}

/** Returns the distance between two positions in metres, by the haversine formula for a spherical earth. */
export function geoDistance([longitude1, latitude1]: Position, [longitude2, latitude2]: Position): number {
  const v = Math.sin((longitude2 * RADIANS - longitude1 * RADIANS) / 2);
  if (v === 0) return latitudeDistance(latitude1, latitude2);
  const from = latitude1 * RADIANS;
  const to = latitude2 * RADIANS;
  const u = Math.sin((to - from) / 2);
  return 2 * EARTH_RADIUS_METERS * Math.asin(Math.sqrt(u * u + Math.cos(from) * Math.cos(to) * v * v));
}

/** Returns the distance of a position from the area's centre in metres, or null if it lies outside the area. */
export function distanceWithin(area: Area, position: Position): number | null {
  const { center } = area;
  if ('radius' in area) {
    const distance = geoDistance(center, position);
    return distance > area.radius ? null : distance;
  }
  const [longitude, latitude] = position;
  if (latitudeDistance(latitude, center[1]) > area.height / 2) return null;
  if (geoDistance([longitude, latitude], [center[0], latitude]) > area.width / 2) return null;
  return geoDistance(center, position);
}

// ---------------------------------------------------------------------- areas

/** Returns how often the map may be halved so that a cell and its neighbours still cover a circle of this radius. */
function stepsFor(radius: number, latitude: number): number {
  if (radius === 0) return STEPS;
  let step = -1;
  for (let r = radius; r < HALF_MAP; r *= 2) step++;
  // Cells are narrower towards the poles, so larger cells are needed there.
  if (Math.abs(latitude) > 66) step--;
  if (Math.abs(latitude) > 80) step--;
  return Math.min(Math.max(step, 1), STEPS);
}

/** The order in which Redis searches the cells: the centre, then the cells at its sides, then those at its corners. */
const NEIGHBOUR_OFFSETS = [
  [0, 0],
  [0, 1],
  [0, -1],
  [1, 0],
  [-1, 0],
  [1, 1],
  [-1, 1],
  [1, -1],
  [-1, -1],
] as const;

function neighbour({ x, y, step }: Cell, dx: number, dy: number): Cell {
  const size = 2 ** step;
  const moved = (n: number, by: number) => (by === 0 ? n : (n + by + size) % size);
  return { x: moved(x, dx), y: moved(y, dy), step };
}

/** Returns half-open ranges of scores that cover all positions in the area, and also some positions outside it. */
export function scoresAround(area: Area): (readonly [from: number, to: number])[] {
  const { center } = area;
  const [longitude, latitude] = center;
  const isRound = 'radius' in area;
  const height = isRound ? area.radius : area.height / 2;
  const width = isRound ? area.radius : area.width / 2;
  const up = height / EARTH_RADIUS_METERS / RADIANS;
  // The edge of the area that is nearer to a pole spans more degrees of longitude.
  const farther = latitude < 0 ? latitude - up : latitude + up;
  const aside = width / EARTH_RADIUS_METERS / Math.cos(farther * RADIANS) / RADIANS;
  const [west, east, south, north] = [longitude - aside, longitude + aside, latitude - up, latitude + up];

  let step = stepsFor(isRound ? area.radius : Math.sqrt(width * width + height * height), latitude);
  let cell = cellOf(center, step);
  const at = (dx: number, dy: number) => boundsOf(neighbour(cell, dx, dy));
  const isTooSmall = at(0, 1).north < north || at(0, -1).south > south || at(1, 0).east < east || at(-1, 0).west > west;
  if (step > 1 && isTooSmall) cell = cellOf(center, --step);

  const own = boundsOf(cell);
  const ranges: (readonly [number, number])[] = [];
  for (const [dx, dy] of NEIGHBOUR_OFFSETS) {
    if (step >= 2) {
      if ((dy < 0 && own.south < south) || (dy > 0 && own.north > north)) continue;
      if ((dx < 0 && own.west < west) || (dx > 0 && own.east > east)) continue;
    }
    const { x, y } = neighbour(cell, dx, dy);
    const scale = 2 ** (STEPS - step);
    const from = interleave(x * scale, y * scale);
    // On a grid of few cells, the same cell may be the neighbour on both sides.
    if (!ranges.some(([other]) => other === from)) ranges.push([from, from + scale * scale]);
  }
  return ranges;
}
