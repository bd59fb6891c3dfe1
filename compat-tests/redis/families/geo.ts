// Geographical indexes: positions, distances with all printed digits, and searches of all sizes, also near the poles
// and at the edge of the map.

import { Prng } from '../../harness/prng.ts';
import { described } from '../../harness/sequences/described.ts';
import { asDoubles, replaced } from '../../harness/sequences/normalise.ts';
import { type Family, type StepLike, sequence, step } from '../../harness/sequences/sequence.ts';

const COMMANDS =
  'geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore';

const SICILY = [
  'GEOADD Sicily 13.361389 38.115556 Palermo 15.087269 37.502669 Catania',
  'GEOADD Sicily 12.758489 38.788135 edge1 17.241510 38.788135 edge2',
];

const EVERYWHERE = [
  '0 0',
  '180 85.05112878',
  '-180 -85.05112878',
  '180 0',
  '-180 0',
  '179.999999 10',
  '-0.0000001 0.0000001',
];

/** The last digit of a sine differs between C libraries, and between these and V8. */
const toTwelveDigits = replaced(/^(-?\d+\.\d{8}).*$/, '$1');

function each(command: string, arguments_: readonly string[]): StepLike[] {
  return arguments_.map((words) => `${command} ${words}`);
}

/** Members all over the map or close to one place, with searches around some of them. */
function searches(seed: number, spread: number, radii: readonly string[]): StepLike[] {
  const random = new Prng(seed);
  // positions beyond the edge are mirrored back into the map: at the edge they would share one place, in no defined
  // order
  const within = (n: number, most: number): number =>
    n > most ? within(2 * most - n, most) : n < -most ? within(-2 * most - n, most) : n;
  const near = (middle: number, most: number) =>
    within(middle + ((random.int(2_000_001) - 1_000_000) / 1_000_000) * spread, most).toFixed(6);
  const steps: StepLike[] = [];
  for (let round = 0; round < 12; round++) {
    const longitude = random.int(360) - 180;
    const latitude = random.int(170) - 85;
    const members = Array.from({ length: 60 }, (_, i) => `${near(longitude, 180)} ${near(latitude, 85)} m${i}`);
    steps.push(
      'DEL k',
      `GEOADD k ${members.join(' ')}`,
      step('GEOPOS k m0 m1 m2 m3', asDoubles),
      'GEOHASH k m0 m1 m2 m3',
      'GEODIST k m0 m1 km',
    );
    for (const radius of radii) {
      const place = `FROMLONLAT ${near(longitude, 180)} ${near(latitude, 85)}`;
      steps.push(step(`GEOSEARCH k ${place} BYRADIUS ${radius} km ASC WITHDIST WITHHASH WITHCOORD`, asDoubles));
      steps.push(`GEOSEARCH k FROMMEMBER m1 BYBOX ${radius} ${random.int(1000)} km DESC WITHDIST`);
      steps.push(
        `GEOSEARCH k ${place} BYRADIUS ${radius} mi`,
        `GEOSEARCH k ${place} BYRADIUS ${radius} km COUNT 3 ANY`,
      );
      steps.push(
        `GEOSEARCHSTORE d k ${place} BYRADIUS ${radius} km COUNT 5 STOREDIST`,
        step('ZRANGE d 0 -1 WITHSCORES', toTwelveDigits),
      );
    }
  }
  return steps;
}

