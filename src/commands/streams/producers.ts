/**
 * Implements idempotent producers (since Redis 8.6): `XADD IDMP` and `IDMPAUTO`, `XCFGSET` and `XIDMPRECORD`. A
 * producer that does not know whether its message was added sends the message again, and receives the id of the
 * existing entry.
 */
import { createHash } from 'node:crypto';
import { NO_SUCH_KEY, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { encodeParts, makeId, type StreamId } from '../../crdt/collections/stream.ts';
import { indexOfStream } from '../../crdt/collections/stream-index.ts';
import {
  countsItem,
  countsOf,
  HIGHEST_LIMITS,
  idOfMessage,
  itemsOfMessage,
  limitsItem,
  limitsOf,
  type Message,
  type MessageCounts,
  type MessageLimits,
  messageAt,
  messageRanks,
  ranksOfAllMessages,
} from '../../crdt/collections/stream-producers.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { integer } from '../core/args.ts';
import { type CommandContext, type CommandSpec, RW_UPDATE } from '../core/command.ts';
import { entryAt, readId, streamCommand } from './args.ts';

/**
 * Each new message checks this many recorded messages and removes the expired ones, because their producer may never
 * return.
 */
const SWEPT_MESSAGES = 4;
/** The multiples of this number, taken modulo 1, are spread evenly. */
const GOLDEN_RATIO = 0.618033988749895;
const CONTENT_NAME_BYTES = 16;

/** The value of XADD's option `IDMP` or `IDMPAUTO`. */
export interface Sender {
  producer: string;
  /** The message's idempotent id, or null if the id is derived from the message's content. */
  name: string | null;
}

/** Parses `IDMP` or `IDMPAUTO` at argument `i`. Returns null if the argument is neither. */
export function readSender(argv: Argv, i: number, earlier: Sender | null): Sender | null {
  const isNamed = i + 2 < argv.argc && argv.is(i, 'IDMP');
  if (!isNamed && !(i + 1 < argv.argc && argv.is(i, 'IDMPAUTO'))) return null;
  if (earlier !== null) throw new ReplyError('ERR syntax error, IDMP/IDMPAUTO specified multiple times');
  if (argv.len(i + 1) === 0)
    throw new ReplyError(`ERR syntax error, ${isNamed ? 'IDMP' : 'IDMPAUTO'} requires a non-empty producer ID`);
  if (isNamed && argv.len(i + 2) === 0)
    throw new ReplyError('ERR syntax error, IDMP requires a non-empty idempotent ID');
  return { producer: argv.str(i + 1), name: isNamed ? argv.str(i + 2) : null };
}

/**
 * Returns a hash of the message's fields and values from argument `first` on. The order of the pairs does not matter.
 */
export function nameOfContent(argv: Argv, first: number): string {
  const pairs: string[] = [];
  for (let i = first; i < argv.argc; i += 2) pairs.push(encodeParts([argv.str(i), argv.str(i + 1)]));
  const hash = createHash('sha256');
  for (const pair of pairs.sort()) hash.update(pair, 'latin1');
  return hash.digest().latin1Slice(0, CONTENT_NAME_BYTES);
}

function limitsFor({ server: { config } }: CommandContext, items: Items | null): MessageLimits {
  return limitsOf(items) ?? { seconds: config.num('stream-idmp-duration'), most: config.num('stream-idmp-maxsize') };
}

/** Returns the lowest entry id whose message is still remembered. Messages with lower ids have expired. */
function oldestKept(c: CommandContext, items: Items | null): StreamId {
  return makeId(Math.max(0, c.now - 1000 * limitsFor(c, items).seconds), 0);
}

function put(stream: CollectionChange, { field, data, num }: Item): void {
  stream.put(field, data, num);
}

export function countMessage(stream: CollectionChange, as: keyof MessageCounts): void {
  const counts = countsOf(stream.items);
  counts[as]++;
  put(stream, countsItem(counts));
}

/** Returns the entry id of a message that the stream remembers, or null for a new message. */
export function findMessage(c: CommandContext, items: Items | null, producer: string, name: string): StreamId | null {
  const id = idOfMessage(items, producer, name);
  return id !== null && id >= oldestKept(c, items) ? id : null;
}

function forget(stream: CollectionChange, message: Message): void {
  const [byName, byId] = itemsOfMessage(message);
  // Both sides of a network partition may have given the message an id.
  if (stream.get(byName.field)?.data === message.id) stream.remove(byName.field);
  stream.remove(byId.field);
}

/** Records a new message, and removes the producer's oldest messages beyond the limit. */
export function rememberMessage(c: CommandContext, stream: CollectionChange, message: Message): void {
  const { items } = stream;
  const limits = limitsFor(c, items);
  if (limitsOf(items) === null) put(stream, limitsItem(limits));
  if (items !== null) {
    const [first, end] = messageRanks(items, message.producer);
    for (let rank = first; rank <= end - limits.most; rank++) forget(stream, messageAt(items, rank));
    sweep(stream, items, oldestKept(c, items));
  }
  for (const item of itemsOfMessage(message)) put(stream, item);
  countMessage(stream, 'added');
}

function sweep(stream: CollectionChange, items: Items, oldest: StreamId): void {
  const [from, to] = messageRanks(items);
  const count = to - from;
  const start = Math.floor(((countsOf(items).added * GOLDEN_RATIO) % 1) * count);
  for (let i = 0; i < Math.min(count, SWEPT_MESSAGES); i++) {
    const message = messageAt(items, from + ((start + i) % count));
    if (message.id < oldest) forget(stream, message);
  }
}

/** Returns the fields of XINFO STREAM about producers. */
export function producerFacts(c: CommandContext, items: Items): Record<string, number> {
  const [from, to] = messageRanks(items);
  const live = from === to ? null : indexOfStream(items).messagesSince(oldestKept(c, items));
  const { seconds, most } = limitsFor(c, items);
  const { added, duplicates } = countsOf(items);
  return {
    'idmp-duration': seconds,
    'idmp-maxsize': most,
    'pids-tracked': live?.producerCount ?? 0,
    'iids-tracked': live?.messageCount ?? 0,
    'iids-added': added,
    'iids-duplicates': duplicates,
  };
}

const LIMIT_OPTIONS = [
  { option: 'IDMP-DURATION', limit: 'seconds', unit: 'seconds' },
  { option: 'IDMP-MAXSIZE', limit: 'most', unit: 'entries' },
] as const;

function xcfgset(c: CommandContext): void {
  const { argv, out } = c;
  const stream = c.change(1, STREAM);
  const { items } = stream;
  if (items === null) throw NO_SUCH_KEY;
  if (argv.argc === 2) throw new ReplyError('ERR At least one parameter must be specified');
  const given: Partial<MessageLimits> = {};
  for (let i = 2; i < argv.argc; i += 2) {
    const known = LIMIT_OPTIONS.find(({ option }) => argv.is(i, option));
    if (known === undefined || i + 1 === argv.argc) throw SYNTAX_ERROR;
    const { option, limit, unit } = known;
    if (limit in given) throw new ReplyError(`ERR ${option} specified multiple times`);
    const n = integer(argv, i + 1);
    if (n < 1 || n > HIGHEST_LIMITS[limit])
      throw new ReplyError(`ERR ${option} must be between 1 and ${HIGHEST_LIMITS[limit]} ${unit}`);
    given[limit] = n;
  }
  const old = limitsFor(c, items);
  const limits = { ...old, ...given };
  const hasChanged = limits.seconds !== old.seconds || limits.most !== old.most;
  if (hasChanged) stream.removeRanks([ranksOfAllMessages(items)]);
  if (hasChanged || limitsOf(items) === null) put(stream, limitsItem(limits));
  stream.done();
  out.ok();
}

function xidmprecord(c: CommandContext): void {
  const { argv, out } = c;
  const message = { producer: argv.str(2), name: argv.str(3), id: readId(argv.str(4)) };
  if (message.producer === '') throw new ReplyError('ERR producer ID must be non-empty');
  if (message.name === '') throw new ReplyError('ERR idempotent ID must be non-empty');
  const stream = c.change(1, STREAM);
  const { items } = stream;
  if (items === null) throw NO_SUCH_KEY;
  if (entryAt(items, message.id) === null) throw new ReplyError('ERR No such message in stream');
  const known = findMessage(c, items, message.producer, message.name);
  if (known === null) rememberMessage(c, stream, message);
  else if (known !== message.id)
    throw new ReplyError('ERR IID already exists for this producer with a different stream ID');
  stream.done();
  out.ok();
}

export const streamProducerCommands: CommandSpec[] = [
  streamCommand({
    name: 'xcfgset',
    arity: -2,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    since: '8.6.0',
    summary: 'Sets for how long a stream remembers the messages of a producer, and how many.',
    syntax: 'key [IDMP-DURATION idmp-duration:integer] [IDMP-MAXSIZE idmp-maxsize:integer]',
    handler: xcfgset,
  }),
  streamCommand({
    name: 'xidmprecord',
    arity: 5,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    since: '8.6.2',
    summary: 'Notes which message of a producer an entry is.',
    syntax: 'key pid iid stream-id',
    handler: xidmprecord,
  }),
];
