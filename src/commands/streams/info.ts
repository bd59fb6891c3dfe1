/**
 * Implements XINFO and XPENDING, which describe streams and their consumer groups
 * (https://redis.io/docs/latest/commands/?group=stream).
 */

import { NO_SUCH_KEY, SYNTAX_ERROR } from '../../base/errors.ts';
import { FIRST_ID, firstRank, idText, lengthOf } from '../../crdt/collections/stream.ts';
import {
  type Delivery,
  decodeDelivery,
  EntryCounts,
  extentOf,
  isReleased,
  NEVER_ACTIVE,
  pendingField,
  pendingId,
  pendingRanks,
  shownCount,
  UNKNOWN_READ_COUNT,
} from '../../crdt/collections/stream-groups.ts';
import { type Group, groupIn, indexOfStream } from '../../crdt/collections/stream-index.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { integer, wrongArguments } from '../core/args.ts';
import { type CommandContext, type CommandSpec, RO_ACCESS } from '../core/command.ts';
import { container, helpCommand, replyHelp } from '../core/help.ts';
import { arrayOf, type Reply, replyValue } from '../core/reply-values.ts';
import {
  noGroup,
  noSuchGroup,
  readEnd,
  readStart,
  replyEntries,
  replyEntry,
  SUBCOMMAND_KEYS,
  streamCommand,
} from './args.ts';
import { nodeCountOf } from './nodes.ts';
import { producerFacts } from './producers.ts';

// ---------------------------------------------------------------------- XPENDING

function xpending(c: CommandContext): void {
  const { argv, out, now } = c;
  const { argc } = argv;
  if (argc !== 3 && (argc < 6 || argc > 9)) throw SYNTAX_ERROR;
  const name = argv.str(2);
  let idle = 0;
  let at = 3;
  if (argc > 3 && argv.is(3, 'IDLE')) {
    idle = integer(argv, 4);
    if (argc < 8) throw SYNTAX_ERROR;
    at = 5;
  }
  const count = argc > 3 ? Math.max(0, integer(argv, at + 2)) : 0;
  const start = argc > 3 ? readStart(argv.str(at)) : FIRST_ID;
  const end = argc > 3 ? readEnd(argv.str(at + 1)) : FIRST_ID;
  const items = c.read(1, STREAM);
  const group = groupIn(items, name);
  if (items === null || group === null) throw noGroup(argv.str(1), name);
  if (argc === 3) {
    replySummary(c, items, group);
    return;
  }
  const found: [Item, Delivery][] = [];
  const last = pendingField(name, end);
  const visit = (item: Item) => {
    if (found.length === count || item.field > last) return false;
    if (now - item.num >= idle || isReleased(item)) found.push([item, decodeDelivery(item.data)]);
    return true;
  };
  if (at + 3 >= argc) items.walk(items.rank(pendingField(name, start)), 1, visit);
  else group.eachPending(argv.str(at + 3), start, visit);
  out.array(found.length);
  for (const [item, delivery] of found) {
    out.array(4);
    out.bulk(idText(pendingId(item.field)));
    out.bulk(delivery.consumer);
    out.int(isReleased(item) ? -1 : Math.max(0, now - item.num));
    out.bigint(shownCount(delivery.count));
  }
}

function replySummary({ out }: CommandContext, items: Items, group: Group): void {
  const [from, end] = pendingRanks(items, group.name);
  if (end === from) {
    replyValue(out, [0, null, null, () => out.nilArray()]);
    return;
  }
  const idAt = (rank: number) => idText(pendingId(items.at(rank)!.field));
  const busy = [...group.pendingCounts()].sort(([a], [b]) => (a < b ? -1 : 1));
  replyValue(out, [end - from, idAt(from), idAt(end - 1), arrayOf(busy, ([name, count]) => [name, String(count)])]);
}

// ---------------------------------------------------------------------- XINFO

function readStream(c: CommandContext): Items {
  const items = c.read(2, STREAM);
  if (items === null) throw NO_SUCH_KEY;
  return items;
}

function infoConsumers(c: CommandContext): void {
  const { argv, out, now } = c;
  const group = groupIn(readStream(c), argv.str(3));
  if (group === null) throw noSuchGroup(c);
  out.array(group.consumerCount);
  for (const { name, seen, active, pending } of group.consumers()) {
    const inactive = active === NEVER_ACTIVE ? NEVER_ACTIVE : Math.max(0, now - active);
    replyValue(out, { name, pending, idle: Math.max(0, now - seen), inactive });
  }
}

function infoGroups(c: CommandContext): void {
  const { out } = c;
  const items = readStream(c);
  const counts = new EntryCounts(extentOf(items));
  const groups = indexOfStream(items).all();
  out.array(groups.length);
  for (const group of groups) {
    const [from, end] = pendingRanks(items, group.name);
    replyValue(out, {
      name: group.name,
      consumers: group.consumerCount,
      pending: end - from,
      ...progressOf(counts, group),
      // Only the tool is told, because some client libraries fail on a field that they do not know.
      ...(c.client.isTool && group.safeLastId() < group.last && { 'rewound-id': idText(group.safeLastId()) }),
    });
  }
}

function progressOf(counts: EntryCounts, group: Group) {
  return {
    'last-delivered-id': idText(group.last),
    'entries-read': group.entriesRead === UNKNOWN_READ_COUNT ? null : group.entriesRead,
    lag: group.entriesRead === UNKNOWN_READ_COUNT && group.lateEntries(1).length > 0 ? null : counts.lag(group),
  };
}