export const geo: Family = {
  name: 'geo',
  sequences: [
    sequence('what there is to say of them', described(COMMANDS)),
    sequence('places in and out', [
      ...SICILY,
      'GEOADD Sicily 13.361389 38.115556 Palermo',
      'GEOADD Sicily CH 13.4 38.1 Palermo 15 37 New',
      'GEOADD Sicily NX 1 1 Palermo 2 2 Newer',
      'GEOADD Sicily XX CH 1 1 Palermo 2 2 Nobody',
      ...each('GEOADD Sicily', [
        'NX XX 1 1 m',
        '1 1',
        '1 1 m 2',
        'CH',
        'x 1 m',
        '1 x m',
        '181 1 m',
        '1 86 m',
        '-180.5 -90 m',
      ]),
      ...each('GEOADD Sicily', ['nan 1 m', 'inf 1 m', 'GT 1 1 m', 'NX CH 1 1', '1 1 a 200 1 b']),
      'ZRANGE Sicily 0 -1 WITHSCORES',
      'GEOPOS Sicily Palermo Nobody Catania',
      'GEOPOS Sicily',
      'GEOPOS missing a b',
      'GEOHASH Sicily Palermo Nobody Catania',
      'GEOHASH missing a',
      'GEOHASH Sicily',
      ...EVERYWHERE.flatMap((place, i) => [
        `GEOADD all ${place} m${i}`,
        `ZSCORE all m${i}`,
        `GEOPOS all m${i}`,
        `GEOHASH all m${i}`,
      ]),
      'TYPE Sicily',
    ]),
    sequence('distances', [
      ...SICILY,
      ...each('GEODIST Sicily Palermo Catania', ['', 'm', 'km', 'MI', 'ft', 'cm', 'km x']),
      'GEODIST Sicily Palermo Palermo',
      'GEODIST Sicily Palermo Nobody',
      'GEODIST missing a b',
      'GEODIST missing a b cm',
      ...EVERYWHERE.map((place, i) => `GEOADD all ${place} m${i}`),
      ...EVERYWHERE.flatMap((_, i) => EVERYWHERE.map((__, j) => `GEODIST all m${i} m${j} km`)),
    ]),
    sequence('searches with their options', [
      ...SICILY,
      ...each('GEORADIUS Sicily 15 37', [
        '200 km',
        '200 km WITHDIST',
        '200 km WITHCOORD',
        '200 km WITHDIST WITHCOORD WITHHASH',
      ]),
      ...each('GEORADIUS Sicily 15 37', [
        '200 km ASC',
        '200 km DESC COUNT 1',
        '200 km COUNT 1',
        '200 km COUNT 0',
        '200 km COUNT x',
      ]),
      ...each('GEORADIUS Sicily 15 37', [
        '200 km ANY',
        '200 km COUNT 1 ANY',
        '-1 km',
        'x km',
        '200 parsec',
        '200 km BOGUS',
        '200',
      ]),
      ...each('GEORADIUS Sicily 15 37', [
        '200 km STORE d',
        '200 km STOREDIST d',
        '200 km STORE d WITHDIST',
        '200 km STORE',
      ]),
      'ZRANGE d 0 -1 WITHSCORES',
      'GEORADIUS Sicily 200 37 200 km',
      'GEORADIUS_RO Sicily 15 37 200 km ASC',
      'GEORADIUS_RO Sicily 15 37 200 km STORE d',
      ...each('GEORADIUSBYMEMBER Sicily', [
        'Palermo 200 km ASC',
        'Nobody 200 km',
        'Palermo 200 km STORE e',
        'Palermo x km',
      ]),
      'GEORADIUSBYMEMBER_RO Sicily Palermo 200 km WITHDIST ASC',
      'GEORADIUSBYMEMBER missing Palermo 200 km',
      'GEORADIUSBYMEMBER missing Palermo x km STORE e',
      'GEORADIUS missing 15 37 200 km STORE e',
      'EXISTS e',
      ...each('GEOSEARCH Sicily', [
        ...[
          'FROMLONLAT 15 37 BYBOX 400 400 km ASC WITHCOORD WITHDIST',
          'FROMMEMBER Catania BYRADIUS 1000 ft',
          'FROMLONLAT 15 37 ASC DESC',
        ],
        ...[
          'BYRADIUS 1 km ASC WITHDIST',
          'FROMMEMBER Catania FROMLONLAT 1 1 BYRADIUS 1 km',
          'FROMLONLAT 15 37 BYRADIUS 1 km BYBOX 1 1 km',
        ],
        ...[
          'FROMMEMBER Nobody BYRADIUS 1 km',
          'FROMLONLAT 15 37 BYBOX -1 1 km',
          'FROMLONLAT 15 37 BYBOX x 1 km',
          'FROMLONLAT 15 37 BYBOX 1 x km',
        ],
        ...[
          'FROMLONLAT 15 37 BYRADIUS 500 km STOREDIST',
          'FROMLONLAT 15 37 BYRADIUS 500 km STORE d',
          'FROMLONLAT 15 37 BYRADIUS 0 km',
        ],
      ]),
      'GEOSEARCH missing FROMMEMBER x BYRADIUS 1 km',
      'GEOSEARCH missing FROMMEMBER x BYRADIUS x km',
      ...each('GEOSEARCHSTORE', [
        ...[
          'd Sicily FROMLONLAT 15 37 BYBOX 400 400 km ASC COUNT 3',
          'd Sicily FROMLONLAT 15 37 BYBOX 400 400 km STOREDIST',
        ],
        ...['d Sicily FROMLONLAT 15 37 BYRADIUS 1 km WITHDIST', 'd Sicily FROMLONLAT 15 37 BYRADIUS 1 m'],
      ]),
      'EXISTS d',
      'SET s v',
      ...['GEOADD s 1 1 m', 'GEOPOS s m', 'GEODIST s a b', 'GEOHASH s m', 'GEOSEARCH s FROMLONLAT 1 1 BYRADIUS 1 km'],
      'GEOSEARCHSTORE s Sicily FROMLONLAT 15 37 BYRADIUS 500 km',
      'TYPE s',
    ]),
    sequence('near one place', searches(1, 0.5, ['1', '10', '60'])),
    sequence('in one country', searches(2, 8, ['50', '300', '1000'])),
    sequence('all over the world', searches(3, 200, ['1000', '6000', '30000'])),
  ],
};
