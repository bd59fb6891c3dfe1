/**
 * Shared parts of the commands on streams and consumer groups: parsing ids, ranges and XREAD's arguments, and writing
 * entries into replies.
 */
import { NO_SUCH_KEY, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import {
  decodeParts,
  FIRST_ID,
  idAfter,
  idBefore,
  idIn,
  idText,
  LAST_ID,
  MAX_U64,
  makeId,
  rankAfter,
  rankOf,
  type StreamId,
} from '../../crdt/collections/stream.ts';
import { groupIn, hasUndelivered } from '../../crdt/collections/stream-index.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { integer, integerFrom } from '../core/args.ts';
import { type Ask, type Blocks, type CommandContext, type KeySpec, keyAt, withDefaults } from '../core/command.ts';

/**
 * The policies for removing an entry that a consumer group still has pending. KEEPREF leaves the entry pending, DELREF
 * drops it from the pending lists, and ACKED removes only entries that every group has read and acknowledged.
 */
export const PENDING_POLICIES = ['KEEPREF', 'DELREF', 'ACKED'];

const INVALID_ID = new ReplyError('ERR Invalid stream ID specified as stream command argument');
const LONGEST_ID = 127;

// Redis parses the parts of an id with `strtoull`, which accepts leading blanks and a plus sign.
const NUMBER = /^[\t-\r ]*\+?\d+$/;

function readNumber(text: string): bigint {
  const n = NUMBER.test(text) ? BigInt(text.replace('+', '')) : -1n;
  if (n < 0n || n > MAX_U64) throw INVALID_ID;
  return n;
}

/**
 * Parses the two numbers of an id. The second is null for `ms-*`, which only XADD accepts, and `missing` if the id has
 * no second number.
 */
export function readIdParts(text: string, missing: bigint): [ms: bigint, seq: bigint | null] {
  if (text.length > LONGEST_ID) throw INVALID_ID;
  const dash = text.indexOf('-');
  if (dash < 0) return [readNumber(text), missing];
  const seq = text.slice(dash + 1);
  return [readNumber(text.slice(0, dash)), seq === '*' ? null : readNumber(seq)];
}

export function readId(text: string, missing = 0n): StreamId {
  const [ms, seq] = readIdParts(text, missing);
  if (seq === null) throw INVALID_ID;
  return makeId(ms, seq);
}

/** Like `readId`, but also accepts `-` and `+` for the first and the last possible id. */
export function readAnyId(text: string, missing = 0n): StreamId {
  if (text === '-') return FIRST_ID;
  return text === '+' ? LAST_ID : readId(text, missing);
}

/** Parses the start of a range. A start of the form `(id` excludes that id. */
export function readStart(text: string): StreamId {
  if (text.length < 2 || text[0] !== '(') return readAnyId(text);
  const id = idAfter(readId(text.slice(1)));
  if (id === null) throw new ReplyError('ERR invalid start ID for the interval');
  return id;
}

export function readEnd(text: string): StreamId {
  if (text.length < 2 || text[0] !== '(') return readAnyId(text, MAX_U64);
  const id = idBefore(readId(text.slice(1), MAX_U64));
  if (id === null) throw new ReplyError('ERR invalid end ID for the interval');
  return id;
}

// ---------------------------------------------------------------------- entries

/** Writes an entry: its id, then its fields and values. */
export function replyEntry(out: ReplyWriter, { field, data }: Item, ...more: (number | bigint)[]): void {
  const parts = decodeParts(data);
  out.array(2 + more.length);
  out.bulk(idText(idIn(field)));
  out.array(parts.length);
  for (const part of parts) out.bulk(part);
  for (const n of more) out.bigint(n);
}

/** Writes at most `most` entries between two ranks. */
export function replyEntries(
  out: ReplyWriter,
  items: Items,
  from: number,
  to: number,
  most: number,
  back = false,
): void {
  let left = Math.max(0, Math.min(to - from, most));
  out.array(left);
  if (left > 0)
    items.walk(back ? to - 1 : from, back ? -1 : 1, (item) => {
      replyEntry(out, item);
      return --left > 0;
    });
}

/** Returns the entry with this id, or null. If several entries have the id, returns the earliest. */
export function entryAt(items: Items, id: StreamId): Item | null {
  const rank = rankOf(items, id);
  return rank < rankAfter(items, id) ? items.at(rank) : null;
}

// ---------------------------------------------------------------------- XREAD and XREADGROUP

export interface ReadRequest {
  /** The time in ms to wait for new entries. 0 means no timeout, and null means that the command does not block. */
  block: number | null;
  /** The most entries to return from each stream, or Infinity for all. */
  count: number;
  /** The consumer group of XREADGROUP, or null for XREAD. */
  group: string | null;
  consumer: string;
  noack: boolean;
  /** The idle time in ms after which a pending entry is delivered too, as if it were claimed. Null without CLAIM. */
  claim: number | null;
  /** The position of the first key. `keys` is the number of keys, and as many ids follow them. */
  first: number;
  keys: number;
}

function onlyForGroups(option: string): ReplyError {
  return new ReplyError(`ERR The ${option} option is only supported by XREADGROUP. You called XREAD instead.`);
}

/** Parses the arguments of XREAD and XREADGROUP. */
export function parseReadRequest(argv: Argv, grouped: boolean): ReadRequest {
  const reading: ReadRequest = {
    block: null,
    count: Infinity,
    group: null,
    consumer: '',
    noack: false,
    claim: null,
    first: 0,
    keys: 0,
  };
  for (let i = 1; reading.first === 0; i++) {
    const more = argv.argc - i - 1;
    if (more > 0 && argv.is(i, 'BLOCK')) {
      i++;
      reading.block = integerFrom(argv, i, -Infinity, 'timeout is not an integer or out of range');
      if (reading.block < 0) throw new ReplyError('ERR timeout is negative');
    } else if (more > 0 && argv.is(i, 'COUNT')) reading.count = readCount(argv, ++i);
    else if (more > 0 && argv.is(i, 'STREAMS')) {
      if (more % 2 !== 0)
        throw new ReplyError(
          grouped
            ? "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
            : "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.",
        );
      reading.first = i + 1;
      reading.keys = more / 2;
    } else if (more > 1 && argv.is(i, 'GROUP')) {
      if (!grouped) throw onlyForGroups('GROUP');
      reading.group = argv.str(i + 1);
      reading.consumer = argv.str(i + 2);
      i += 2;
    } else if (more >= 0 && argv.is(i, 'NOACK')) {
      if (!grouped) throw onlyForGroups('NOACK');
      reading.noack = true;
    } else if (more > 0 && argv.is(i, 'CLAIM')) {
      if (!grouped) throw onlyForGroups('CLAIM');
      reading.claim = integerFrom(argv, ++i, -Infinity, 'min-idle-time is not an integer or out of range');
      if (reading.claim < 0) throw new ReplyError('ERR min-idle-time must be a positive integer');
    } else throw SYNTAX_ERROR;
  }
  if (grouped && reading.group === null) throw new ReplyError('ERR Missing GROUP option for XREADGROUP');
  return reading;
}

/** Reads a COUNT. 0 and negative numbers mean no limit. */
function readCount(argv: Argv, i: number): number {
  const count = integer(argv, i);
  return count <= 0 ? Infinity : count;
}

/**
 * A client that blocks with CLAIM checks the pending entries at intervals of a tenth of the given idle time. The
 * interval stays within these limits, in ms.
 */
const MIN_LOOK_MS = 100;
const MAX_LOOK_MS = 1000;

/** Returns the description of how XREAD or XREADGROUP waits with BLOCK. */
export function blockingSpec(grouped: boolean): Blocks {
  return {
    type: STREAM,
    waits: (argv) => {
      try {
        return parseReadRequest(argv, grouped).block !== null;
      } catch {
        // The arguments are invalid, and the handler will report the error.
        return false;
      }
    },
    timeoutMs: (argv) => parseReadRequest(argv, grouped).block!,
    againMs: (argv) => {
      const { claim } = parseReadRequest(argv, grouped);
      return claim === null ? 0 : Math.min(MAX_LOOK_MS, Math.max(MIN_LOOK_MS, claim / 10));
    },
    lost: grouped ? undefined : errorForReader,
    needsKey: grouped,
    nothingTest: grouped ? nothingForGroup : nothingForReader,
    begun: grouped ? undefined : withLastIds,
  };
}

function nothingForGroup(argv: Argv): (key: string, items: Items) => boolean {
  const { group: name, claim } = parseReadRequest(argv, true);
  return (_, items) => {
    if (items.isPartial) return false;
    const group = groupIn(items, name!);
    return claim === null && group !== null && !hasUndelivered(items, group);
  };
}

function nothingForReader(argv: Argv): (key: string, items: Items) => boolean {
  const { first, keys } = parseReadRequest(argv, false);
  const after = Array.from({ length: keys }, (_, i) => ({
    key: argv.str(first + i),
    id: argv.is(first + keys + i, '+') ? FIRST_ID : readId(argv.str(first + keys + i)),
  }));
  return (key, items) =>
    !items.isPartial && after.every((one) => one.key !== key || rankAfter(items, one.id) === items.size);
}

/**
 * Returns the error for a waiting XREAD whose attempt has failed, or null if it keeps waiting. As in Redis, a key of
 * another type ends the wait only when one of the other streams has entries for the reader.
 */
async function errorForReader(error: string, argv: Argv, ask: Ask): Promise<string | null> {
  if (!error.startsWith('-WRONGTYPE')) return error.slice(1, -2);
  const { first, keys } = parseReadRequest(argv, false);
  const read = (i: number) => ask('XREAD', 'COUNT', '1', 'STREAMS', argv.str(first + i), argv.str(first + keys + i));
  const replies = await Promise.all(Array.from({ length: keys }, (_, i) => read(i)));
  const has = (start: string) => replies.some((reply) => begins(reply, start));
  return has('-WRONGTYPE') && has('*1') ? error.slice(1, -2) : null;
}

/** Returns the arguments of XREAD with each `$` replaced by the stream's last id, or the error that prevents that. */
async function withLastIds(argv: Argv, ask: Ask): Promise<Argv | Buffer> {
  const { first, keys } = parseReadRequest(argv, false);
  const args = argv.strings();
  const given = args.slice(first + keys);
  const ids = await Promise.all(given.map((id, i) => (id === '$' ? askLastId(args[first + i], ask) : id)));
  return ids.find((id) => typeof id !== 'string') ?? Argv.from([...args.slice(0, first + keys), ...ids.map(String)]);
}

/** Returns a stream's last id, 0 if there is no such stream, or an error reply if that can't be found out. */
async function askLastId(key: string, ask: Ask): Promise<string | Buffer> {
  const hasFailed = (reply: Buffer) =>
    begins(reply, '-') && !begins(reply, '-WRONGTYPE') && !begins(reply, `-${NO_SUCH_KEY.message}`);
  let reply = await ask('XINFO', 'STREAM', key);
  // The reply of XINFO holds two entries, which together may exceed the limit for a reply.
  if (hasFailed(reply)) reply = await ask('XREVRANGE', key, '+', '-', 'COUNT', '1');
  return hasFailed(reply) ? reply : (/\r\n(\d+-\d+)\r\n/.exec(reply.latin1Slice())?.[1] ?? '0');
}

const begins = (reply: Buffer, text: string) => reply.toString('latin1', 0, text.length) === text;

/** Begins the part of the reply about one stream. */
export function replyStream(c: CommandContext, i: number): void {
  if (!c.out.resp3) c.out.array(2);
  c.out.bulk(c.argv.str(i));
}

// ---------------------------------------------------------------------- groups

export function noGroup(key: string, group: string, where = ''): ReplyError {
  return new ReplyError(`NOGROUP No such key '${key}' or consumer group '${group}'${where}`);
}

export function noSuchGroup({ argv }: CommandContext): ReplyError {
  return new ReplyError(`NOGROUP No such consumer group '${argv.str(3)}' for key name '${argv.str(2)}'`);
}

// ---------------------------------------------------------------------- the table's part

/** The key specifications of subcommands, whose key is argument 2. */
export const SUBCOMMAND_KEYS: Record<'insert' | 'update' | 'delete' | 'access', KeySpec[]> = {
  insert: [keyAt(2, 'RW', 'insert')],
  update: [keyAt(2, 'RW', 'update')],
  delete: [keyAt(2, 'RW', 'delete')],
  access: [keyAt(2, 'RO', 'access')],
};

/** Returns a table entry with the defaults that the stream commands share. */
export const streamCommand = withDefaults({ group: 'stream', categories: ['stream'], flags: [], since: '5.0.0' });
