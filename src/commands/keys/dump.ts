/** Implements DUMP and RESTORE, with Redis's own payload format. */

import { keyTooLarge, OwnError, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { loadLeaves } from '../../crdt/batch/build.ts';
import { bytesOf, layersOf } from '../../crdt/collections/bloom.ts';
import { BulkItems, dotOf } from '../../crdt/core/bulk-items.ts';
import { BLOOM, isModuleType, NONE, STRING, ZSET } from '../../crdt/core/kinds.ts';
import { type RestoreTarget, verifyDumpInSlices } from '../../rdb/encoding.ts';
import { dumpValue, type RestoredValue, readValue } from '../../rdb/values.ts';
import type { Argv } from '../../resp/argv.ts';
import { withUses } from '../../store/disk/eviction.ts';
import { runSliced } from '../../store/keyspace/sliced-work.ts';
import { type CollectionValue, replaceCollection } from '../../store/write/collections.ts';
import { checkResult, GROWING_SHARE } from '../../store/write/key-size-limit.ts';
import { ranksOf } from '../collections/zsets.ts';
import { clampDeadline, deleteKey, integer, integer64, waiterOf } from '../core/args.ts';
import { type CommandContext, type CommandSpec, keyAt, RO_ACCESS } from '../core/command.ts';
import { isLong, replyParts } from '../core/long-replies.ts';

/** The usual minimum size of an item in a payload, in bytes. */
const ITEM_BYTES = 16;

/**
 * A collection or Bloom filter of up to this size is always dumped. The tools rely on that, and read only larger keys
 * in pages.
 */
const SURELY_DUMPED_BYTES = 32 * 1024 * 1024;
const LONG_FILTER = new OwnError('ERR there is no memory for a dump of this Bloom filter: use BF.SCANDUMP');

function dump(c: CommandContext): void {
  const o = c.keys.find(c.db, c.argv.str(1), c.slot(1));
  if (o === null) {
    c.out.nil();
    return;
  }
  const write = () => dumpValue(o, c.server.config.num('set-max-intset-entries'), c.now);
  const items = o.type === STRING ? null : o.state!.itemsOf(o.type)!;
  if (o.type === ZSET) ranksOf(c, 1, items!);
  // A Bloom filter's empty pages are not stored, but they take space in its dump.
  const bytes = o.type === BLOOM ? bytesOf(layersOf(items!)) : (o.state?.bytes ?? 0);
  if (o.type === BLOOM && bytes > Math.max(c.server.memory.command, SURELY_DUMPED_BYTES)) throw LONG_FILTER;
  const most = Math.max(c.keys.wholeKeyBytes * GROWING_SHARE, SURELY_DUMPED_BYTES);
  if (items !== null && bytes > most) throw keyTooLarge(most);
  const work = isModuleType(o.type) ? bytes / ITEM_BYTES : (items?.size ?? 0);
  if (items === null || !isLong(c, work) || o.fieldDeadlines !== null) {
    c.out.bulkBytes(Buffer.concat(atOnce(write())));
    return;
  }
  function* reply() {
    const parts = yield* write();
    const length = parts.reduce((sum, part) => sum + part.length, 0);
    return [Buffer.from(`$${length}\r\n`), ...parts, Buffer.from('\r\n')];
  }
  replyParts(c, 1, items, reply, work);
}

interface Payload {
  value: RestoredValue;
  eventBytes: number;
}

/** Verifies and parses a payload. For a collection with many items, it also builds the B-tree leaves. */
function* readPayload({ keys }: CommandContext, argv: () => Argv, place: RestoreTarget): Work<Payload> {
  const { buf, offsets } = argv();
  const bytes = buf.subarray(offsets[6], offsets[7]);
  if (!(yield* verifyDumpInSlices(bytes))) throw new ReplyError('ERR DUMP payload version or checksum are wrong');
  const value = yield* readValue(bytes, place);
  if (value === null) throw new ReplyError('ERR Bad data format');
  const items = 'items' in value && value.items instanceof BulkItems ? value.items : null;
  if (items !== null) checkResult(keys, (value as CollectionValue).type, items.count, items.eventBytes);
  if (items === null || !COPY_AT_ONCE.isExceededBy(items.count)) return { value, eventBytes: 0 };
  const made = yield* loadLeaves(items, dotOf(place.actor, 0));
  return { value: { ...(value as CollectionValue), items: made }, eventBytes: made.eventBytes };
}

/** Returns the value of the payload in argument 3. A long payload is parsed in time slices. */
function restoredValue(c: CommandContext, place: RestoreTarget): RestoredValue {
  const { argv, client, db, keys } = c;
  // `argv` is reused while the command is suspended, so the suspended client's copy of the arguments is read.
  const begin = () => readPayload(c, () => client.suspension.argv ?? argv, place);
  const task = { waiter: waiterOf(c), most: argv.len(3) / ITEM_BYTES, sources: [], begin };
  return runSliced(keys, { db, key: argv.str(1), slot: c.slot(1) }, task).value;
}

function restore(c: CommandContext): void {
  const { argv, keys, db } = c;
  let replace = false;
  let absolute = false;
  let idle = -1;
  let freq = -1;
  for (let i = 4; i < argv.argc; i++) {
    const more = i + 1 < argv.argc;
    if (argv.is(i, 'REPLACE')) replace = true;
    else if (argv.is(i, 'ABSTTL')) absolute = true;
    else if (more && freq < 0 && argv.is(i, 'IDLETIME')) {
      idle = integer(argv, ++i);
      if (idle < 0) throw new ReplyError('ERR Invalid IDLETIME value, must be >= 0');
    } else if (more && idle < 0 && argv.is(i, 'FREQ')) {
      freq = integer(argv, ++i);
      if (freq < 0 || freq > 255) throw new ReplyError('ERR Invalid FREQ value, must be >= 0 and <= 255');
    } else throw SYNTAX_ERROR;
  }
  const key = argv.str(1);
  const slot = c.slot(1);
  const old = keys.peekForWrite(db, key, slot);
  if (old !== null && !replace) throw new ReplyError('BUSYKEY Target key name already exists.');
  let ttl = integer64(argv, 2);
  if (ttl < 0n) throw new ReplyError('ERR Invalid TTL value, must be >= 0');
  const place = { actor: keys.actor, to: keys.clock.next(), maxBytes: c.server.memory.command };
  const value = restoredValue(c, place);
  if (ttl > 0n && !absolute) ttl += BigInt(c.now);
  const deadline = clampDeadline(ttl);
  if (deadline !== 0 && deadline <= c.now) {
    if (old !== null) deleteKey(c, old);
    c.out.ok();
    return;
  }
  const oldType = old?.type ?? NONE;
  let o = keys.objectOf(db, key, slot);
  if ('value' in value) o = keys.strings.set(db, o, key, slot, value.value, deadline);
  else {
    o ??= keys.ensureObject(db, key, slot);
    replaceCollection(keys, db, o, { ...value, deadline }, place.to);
  }
  if (freq >= 0) o.flags = withUses(o.flags, freq);
  if (idle > 0) o.used = keys.scope.seconds - idle;
  // Redis deletes a key that exists, so the restored key counts as new.
  if (old !== null) keys.listener.notify?.(db, 'new', key, 'n');
  keys.listener.notify?.(db, 'restore', key, 'g');
  keys.listener.notifyOverwrite(db, key, oldType, o.type);
  c.out.ok();
}

const restoreCommand: CommandSpec = {
  name: 'restore',
  arity: -4,
  flags: ['write', 'denyoom'],
  categories: ['keyspace', 'dangerous'],
  keys: [keyAt(1, 'OW', 'update')],
  blind: true,
  summary: 'Makes a key from what DUMP gave.',
  since: '2.6.0',
  group: 'generic',
  complexity:
    'O(1) to make the key and O(N*M) to read the value, where N is the number of items and M their average size.',
  syntax: 'key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]',
  history: [
    ['3.0.0', 'Added the `REPLACE` modifier.'],
    ['5.0.0', 'Added the `ABSTTL` modifier.'],
    ['5.0.0', 'Added the `IDLETIME` and `FREQ` options.'],
  ],
  handler: restore,
};

export const dumpCommands: CommandSpec[] = [
  {
    name: 'dump',
    arity: 2,
    flags: ['readonly'],
    categories: ['keyspace'],
    keys: RO_ACCESS,
    tips: ['nondeterministic_output'],
    summary: "Gives a key's value in Redis's dump format.",
    since: '2.6.0',
    group: 'generic',
    complexity: 'O(1) to find the key and O(N*M) to write it, where N is the number of items and M their average size.',
    syntax: 'key',
    handler: dump,
  },
  restoreCommand,
  {
    ...restoreCommand,
    name: 'restore-asking',
    flags: [...restoreCommand.flags, 'asking'],
    summary: 'RESTORE, as the nodes of a Redis Cluster send it for MIGRATE.',
    since: '3.0.0',
    group: 'server',
  },
];
