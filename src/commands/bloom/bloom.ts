/** Implements the Bloom filter commands (`BF.*`). As in Redis, they have no keyspace notifications of their own. */

import { ReplyError, wrongArity } from '../../base/errors.ts';
import { bytesOf, countOf, type Layer, latestOf, layersOf } from '../../crdt/collections/bloom.ts';
import { type Settings, USUAL_SETTINGS } from '../../crdt/collections/bloom-shape.ts';
import { BLOOM } from '../../crdt/core/kinds.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { readIfOfType } from '../core/args.ts';
import { type CommandContext, family, RO, RO_ACCESS, RW_INSERT } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { loadchunk, scandump } from './chunks.ts';
import { Filter, FULL, NOT_FOUND } from './filter.ts';
import { insertSettings, reserveSettings } from './settings.ts';

function reserve(c: CommandContext): void {
  const settings = reserveSettings(c);
  const change = c.change(1, BLOOM);
  if (change.size > 0) throw new ReplyError('ERR item exists');
  const filter = new Filter(c, null, c.argv.argc);
  filter.create(settings, change.drawTimestamp());
  filter.writeTo(change);
  c.out.ok();
}

/**
 * Adds the arguments from `first` on, until the filter is full. Returns the result for each item.
 * @param settings the settings of a new filter, or null if the filter must exist
 */
function addItems(c: CommandContext, settings: Settings | null, first: number): (boolean | ReplyError)[] {
  const change = c.change(1, BLOOM);
  const filter = new Filter(c, change.items, first);
  if (change.size === 0) {
    if (settings === null) throw NOT_FOUND;
    filter.create(settings, change.drawTimestamp());
  }
  const results: (boolean | ReplyError)[] = [];
  for (let i = first; i < c.argv.argc && results.at(-1) !== FULL; i++) results.push(filter.add(i));
  filter.writeTo(change);
  return results;
}

function add(c: CommandContext): void {
  const [result] = addItems(c, USUAL_SETTINGS, 2);
  if (result instanceof ReplyError) throw result;
  c.out.bool(result);
}

function replyAll({ out }: CommandContext, results: readonly (boolean | ReplyError)[]): void {
  out.array(results.length);
  for (const result of results) {
    if (result instanceof ReplyError) out.error(result.message);
    else out.bool(result);
  }
}

/** Returns the filter for a membership test. As in Redis, a key of another type counts as an empty filter. */
function filterToAsk(c: CommandContext): Filter {
  return new Filter(c, readIfOfType(c, 1, BLOOM), 2);
}

function mexists(c: CommandContext): void {
  const filter = filterToAsk(c);
  replyAll(
    c,
    Array.from({ length: c.argv.argc - 2 }, (_, i) => filter.has(2 + i)),
  );
}

function card(c: CommandContext): void {
  const items = c.read(1, BLOOM);
  c.out.int(items === null ? 0 : countOf(layersOf(items)));
}

/** The overhead in bytes that Redis reports for a filter and for each layer, besides the bits. */
const FILTER_BYTES = 32;
const LAYER_BYTES = 64;

const FACTS: readonly [option: string, name: string, value: (layers: Layer[]) => number | null][] = [
  ['CAPACITY', 'Capacity', (layers) => layers.reduce((sum, { shape }) => sum + shape.capacity, 0)],
  ['SIZE', 'Size', (layers) => FILTER_BYTES + LAYER_BYTES * layers.length + bytesOf(layers)],
  ['FILTERS', 'Number of filters', (layers) => layers.length],
  ['ITEMS', 'Number of items inserted', countOf],
  ['EXPANSION', 'Expansion rate', (layers) => expansionOf(latestOf(layers).shape)],
];

const expansionOf = ({ isScaling, expansion }: Settings) => (isScaling ? expansion : null);

