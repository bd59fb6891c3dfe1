/**
 * The values of generated arguments. Each list is short, so that commands often meet the same fields and members. An
 * argument that no list names gets a value that suits its type.
 */
import type { Argument } from '../../commands/core/syntax.ts';
import type { SeededRandom } from '../world/random.ts';
import type { Entry } from './catalog.ts';
import { LIBRARY, LIBRARY_NAME, SCRIPT, SCRIPT_SHA } from './scripts.ts';

/** What generated commands work on. */
export interface Scope {
  readonly random: SeededRandom;
  /** The names of the keys are this prefix and a digit. Elements are digits too, so `SORT` finds the keys by them. */
  readonly prefix: string;
  readonly keys: readonly string[];
  /** True if the replies will be compared with a single node's. They must then not depend on the time. */
  readonly isJudged: boolean;
  /** Returns a TTL in ms. */
  ttlMs(): number;
  /** The time from which absolute expiry times count, in ms since 1970. */
  readonly nowMs: number;
  /** True if no write may give a key an expiry time in the past. */
  avoidsPast?: boolean;
  /** Replies of `DUMP` and `FUNCTION DUMP`, for the commands that restore them. */
  readonly dumps: readonly string[];
}

type Values = readonly string[] | ((scope: Scope) => string);
type Vocabulary = Readonly<Record<string, Values>>;

const words = (text: string) => text.split(' ');
const LONG_NAME = 'n'.repeat(70);
const NAMES = [...words('1 2 3 4 1 2 3 4 x y'), LONG_NAME];
const NUMBERS = words('1 1 2 2 3 0 -1 5');
const RANKS = words('0 0 1 2 -1 -1 -2 9');
const SCORES = words('1 2 2 3 0.5 -1 10');
const IDS = words('1-1 2-1 3-0 4-1 5-1 6-1 7-2');
const PATHS = words('$ $ . $.a $.b $.c $.c.a $..a $.b[0] $.b[*] .a .b $.t $.s $.* $.b[?(@>1)]');
const DOCUMENTS = [
  '{"a":1,"b":[1,2,3],"c":{"a":2},"s":"x","t":true}',
  '{"a":[0],"c":null}',
  ...words('1 2 0.5 "x" [4,5] true'),
];

function text({ random }: Scope): string {
  return random.next() < 0.08 ? String(random.int(10)).repeat(100 << random.int(7)) : random.pick(NAMES);
}

/** Returns values of an expiry time in this unit. Some of them have passed. */
function expiry(unitMs: number, isAbsolute: boolean): Values {
  return ({ random, ttlMs, nowMs, avoidsPast }) => {
    if (random.next() < 0.07 && !(isAbsolute && avoidsPast)) return isAbsolute ? '1' : '-1';
    return String(Math.ceil(((isAbsolute ? nowMs : 0) + ttlMs()) / unitMs));
  };
}

/** Returns the same values for several names. */
function alike(names: string, values: Values): Vocabulary {
  return Object.fromEntries(words(names).map((name) => [name, values]));
}

/** By the name of the argument, or by its token. */
const COMMON: Vocabulary = {
  ...alike('member member1 member2 field pivot item', NAMES),
  ...alike('value element message', text),
  ...alike('start stop end index', RANKS),
  ...alike('channel shardchannel', words('chat sport')),
  ...alike('sha1', [SCRIPT_SHA]),
  ...alike('script', [SCRIPT, 'return 1', 'return (']),
  ...alike('command command-name', words('get set sort eval xadd client nothing')),
  ...alike('index1 index2', words('2 3')),
  seconds: expiry(1000, false),
  milliseconds: expiry(1, false),
  'unix-time-seconds': expiry(1000, true),
  'unix-time-milliseconds': expiry(1, true),
  TIMEOUT: ['30000'],
  BLOCK: words('5 40'),
  timeout: words('0.005 0.04'),
  ttl: ['0'],
  'serialized-value': ({ random, dumps }) => (dumps.length === 0 ? 'junk' : random.pick(dumps)),
  ...alike('db destination-db', ({ random, isJudged }) => random.pick(isJudged ? words('0 1 1') : words('2 3'))),
  offset: words('0 0 1 2 7 40 5000'),
  cursor: ['0'],
  pattern: words('* ? [12]* x'),
  type: words('string hash list'),
  longitude: words('13.361389 15.087269 13.583333 14'),
  latitude: words('38.115556 37.502669 37.316667'),
  ...alike('radius width height', words('100 300 100000')),
  ...alike('username', words('guest visitor')),
  rule: words('on off nopass >secret ~w:* %R~g:* &chat +@read -@dangerous +get -config|set (+set~x) reset allkeys'),
  password: words('secret wrong'),
  protover: words('2 3'),
  // No connection has such an id or address, so that the other clients of a run stay connected.
  'client-id': ['999999'],
  'master-name': words('mymaster gramme'),
  section: words('all everything dynamo keyspace commandstats latencystats keysizes'),
  parameter: words('* maxmemory cluster-*'),
  ...alike('category categoryname', words('read stream')),
  event: words('command expire-cycle'),
  slot: words('0 100 16383'),
  metric: words('key-count cpu-usec'),
  'function-code': [LIBRARY, '#!lua name=other\nredis.register_function("other", function() return 1 end)'],
  'library-name': [LIBRARY_NAME, 'other', 'other'],
  subcommand: words('getreg decode encoding todense'),
};

