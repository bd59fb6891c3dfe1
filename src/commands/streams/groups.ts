/**
 * Consumer groups of streams (https://redis.io/docs/latest/commands/?group=stream). `crdt/collections/stream-groups`
 * describes how they merge.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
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
  type Consumer,
  consumerField,
  decodeDelivery,
  EntryCounts,
  encodeActivity,
  encodeDelivery,
  encodePositions,
  extentOf,
  type Group,
  type GroupPosition,
  groupField,
  groupIn,
  groupsOf,
  hasUndelivered,
  NEVER_ACTIVE,
  originField,
  pendingField,
  pendingId,
  pendingRanks,
  UNKNOWN_READ_COUNT,
} from '../../crdt/collections/stream-groups.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { integer, integerFrom, wrongArguments } from '../core/args.ts';
import { type CommandContext, type CommandSpec, RW_DELETE, RW_UPDATE } from '../core/command.ts';
import { containerAlone } from '../core/help.ts';
import { checkRepeats, checkReply } from '../core/size-limits.ts';
import { helpHandler } from '../keys/keys.ts';
import {
  blockingSpec,
  entryAt,
  HELP,
  noGroup,
  noSuchGroup,
  parseReadRequest,
  readAnyId,
  readId,
  readStart,
  replyEntry,
  replyStream,
  SUBCOMMAND_KEYS,
  streamCommand,
} from './args.ts';

/** Writes a group's progress, in place of everything stored about it. */
function writeGroup(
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

/**
 * Notes that a consumer is there. Returns the event to report if it is new.
 * @param gets it gets an entry that it did not have
 */
function touchConsumer(
  c: CommandContext,
  stream: CollectionChange,
  group: Group,
  name: string,
  gets: boolean,
): string[] {
  const active = gets ? c.now : (group.consumers.get(name)?.active ?? NEVER_ACTIVE);
  stream.put(consumerField(group.name, name), encodeActivity(c.now, active), c.now);
  return group.consumers.has(name) ? [] : ['xgroup-createconsumer'];
}

// ---------------------------------------------------------------------- XREADGROUP

interface NewEntries {
  /** What is delivered now. */
  entries: Item[];
  positions: GroupPosition[];
  read: number;
}

const NOTHING_NEW: NewEntries = { entries: [], positions: [], read: 0 };

/** Entries that a group has not got yet: first late ones, then those behind the last delivered one. */
function findNew(stream: CollectionChange, items: Items, group: Group, count: number): NewEntries {
  const late = group.lateEntries(items, count + 1);
  const entries = late.slice(0, count);
  const { last, positions } = group;
  const { context } = stream;
  if (late.length > count) {
    const at = { last: idIn(entries[count - 1].field), seen: context };
    return { entries, positions: [...positions.filter((p) => p.last > at.last), at], read: group.entriesRead };
  }
  const counts = new EntryCounts(extentOf(items));
  let { entriesRead } = group;
  if (entries.length < count)
    items.walk(rankAfter(items, last), 1, (item) => {
      entries.push(item);
      entriesRead = counts.readAfter(entriesRead, idIn(item.field));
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

/** Entries that have been pending since `until` or longer, the oldest first. */
function findIdle(items: Items, group: string, until: number, count: number): IdleEntry[] {
  const found: IdleEntry[] = [];
  const [start, end] = pendingRanks(items, group);
  let rank = start;
  if (start < end)
    items.walk(start, 1, ({ field, data, num }) => {
      const entry = num <= until ? entryAt(items, pendingId(field)) : null;
      if (entry !== null) found.push({ entry, field, count: decodeDelivery(data).count, at: num });
      return ++rank < end;
    });
  return found.sort((a, b) => a.at - b.at).slice(0, count);
}

function xreadgroup(c: CommandContext): void {
  const { argv, out, now } = c;
  const { first, keys, count, group: name, consumer, noack, claim } = parseReadRequest(argv, true);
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
  const served: number[] = [];
  const idle = ids.map((id, i) => {
    const items = c.read(first + i, STREAM)!;
    const found = id !== null || claim === null ? [] : findIdle(items, group, now - claim, count);
    if (id !== null || found.length > 0 || hasUndelivered(items, groupIn(items, group)!)) served.push(first + i);
    return found;
  });
  if (served.length === 0) {
    out.nilArray();
    return;
  }
  if (out.resp3) out.map(served.length);
  else out.array(served.length);
  for (const key of served) {
    const stream = c.change(key, STREAM);
    const items = stream.items!;
    const from = groupIn(items, group)!;
    const after = ids[key - first];
    const events = touchConsumer(c, stream, from, consumer, after === null);
    replyStream(c, key);
    if (after !== null) replyHistory(c, stream, from, from.consumers.get(consumer), after, count);
    else {
      const claimed = idle[key - first];
      const left = count - claimed.length;
      const { entries, positions, read } = left > 0 ? findNew(stream, items, from, left) : NOTHING_NEW;
      if (left > 0) writeGroup(c, stream, group, positions, read);
      out.array(claimed.length + entries.length);
      for (const { entry, field, count: given, at } of claimed) {
        replyEntry(out, entry, Math.max(0, now - at), given);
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
  consumer: Consumer | undefined,
  after: StreamId,
  count: number,
): void {
  const { out } = c;
  const found: Item[] = [];
  const pending = consumer?.pending;
  const start = idAfter(after);
  if (start !== null)
    pending?.walk(pending.rank(pendingField(group.name, start)), 1, (item) => {
      found.push(item);
      return found.length < count;
    });
  out.array(found.length);
  for (const { field, data } of found) {
    const id = pendingId(field);
    const entry = entryAt(stream.items!, id);
    if (entry === null) {
      out.array(2);
      out.bulk(idText(id));
      out.nilArray();
      continue;
    }
    replyEntry(out, entry);
    const delivery = decodeDelivery(data);
    stream.put(field, encodeDelivery({ ...delivery, count: delivery.count + 1 }), c.now);
  }
}

// ---------------------------------------------------------------------- XACK, XCLAIM, XAUTOCLAIM

function xack(c: CommandContext): void {
  const { argv, out } = c;
  const name = argv.str(2);
  const stream = c.change(1, STREAM);
  if (groupIn(stream.items, name) === null) {
    out.int(0);
    return;
  }
  const ids = argv.strings(3).map((text) => readId(text));
  const before = stream.size;
  for (const id of ids) stream.remove(pendingField(name, id));
  stream.done();
  out.int(before - stream.size);
}

/** The minimum idle time in ms. 0 and negative numbers mean any. */
function readIdle(c: CommandContext, command: string): number {
  return Math.max(0, integerFrom(c.argv, 4, -Infinity, `Invalid min-idle-time argument for ${command}`));
}

/** Claims entries for one consumer, and collects the reply. */
class Claim {
  readonly claimed: Item[] = [];
  private events: string[] = [];
  private readonly c: CommandContext;
  private readonly stream: CollectionChange;
  private readonly group: Group;
  private readonly consumer: string;

  constructor(c: CommandContext, stream: CollectionChange, group: Group) {
    this.c = c;
    this.stream = stream;
    this.group = group;
    this.consumer = c.argv.str(3);
  }

  claimEntry(entry: Item, field: string, count: number, at: number): void {
    if (this.claimed.length === 0) this.events = touchConsumer(this.c, this.stream, this.group, this.consumer, true);
    this.stream.put(field, encodeDelivery({ consumer: this.consumer, count }), at);
    this.claimed.push(entry);
  }

  done(): void {
    this.stream.done(...this.events);
  }

  reply(idsOnly: boolean): void {
    const { out } = this.c;
    out.array(this.claimed.length);
    for (const entry of this.claimed) {
      if (idsOnly) out.bulk(idText(idIn(entry.field)));
      else replyEntry(out, entry);
    }
  }
}

interface ClaimOptions {
  at: number;
  count: number;
  force: boolean;
  idsOnly: boolean;
  last: StreamId;
}

function readClaimOptions(c: CommandContext, from: number): ClaimOptions {
  const { argv, now } = c;
  const options: ClaimOptions = { at: -1, count: -1, force: false, idsOnly: false, last: FIRST_ID };
  const number = (i: number, option: string) =>
    integerFrom(argv, i, -Infinity, `Invalid ${option} option argument for XCLAIM`);
  for (let i = from; i < argv.argc; i++) {
    const more = i + 1 < argv.argc;
    if (argv.is(i, 'FORCE')) options.force = true;
    else if (argv.is(i, 'JUSTID')) options.idsOnly = true;
    else if (more && argv.is(i, 'IDLE')) options.at = now - number(++i, 'IDLE');
    else if (more && argv.is(i, 'TIME')) options.at = number(++i, 'TIME');
    else if (more && argv.is(i, 'RETRYCOUNT')) options.count = number(++i, 'RETRYCOUNT');
    else if (more && argv.is(i, 'LASTID')) options.last = readId(argv.str(++i));
    else throw new ReplyError(`ERR Unrecognized XCLAIM option '${argv.str(i)}'`);
  }
  if (options.at < 0 || options.at > now) options.at = now;
  return options;
}

function xclaim(c: CommandContext): void {
  const { argv, now } = c;
  const name = argv.str(2);
  const stream = c.change(1, STREAM);
  const { items } = stream;
  const group = groupIn(items, name);
  if (items === null || group === null) throw noGroup(argv.str(1), name);
  const idle = readIdle(c, 'XCLAIM');
  const ids: StreamId[] = [];
  let i = 5;
  for (; i < argv.argc; i++) {
    const id = idOrNull(argv.str(i));
    if (id === null) break;
    ids.push(id);
  }
  const { at, count, force, idsOnly, last } = readClaimOptions(c, i);
  if (last > group.last) writeGroup(c, stream, name, [{ last, seen: stream.context }], group.entriesRead);
  const claim = new Claim(c, stream, group);
  let bytes = 0;
  for (const id of ids) {
    const field = pendingField(name, id);
    const pending = stream.get(field);
    const entry = entryAt(items, id);
    if (entry === null) stream.remove(field);
    else if (pending === null ? force : now - pending.num >= idle) {
      const before = pending === null ? 1 : decodeDelivery(pending.data).count;
      checkReply(c, bytes);
      if (!idsOnly) bytes += entry.data.length;
      claim.claimEntry(
        idsOnly ? { ...entry, data: '' } : entry,
        field,
        count >= 0 ? count : idsOnly ? before : before + 1,
        at,
      );
    }
  }
  claim.done();
  claim.reply(idsOnly);
}

function idOrNull(text: string): StreamId | null {
  try {
    return readId(text);
  } catch {
    return null;
  }
}

/** The most entries that XAUTOCLAIM takes, as in Redis. */
const MOST_CLAIMED = 2 ** 63 / 16;
/** It checks this many pending entries for each one that it may claim. */
const ATTEMPTS_PER_CLAIM = 10;

function xautoclaim(c: CommandContext): void {
  const { argv, out, now } = c;
  const idle = readIdle(c, 'XAUTOCLAIM');
  const start = readStart(argv.str(5));
  let left = 100;
  let idsOnly = false;
  for (let i = 6; i < argv.argc; i++) {
    if (i + 1 < argv.argc && argv.is(i, 'COUNT')) {
      left = integerFrom(argv, ++i, 1, 'COUNT must be > 0');
      if (left > MOST_CLAIMED) throw new ReplyError('ERR COUNT must be > 0');
    } else if (argv.is(i, 'JUSTID')) idsOnly = true;
    else throw SYNTAX_ERROR;
  }
  const name = argv.str(2);
  const stream = c.change(1, STREAM);
  const { items } = stream;
  const group = groupIn(items, name);
  if (items === null || group === null) throw noGroup(argv.str(1), name);
  const claim = new Claim(c, stream, group);
  const gone: StreamId[] = [];
  let attempts = left * ATTEMPTS_PER_CLAIM;
  let next = FIRST_ID;
  const from = items.rank(pendingField(name, start));
  const [, end] = pendingRanks(items, name);
  let rank = from;
  if (from < end)
    items.walk(from, 1, ({ field, data, num }) => {
      if (rank++ === end) return false;
      const id = pendingId(field);
      if (left === 0 || attempts-- === 0) {
        next = id;
        return false;
      }
      const entry = entryAt(items, id);
      if (entry === null) {
        stream.remove(field);
        gone.push(id);
        left--;
      } else if (now - num >= idle) {
        const { count } = decodeDelivery(data);
        claim.claimEntry(entry, field, idsOnly ? count : count + 1, now);
        left--;
      }
      return true;
    });
  claim.done();
  out.array(3);
  out.bulk(idText(next));
  claim.reply(idsOnly);
  out.array(gone.length);
  for (const id of gone) out.bulk(idText(id));
}

// ---------------------------------------------------------------------- XGROUP

const NEEDS_KEY = new ReplyError(
  'ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.',
);

/** The options of CREATE and SETID. */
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

/** The stream and group of a subcommand. */
function openGroup(c: CommandContext): { stream: CollectionChange; items: Items; group: Group } {
  const { argv } = c;
  const stream = c.change(2, STREAM);
  const { items } = stream;
  if (items === null) throw NEEDS_KEY;
  const group = groupIn(items, argv.str(3));
  if (group === null) throw noSuchGroup(c);
  return { stream, items, group };
}

/** Sorts by time. '' where nothing needs to name a write. */
function nameOfWrite({ keys }: CommandContext, stream: CollectionChange): string {
  return keys.writesChanges ? sortableDot(keys.actor, stream.drawStamp()) : '';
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
  if (items !== null) removeGroup(stream, items, name);
  const origin = nameOfWrite(c, stream);
  if (origin !== '') stream.put(originField(name, origin), '');
  writeGroup(c, stream, name, [{ last, seen: stream.context }], read, { origin, setAt: '' });
  stream.done('xgroup-create');
  out.ok();
}

function groupSetId(c: CommandContext): void {
  const { argv, out } = c;
  const { read } = readGroupOptions(c, false);
  const { stream, items, group } = openGroup(c);
  const last = argv.str(4) === '$' ? lastIdOf(items) : readAnyId(argv.str(4));
  const lineage = { ...group.lineage, setAt: nameOfWrite(c, stream) };
  writeGroup(c, stream, group.name, [{ last, seen: stream.context }], read, lineage);
  stream.done('xgroup-setid');
  out.ok();
}

/** Removes a group, or what has outlived one. */
function removeGroup(stream: CollectionChange, items: Items, name: string): void {
  const group = groupsOf(items).remainsOf(name);
  if (group === null) return;
  const [from, end] = pendingRanks(items, name);
  for (let rank = from; rank < end; rank++) stream.remove(items.at(rank)!.field);
  for (const consumer of group.consumers.keys()) stream.remove(consumerField(name, consumer));
  for (const field of group.fields()) stream.remove(field);
  for (const origin of group.origins) stream.remove(originField(name, origin));
}

function groupDestroy(c: CommandContext): void {
  const { argv, out } = c;
  const stream = c.change(2, STREAM);
  const { items } = stream;
  if (items === null) throw NEEDS_KEY;
  const group = groupIn(items, argv.str(3));
  if (group !== null) {
    removeGroup(stream, items, group.name);
    // the stream must continue to exist, even if it has nothing else
    if (stream.get(LAST_ID_FIELD) === null) stream.put(LAST_ID_FIELD, lastIdOf(items));
    stream.done('xgroup-destroy');
  }
  out.int(group === null ? 0 : 1);
}

function groupCreateConsumer(c: CommandContext): void {
  const { stream, group } = openGroup(c);
  const isNew = !group.consumers.has(c.argv.str(4));
  if (isNew) stream.done(...touchConsumer(c, stream, group, c.argv.str(4), false));
  c.out.int(isNew ? 1 : 0);
}

function groupDeleteConsumer(c: CommandContext): void {
  const { stream, group } = openGroup(c);
  const consumer = group.consumers.get(c.argv.str(4));
  const pending = [...(consumer?.pending.all() ?? [])];
  if (consumer !== undefined) {
    stream.remove(consumerField(group.name, consumer.name));
    for (const { field } of pending) stream.remove(field);
    stream.done('xgroup-delconsumer');
  }
  c.out.int(pending.length);
}

// ---------------------------------------------------------------------- the table's part

const GROUP_HELP = [
  'XGROUP <subcommand> [<arg> [value] [opt] ...]. Subcommands are:',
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
  'HELP',
  '    Prints this help.',
];

export const streamGroupCommands: CommandSpec[] = [
  streamCommand({
    name: 'xack',
    arity: -4,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    summary: 'Acknowledges entries: they are pending no longer.',
    complexity: 'O(1) for each message ID processed.',
    syntax: 'key group id [id ...]',
    handler: xack,
  }),
  streamCommand({
    name: 'xautoclaim',
    arity: -6,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    tips: ['nondeterministic_output'],
    summary: 'Gives a consumer what others have had pending for long.',
    since: '6.2.0',
    complexity: 'O(1) if COUNT is small.',
    syntax: 'key group consumer min-idle-time:string start:string [COUNT count] [JUSTID]',
    history: [
      ['7.0.0', 'Added an element to the reply array, containing deleted entries the command cleared from the PEL'],
    ],
    handler: xautoclaim,
  }),
  streamCommand({
    name: 'xclaim',
    arity: -6,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    tips: ['nondeterministic_output'],
    summary: 'Gives a consumer entries that another one has pending.',
    complexity: 'O(log N) with N being the number of messages in the PEL of the consumer group.',
    syntax:
      'key group consumer min-idle-time:string id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]',
    handler: xclaim,
  }),
  streamCommand({
    name: 'xgroup',
    arity: -2,
    categories: [],
    summary: 'A container for commands that make and change groups.',
    complexity: 'Depends on subcommand.',
    handler: containerAlone,
    subcommands: [
      streamCommand({
        name: 'create',
        arity: -5,
        flags: ['write', 'denyoom'],
        keys: SUBCOMMAND_KEYS.insert,
        summary: 'Makes a group.',
        syntax: 'key groupname <id | $> [MKSTREAM] [ENTRIESREAD entries_read:integer]',
        history: [['7.0.0', 'Added the `entries_read` named argument.']],
        handler: groupCreate,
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
      streamCommand({ ...HELP, handler: helpHandler(GROUP_HELP) }),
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
    ],
  }),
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
