/**
 * Implements the stream commands (https://redis.io/docs/latest/commands/?group=stream). Consumer groups are in
 * `groups`.
 */

import { NO_SUCH_KEY, ReplyError, SYNTAX_ERROR, wrongArity } from '../../base/errors.ts';
import { MAX_STREAM_ENTRY_BYTES } from '../../base/limits.ts';
import { sortableDot } from '../../causality/dot.ts';
import {
  encodeArguments,
  entryField,
  FIRST_ID,
  firstRank,
  generateId,
  idIn,
  idText,
  LAST_ID,
  LAST_ID_FIELD,
  lastIdOf,
  lengthOf,
  MAX_DELETED_FIELD,
  makeId,
  maxDeletedOf,
  REMOVED_COUNT_FIELD,
  rankAfter,
  rankOf,
  removedCountOf,
  type StreamId,
  topId,
} from '../../crdt/collections/stream.ts';
import { indexOfStream } from '../../crdt/collections/stream-index.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { UNLIMITED } from '../../store/write/key-size-limit.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { integer } from '../core/args.ts';
import { type CommandContext, family, type Handler, RO, RO_ACCESS, RW_DELETE, RW_UPDATE } from '../core/command.ts';
import {
  blockingSpec,
  PENDING_POLICIES,
  parseReadRequest,
  readEnd,
  readId,
  readIdParts,
  readStart,
  replyEntries,
  replyStream,
} from './args.ts';
import { entriesInWholeNodes } from './nodes.ts';
import { countMessage, findMessage, nameOfContent, readSender, rememberMessage, type Sender } from './producers.ts';

const TWO_STRATEGIES = new ReplyError('ERR syntax error, MAXLEN and MINID options at the same time are not compatible');
const ZERO_ID = new ReplyError('ERR The ID specified in XADD must be greater than 0-0');
const EXHAUSTED = new ReplyError('ERR The stream has exhausted the last possible ID, unable to add more items');
const TOO_SMALL = new ReplyError('ERR The ID specified in XADD is equal or smaller than the target stream top item');
const NEEDS_GENERATED_ID = new ReplyError('ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs');
const TOO_LARGE = new ReplyError('ERR Elements are too large to be stored');

// ---------------------------------------------------------------------- trimming

interface Trim {
  /** The number of entries that MAXLEN keeps. */
  length: number;
  /** The lowest id that MINID keeps, or null for MAXLEN. */
  from: StreamId | null;
  /** True if only whole nodes are removed, and at most `limit` entries at a time. */
  approximate: boolean;
  limit: number;
  /** One of PENDING_POLICIES, or '' for the default, which is KEEPREF. */
  pendingPolicy: string;
}

interface Options {
  trim: Trim | null;
  /** True if the stream must already exist (NOMKSTREAM). */
  mustExist: boolean;
  sender: Sender | null;
  /** The position after the options, which holds the id in XADD. */
  end: number;
}

/** Returns the default LIMIT of approximate trimming. */
function defaultTrimLimit(c: CommandContext): number {
  return Math.min(100 * c.server.config.num('stream-node-max-entries') || 10_000, 1_000_000);
}

/** Parses the options of XADD and XTRIM. */
function readOptions(c: CommandContext, adds: boolean): Options {
  const { argv } = c;
  let trim: Trim | null = null;
  let mustExist = false;
  let sender: Sender | null = null;
  let limit = -1;
  let way = '';
  let i = 2;
  for (; i < argv.argc; i++) {
    const more = i + 1 < argv.argc;
    if (adds && argv.is(i, '*')) break;
    if (more && (argv.is(i, 'MAXLEN') || argv.is(i, 'MINID'))) {
      if (trim !== null) throw TWO_STRATEGIES;
      trim = readTrim(argv, i);
      if (i + 2 < argv.argc && (argv.is(i + 1, '~') || argv.is(i + 1, '='))) i++;
      i++;
    } else if (more && argv.is(i, 'LIMIT')) {
      limit = integer(argv, ++i);
      if (limit < 0) throw new ReplyError('ERR The LIMIT argument must be >= 0.');
    } else if (adds && argv.is(i, 'NOMKSTREAM')) mustExist = true;
    else if (way === '' && PENDING_POLICIES.includes(argv.str(i).toUpperCase())) way = argv.str(i).toUpperCase();
    else if (adds) {
      const named = readSender(argv, i, sender);
      if (named === null) {
        readIdParts(argv.str(i), 0n);
        if (sender !== null) throw NEEDS_GENERATED_ID;
        break;
      }
      sender = named;
      i += named.name === null ? 1 : 2;
    } else throw SYNTAX_ERROR;
  }
  if (trim === null && limit > 0)
    throw new ReplyError('ERR syntax error, LIMIT cannot be used without specifying a trimming strategy');
  if (trim === null && !adds) throw new ReplyError('ERR syntax error, XTRIM must be called with a trimming strategy');
  if (limit >= 0 && !trim?.approximate)
    throw new ReplyError('ERR syntax error, LIMIT cannot be used without the special ~ option');
  if (trim?.approximate) trim.limit = limit < 0 ? defaultTrimLimit(c) : limit || Infinity;
  if (trim !== null) trim.pendingPolicy = way;
  return { trim, mustExist, sender, end: i };
}