/** By the group of the command, or by its name. These come before `COMMON`. */
const SPECIAL: Readonly<Record<string, Vocabulary>> = {
  bitmap: { ...alike('value bit', words('0 1 1')), encoding: words('u8 i5 u16 i64') },
  'sorted-set': alike('min max', words('-inf +inf 0 1 (2 3 -1')),
  ...Object.fromEntries(
    words('zlexcount zrangebylex zrevrangebylex zremrangebylex').map((name) => [
      name,
      { min: words('- - [1 (2'), max: words('+ + [3 (x') },
    ]),
  ),
  stream: {
    ...alike('id last-id max_deleted_entry_id stream-id', IDS),
    ...alike('group groupname', words('g g g h')),
    ...alike('consumer consumername', words('c d')),
    ...alike('min-idle-time', words('0 0 900000000')),
    start: words('- - 0 2 (3-0'),
    end: words('+ + 5'),
    threshold: words('1 2 3'),
    ms: ['0'],
    TIME: ['1'],
    ...alike('idmp-duration', words('1000 2000')),
  },
  xadd: { id: [...IDS, ...words('8-* 8-* 9-* 9-*')] },
  xread: { id: words('0 0 2-1 + 9') },
  xreadgroup: { id: words('> > > 0') },
  'xgroup|create': { id: words('0 0 3') },
  json: { path: PATHS, value: DOCUMENTS },
  ...Object.fromEntries(words('numincrby nummultby numpowby').map((name) => [`json.${name}`, { value: SCORES }])),
  'json.strappend': { value: words('"y" "z"') },
  bf: { ...alike('error error_rate', words('0.01 0.001')), capacity: words('2 3 50'), iterator: words('0 1') },
  ...Object.fromEntries(words('sort sort_ro').map((name) => [name, { pattern: sortPattern }])),
  ...Object.fromEntries(words('wait waitaof client|pause').map((name) => [name, { timeout: words('1 20') }])),
  // Database 0 has the keys that the checkers judge, and must not get a `FLUSHDB`.
  select: { index: words('2 3') },
};

function sortPattern({ random, prefix }: Scope): string {
  return random.pick([`${prefix}*`, `${prefix}*`, `${prefix}*->1`, '#']);
}

const BY_TYPE: Readonly<Record<string, Values>> = {
  key: ({ random, keys }) => random.pick(keys),
  integer: NUMBERS,
  double: SCORES,
};

export function valueFor({ name, spec }: Entry, argument: Argument, scope: Scope): string {
  const vocabularies = argument.type === 'key' ? [] : [SPECIAL[name], SPECIAL[spec.group], COMMON];
  const named = vocabularies.map((words) => words?.[argument.token ?? ''] ?? words?.[argument.name]).find(Boolean);
  const values = named ?? BY_TYPE[argument.type] ?? NUMBERS;
  return typeof values === 'function' ? values(scope) : scope.random.pick(values);
}

/** The options whose effect depends on the time at which a command runs. */
const TIMED = words('IDMP IDMPAUTO CLAIM');

/** Returns true if the command may have this option. */
export function allows({ name }: Entry, token: string, { isJudged }: Scope): boolean {
  if (name === 'dynamo|groups' || name === 'dynamo|sites') return !['FORCE', 'FORGET', 'ADD', 'REMOVE'].includes(token);
  return !(isJudged && TIMED.includes(token));
}
