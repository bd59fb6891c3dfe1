/**
 * SCAN, KEYS and RANDOMKEY, and the common parts of HSCAN and its relatives.
 *
 * A cursor is a place on the ring (`store/scan`), so it stays valid after restarts, and on any node.
 */
import { ReplyError, SYNTAX_ERROR } from '../base/errors.ts';
import { globMatch } from '../base/glob.ts';
import type { Argv } from '../resp/argv.ts';
import type { ReplyWriter } from '../resp/reply.ts';
import { slotOf } from '../ring/slots.ts';
import type { Portion } from '../session/coverage.ts';
import { hasOutgrown } from '../store/collections.ts';
import type { ScanStep } from '../store/scan.ts';
import type { Item, Items } from '../types/items.ts';
import { COLLECTIONS, HASH, NONE, TYPE_NAMES, ZSET } from '../types/kinds.ts';
import { nameIn, placeField, placeIn } from '../types/named.ts';
import { integer } from './args.ts';
import type { CommandContext, CommandSpec } from './command.ts';
import { isMasterOf } from './slot-map.ts';

/** What strtoul accepts, without blanks before it. */
const CURSOR = /^[+-]?\d*$/;

/** The cursor in argument i. */
function readCursor(argv: Argv, i: number): number {
  const text = argv.str(i);
  if (!CURSOR.test(text) || text.length > 20) throw new ReplyError('ERR invalid cursor');
  const cursor = Number(text === '-' || text === '+' ? 0 : text);
  if (cursor >= 2 ** 64 && text !== '18446744073709551615') throw new ReplyError('ERR invalid cursor');
  return cursor;
}

interface ScanOptions {
  count: number;
  pattern: string | null;
  type: string | null;
  /** Only names are wanted. */
  bare: boolean;
}

/** The option that leaves out the values of a type's items. */
const BARE: Readonly<Record<number, string>> = { [HASH]: 'NOVALUES', [ZSET]: 'NOSCORES' };
const ONLY_HASHES = new ReplyError('ERR NOVALUES option can only be used in HSCAN');
const ONLY_ZSETS = new ReplyError('ERR NOSCORES option can only be used in ZSCAN');

/** @param type the type of the collection; 0 for keys */
function readScanOptions(argv: Argv, from: number, type = NONE): ScanOptions {
  const options: ScanOptions = { count: 10, pattern: null, type: null, bare: false };
  for (let i = from; i < argv.argc; i += 2) {
    if (BARE[type] !== undefined && argv.is(i, BARE[type])) {
      options.bare = true;
      i--;
      continue;
    }
    if (argv.is(i, BARE[HASH])) throw ONLY_HASHES;
    if (argv.is(i, BARE[ZSET])) throw ONLY_ZSETS;
    if (i + 1 >= argv.argc) throw SYNTAX_ERROR;
    if (argv.is(i, 'COUNT')) {
      options.count = integer(argv, i + 1);
      if (options.count < 1) throw SYNTAX_ERROR;
    } else if (argv.is(i, 'MATCH')) options.pattern = argv.str(i + 1);
    else if (type === NONE && argv.is(i, 'TYPE')) options.type = argv.lower(i + 1);
    else throw SYNTAX_ERROR;
  }
  if (options.pattern === '*') options.pattern = null;
  return options;
}

/** Has the collection in argument 1 left the compact encoding? It does not return to it when it shrinks. */
function isOutgrown({ argv, db, keys }: CommandContext): boolean {
  const a = keys.peekRecord(db, argv.buf, argv.offsets[2], argv.offsets[3]);
  if (a !== 0) return keys.packed.hasOutgrown(a);
  const o = keys.peek(db, argv.str(1), argv.slot(1));
  return o !== null && hasOutgrown(o);
}

/**
 * HSCAN, SSCAN and ZSCAN: one step over items with names. The cursor is a position in their order (`types/named`). A
 * collection in Redis's compact encoding is returned in one step.
 * @param compact returns all items of such a collection in its order; null for others
 * @param reply writes the value behind an item's name; null if there is none
 */
export function scanItems(
  c: CommandContext,
  type: number,
  compact: (items: Items) => readonly Item[] | null,
  reply: ((item: Item) => void) | null,
): void {
  const { argv, out } = c;
  let cursor = readCursor(argv, 2);
  const items = c.read(1, type);
  const found: Item[] = [];
  let next = 0;
  let isBare = reply === null;
  if (items !== null) {
    const { count, pattern, bare } = readScanOptions(argv, 3, type);
    isBare ||= bare;
    const take = (item: Item) => {
      if (pattern === null || globMatch(pattern, nameIn(item.field))) found.push(item);
    };
    const all = isOutgrown(c) ? null : compact(items);
    if (all !== null) all.forEach(take);
    else {
      if (cursor >= 2 ** 32) cursor = 0;
      let seen = 0;
      let last = -1;
      items.walk(items.rank(placeField(COLLECTIONS[type].kind, cursor)), 1, (item) => {
        const place = placeIn(item.field);
        // items with the same place are never divided between two steps
        if (seen >= count && place !== last) next = place;
        if (next !== 0) return false;
        last = place;
        seen++;
        take(item);
        return true;
      });
    }
  }
  out.array(2);
  out.bulk(String(next));
  out.array(isBare ? found.length : 2 * found.length);
  for (const item of found) {
    out.bulk(nameIn(item.field));
    if (!isBare) reply!(item);
  }
}

