/**
 * Implements geospatial indexes (https://redis.io/docs/latest/commands/?group=geo), which are sorted sets whose scores
 * encode positions.
 */

import { formatDouble } from '../../base/double.ts';
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { formatLongDouble } from '../../base/longdouble.ts';
import { isLookupCheaper, MemberCursor, pickMembers } from '../../crdt/batch/set-algebra.ts';
import { scoredField, scoreOrderOf } from '../../crdt/collections/zset.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { isPlace, metersOf } from '../../search/core/distances.ts';
import { double, integer, waiterOf } from '../core/args.ts';
import {
  type CommandContext,
  family,
  type Handler,
  type KeySpec,
  keyAt,
  RO_ACCESS,
  RW_UPDATE,
} from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { replyChecker } from '../core/size-limits.ts';
import {
  type Area,
  distanceWithin,
  geoDistance,
  geohash,
  geoPosition,
  geoScore,
  type Position,
  scoresAround,
} from './geohash.ts';
import { storeCollected, storeMembers } from './zset-ranges.ts';
import { addScores, CH, NX, ranksOf, type ScoredArgument, XX } from './zsets.ts';

const NO_UNIT = new ReplyError('ERR unsupported unit provided. please use M, KM, FT, MI');
const NO_RADIUS = new ReplyError('ERR need numeric radius');
const NEGATIVE_RADIUS = new ReplyError('ERR radius cannot be negative');
const NO_WIDTH = new ReplyError('ERR need numeric width');
const NO_HEIGHT = new ReplyError('ERR need numeric height');
const NEGATIVE_BOX = new ReplyError('ERR height or width cannot be negative');
const NO_SUCH_MEMBER = new ReplyError('ERR could not decode requested zset member');
const COUNT_ABOVE_ZERO = new ReplyError('ERR COUNT must be > 0');
const ANY_WITHOUT_COUNT = new ReplyError('ERR the ANY argument requires COUNT argument');

// ---------------------------------------------------------------------- arguments and replies

/** Returns the number of metres in the unit that argument i names. */
function readUnit(argv: Argv, i: number): number {
  const meters = metersOf(1, argv.str(i));
  if (meters === null) throw NO_UNIT;
  return meters;
}

/** Parses the longitude and latitude in arguments i and i + 1. */
function readPosition(argv: Argv, i: number): Position {
  const position: Position = [double(argv, i), double(argv, i + 1)];
  if (isPlace(position[0], position[1])) return position;
  const told = position.map((n) => (Number.isFinite(n) ? n.toFixed(6) : formatDouble(n)));
  throw new ReplyError(`ERR invalid longitude,latitude pair ${told.join()}`);
}

function positionOf(items: Items | null, name: string): Position | null {
  const item = items?.get(scoredField(name)) ?? null;
  return item === null ? null : geoPosition(item.num);
}

/** Formats a distance with four decimals. */
function formatDistance(n: number): string {
  const scaled = n * 10_000;
  const below = Math.floor(scaled);
  // A half is rounded to the even number, as C's `llrint` does in Redis.
  const rounded = scaled - below === 0.5 ? below + (below % 2) : Math.round(scaled);
  const digits = String(rounded).padStart(5, '0');
  return `${digits.slice(0, -4)}.${digits.slice(-4)}`;
}

/** No coordinate has more than this many bits after the binary point. */
const FRACTION_BITS = 200;

function withAllDecimals(n: number): string {
  return formatLongDouble({ mantissa: BigInt(n * 2 ** FRACTION_BITS), exponent: -FRACTION_BITS });
}

function replyPosition({ out, server }: CommandContext, position: Position): void {
  out.array(2);
  const format = server.config.bool('shortest-doubles') ? formatDouble : withAllDecimals;
  for (const n of position) out.double(format(n));
}

// ---------------------------------------------------------------------- single members

function geoadd(c: CommandContext): void {
  const { argv } = c;
  let flags = 0;
  let first = 2;
  for (; first < argv.argc; first++) {
    if (argv.is(first, 'NX')) flags |= NX;
    else if (argv.is(first, 'XX')) flags |= XX;
    else if (argv.is(first, 'CH')) flags |= CH;
    else break;
  }
  if ((argv.argc - first) % 3 !== 0 || (flags & NX && flags & XX)) throw SYNTAX_ERROR;
  const members: ScoredArgument[] = [];
  for (let i = first; i < argv.argc; i += 3) members.push({ score: geoScore(readPosition(argv, i)), name: i + 2 });
  if (members.length === 0) throw SYNTAX_ERROR;
  addScores(c, flags, members);
}

