/**
 * Implements the consumer groups of streams (https://redis.io/docs/latest/commands/?group=stream).
 * `crdt/collections/stream-groups` describes how they merge.
 */

import { ReplyError } from '../../base/errors.ts';
import { sortableDot } from '../../causality/dot.ts';
import {
  FIRST_ID,
  idAfter,
  idIn,
  idText,
  LAST_ID_FIELD,
  lastIdOf,
  laterId,
  rankAfter,
  type StreamId,
} from '../../crdt/collections/stream.ts';
import {
  consumerField,
  decodeDelivery,
  EntryCounts,
  encodeActivity,
  encodeDelivery,
  encodePositions,
  extentOf,
  type GroupPosition,
  groupField,
  groupRanks,
  leftoversIn,
  NEVER_ACTIVE,
  originField,
  pendingField,
  pendingId,
  positionAt,
  shownCount,
  UNKNOWN_READ_COUNT,
} from '../../crdt/collections/stream-groups.ts';
import { type Group, groupIn, hasUndelivered } from '../../crdt/collections/stream-index.ts';
import { listOf } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { mayHaveOvertaken } from '../../store/write/early-deadlines.ts';
import { DELIVERING_SHARE, UNLIMITED } from '../../store/write/key-size-limit.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { integer, wrongArguments } from '../core/args.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { container, helpCommand, replyHelp } from '../core/help.ts';
import { replyValue } from '../core/reply-values.ts';
import { checkRepeats } from '../core/size-limits.ts';
import {
  blockingSpec,
  entryAt,
  noGroup,
  noSuchGroup,
  parseReadRequest,
  readAnyId,
  readId,
  replyEntry,
  replyStream,
  SUBCOMMAND_KEYS,
  streamCommand,
} from './args.ts';

/** Writes a consumer group's progress, replacing all progress that is stored for the group. */
export function writeGroup(
  c: CommandContext,
  stream: CollectionChange,
  name: string,
  positions: readonly GroupPosition[],
  read: number,
  lineage = groupIn(stream.items, name)?.lineage,
): void {
  const own = groupField(name, c.keys.actor);
  for (const field of groupIn(stream.items, name)?.fields() ?? []) if (field !== own) stream.remove(field);
  stream.put(own, encodePositions(positions, lineage), read);
}

/** A consumer that gets no entry is recorded as seen at most once in this many ms, so that polling rarely writes. */
const SEEN_EVERY_MS = 100;

/**
 * Records that a consumer was seen. Returns the keyspace events to report, of which only a new consumer has one.
 * @param gets true if the consumer receives an entry that it did not have
 */
export function touchConsumer(
  c: CommandContext,
  stream: CollectionChange,
  group: Group,
  name: string,
  gets: boolean,
): string[] {
  const known = group.consumer(name);
  if (!gets && known !== null && c.now - known.seen < SEEN_EVERY_MS) return [];
  const active = gets ? c.now : (known?.active ?? NEVER_ACTIVE);
  stream.put(consumerField(group.name, name), encodeActivity(c.now, active), c.now);
  return known !== null ? [] : ['xgroup-createconsumer'];
}

// ---------------------------------------------------------------------- XREADGROUP

interface NewEntries {
  /** The entries that are delivered now. */
  entries: Item[];
  positions: GroupPosition[];
  read: number;
}

const NOTHING_NEW: NewEntries = { entries: [], positions: [], read: 0 };

/**
 * Returns the entries not yet delivered to a consumer group: first those that were replicated late, then those after
 * the last delivered id.
 */
function findNew(stream: CollectionChange, items: Items, group: Group, count: number): NewEntries {
  const late = group.lateEntries(count + 1);
  const entries = late.slice(0, count);
  const { last } = group;
  const { context } = stream;
  if (late.length > count) {
    const at = { last: idIn(entries[count - 1].field), seen: context };
    return { entries, positions: [...group.positions.filter((p) => p.last > at.last), at], read: UNKNOWN_READ_COUNT };
  }
  const counts = new EntryCounts(extentOf(items));
  let entriesRead = late.length > 0 ? UNKNOWN_READ_COUNT : group.entriesRead;
  let previous = last;
  if (entries.length < count)
    items.walk(rankAfter(items, last), 1, (item) => {
      entries.push(item);
      entriesRead = counts.readAfter(entriesRead, previous, idIn(item.field));
      previous = idIn(item.field);
      return entries.length < count;
    });
  const top = entries.length === 0 ? last : idIn(entries[entries.length - 1].field);
  return { entries, positions: [{ last: laterId(top, last), seen: context }], read: entriesRead };
}

