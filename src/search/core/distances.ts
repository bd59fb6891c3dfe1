/** Parses vectors, and computes the distances for search queries. The `GEO` commands share its units and its map. */
import type { Metric, Vector } from '../../ports/vectors.ts';
import { numberOf } from './values.ts';

export const VECTOR_TYPES = { FLOAT32: Float32Array, FLOAT64: Float64Array };
export const METRICS = ['L2', 'IP', 'COSINE'] as const satisfies Metric[];

export interface VectorSpace {
  readonly algorithm: string;
  readonly type: keyof typeof VECTOR_TYPES;
  readonly dimensions: number;
  readonly metric: Metric;
  /** The options that tune an HNSW graph, such as `M`, as far as `FT.CREATE` has named them. */
  readonly tuning: ReadonlyMap<string, number>;
}

/** Null unless the bytes are one vector of finite numbers. */
export function vectorOfBytes({ type, dimensions }: VectorSpace, bytes: string): Vector | null {
  if (bytes.length !== dimensions * VECTOR_TYPES[type].BYTES_PER_ELEMENT) return null;
  const vector = new VECTOR_TYPES[type](dimensions);
  Buffer.from(vector.buffer).write(bytes, 'latin1');
  for (let i = 0; i < dimensions; i++) if (!Number.isFinite(vector[i])) return null;
  return vector;
}

/** The square of a smaller number loses digits in a double. */
const MIN_ROOT = 1e-150;

function distanceAt({ metric }: VectorSpace, query: Vector, vectors: Vector, at: number): number {
  let sum = 0;
  if (metric === 'L2') {
    for (let i = 0; i < query.length; i++) sum += (query[i] - vectors[at + i]) * (query[i] - vectors[at + i]);
    return sum;
  }
  let querySquare = 0;
  let square = 0;
  for (let i = 0; i < query.length; i++) {
    const a = query[i];
    const b = vectors[at + i];
    sum += a * b;
    querySquare += a * a;
    square += b * b;
  }
  if (metric === 'IP' || sum === 0) return 1 - sum;
  // One root gives exactly 0 for equal vectors, but the product of two extreme squares may be beyond a double's range.
  const lengths = Math.sqrt(querySquare * square);
  return 1 - sum / (lengths > MIN_ROOT && lengths < Infinity ? lengths : Math.sqrt(querySquare) * Math.sqrt(square));
}

/** To the nearest of a document's vectors, which follow one another. As in Redis, L2 is the square of the distance. */
export function vectorDistance(space: VectorSpace, query: Vector, vectors: Vector): number {
  let least = Infinity;
  for (let at = 0; at < vectors.length; at += query.length) {
    const distance = distanceAt(space, query, vectors, at);
    if (distance < least) least = distance;
  }
  return space.type === 'FLOAT32' ? Math.fround(least) : least;
}

/** Redis's value, so that distances agree with those of its `GEODIST`. */
export const EARTH_RADIUS_METERS = 6372797.560856;
/** The latitude at which a square Mercator map of the world ends. */
export const MAX_LATITUDE = 85.05112878;
export const RADIANS = Math.PI / 180;
export const METERS_PER_DEGREE = EARTH_RADIUS_METERS * RADIANS;

const UNITS = new Map(Object.entries({ m: 1, km: 1000, mi: 1609.34, ft: 0.3048 }));

/** Returns a radius in meters, or null if it is negative or its unit is unknown. */
export function metersOf(radius: number, unit: string): number | null {
  const meters = radius * (UNITS.get(unit.toLowerCase()) ?? Number.NaN);
  return meters >= 0 ? meters : null;
}

export const isPlace = (lon: number, lat: number) => Math.abs(lon) <= 180 && Math.abs(lat) <= MAX_LATITUDE;

/** Parses "longitude,latitude". Returns null if the text is not a place. */
export function placeOf(text: string): [lon: number, lat: number] | null {
  const [lon, lat, more] = text.split(/, ?| /, 3).map((part) => numberOf(part) ?? Number.NaN);
  return more === undefined && isPlace(lon, lat) ? [lon, lat] : null;
}

export function metersBetween(lon1: number, lat1: number, lon2: number, lat2: number): number {
  const haversine = (degrees: number) => Math.sin((degrees * RADIANS) / 2) ** 2;
  const h = haversine(lat2 - lat1) + Math.cos(lat1 * RADIANS) * Math.cos(lat2 * RADIANS) * haversine(lon2 - lon1);
  return 2 * EARTH_RADIUS_METERS * Math.asin(Math.min(1, Math.sqrt(h)));
}