/** Returns the handler of a command that replies with one element for each member that it names. */
function forPositions(reply: (c: CommandContext, position: Position | null) => void): Handler {
  return (c) => {
    const { argv, out } = c;
    const items = c.read(1, ZSET);
    out.array(argv.argc - 2);
    for (let i = 2; i < argv.argc; i++) reply(c, positionOf(items, argv.str(i)));
  };
}

const geopos = forPositions((c, position) => (position === null ? c.out.nilArray() : replyPosition(c, position)));
const geohashCommand = forPositions(({ out }, position) => replyValue(out, position && geohash(position)));

function geodist(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc > 5) throw SYNTAX_ERROR;
  const unit = argv.argc === 5 ? readUnit(argv, 4) : 1;
  const items = c.read(1, ZSET);
  const from = positionOf(items, argv.str(2));
  const to = positionOf(items, argv.str(3));
  replyValue(out, from && to && formatDistance(geoDistance(from, to) / unit));
}

// ---------------------------------------------------------------------- searching

interface SearchForm {
  /**
   * How the centre and the shape are given: with keywords in GEOSEARCH and GEOSEARCHSTORE, and otherwise in fixed
   * arguments that hold a position or a member.
   */
  by: 'words' | 'position' | 'member';
  /** True if the first argument is the destination key, as in GEOSEARCHSTORE. */
  target?: boolean;
  readOnly?: boolean;
}

class Search {
  center: Position | null = null;
  /** The area around the centre, in metres. */
  shape: { radius: number } | { width: number; height: number } | null = null;
  unit = 1;
  order: 'none' | 'asc' | 'desc' = 'none';
  /** The most members to return, or 0 for all. */
  count = 0;
  any = false;
  withDistance = false;
  withHash = false;
  withPosition = false;
  /** The position of the destination key, or 0 if the result is not stored. */
  store = 0;
  storesDistance = false;
}

interface GeoMatch {
  item: Item;
  position: Position;
  distance: number;
}

function readRadius(argv: Argv, i: number, search: Search): void {
  const radius = double(argv, i, NO_RADIUS);
  if (radius < 0) throw NEGATIVE_RADIUS;
  search.unit = readUnit(argv, i + 1);
  search.shape = { radius: radius * search.unit };
}

function readBox(argv: Argv, i: number, search: Search): void {
  const width = double(argv, i, NO_WIDTH);
  const height = double(argv, i + 1, NO_HEIGHT);
  if (width < 0 || height < 0) throw NEGATIVE_BOX;
  search.unit = readUnit(argv, i + 2);
  search.shape = { width: width * search.unit, height: height * search.unit };
}

/** Returns the coordinates of the member in argument i. For a missing key any coordinates do, as nothing is found. */
function readMember(argv: Argv, i: number, items: Items | null): Position {
  const position = items === null ? ([0, 0] as const) : positionOf(items, argv.str(i));
  if (position === null) throw NO_SUCH_MEMBER;
  return position;
}

/**
 * Parses an option of GEOSEARCH that gives the centre or the shape. Returns the number of the option's arguments, or -1
 * for any other option.
 */
function readCenterOrShape(argv: Argv, i: number, items: Items | null, search: Search, said: Set<string>): number {
  const left = argv.argc - i - 1;
  if (argv.is(i, 'FROMMEMBER') && left >= 1 && !said.has('FROMLONLAT')) {
    search.center = readMember(argv, i + 1, items);
    said.add('FROMMEMBER');
    return 1;
  }
  if (argv.is(i, 'FROMLONLAT') && left >= 2 && !said.has('FROMMEMBER')) {
    search.center = readPosition(argv, i + 1);
    said.add('FROMLONLAT');
    return 2;
  }
  if (argv.is(i, 'BYRADIUS') && left >= 2 && !said.has('BYBOX')) {
    readRadius(argv, i + 1, search);
    said.add('BYRADIUS');
    return 2;
  }
  if (argv.is(i, 'BYBOX') && left >= 3 && !said.has('BYRADIUS')) {
    readBox(argv, i + 1, search);
    said.add('BYBOX');
    return 3;
  }
  return -1;
}

