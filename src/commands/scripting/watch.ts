/**
 * Implements WATCH, and the check that EXEC makes of the watched keys.
 *
 * WATCH records a *version token* (`mark` in the code) for each key: whether the key exists, and the hash of its causal
 * context, which every write changes. EXEC compares the tokens once it has exclusive use of all its keys. If replicas
 * refuse the transaction's own writes, the token has changed too. The client then sees a conflict and retries.
 */
import { ReplyError } from '../../base/errors.ts';
import { addHash, hash52 } from '../../base/hash.ts';
import { NONE, SET, ZSET } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { bulksOf } from '../../resp/reply.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { countExpiredFields, deadlineOf } from '../../store/write/collections.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import type { CommandContext } from '../core/command.ts';

const WATCH_INSIDE = new ReplyError('ERR WATCH inside MULTI is not allowed');
/** A version token includes the members of a set that has at most this many. */
const MAX_MARKED = 512;
/** The version token that matches every state of a key. */
export const ANY_MARK = '*';
/** The internal command that returns the version tokens of keys. */
export const MARKS = 'watch|marks';

function markOf(keys: WritableKeyspace, db: Database, key: string, slot: number): string {
  keys.watchedAt = keys.scope.seconds;
  const o = keys.objectOf(db, key, slot);
  if (o === null || o.type === NONE) return `-${o?.contextHash() ?? 0}`;
  // The token of an expired key has no hash, because the key's later removal must not count as a change.
  if (!keys.isLive(o)) return '-';
  // A field that has expired is a change even before its removal.
  const expiredFields = countExpiredFields(o, keys.scope.now);
  if (expiredFields > 0) return `${o.contextHash()}/${expiredFields}`;
  return `${o.contextHash()}${o.type === SET || o.type === ZSET ? membersMark(o) : ''}`;
}

/**
 * Returns the part of a version token that describes a small set's members. Adding an existing member is an event in
 * Gramme, so that the member survives a concurrent removal. Redis does not count that as a write, so WATCH compares the
 * members too.
 */
function membersMark(o: StoredKey): string {
  const items = o.state!.itemsOf(o.type)!;
  if (items.size > MAX_MARKED) return '';
  let sum = hash52(`${o.type} ${deadlineOf(o)}`);
  items.walk(0, 1, ({ field, num }) => {
    sum = addHash(sum, hash52(`${field} ${num}`));
  });
  return `=${sum}`;
}

/**
 * Returns true if two version tokens show no write to the key in between. A tombstone that has been collected in the
 * meantime does not count as a write.
 */
function isSame(before: string, now: string): boolean {
  return (
    before === ANY_MARK ||
    before === now ||
    (before.startsWith('-') && (now === '-0' || (before === '-' && now.startsWith('-')))) ||
    (before.includes('=') && before.split('=')[1] === now.split('=')[1])
  );
}

/** Returns true if the watched key at position `i` of a transaction's body still matches the token that follows it. */
export function isUnchanged({ argv, keys }: CommandContext, db: number, i: number): boolean {
  return isSame(argv.str(i + 1), markOf(keys, keys.databasesByNumber[db], argv.str(i), argv.slot(i, keys.groups)));
}

export function marks(c: CommandContext): void {
  const { argv, out, keys, db } = c;
  const list = Array.from({ length: argv.argc - 1 }, (_, i) =>
    markOf(keys, db, argv.str(i + 1), argv.slot(i + 1, keys.groups)),
  );
  out.array(list.length);
  for (const mark of list) out.bulk(mark);
}

export function watch(c: CommandContext): void {
  const { argv, client, keys, db, server } = c;
  if (client.transaction !== null) throw WATCH_INSIDE;
  const names = argv.strings(1);
  const number = client.db;
  server.watchedKeys.mustFit(client, number, names);
  const add = (mark: string, i: number) => server.watchedKeys.add(client, number, names[i], mark);
  if (server.routing === null || server.routing.cluster.status.isAlone) {
    names.map((key, i) => markOf(keys, db, key, argv.slot(i + 1, keys.groups))).forEach(add);
    c.out.ok();
    return;
  }
  c.defer(
    server.ask(Argv.from([MARKS, ...names]), number, 2).then((reply) => {
      if (reply.latin1Slice(0, 1) === '-') throw new ReplyError(reply.latin1Slice(1, reply.length - 2));
      bulksOf(reply).forEach(add);
      return (out) => out.ok();
    }),
  );
}
