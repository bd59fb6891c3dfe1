/** Implements the commands on pending (delivered but unacknowledged) entries: XACK, XNACK, XCLAIM and XAUTOCLAIM. */

import { ReplyError, SYNTAX_ERROR, tryOr } from '../../base/errors.ts';
import { FIRST_ID, idIn, idText, lastIdOf, type StreamId } from '../../crdt/collections/stream.ts';
import {
  decodeDelivery,
  eachInRanks,
  encodeDelivery,
  isReleased,
  MAX_DELIVERIES,
  pendingField,
  pendingId,
  pendingRanks,
  positionAt,
  releaseTime,
  storedCount,
} from '../../crdt/collections/stream-groups.ts';
import { groupIn } from '../../crdt/collections/stream-index.ts';
import type { Item } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { DELIVERING_SHARE } from '../../store/write/key-size-limit.ts';
import { integer64, integerFrom } from '../core/args.ts';
import { type CommandContext, type CommandSpec, RW_DELETE, RW_UPDATE } from '../core/command.ts';
import { arrayOf, replyValue } from '../core/reply-values.ts';
import { checkReply } from '../core/size-limits.ts';
import { entryAt, noGroup, readId, readStart, replyEntry, streamCommand } from './args.ts';
import { touchConsumer, writeGroup } from './groups.ts';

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

/** Begins a change of the stream in argument 1, and finds the group in argument 2. Throws if either is missing. */
function changeGroup(c: CommandContext) {
  const [name, stream] = [c.argv.str(2), c.change(1, STREAM)];
  const group = groupIn(stream.items, name);
  if (group === null) throw noGroup(c.argv.str(1), name);
  stream.maxShare = DELIVERING_SHARE;
  return { name, stream, items: stream.items!, group };
}

/** For each mode of XNACK, the function that gives an entry's new delivery count. */
const RELEASE_MODES = new Map<string, (count: number) => number>([
  ['SILENT', (count) => Math.max(0, count - 1)],
  ['FAIL', (count) => count],
  ['FATAL', () => MAX_DELIVERIES],
]);

function readRelease(argv: Argv): { ids: StreamId[]; force: boolean; recount: (count: number) => number } {
  let recount = RELEASE_MODES.get(argv.str(3).toUpperCase());
  if (recount === undefined) throw new ReplyError('ERR mode must be SILENT, FAIL, or FATAL');
  let [first, count, force] = [0, 0, false];
  for (let i = 4; i < argv.argc; i++) {
    const more = i + 1 < argv.argc;
    if (argv.is(i, 'FORCE')) force = true;
    else if (more && argv.is(i, 'IDS')) {
      count = integerFrom(argv, ++i, 1, 'numids must be a positive integer');
      first = i + 1;
      i += count;
      if (i >= argv.argc) throw new ReplyError("ERR number of IDs doesn't match numids");
    } else if (more && argv.is(i, 'RETRYCOUNT')) {
      const given = integer64(argv, ++i);
      if (given < 0n) throw new ReplyError('ERR Invalid RETRYCOUNT value, must be >= 0');
      recount = () => storedCount(given);
    } else throw new ReplyError(`ERR Unrecognized XNACK option '${argv.str(i)}'`);
  }
  if (count === 0) throw new ReplyError('ERR syntax error, expected IDS keyword');
  return { ids: Array.from({ length: count }, (_, i) => readId(argv.str(first + i))), force, recount };
}

function xnack(c: CommandContext): void {
  const { argv, out } = c;
  const { name, stream, items } = changeGroup(c);
  const { ids, force, recount } = readRelease(argv);
  let released = 0;
  for (const id of ids) {
    const field = pendingField(name, id);
    const pending = stream.get(field);
    if (pending === null && (!force || entryAt(items, id) === null)) continue;
    const count = recount(pending === null ? 0 : decodeDelivery(pending.data).count);
    stream.put(field, encodeDelivery({ consumer: '', count }), releaseTime(stream.drawTimestamp()));
    released++;
  }
  stream.done();
  out.int(released);
}

/** Parses the minimum idle time in ms. 0 and negative numbers mean that there is no minimum. */
function readIdle(c: CommandContext, command: string): number {
  return Math.max(0, integerFrom(c.argv, 4, -Infinity, `Invalid min-idle-time argument for ${command}`));
}