function readSearch(argv: Argv, items: Items | null, { by, target, readOnly }: SearchForm): Search {
  const search = new Search();
  if (target) search.store = 1;
  let i = target ? 3 : 2;
  if (by === 'position') {
    search.center = readPosition(argv, 2);
    readRadius(argv, 4, search);
    i = 6;
  } else if (by === 'member') {
    search.center = readMember(argv, 2, items);
    if (items !== null) readRadius(argv, 3, search);
    i = 5;
  }
  const said = new Set<string>();
  for (; i < argv.argc; i++) {
    const hasMore = i + 1 < argv.argc;
    if (argv.is(i, 'WITHDIST')) search.withDistance = true;
    else if (argv.is(i, 'WITHHASH')) search.withHash = true;
    else if (argv.is(i, 'WITHCOORD')) search.withPosition = true;
    else if (argv.is(i, 'ANY')) search.any = true;
    else if (argv.is(i, 'ASC')) search.order = 'asc';
    else if (argv.is(i, 'DESC')) search.order = 'desc';
    else if (argv.is(i, 'COUNT') && hasMore) {
      search.count = integer(argv, ++i);
      if (search.count <= 0) throw COUNT_ABOVE_ZERO;
    } else if (by !== 'words' && !readOnly && hasMore && (argv.is(i, 'STORE') || argv.is(i, 'STOREDIST'))) {
      search.storesDistance = argv.is(i, 'STOREDIST');
      search.store = ++i;
    } else if (target && argv.is(i, 'STOREDIST')) search.storesDistance = true;
    else {
      const read = by === 'words' ? readCenterOrShape(argv, i, items, search, said) : -1;
      if (read < 0) throw SYNTAX_ERROR;
      i += read;
    }
  }
  checkSearchOptions(argv, search, by);
  return search;
}

/** Throws if a required option is missing, or if two options exclude each other. */
function checkSearchOptions(argv: Argv, search: Search, by: SearchForm['by']): void {
  const { store, withDistance, withHash, withPosition } = search;
  if (store > 0 && (withDistance || withHash || withPosition)) {
    const name = by === 'words' ? 'GEOSEARCHSTORE' : 'STORE option in GEORADIUS';
    throw new ReplyError(`ERR ${name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options`);
  }
  if (by === 'words') {
    const name = argv.str(0);
    if (search.center === null)
      throw new ReplyError(`ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ${name}`);
    if (search.shape === null)
      throw new ReplyError(`ERR exactly one of BYRADIUS and BYBOX can be specified for ${name}`);
  }
  if (search.any && search.count === 0) throw ANY_WITHOUT_COUNT;
}

/**
 * Returns the members that lie in the area.
 * @param most the number of members after which the search stops, or 0 to find all
 */
function findInArea(items: Items, area: Area, most: number): GeoMatch[] {
  const order = scoreOrderOf(items);
  const found: GeoMatch[] = [];
  for (const [from, to] of scoresAround(area)) {
    order.walk(order.countBelow(from, false), order.countBelow(to, false), (item) => {
      const position = geoPosition(item.num);
      const distance = distanceWithin(area, position);
      if (distance !== null) found.push({ item, position, distance });
      return most === 0 || found.length < most;
    });
    if (most > 0 && found.length >= most) break;
  }
  return found;
}

function selectMatches(items: Items | null, search: Search): GeoMatch[] {
  const { center, shape, count, any } = search;
  if (items === null) return [];
  const found = findInArea(items, { center: center!, ...shape! }, any ? count : 0);
  const order = count > 0 && !any && search.order === 'none' ? 'asc' : search.order;
  if (order === 'asc') found.sort((a, b) => a.distance - b.distance);
  if (order === 'desc') found.sort((a, b) => b.distance - a.distance);
  return count > 0 ? found.slice(0, count) : found;
}

