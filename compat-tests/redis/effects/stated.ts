// The side effects of the commands that the reference lacks: those of Redis's modules, of Valkey, and Gramme's own.
// Each trial therefore states its effects, in the notation of `observe.ts`.
//
// In Redis, a JSON command publishes one event with its own name, a Bloom filter publishes none, and either creates its
// key with `new`. Searches read no key on behalf of their client, so nothing is tracked for them.

import type { Trial } from './observe.ts';
import { scene } from './scenes.ts';
import { lines } from './subjects.ts';

export type Stated = readonly [trial: Trial, effects: string];

const stating = (before: string, effects: string, ...all: string[]): Stated[] =>
  lines(...all).map((line) => [scene(before, line), effects]);

const published = (...events: string[]) => events.map((event) => `event ${event} k;`).join('');
const CHANGED = 'invalidates k;breaks WATCH;';
const LEFT = 'leaves k;';
/** The effects of a write to `k` that publishes these events. */
const wrote = (...events: string[]) => `${published(...events)}${CHANGED}${LEFT}`;

const DOCUMENT = `JSON.SET k $ '{"n":2,"s":"a","b":true,"a":[1,2],"e":[]}'`;
/** A document of so many items that a write to its root replaces the whole key. */
const LARGE_DOCUMENT = `JSON.SET k $ []; JSON.ARRAPPEND k $${' 1'.repeat(100)}`;
const JSON_READS = lines(
  'JSON.{GET,TYPE,STRLEN,ARRLEN,OBJKEYS,OBJLEN,RESP,MGET} k $',
  'JSON.ARRINDEX k $.a 1',
  'JSON.DEBUG MEMORY k',
);
const JSON_WRITES = lines(
  'JSON.{SET,MSET,MERGE} k {$,$.n,$.new} 3',
  'JSON.{NUMINCRBY,NUMMULTBY,NUMPOWBY} k $.n 2',
  `JSON.STRAPPEND k $.s '"b"'`,
  'JSON.TOGGLE k $.b',
  'JSON.{CLEAR,ARRPOP,DEL} k $.a',
  'JSON.ARRAPPEND k $.a 3',
  'JSON.{ARRINSERT,ARRTRIM} k $.a 0 0',
);

const json: Stated[] = [
  ...stating(DOCUMENT, `tracks k;${LEFT}`, ...JSON_READS),
  ...stating('', 'tracks k;tracks o;', 'JSON.MGET k o $'),
  ...JSON_WRITES.flatMap((line) => stating(DOCUMENT, wrote(line.split(' ')[0].toLowerCase()), line)),
  ...['set', 'mset', 'merge'].flatMap((name) => [
    ...stating('', wrote('new', `json.${name}`), `JSON.${name.toUpperCase()} k $ 1`),
    ...stating(LARGE_DOCUMENT, wrote(`json.${name}`), `JSON.${name.toUpperCase()} k $ 1`),
    ...stating(`${DOCUMENT}; PEXPIRE k 1`, wrote('expired', 'new', `json.${name}`), `JSON.${name.toUpperCase()} k $ 1`),
  ]),
  ...stating(DOCUMENT, wrote('json.set'), 'JSON.SET k $.n 2'),
  ...stating(DOCUMENT, wrote('json.numincrby'), 'JSON.NUMINCRBY k $.n 0'),
  ...stating(DOCUMENT, wrote('json.del'), 'JSON.FORGET k $.a'),
  ...stating(DOCUMENT, `${published('json.del')}${CHANGED}`, 'JSON.{DEL,FORGET} k'),
  ...stating(
    DOCUMENT,
    'event json.mset k;event new d;event json.mset d;invalidates d;invalidates k;breaks WATCH;leaves k;leaves d;',
    'JSON.MSET k $.n 3 d $ 1',
  ),
  ...stating(DOCUMENT, wrote('overwritten', 'type_changed', 'set'), 'SET k 1'),
  // A write that changes nothing has no effects. Redis differs in that (docs/JSON.md).
  ...stating(
    DOCUMENT,
    LEFT,
    'JSON.SET k {$ 1 NX,$.none 1 XX}',
    'JSON.{DEL,TOGGLE} k $.none',
    'JSON.{CLEAR,ARRPOP} k $.e',
    'JSON.ARRTRIM k $.a 0 -1',
    'JSON.MERGE k $ {}',
  ),
  ...stating('', '', 'JSON.DEL k', 'JSON.SET k $ 1 XX'),
];

const FILTER = 'BF.ADD k a';
const BLOOM_ADDITIONS = lines('BF.{ADD,MADD} k b', 'BF.INSERT k ITEMS b');