function readTrim(argv: Argv, i: number): Trim {
  const signed = i + 2 < argv.argc && (argv.is(i + 1, '~') || argv.is(i + 1, '='));
  const at = signed ? i + 2 : i + 1;
  const trim: Trim = {
    length: 0,
    from: null,
    approximate: signed && argv.is(i + 1, '~'),
    limit: Infinity,
    pendingPolicy: '',
  };
  if (argv.is(i, 'MINID')) trim.from = readId(argv.str(at));
  else {
    trim.length = integer(argv, at);
    if (trim.length < 0) throw new ReplyError('ERR The MAXLEN argument must be >= 0.');
  }
  return trim;
}

/**
 * Removes the oldest entries of a stream, and returns their number.
 * @param added the field of the entry that the same command appends, or null if it appends none
 */
function trimTo(c: CommandContext, stream: CollectionChange, trim: Trim, added: string | null): number {
  const { items } = stream;
  // A stream has at least as many items as entries, so a short stream needs no search for its first entry.
  if (trim.from === null && (items?.size ?? 0) < trim.length) return 0;
  const start = items === null ? 0 : firstRank(items);
  const old = items === null ? 0 : items.size - start;
  const total = old + (added === null ? 0 : 1);
  let n = Math.max(0, total - trim.length);
  if (trim.from !== null) {
    n = items === null ? 0 : rankOf(items, trim.from) - start;
    if (added !== null && n === old && idIn(added) < trim.from) n++;
  }
  if (trim.approximate && n > 0) n = entriesInWholeNodes(c, items, total, Math.min(n, trim.limit));
  if (n === 0) return 0;
  const asksGroups = items !== null && (trim.pendingPolicy === 'DELREF' || trim.pendingPolicy === 'ACKED');
  const index = asksGroups ? indexOfStream(items) : null;
  if (trim.pendingPolicy === 'ACKED' && index?.groupCount) return trimAcknowledged(stream, n, trim.from ?? LAST_ID);
  if (n === total) stream.put(LAST_ID_FIELD, added === null ? lastIdOf(items) : idIn(added));
  countRemoved(stream, n);
  const end = start + Math.min(n, old);
  if (index?.groupCount)
    for (let rank = start; rank < end; rank++)
      for (const field of index.pendingFieldsOf(idIn(items!.fieldAt(rank)!))) stream.remove(field);
  stream.removeRanks([[start, end]]);
  if (n > old) stream.remove(added!);
  return n;
}

/** Removes up to `most` entries below an id that no group still needs. */
function trimAcknowledged(stream: CollectionChange, most: number, end: StreamId): number {
  const items = stream.items!;
  const gone: { field: string }[] = [];
  items.walk(firstRank(items), 1, ({ field }) => {
    const id = idIn(field);
    if (id >= end || indexOfStream(items).isAheadOfAGroup(id)) return false;
    if (!isAwaited(stream, id)) gone.push({ field });
    return gone.length < most;
  });
  removeEntries(stream, gone, 'trim');
  return gone.length;
}