function replyMatches(c: CommandContext, found: readonly GeoMatch[], search: Search): void {
  const { out } = c;
  const { withDistance, withHash, withPosition } = search;
  const details = Number(withDistance) + Number(withHash) + Number(withPosition);
  found.map(({ item }) => item).forEach(replyChecker(c));
  out.array(found.length);
  for (const { item, position, distance } of found) {
    if (details > 0) out.array(details + 1);
    out.bulk(nameIn(item.field));
    if (withDistance) out.bulk(formatDistance(distance / search.unit));
    // Any sorted set can be searched, and its scores may have a fraction.
    if (withHash) out.int(Math.trunc(item.num));
    if (withPosition) replyPosition(c, position);
  }
}

/**
 * Stores the members of an area that may contain much of the set. Returns false, with nothing done, for a small area.
 */
function storeMany(c: CommandContext, items: Items, { center, shape, ...search }: Search, event: string): boolean {
  const area: Area = { center: center!, ...shape! };
  const ranges = scoresAround(area);
  const order = scoreOrderOf(items);
  let most = 0;
  for (const [from, to] of ranges) most += order.countBelow(to, false) - order.countBelow(from, false);
  const set = new MemberCursor(items);
  if (isLookupCheaper(most, set)) return false;
  const run = pickMembers(set, (score) => {
    if (!ranges.some(([from, to]) => score >= from && score < to)) return null;
    const distance = distanceWithin(area, geoPosition(score));
    if (distance === null) return null;
    return search.storesDistance ? distance / search.unit : score;
  });
  const target = c.change(search.store, ZSET, true);
  storeCollected(c, target, target.buildMembers([set], most, run, waiterOf(c)), event);
  return true;
}

function geosearch(form: SearchForm): Handler {
  return (c) => {
    const items = c.read(form.target ? 2 : 1, ZSET);
    const search = readSearch(c.argv, items, form);
    if (items !== null) ranksOf(c, form.target ? 2 : 1, items);
    const event = form.target ? 'geosearchstore' : 'georadiusstore';
    if (search.store > 0 && search.count === 0 && items !== null && storeMany(c, items, search, event)) return;
    const found = selectMatches(items, search);
    if (search.store === 0) {
      replyMatches(c, found, search);
      return;
    }
    const members = found.map(({ item, distance }) =>
      search.storesDistance ? { field: item.field, data: '', num: distance / search.unit } : item,
    );
    storeMembers(c, members, event, search.store);
  };
}

// ---------------------------------------------------------------------- the table's part

const UNIT = '<M | KM | FT | MI>';
const WITH = '[WITHCOORD] [WITHDIST] [WITHHASH]';
const COUNT = '[COUNT count [ANY]]';
const WHERE =
  `from:<FROMMEMBER member | FROMLONLAT longitude latitude> ` +
  `by:<BYRADIUS radius ${UNIT} | BYBOX width height ${UNIT}>`;
const IN_BOX =
  'O(N+log(M)) where N is the number of elements in the grid-aligned bounding box area around the shape provided as the filter and M is the number of items inside the shape';
const IN_CIRCLE =
  'O(N+log(M)) where N is the number of elements inside the bounding box of the circular area delimited by center and radius and M is the number of items inside the index.';
const UPPERCASE = ['7.0.0', 'Added support for uppercase unit names.'] as const;
const ANY = ['6.2.0', 'Added the `ANY` option for `COUNT`.'] as const;

/** Returns the key specifications of GEORADIUS and its variants, whose options may name a destination key. */
function keysWithTargets(from: number): KeySpec[] {
  const range = { last: 0, step: 1 };
  return [
    ...RO_ACCESS,
    { flags: ['OW', 'update'], begin: { keyword: 'STORE', from }, range },
    { flags: ['OW', 'update'], begin: { keyword: 'STOREDIST', from }, range },
  ];
}

/** Builds a `getKeys` function that returns the positions of the source and of the last destination that is named. */
const keysFrom = (from: number) => (argv: Argv) => {
  let target = 0;
  for (let i = from; i + 1 < argv.argc; i++) if (argv.is(i, 'STORE') || argv.is(i, 'STOREDIST')) target = ++i;
  return target === 0 ? [1] : [1, target];
};

const BY_RADIUS = { flags: ['write', 'denyoom'], complexity: IN_CIRCLE, history: [ANY, UPPERCASE] } as const;
const READS_BY_RADIUS = { ...BY_RADIUS, flags: ['readonly'], keys: RO_ACCESS, since: '3.2.10' } as const;
const READS_POSITIONS = {
  arity: -2,
  flags: ['readonly'],
  keys: RO_ACCESS,
  syntax: 'key [member [member ...]]',
} as const;