/** An entry that was delivered and not acknowledged. */
interface IdleEntry {
  entry: Item;
  field: string;
  /** The number of deliveries, and the time of the last one. */
  count: number;
  at: number;
}

/** Returns up to `count` pending entries that were last delivered at or before `until`, the oldest first. */
function findIdle(items: Items, group: Group, until: number, count: number): IdleEntry[] {
  const found: IdleEntry[] = [];
  group.eachPendingByTime(({ field, data, num }) => {
    if (Math.max(0, num) > until) return false;
    const entry = entryAt(items, pendingId(field));
    if (entry !== null) found.push({ entry, field, count: decodeDelivery(data).count, at: num });
    return found.length < count;
  });
  return found;
}

/** The memory in bytes that the delivery of one entry takes until it is written and replicated. */
const DELIVERY_BYTES = 512;

function xreadgroup(c: CommandContext): void {
  const { argv, out, now } = c;
  const { first, keys, count: asked, group: name, consumer, noack, claim } = parseReadRequest(argv, true);
  const count = Math.min(asked, Math.floor(c.server.memory.command / DELIVERY_BYTES));
  checkRepeats(c, first, first + keys);
  const group = name!;
  const ids: (StreamId | null)[] = [];
  for (let key = first; key < first + keys; key++) {
    const items = c.read(key, STREAM);
    if (groupIn(items, group) === null) throw noGroup(argv.str(key), group, ' in XREADGROUP with GROUP option');
    const text = argv.str(key + keys);
    if (text === '$' || text === '+')
      throw new ReplyError(
        `ERR The ${text} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The ${text} ID would just return an empty result set.`,
      );
    ids.push(text === '>' ? null : readId(text));
  }
  const served = new Set<number>();
  const idle = ids.map((id, i) => {
    const items = c.read(first + i, STREAM)!;
    const from = groupIn(items, group)!;
    const found = id !== null || claim === null ? [] : findIdle(items, from, now - claim, count);
    const hasNew = id === null && hasUndelivered(items, from);
    if (hasNew && !noack) from.beforeDelivery();
    if (id !== null || found.length > 0 || hasNew) served.add(first + i);
    if ((hasNew && !noack) || from.consumer(consumer) === null) {
      const stream = c.change(first + i, STREAM);
      stream.maxShare = DELIVERING_SHARE;
      stream.requireRoom();
    }
    return found;
  });
  if (served.size === 0) out.nilArray();
  else if (out.resp3) out.map(served.size);
  else out.array(served.size);
  for (let key = first; key < first + keys; key++) {
    const stream = c.change(key, STREAM);
    // The room in all of the streams has been checked above, before the first of them is written to.
    stream.maxShare = UNLIMITED;
    const items = stream.items!;
    const from = groupIn(items, group)!;
    if (!served.has(key)) {
      stream.done(...touchConsumer(c, stream, from, consumer, false));
      continue;
    }
    const after = ids[key - first];
    const events = touchConsumer(c, stream, from, consumer, after === null);
    replyStream(c, key);
    if (after !== null) replyHistory(c, stream, from, consumer, after, count);
    else {
      const claimed = idle[key - first];
      const left = count - claimed.length;
      const { entries, positions, read } = left > 0 ? findNew(stream, items, from, left) : NOTHING_NEW;
      if (left > 0) writeGroup(c, stream, group, positions, read);
      out.array(claimed.length + entries.length);
      for (const { entry, field, count: given, at } of claimed) {
        replyEntry(out, entry, Math.max(0, now - Math.max(0, at)), shownCount(given));
        stream.put(field, encodeDelivery({ consumer, count: given + 1 }), now);
      }
      for (const entry of entries) {
        replyEntry(out, entry, ...(claim === null ? [] : [0, 0]));
        if (!noack) stream.put(pendingField(group, idIn(entry.field)), encodeDelivery({ consumer, count: 1 }), now);
      }
    }
    stream.done(...events);
  }
}

/**
 * Replies with entries that were delivered to a consumer earlier and not acknowledged. This counts as another delivery.
 */
function replyHistory(
  c: CommandContext,
  stream: CollectionChange,
  group: Group,
  consumer: string,
  after: StreamId,
  count: number,
): void {
  const { out } = c;
  const found: Item[] = [];
  const start = idAfter(after);
  if (start !== null)
    group.eachPending(consumer, start, (item) => {
      found.push(item);
      return found.length < count;
    });
  out.array(found.length);
  for (const { field, data } of found) {
    const id = pendingId(field);
    const entry = entryAt(stream.items!, id);
    if (entry === null) {
      replyValue(out, [idText(id), () => out.nilArray()]);
      continue;
    }
    replyEntry(out, entry);
    const delivery = decodeDelivery(data);
    stream.put(field, encodeDelivery({ ...delivery, count: delivery.count + 1 }), c.now);
  }
}