/** Returns true if one of the stream's groups must still read or acknowledge an entry. */
export function isAwaited(stream: CollectionChange, id: StreamId): boolean {
  const index = indexOfStream(stream.items!);
  if (index.isAheadOfAGroup(id) || index.pendingFieldsOf(id).some((field) => stream.get(field) !== null)) return true;
  return index.groupCount > 0 && entriesAt(stream.items!, id).some(({ field }) => index.isLate(field));
}

function countRemoved(stream: CollectionChange, n: number): void {
  stream.increment(REMOVED_COUNT_FIELD, String(n), String(removedCountOf(stream.items) + n));
}

function xtrim(c: CommandContext): void {
  const { trim } = readOptions(c, false);
  const stream = c.change(1, STREAM);
  stream.maxShare = UNLIMITED;
  const n = trimTo(c, stream, trim!, null);
  stream.done('xtrim');
  c.out.int(n);
}

// ---------------------------------------------------------------------- adding and taking out

function xadd(c: CommandContext): void {
  const { argv, out, keys } = c;
  const { trim, mustExist, sender, end } = readOptions(c, true);
  const first = end + 1;
  if (argv.argc - first < 2 || (argv.argc - first) % 2 === 1) throw wrongArity('xadd');
  const given = argv.is(end, '*') ? null : readIdParts(argv.str(end), 0n);
  if (given !== null && given[0] === 0n && given[1] === 0n) throw ZERO_ID;
  const stream = c.change(1, STREAM);
  if (mustExist && stream.items === null) {
    out.nil();
    return;
  }
  const name = sender === null ? '' : (sender.name ?? nameOfContent(argv, first));
  const known = sender === null ? null : findMessage(c, stream.items, sender.producer, name);
  if (known !== null) {
    // Counting the duplicate is a write, so the reply waits for the replicas, which may still lack the entry.
    countMessage(stream, 'duplicates');
    stream.done();
    out.bulk(idText(known));
    return;
  }
  const last = lastIdOf(stream.items);
  if (last === LAST_ID) throw EXHAUSTED;
  const ms = given?.[0] ?? (c.whole === c.argv ? c.now : c.runClock.read(c.client));
  const seq = given?.[1] ?? null;
  const own = seq === null;
  const id = own ? generateId(last, ms, given !== null, keys.isSoleMember ? 0 : keys.actor) : makeId(ms, seq);
  if (id === null || id <= last) throw TOO_SMALL;
  let bytes = 0;
  for (let i = first; i < argv.argc; i++) bytes += argv.len(i);
  if (bytes > MAX_STREAM_ENTRY_BYTES) throw TOO_LARGE;
  const field = entryField(id, own || keys.isSoleMember ? '' : sortableDot(keys.actor, stream.drawTimestamp()));
  stream.insert(field, encodeArguments(argv, first, bytes));
  if (sender !== null) rememberMessage(c, stream, { producer: sender.producer, name, id });
  const trimmed = trim === null ? 0 : trimTo(c, stream, trim, field);
  if (trimmed > 0) stream.done('xadd', 'xtrim');
  else stream.done('xadd');
  out.bulk(idText(id));
}

/** Removes existing entries. As in Redis, a trim does not raise `max-deleted-entry-id`. */
export function removeEntries(stream: CollectionChange, gone: readonly { field: string }[], by?: 'trim'): void {
  const items = stream.items!;
  if (gone.length === 0) return;
  for (const { field } of gone) stream.remove(field);
  const highest = gone
    .map(({ field }) => idIn(field))
    .sort()
    .at(-1)!;
  if (highest === topId(items)) stream.put(LAST_ID_FIELD, lastIdOf(items));
  if (by !== 'trim' && highest > maxDeletedOf(items)) stream.put(MAX_DELETED_FIELD, highest);
  countRemoved(stream, gone.length);
}

/**
 * Returns all entries with this id. There may be several, because each side of a network partition may have written
 * one.
 */
export function entriesAt(items: Items, id: StreamId): Item[] {
  const found: Item[] = [];
  const end = rankAfter(items, id);
  for (let rank = rankOf(items, id); rank < end; rank++) found.push(items.at(rank)!);
  return found;
}