const bloom: Stated[] = [
  ...stating(FILTER, `tracks k;${LEFT}`, 'BF.{EXISTS,MEXISTS} k a', 'BF.{CARD,INFO} k', 'BF.SCANDUMP k 0'),
  ...stating('', wrote('new'), 'BF.RESERVE k 0.1 10', ...BLOOM_ADDITIONS),
  ...stating(FILTER, wrote(), ...BLOOM_ADDITIONS),
  ...stating('BF.ADD k b', LEFT, ...BLOOM_ADDITIONS),
  ...stating('BF.RESERVE k 0.1 10', wrote(), 'BF.LOADCHUNK k 2 "\\xff"'),
];

const INDEXED = 'HSET k t a';

// These trials depend on their order, because an index outlives the keys of a trial.
const search: Stated[] = [
  ...stating(
    INDEXED,
    LEFT,
    'FT.CREATE i SCHEMA t TAG',
    'FT.ALTER i SCHEMA ADD n NUMERIC',
    'FT.{SEARCH,AGGREGATE} i *',
    'FT.TAGVALS i t',
    'FT.{ALIASADD,ALIASUPDATE} other i',
    'FT.{INFO,ALIASLIST} i',
    'FT.ALIASDEL other',
    'FT._LIST',
    'FT.DROPINDEX i',
  ),
  ...stating(`${INDEXED}; FT.CREATE i SCHEMA t TAG`, `${published('del')}${CHANGED}`, 'FT.DROPINDEX i DD'),
];

const EXPIRED = 'SET k 1 PX 1';

const others: Stated[] = [
  ...stating('SET k 1', `${published('del')}${CHANGED}`, 'DELIFEQ k 1', 'DDEL k'),
  ...stating('SET k 1', LEFT, 'DELIFEQ k 2'),
  ...stating('', '', 'DELIFEQ k 1', 'DDEL k'),
  ...stating(EXPIRED, `${published('expired')}invalidates k;`, 'DELIFEQ k 1', 'DDEL k'),
  ...stating('', wrote('new', 'set'), 'DSET k 1'),
  ...stating('', wrote('new', 'set', 'expire'), 'DSET k 1 EX 100'),
  ...stating('SET k 1', wrote('set'), 'DSET k 2'),
  ...stating(EXPIRED, wrote('expired', 'new', 'set'), 'DSET k 1'),
  ...stating('SET k 1', `tracks k;${LEFT}`, '{DGET,DYNAMO PEEK,DYNAMO EXPLAIN} k'),
];

/** Redis reports an expired field at other moments (`kept-differences.ts`), so the comparison leaves `hexpired` out. */
const HEXPIRED = 'event hexpired k;event (hexpired|1:a);';
const expiredFields: Stated[] = [
  ...stating('HSET k a 1 b 1; HPEXPIRE k 1 FIELDS 1 a', `tracks k;${LEFT}`, 'HGET k a'),
  ...stating(
    'HSET k a 1 b 1; HPEXPIRE k 1 FIELDS 1 a',
    `${HEXPIRED}event hset k;event (hset|1:a);${CHANGED}${LEFT}`,
    'HSET k a 2',
  ),
  ...stating('HSET k a 1; HPEXPIRE k 1 FIELDS 1 a', `${HEXPIRED}event del k;invalidates k;`, 'HDEL k a'),
  ...stating('HSET k a 1; HPEXPIRE k 1 FIELDS 1 a', `${HEXPIRED}${wrote('del', 'new', 'set')}`, 'SET k 1'),
];

/** The long suite compares expired keys with Redis. These trials are a sample for `npm test`. */
const expiredKeys: Stated[] = [
  ...stating(EXPIRED, wrote('expired', 'new', 'set'), 'SET k 2'),
  ...stating('RPUSH o 1; RPUSH k 1; PEXPIRE k 1', `${wrote('expired', 'new', 'sortstore')}leaves o;`, 'SORT o STORE k'),
  ...stating('', `${published('new', 'expire', 'set')}${CHANGED}`, 'MSETEX 1 k 1 EXAT 1'),
  // Redis differs in this one (`kept-differences.ts`).
  ...stating('', `${published('new', 'set', 'expire', 'expired')}${CHANGED}`, 'SET k 1 EXAT 1'),
];

export const STATED: Readonly<Record<string, readonly Stated[]>> = {
  'JSON commands': json,
  'Bloom filters': bloom,
  searches: search,
  "Valkey's and Gramme's own commands": others,
  'expired keys': expiredKeys,
  'expired fields': expiredFields,
};