/**
 * Programs look for the keys of a hash tag at the master of its slot alone. So that node lists them, whether or not
 * they are in its portion.
 */
function withTag({ server }: CommandContext, pattern: string | null): (portion: Portion) => Portion {
  const tag = /^[^{]*(\{[^}*?[\\]+\})/.exec(pattern ?? '')?.[1];
  if (tag === undefined || !isMasterOf(server.router!.cluster, slotOf(tag))) return (portion) => portion;
  const partition = server.keys.partitionOf(slotOf(tag));
  return (portion) => ({ ...portion, has: (p) => p === partition || portion.has(p) });
}

function scan(c: CommandContext): void {
  const { argv, client, db } = c;
  const cursor = readCursor(argv, 1);
  const options = readScanOptions(argv, 2);
  const { pattern, type } = options;
  const count = Math.min(options.count, 100_000);
  const { coverage } = c.server;
  let step: ScanStep | Promise<ScanStep>;
  if (coverage.addsUp(client)) step = coverage.scan(client, db, cursor, count, withTag(c, pattern));
  else step = type === null ? coverage.step(db, cursor, count) : coverage.typed(db, cursor, count);
  const reply = (out: ReplyWriter, { keys: all, cursor: next, types }: ScanStep & { types?: number[] }) => {
    const found = type === null ? all : all.filter((_, i) => TYPE_NAMES[types![i]] === type);
    const list = pattern === null ? found : found.filter((key) => globMatch(pattern, key));
    out.array(2);
    out.bulk(String(next));
    out.array(list.length);
    for (const key of list) out.bulk(key);
  };
  if (!(step instanceof Promise)) {
    reply(c.out, step);
    return;
  }
  c.defer(step.then((s) => (out) => reply(out, s)));
}

const KEYS_PAGE = 4096;

/** All keys, for a script, while nobody else is served. Null if that needs waiting. */
function allAtOnce({ db, server }: CommandContext): string[] | null {
  const found: string[] = [];
  let cursor = 0;
  do {
    const step = server.coverage.step(db, cursor, KEYS_PAGE);
    if (step instanceof Promise) {
      step.catch(() => {});
      return null;
    }
    found.push(...step.keys);
    cursor = step.cursor;
  } while (cursor !== 0);
  return found;
}

function keysCommand(c: CommandContext): void {
  const pattern = c.argv.str(1);
  const { coverage } = c.server;
  const { db } = c;
  const portion = coverage.addsUp(c.client) ? coverage.portion(c.client).then(withTag(c, pattern)) : null;
  const all = c.isScripted && portion === null ? allAtOnce(c) : null;
  if (all !== null) {
    const list = all.filter((key) => globMatch(pattern, key));
    c.out.array(list.length);
    for (const key of list) c.out.bulk(key);
    return;
  }
  const collect = async () => {
    const found: string[] = [];
    // without a portion nothing is awaited first, so the walk begins before the next command of a transaction
    for await (const page of coverage.all(db, portion === null ? null : await portion))
      for (const key of page) if (pattern === '*' || globMatch(pattern, key)) found.push(key);
    return (out: ReplyWriter) => {
      out.array(found.length);
      for (const key of found) out.bulk(key);
    };
  };
  c.defer(collect());
}

function randomkey(c: CommandContext): void {
  c.keys.needsAll();
  const found = c.server.coverage.random(c.db, c.server.random.next(), c.client);
  c.defer(
    found.then((key) => (out) => {
      if (key === null) out.nil();
      else out.bulk(key);
    }),
  );
}

export const scanCommands: CommandSpec[] = [
  {
    name: 'keys',
    arity: 2,
    flags: ['readonly'],
    follows: true,
    categories: ['keyspace', 'dangerous'],
    tips: ['request_policy:all_shards', 'nondeterministic_output_order'],
    summary: 'Gives all keys that match a pattern.',
    since: '1.0.0',
    group: 'generic',
    complexity: 'O(N) with N being the number of keys in the database.',
    syntax: 'pattern',
    handler: keysCommand,
  },
  {
    name: 'randomkey',
    arity: 1,
    flags: ['readonly'],
    follows: true,
    categories: ['keyspace'],
    tips: ['request_policy:all_shards', 'nondeterministic_output'],
    summary: 'Gives the name of some key.',
    since: '1.0.0',
    group: 'generic',
    complexity: 'O(1)',
    syntax: '',
    handler: randomkey,
  },
  {
    name: 'scan',
    arity: -2,
    flags: ['readonly'],
    follows: true,
    categories: ['keyspace'],
    tips: ['nondeterministic_output', 'request_policy:special'],
    summary: 'Walks over the keys of the database.',
    since: '2.8.0',
    group: 'generic',
    complexity: 'O(1) for every call. O(N) for a complete walk, where N is the number of keys.',
    syntax: 'cursor [MATCH pattern] [COUNT count] [TYPE type]',
    history: [['6.0.0', 'Added the `TYPE` subcommand.']],
    handler: scan,
  },
];