function xdel(c: CommandContext): void {
  const { argv, out } = c;
  const stream = c.change(1, STREAM);
  const { items } = stream;
  if (items === null) {
    out.int(0);
    return;
  }
  const ids = argv.strings(2).map((text) => readId(text));
  const gone = [...new Set(ids)].flatMap((id) => entriesAt(items, id));
  stream.maxShare = UNLIMITED;
  removeEntries(stream, gone);
  stream.done('xdel');
  out.int(gone.length);
}

function xsetid(c: CommandContext): void {
  const { argv, out } = c;
  const id = readId(argv.str(2));
  let added = -1;
  let deleted = FIRST_ID;
  for (let i = 3; i < argv.argc; i += 2) {
    const more = i + 1 < argv.argc;
    if (more && argv.is(i, 'ENTRIESADDED')) {
      added = integer(argv, i + 1);
      if (added < 0) throw new ReplyError('ERR entries_added must be positive');
    } else if (more && argv.is(i, 'MAXDELETEDID')) {
      deleted = readId(argv.str(i + 1));
      if (id < deleted)
        throw new ReplyError('ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id');
    } else throw SYNTAX_ERROR;
  }
  const stream = c.change(1, STREAM);
  const { items } = stream;
  if (items === null) throw NO_SUCH_KEY;
  const length = lengthOf(items);
  if (id < maxDeletedOf(items))
    throw new ReplyError('ERR The ID specified in XSETID is smaller than current max_deleted_entry_id');
  if (id < (topId(items) ?? FIRST_ID))
    throw new ReplyError('ERR The ID specified in XSETID is smaller than the target stream top item');
  if (added >= 0 && length > added)
    throw new ReplyError('ERR The entries_added specified in XSETID is smaller than the target stream length');
  stream.put(LAST_ID_FIELD, id);
  if (added >= 0) stream.put(REMOVED_COUNT_FIELD, String(added - length));
  if (deleted !== FIRST_ID) stream.put(MAX_DELETED_FIELD, deleted);
  stream.done('xsetid');
  out.ok();
}

// ---------------------------------------------------------------------- reading

function xlen(c: CommandContext): void {
  const items = c.read(1, STREAM);
  c.out.int(items === null ? 0 : lengthOf(items));
}

function rangeHandler(back: boolean): Handler {
  return (c) => {
    const { argv, out } = c;
    const start = readStart(argv.str(back ? 3 : 2));
    const end = readEnd(argv.str(back ? 2 : 3));
    let count = Infinity;
    for (let i = 4; i < argv.argc; i += 2) {
      if (i + 1 >= argv.argc || !argv.is(i, 'COUNT')) throw SYNTAX_ERROR;
      count = Math.max(0, integer(argv, i + 1));
    }
    const items = c.read(1, STREAM);
    if (items === null) out.array(0);
    else if (count === 0) out.nilArray();
    else replyEntries(out, items, rankOf(items, start), rankAfter(items, end), count, back);
  };
}

function xread(c: CommandContext): void {
  const { argv, out } = c;
  const { first, keys, count } = parseReadRequest(argv, false);
  const found: [key: number, items: Items, from: number][] = [];
  for (let key = first; key < first + keys; key++) {
    const items = c.read(key, STREAM);
    const text = argv.str(key + keys);
    if (text === '>')
      throw new ReplyError(
        'ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.',
      );
    const id = text === '$' || text === '+' ? lastIdOf(items) : readId(text);
    if (items === null) continue;
    const last = text === '+' ? topId(items) : null;
    const from = last === null ? rankAfter(items, id) : rankOf(items, last);
    if (from < items.size) found.push([key, items, from]);
  }
  if (found.length === 0) {
    out.nilArray();
    return;
  }
  if (out.resp3) out.map(found.length);
  else out.array(found.length);
  for (const [key, items, from] of found) {
    replyStream(c, key);
    replyEntries(out, items, from, items.size, count);
  }
}

// ---------------------------------------------------------------------- the table's part

const TRIM_HISTORY = 'Added the `MINID` trimming strategy and the `LIMIT` option.';
const WAYS_HISTORY = 'Added the `KEEPREF`, `DELREF` and `ACKED` options.';
const TRIM = '<MAXLEN | MINID> [= | ~] threshold [LIMIT count]';
const WAY = '[condition:<KEEPREF | DELREF | ACKED>]';
const RANGE_COMPLEXITY = (returned: string) =>
  `O(N) with N being the number of elements ${returned}. If N is constant (e.g. always asking for the first 10 elements with COUNT), you can consider it O(1).`;