function info(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc > 3) throw wrongArity('bf.info');
  const items = c.read(1, BLOOM);
  if (items === null) throw NOT_FOUND;
  const layers = layersOf(items);
  const facts = FACTS.filter(([option]) => argv.argc === 2 || argv.is(2, option));
  if (facts.length === 0) throw new ReplyError('Invalid information value');
  const hasNames = argv.argc === 2 || out.resp3;
  if (hasNames) out.map(facts.length);
  else out.array(1);
  for (const [, name, value] of facts) {
    if (hasNames) out.simple(name);
    replyValue(out, value(layers));
  }
}

const WRITES = { flags: ['write', 'denyoom'], keys: RW_INSERT, since: '8.0.0' } as const;
const READS = { flags: ['readonly', 'fast'], keys: RO, since: '8.0.0' } as const;
const EACH_ITEM = 'O(K) for each item, where K is the number of hashes of all layers.';
const EACH_LAYER = 'O(N) where N is the number of layers.';
const EACH_BYTE = 'O(N) where N is the length of the chunk.';

export const bloomCommands = family({ group: 'bf', categories: ['bloom'] }, [
  {
    ...WRITES,
    name: 'bf.reserve',
    arity: -4,
    summary: 'Makes an empty Bloom filter.',
    syntax: 'key error_rate:double capacity:integer [EXPANSION expansion:integer] [NONSCALING]',
    handler: byLeaves(reserve),
  },
  {
    ...WRITES,
    name: 'bf.add',
    arity: 3,
    summary: 'Adds an item to a Bloom filter, and tells whether it is new.',
    complexity: EACH_ITEM,
    syntax: 'key item',
    handler: byLeaves(add),
  },
  {
    ...WRITES,
    name: 'bf.madd',
    arity: -3,
    summary: 'Adds items to a Bloom filter, and tells which are new.',
    complexity: EACH_ITEM,
    syntax: 'key item [item ...]',
    handler: byLeaves((c) => replyAll(c, addItems(c, USUAL_SETTINGS, 2))),
  },
  {
    ...WRITES,
    name: 'bf.insert',
    arity: -4,
    summary: 'Adds items to a Bloom filter, which gets these settings if it is new.',
    complexity: EACH_ITEM,
    syntax:
      'key [CAPACITY capacity:integer] [ERROR error:double] [EXPANSION expansion:integer] [NOCREATE] [NONSCALING] ITEMS item [item ...]',
    handler: byLeaves((c) => replyAll(c, addItems(c, ...insertSettings(c)))),
  },
  {
    ...READS,
    name: 'bf.exists',
    arity: 3,
    keys: RO_ACCESS,
    summary: 'Tells whether a Bloom filter may have an item.',
    complexity: EACH_ITEM,
    syntax: 'key item',
    handler: byLeaves((c) => c.out.bool(filterToAsk(c).has(2))),
  },
  {
    ...READS,
    name: 'bf.mexists',
    arity: -3,
    keys: RO_ACCESS,
    summary: 'Tells which of these items a Bloom filter may have.',
    complexity: EACH_ITEM,
    syntax: 'key item [item ...]',
    handler: byLeaves(mexists),
  },
  {
    ...READS,
    name: 'bf.card',
    arity: 2,
    summary: 'Gives the number of items that were new to a Bloom filter.',
    complexity: EACH_LAYER,
    syntax: 'key',
    handler: byLeaves(card),
  },
  {
    ...READS,
    name: 'bf.info',
    arity: -2,
    summary: 'Gives the sizes and settings of a Bloom filter.',
    complexity: EACH_LAYER,
    syntax: 'key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]',
    handler: byLeaves(info),
  },
  {
    ...READS,
    name: 'bf.scandump',
    arity: 3,
    keys: RO_ACCESS,
    summary: 'Gives the next chunk of a Bloom filter.',
    complexity: EACH_BYTE,
    syntax: 'key iterator:integer',
    handler: byLeaves(scandump),
  },
  {
    ...WRITES,
    name: 'bf.loadchunk',
    arity: 4,
    summary: 'Takes a chunk that BF.SCANDUMP gave.',
    complexity: EACH_BYTE,
    syntax: 'key iterator:integer data',
    handler: byLeaves(loadchunk),
  },
]);
