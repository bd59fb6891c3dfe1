/**
 * Implements XDELEX and XACKDEL (since Redis 8.2). They remove entries, and control what happens to entries that
 * consumer groups have pending.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { StreamId } from '../../crdt/collections/stream.ts';
import { pendingField } from '../../crdt/collections/stream-groups.ts';
import { groupIn, indexOfStream } from '../../crdt/collections/stream-index.ts';
import type { Item } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { UNLIMITED } from '../../store/write/key-size-limit.ts';
import { integerFrom } from '../core/args.ts';
import { type CommandContext, type CommandSpec, keyAt, RW_DELETE } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { PENDING_POLICIES, readId, streamCommand } from './args.ts';
import { entriesAt, isAwaited, removeEntries } from './streams.ts';

const WRONG_COUNT = new ReplyError('ERR The `numids` parameter must match the number of arguments');

// These are the codes that a reply gives for each id.
const MISSING = -1;
const DONE = 1;
const KEPT = 2;

function readArguments(argv: Argv, from: number): { way: string; ids: string[] } {
  let way = '';
  let i = from;
  for (; i < argv.argc && !argv.is(i, 'IDS'); i++) {
    const word = argv.str(i).toUpperCase();
    if (way !== '' || !PENDING_POLICIES.includes(word)) throw SYNTAX_ERROR;
    way = word;
  }
  if (i + 1 >= argv.argc) throw SYNTAX_ERROR;
  const count = integerFrom(argv, i + 1, 1, 'Number of IDs must be a positive integer');
  const given = argv.argc - i - 2;
  if (count !== given) throw count > given ? WRONG_COUNT : SYNTAX_ERROR;
  return { way, ids: argv.strings(i + 2) };
}

/** @param group the consumer group that also acknowledges the entries, or null for XDELEX */
function deleteEntries(c: CommandContext, from: number, group: string | null): void {
  const { argv, out } = c;
  const stream = c.change(1, STREAM);
  const { way, ids } = readArguments(argv, from);
  const { items } = stream;
  stream.maxShare = UNLIMITED;
  const gone = new Map<StreamId, Item[]>();
  const isMissing = items === null || (group !== null && groupIn(items, group) === null);
  const replies = ids.map((text) => {
    if (isMissing) return MISSING;
    const id = readId(text);
    const entries = gone.has(id) ? [] : entriesAt(items, id);
    if (group !== null) {
      const field = pendingField(group, id);
      if (stream.get(field) === null) return MISSING;
      stream.remove(field);
    }
    if (way === 'ACKED' && isAwaited(stream, id)) return KEPT;
    if (way === 'DELREF') for (const field of indexOfStream(items).pendingFieldsOf(id)) stream.remove(field);
    if (entries.length > 0) gone.set(id, entries);
    return entries.length > 0 || group !== null ? DONE : MISSING;
  });
  removeEntries(stream, [...gone.values()].flat());
  if (gone.size > 0) stream.done('xdel');
  else stream.done();
  replyValue(out, replies);
}

const IDS = '[condition:<KEEPREF | DELREF | ACKED>] IDS numids id [id ...]';

export const streamDeletionCommands: CommandSpec[] = [
  streamCommand({
    name: 'xackdel',
    arity: -6,
    flags: ['write', 'fast'],
    keys: [keyAt(1, 'RW', 'update', 'delete')],
    since: '8.2.0',
    summary: 'Acknowledges entries and takes them out of their stream.',
    complexity: 'O(1) for each message ID processed.',
    syntax: `key group ${IDS}`,
    handler: (c) => deleteEntries(c, 3, c.argv.str(2)),
  }),
  streamCommand({
    name: 'xdelex',
    arity: -5,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    since: '8.2.0',
    summary: 'Takes entries out of a stream, with a say in what becomes of those that groups have pending.',
    complexity: 'O(1) for each single item to delete in the stream, regardless of the stream size.',
    syntax: `key ${IDS}`,
    handler: (c) => deleteEntries(c, 2, null),
  }),
];