export const geoCommands = family({ group: 'geo', categories: ['geo'], since: '3.2.0' }, [
  {
    name: 'geoadd',
    arity: -5,
    flags: ['write', 'denyoom'],
    keys: RW_UPDATE,
    summary: 'Puts members in a geographical index, each with its place.',
    complexity: 'O(log(N)) for each item added, where N is the number of elements in the sorted set.',
    syntax: 'key [NX | XX] [change:CH] longitude latitude member [longitude latitude member ...]',
    history: [['6.2.0', 'Added the `CH`, `NX` and `XX` options.']],
    handler: geoadd,
  },
  {
    name: 'geodist',
    arity: -4,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives the distance between two members.',
    complexity: 'O(log(N))',
    syntax: 'key member1 member2 [M | KM | FT | MI]',
    handler: geodist,
  },
  {
    ...READS_POSITIONS,
    name: 'geohash',
    summary: 'Gives the places of members as geohashes.',
    complexity: 'O(log(N)) for each member requested, where N is the number of elements in the sorted set.',
    handler: geohashCommand,
  },
  {
    ...READS_POSITIONS,
    name: 'geopos',
    summary: 'Gives the longitudes and latitudes of members.',
    complexity: 'O(N) where N is the number of members requested.',
    handler: geopos,
  },
  {
    ...BY_RADIUS,
    name: 'georadius',
    arity: -6,
    keys: keysWithTargets(6),
    getKeys: keysFrom(6),
    summary: 'Finds the members within a distance of a place, and may store them.',
    syntax: `key longitude latitude radius ${UNIT} ${WITH} ${COUNT} [ASC | DESC] [store:<STORE key | STOREDIST key>]`,
    deprecated: { since: '6.2.0', replacedBy: '`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument' },
    handler: geosearch({ by: 'position' }),
  },
  {
    ...READS_BY_RADIUS,
    name: 'georadius_ro',
    arity: -6,
    summary: 'Finds the members within a distance of a place.',
    syntax: `key longitude latitude radius ${UNIT} ${WITH} ${COUNT} [ASC | DESC]`,
    deprecated: { since: '6.2.0', replacedBy: '`GEOSEARCH` with the `BYRADIUS` argument' },
    handler: geosearch({ by: 'position', readOnly: true }),
  },
  {
    ...BY_RADIUS,
    name: 'georadiusbymember',
    arity: -5,
    keys: keysWithTargets(5),
    getKeys: keysFrom(5),
    summary: 'Finds the members within a distance of another member, and may store them.',
    syntax: `key member radius ${UNIT} ${WITH} ${COUNT} [ASC | DESC] [store:<STORE key | STOREDIST key>]`,
    deprecated: {
      since: '6.2.0',
      replacedBy: '`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments',
    },
    handler: geosearch({ by: 'member' }),
  },
  {
    ...READS_BY_RADIUS,
    name: 'georadiusbymember_ro',
    arity: -5,
    summary: 'Finds the members within a distance of another member.',
    syntax: `key member radius ${UNIT} ${WITH} ${COUNT} [ASC | DESC]`,
    deprecated: { since: '6.2.0', replacedBy: '`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments' },
    handler: geosearch({ by: 'member', readOnly: true }),
  },
  {
    name: 'geosearch',
    arity: -7,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Finds the members in a circle or in a box.',
    since: '6.2.0',
    complexity: IN_BOX,
    syntax: `key ${WHERE} [ASC | DESC] ${COUNT} ${WITH}`,
    history: [UPPERCASE],
    handler: geosearch({ by: 'words' }),
  },
  {
    name: 'geosearchstore',
    arity: -8,
    flags: ['write', 'denyoom'],
    keys: [keyAt(1, 'OW', 'update'), keyAt(2, 'RO', 'access')],
    summary: 'Stores the members in a circle or in a box.',
    since: '6.2.0',
    complexity: IN_BOX,
    syntax: `destination source ${WHERE} [ASC | DESC] ${COUNT} [STOREDIST]`,
    history: [UPPERCASE],
    handler: geosearch({ by: 'words', target: true }),
  },
]);