export const streamCommands = family({ group: 'stream', categories: ['stream'], since: '5.0.0' }, [
  {
    name: 'xadd',
    arity: -5,
    flags: ['write', 'denyoom', 'fast'],
    keys: [{ ...RW_UPDATE[0], notes: 'UPDATE instead of INSERT because of the optional trimming feature' }],
    signal: true,
    tips: ['nondeterministic_output'],
    summary: 'Adds an entry at the end of a stream.',
    complexity: 'O(1) when adding a new entry, O(N) when trimming where N being the number of entries evicted.',
    syntax: `key [NOMKSTREAM] ${WAY} [idmp:<IDMPAUTO pid | IDMP pid iid>] [${TRIM}] <* | id> field value [field value ...]`,
    history: [
      ['6.2.0', 'Added the `NOMKSTREAM` option, `MINID` trimming strategy and the `LIMIT` option.'],
      ['7.0.0', 'Added support for the `<ms>-*` explicit ID form.'],
      ['8.2.0', WAYS_HISTORY],
    ],
    handler: byLeaves(xadd),
  },
  {
    name: 'xdel',
    arity: -3,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    summary: 'Takes entries out of a stream.',
    complexity: 'O(1) for each single item to delete in the stream, regardless of the stream size.',
    syntax: 'key id [id ...]',
    handler: byLeaves(xdel),
  },
  {
    name: 'xlen',
    arity: 2,
    flags: ['readonly', 'fast'],
    keys: RO,
    summary: 'Gives the number of entries in a stream.',
    syntax: 'key',
    handler: byLeaves(xlen),
  },
  {
    name: 'xrange',
    arity: -4,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives the entries of a range of ids.',
    complexity: RANGE_COMPLEXITY('being returned'),
    syntax: 'key start:string end:string [COUNT count]',
    history: [['6.2.0', 'Added exclusive ranges.']],
    handler: byLeaves(rangeHandler(false)),
  },
  {
    name: 'xread',
    arity: -4,
    flags: ['blocking', 'readonly'],
    keys: [{ flags: ['RO', 'access'], begin: { keyword: 'STREAMS', from: 1 }, range: { last: -1, step: 1, limit: 2 } }],
    summary: 'Gives the entries behind an id, of several streams.',
    complexity:
      'For each stream mentioned: O(N) with N being the number of elements being returned, it means that XREAD-ing with a fixed COUNT is O(1). Note that when the BLOCK option is used, XADD will pay O(M) time in order to serve the M clients blocked on the stream getting new data.',
    syntax: '[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]',
    history: [['7.4.0', 'Added `+` as an id: the last entry.']],
    blocks: blockingSpec(false),
    handler: byLeaves(xread),
  },
  {
    name: 'xrevrange',
    arity: -4,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives the entries of a range of ids, the last first.',
    complexity: RANGE_COMPLEXITY('returned'),
    syntax: 'key end:string start:string [COUNT count]',
    history: [['6.2.0', 'Added exclusive ranges.']],
    handler: byLeaves(rangeHandler(true)),
  },
  {
    name: 'xsetid',
    arity: -3,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    summary: 'Sets the last id that a stream has given.',
    syntax: 'key last-id [ENTRIESADDED entries_added:integer] [MAXDELETEDID max_deleted_entry_id]',
    history: [['7.0.0', 'Added the `entries_added` and `max_deleted_entry_id` arguments.']],
    handler: xsetid,
  },
  {
    name: 'xtrim',
    arity: -4,
    flags: ['write'],
    keys: RW_DELETE,
    tips: ['nondeterministic_output'],
    summary: 'Takes the oldest entries out of a stream.',
    complexity:
      'O(N), with N being the number of evicted entries. Constant times are very small however, since entries are organized in macro nodes containing multiple entries that can be released with a single deallocation.',
    syntax: `key <${TRIM}> ${WAY}`,
    history: [
      ['6.2.0', TRIM_HISTORY],
      ['8.2.0', WAYS_HISTORY],
    ],
    handler: byLeaves(xtrim),
  },
]);