function infoStream(c: CommandContext): void {
  const { argv, out } = c;
  const full = argv.argc > 3;
  let count = 10;
  if (full) {
    if (!argv.is(3, 'FULL') || argv.argc === 4 + 1 || argv.argc > 6) throw wrongArguments(c);
    if (argv.argc === 6) {
      if (!argv.is(4, 'COUNT')) throw wrongArguments(c);
      count = integer(argv, 5);
      if (count < 0) count = 10;
    }
  }
  const items = readStream(c);
  const { length, added, first, last, deleted } = extentOf(items);
  const pieces = nodeCountOf(c, items);
  replyValue(out, {
    length,
    'radix-tree-keys': pieces,
    'radix-tree-nodes': Math.max(1, 2 * pieces),
    'last-generated-id': idText(last),
    'max-deleted-entry-id': idText(deleted),
    'entries-added': added,
    'recorded-first-entry-id': idText(first),
    ...producerFacts(c, items),
    ...(full ? fullFacts(c, items, count || Infinity) : briefFacts(items)),
  });
}

function briefFacts(items: Items) {
  const entry = (rank: number): Reply => (lengthOf(items) === 0 ? null : (out) => replyEntry(out, items.at(rank)!));
  return {
    groups: indexOfStream(items).groupCount,
    'first-entry': entry(firstRank(items)),
    'last-entry': entry(items.size - 1),
  };
}

function fullFacts(c: CommandContext, items: Items, count: number) {
  const counts = new EntryCounts(extentOf(items));
  return {
    entries: () => replyEntries(c.out, items, firstRank(items), items.size, count),
    groups: arrayOf(indexOfStream(items).all(), (group) => {
      const [from, end] = pendingRanks(items, group.name);
      const consumers = group.consumers();
      return {
        name: group.name,
        ...progressOf(counts, group),
        'pel-count': end - from,
        'nacked-count': consumers.reduce((left, { pending }) => left - pending, end - from),
        pending: pendingList(Math.min(end - from, count), true, (visit) => items.walk(from, 1, visit)),
        consumers: arrayOf(consumers, ({ name, seen, active, pending }) => ({
          name,
          'seen-time': seen,
          'active-time': active,
          'pel-count': pending,
          pending: pendingList(Math.min(pending, count), false, (visit) => group.eachPending(name, FIRST_ID, visit)),
        })),
      };
    }),
  };
}

/** Returns the first `count` pending entries that `walk` visits, with their consumers if `named` is true. */
function pendingList(count: number, named: boolean, walk: (visit: (item: Item) => boolean) => void): Reply {
  return (out) => {
    let left = count;
    out.array(left);
    if (left > 0)
      walk((item) => {
        replyPending(out, item, named);
        return --left > 0;
      });
  };
}

function replyPending(out: ReplyWriter, { field, data, num }: Item, named: boolean): void {
  const { consumer, count } = decodeDelivery(data);
  out.array(named ? 4 : 3);
  out.bulk(idText(pendingId(field)));
  if (named) out.bulk(consumer);
  out.int(Math.max(0, num));
  out.bigint(shownCount(count));
}

// ---------------------------------------------------------------------- the table's part

const INFO_HELP = [
  'CONSUMERS <key> <groupname>',
  '    Show consumers of <groupname>.',
  'GROUPS <key>',
  '    Show the stream consumer groups.',
  'STREAM <key> [FULL [COUNT <count>]',
  '    Show information about the stream.',
];

export const streamInfoCommands: CommandSpec[] = [
  container('xinfo', 'stream', '5.0.0', 'A container for commands that tell of streams and their groups.', [
    streamCommand({
      name: 'consumers',
      arity: 4,
      flags: ['readonly'],
      keys: SUBCOMMAND_KEYS.access,
      coordinated: true,
      tips: ['nondeterministic_output'],
      summary: 'Lists the consumers of a group.',
      syntax: 'key groupname',
      handler: infoConsumers,
    }),
    streamCommand({
      name: 'groups',
      arity: 3,
      flags: ['readonly'],
      keys: SUBCOMMAND_KEYS.access,
      summary: 'Lists the groups of a stream.',
      syntax: 'key',
      history: [['7.0.0', 'Added the `entries-read` and `lag` fields']],
      handler: byLeaves(infoGroups),
    }),
    { ...helpCommand('stream', '5.0.0', ['stream']), handler: (c) => replyHelp(c, INFO_HELP) },
    streamCommand({
      name: 'stream',
      arity: -3,
      flags: ['readonly'],
      keys: SUBCOMMAND_KEYS.access,
      summary: 'Tells of a stream.',
      syntax: 'key [FULL [COUNT count]]',
      history: [
        ['6.0.0', 'Added the `FULL` modifier.'],
        [
          '7.0.0',
          'Added the `max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read` and `lag` fields',
        ],
      ],
      handler: byLeaves(infoStream),
    }),
  ]),
  streamCommand({
    name: 'xpending',
    arity: -3,
    flags: ['readonly'],
    keys: RO_ACCESS,
    coordinated: true,
    tips: ['nondeterministic_output'],
    summary: 'Tells what has been delivered and not acknowledged.',
    complexity:
      'O(N) with N being the number of elements returned, so asking for a small fixed number of entries per call is O(1). O(M), where M is the total number of entries scanned when used with the IDLE filter. When the command returns just the summary and the list of consumers is small, it runs in O(1) time; otherwise, an additional O(N) time for iterating every consumer.',
    syntax: 'key group [[IDLE min-idle-time] start:string end:string count [consumer]]',
    history: [['6.2.0', 'Added the `IDLE` option and exclusive range intervals.']],
    handler: xpending,
  }),
];