// ---------------------------------------------------------------------- XGROUP

const NEEDS_KEY = new ReplyError(
  'ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.',
);

/** Parses the options of XGROUP CREATE and XGROUP SETID. */
function readGroupOptions(c: CommandContext, creates: boolean): { make: boolean; read: number } {
  const { argv } = c;
  let make = false;
  let read = UNKNOWN_READ_COUNT;
  for (let i = 5; i < argv.argc; i++) {
    if (creates && argv.is(i, 'MKSTREAM')) make = true;
    else if (i + 1 < argv.argc && argv.is(i, 'ENTRIESREAD')) {
      read = integer(argv, ++i);
      if (read < UNKNOWN_READ_COUNT) throw new ReplyError('ERR value for ENTRIESREAD must be positive or -1');
    } else throw wrongArguments(c);
  }
  return { make, read };
}

/** Limits a group's count of read entries to the number of entries that were ever added to the stream. */
function cappedRead(items: Items | null, read: number): number {
  return Math.min(read, items === null ? 0 : extentOf(items).added);
}

/** Begins a change of the stream that an XGROUP subcommand names, and finds the group. Throws if either is missing. */
function openGroup(c: CommandContext): { stream: CollectionChange; items: Items; group: Group } {
  const { argv } = c;
  const stream = c.change(2, STREAM);
  const { items } = stream;
  if (items === null) throw NEEDS_KEY;
  const group = groupIn(items, argv.str(3));
  if (group === null) throw noSuchGroup(c);
  return { stream, items, group };
}

/** Returns a unique name for this write, which sorts by time. Returns '' if the write need not merge with others. */
function nameOfWrite({ keys }: CommandContext, stream: CollectionChange): string {
  return keys.writesChanges ? sortableDot(keys.actor, stream.drawTimestamp()) : '';
}

/**
 * Removes what has survived the destruction of an earlier group of this name. Items stay if they may have overtaken a
 * concurrent creation of the group (`store/write/orphans.ts`).
 */
function removeLeftovers(c: CommandContext, stream: CollectionChange, items: Items, name: string): void {
  const isLeftover = leftoversIn(items, stream.context);
  for (const [from, end] of groupRanks(items, name))
    for (let rank = from; rank < end; rank++) {
      const field = items.fieldAt(rank)!;
      if (listOf(items.entry(field)).every((e) => !mayHaveOvertaken(c.keys, e) || isLeftover(e))) stream.remove(field);
    }
}

function groupCreate(c: CommandContext): void {
  const { argv, out } = c;
  const { make, read } = readGroupOptions(c, true);
  const stream = c.change(2, STREAM);
  const { items } = stream;
  if (items === null && !make) throw NEEDS_KEY;
  const name = argv.str(3);
  const last = argv.str(4) === '$' ? lastIdOf(items) : readId(argv.str(4));
  if (groupIn(items, name) !== null) throw new ReplyError('BUSYGROUP Consumer Group name already exists');
  stream.requireRoom(true);
  if (items !== null) removeLeftovers(c, stream, items, name);
  const origin = nameOfWrite(c, stream);
  if (origin !== '') stream.put(originField(name, origin), '');
  const position = positionAt(last, stream.context, lastIdOf(items));
  writeGroup(c, stream, name, [position], cappedRead(items, read), { origin, setAt: '' });
  stream.done('xgroup-create');
  out.ok();
}

function groupSetId(c: CommandContext): void {
  const { argv, out } = c;
  const { read } = readGroupOptions(c, false);
  const { stream, items, group } = openGroup(c);
  const last = argv.str(4) === '$' ? lastIdOf(items) : readAnyId(argv.str(4));
  stream.maxShare = UNLIMITED;
  const lineage = { ...group.lineage, setAt: nameOfWrite(c, stream) };
  const position = positionAt(last, stream.context, lastIdOf(items));
  writeGroup(c, stream, group.name, [position], cappedRead(items, read), lineage);
  stream.done('xgroup-setid');
  out.ok();
}

function groupDestroy(c: CommandContext): void {
  const { argv, out } = c;
  const stream = c.change(2, STREAM);
  const { items } = stream;
  if (items === null) throw NEEDS_KEY;
  const group = groupIn(items, argv.str(3));
  if (group !== null) {
    stream.maxShare = UNLIMITED;
    // The stream must continue to exist, even if it has nothing else.
    if (stream.get(LAST_ID_FIELD) === null) stream.put(LAST_ID_FIELD, lastIdOf(items));
    stream.removeRanks(groupRanks(items, group.name));
    stream.done('xgroup-destroy');
  }
  out.int(group === null ? 0 : 1);
}