/** Returns the reply that lists the claimed entries, or only their ids. */
function claimedReply(claimed: readonly Item[], idsOnly: boolean) {
  return arrayOf(claimed, (entry) => (idsOnly ? idText(idIn(entry.field)) : (out) => replyEntry(out, entry)));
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
    else if (more && argv.is(i, 'RETRYCOUNT'))
      options.count = number(++i, 'RETRYCOUNT') < 0 ? -1 : storedCount(integer64(argv, i));
    else if (more && argv.is(i, 'LASTID')) options.last = readId(argv.str(++i));
    else throw new ReplyError(`ERR Unrecognized XCLAIM option '${argv.str(i)}'`);
  }
  if (options.at < 0 || options.at > now) options.at = now;
  return options;
}

function xclaim(c: CommandContext): void {
  const { argv, now } = c;
  const { name, stream, items, group } = changeGroup(c);
  const idle = readIdle(c, 'XCLAIM');
  const ids: StreamId[] = [];
  let i = 5;
  for (; i < argv.argc; i++) {
    const id = idOrNull(argv.str(i));
    if (id === null) break;
    ids.push(id);
  }
  const { at, count, force, idsOnly, last } = readClaimOptions(c, i);
  if (last > group.last)
    writeGroup(c, stream, name, [positionAt(last, stream.context, lastIdOf(items))], group.entriesRead);
  const consumer = argv.str(3);
  const claimed: Item[] = [];
  let bytes = 0;
  for (const id of ids) {
    const field = pendingField(name, id);
    const pending = stream.get(field);
    const entry = entryAt(items, id);
    if (entry === null) stream.remove(field);
    else if (pending === null ? force : now - pending.num >= idle || isReleased(pending)) {
      const before = pending === null ? 1 : decodeDelivery(pending.data).count;
      checkReply(c, bytes);
      if (!idsOnly) bytes += entry.data.length;
      const deliveries = count >= 0 ? count : idsOnly ? before : before + 1;
      stream.put(field, encodeDelivery({ consumer, count: deliveries }), at);
      claimed.push(idsOnly ? { ...entry, data: '' } : entry);
    }
  }
  stream.done(...touchConsumer(c, stream, group, consumer, claimed.length > 0));
  replyValue(c.out, claimedReply(claimed, idsOnly));
}

function idOrNull(text: string): StreamId | null {
  return tryOr(() => readId(text), null);
}

/** The most entries that XAUTOCLAIM takes, as in Redis. */
const MAX_CLAIMED = 2 ** 63 / 16;
/** XAUTOCLAIM checks this many pending entries for each entry that it may claim. */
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
      if (left > MAX_CLAIMED) throw new ReplyError('ERR COUNT must be > 0');
    } else if (argv.is(i, 'JUSTID')) idsOnly = true;
    else throw SYNTAX_ERROR;
  }
  const { name, stream, items, group } = changeGroup(c);
  const consumer = argv.str(3);
  const claimed: Item[] = [];
  const gone: StreamId[] = [];
  let attempts = left * ATTEMPTS_PER_CLAIM;
  let next = FIRST_ID;
  const [, end] = pendingRanks(items, name);
  eachInRanks(items, [items.rank(pendingField(name, start)), end], ({ field, data, num }) => {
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
    } else if (now - num >= idle || isReleased({ field, data, num })) {
      const { count } = decodeDelivery(data);
      stream.put(field, encodeDelivery({ consumer, count: idsOnly ? count : count + 1 }), now);
      claimed.push(entry);
      left--;
    }
    return true;
  });
  stream.done(...touchConsumer(c, stream, group, consumer, claimed.length > 0));
  replyValue(out, [idText(next), claimedReply(claimed, idsOnly), arrayOf(gone, idText)]);
}

export const streamPendingCommands: CommandSpec[] = [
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
    name: 'xnack',
    arity: -7,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    summary: 'Gives pending entries back, so that they are claimed first.',
    since: '8.8.0',
    complexity: 'O(1) for each message ID processed.',
    syntax: 'key group mode:<SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]',
    handler: xnack,
  }),
];