function groupCreateConsumer(c: CommandContext): void {
  const { stream, group } = openGroup(c);
  const isNew = group.consumer(c.argv.str(4)) === null;
  if (isNew) stream.done(...touchConsumer(c, stream, group, c.argv.str(4), false));
  c.out.int(isNew ? 1 : 0);
}

function groupDeleteConsumer(c: CommandContext): void {
  const { stream, items, group } = openGroup(c);
  const name = c.argv.str(4);
  const count = group.pendingCount(name);
  stream.remove(consumerField(group.name, name));
  stream.removeSome(count, (visit) =>
    group.eachPendingField(name, FIRST_ID, (field) => visit(items.leaves.leafWith(field)!)),
  );
  stream.done('xgroup-delconsumer');
  c.out.int(count);
}

// ---------------------------------------------------------------------- the table's part

const GROUP_HELP = [
  'CREATE <key> <groupname> <id|$> [option]',
  '    Create a new consumer group. Options are:',
  '    * MKSTREAM',
  '      Create the empty stream if it does not exist.',
  '    * ENTRIESREAD entries_read',
  "      Set the group's entries_read counter (internal use).",
  'CREATECONSUMER <key> <groupname> <consumer>',
  '    Create a new consumer in the specified group.',
  'DELCONSUMER <key> <groupname> <consumer>',
  '    Remove the specified consumer.',
  'DESTROY <key> <groupname>',
  '    Remove the specified group.',
  'SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]',
  '    Set the current group ID and entries_read counter.',
];

export const streamGroupCommands: CommandSpec[] = [
  container('xgroup', 'stream', '5.0.0', 'A container for commands that make and change groups.', [
    streamCommand({
      name: 'create',
      arity: -5,
      flags: ['write', 'denyoom'],
      keys: SUBCOMMAND_KEYS.insert,
      summary: 'Makes a group.',
      syntax: 'key groupname <id | $> [MKSTREAM] [ENTRIESREAD entries_read:integer]',
      history: [['7.0.0', 'Added the `entries_read` named argument.']],
      handler: byLeaves(groupCreate),
    }),
    streamCommand({
      name: 'createconsumer',
      arity: 5,
      flags: ['write', 'denyoom'],
      keys: SUBCOMMAND_KEYS.insert,
      summary: 'Makes a consumer in a group.',
      since: '6.2.0',
      syntax: 'key groupname consumername',
      handler: groupCreateConsumer,
    }),
    streamCommand({
      name: 'delconsumer',
      arity: 5,
      flags: ['write'],
      keys: SUBCOMMAND_KEYS.delete,
      summary: 'Deletes a consumer, and what is pending with it.',
      syntax: 'key groupname consumername',
      handler: groupDeleteConsumer,
    }),
    streamCommand({
      name: 'destroy',
      arity: 4,
      flags: ['write'],
      keys: SUBCOMMAND_KEYS.delete,
      summary: 'Deletes a group.',
      complexity: "O(N) where N is the number of entries in the group's pending entries list (PEL).",
      syntax: 'key groupname',
      handler: groupDestroy,
    }),
    { ...helpCommand('stream', '5.0.0', ['stream']), handler: (c) => replyHelp(c, GROUP_HELP) },
    streamCommand({
      name: 'setid',
      arity: -5,
      flags: ['write'],
      keys: SUBCOMMAND_KEYS.update,
      summary: 'Sets the last id that a group has been given.',
      syntax: 'key groupname <id | $> [ENTRIESREAD entries_read:integer]',
      history: [['7.0.0', 'Added the optional `entries_read` argument.']],
      handler: groupSetId,
    }),
  ]),
  streamCommand({
    name: 'xreadgroup',
    arity: -7,
    flags: ['blocking', 'write'],
    keys: [{ flags: ['RO', 'access'], begin: { keyword: 'STREAMS', from: 4 }, range: { last: -1, step: 1, limit: 2 } }],
    summary: 'Gives a consumer what its group has not been given yet, of several streams.',
    complexity:
      'For each stream mentioned: O(M) with M being the number of elements returned. If M is constant (e.g. always asking for the first 10 elements with COUNT), you can consider it O(1). On the other side when XREADGROUP blocks, XADD will pay the O(N) time in order to serve the N clients blocked on the stream getting new data.',
    syntax:
      'GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min_idle_time:integer] [NOACK] STREAMS key [key ...] id [id ...]',
    history: [['8.4.0', 'Added the `CLAIM` option.']],
    blocks: blockingSpec(true),
    handler: xreadgroup,
  }),
];
