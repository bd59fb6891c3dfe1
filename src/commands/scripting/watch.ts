/**
 * Implements WATCH, and the check that EXEC makes of the watched keys.
 *
 * WATCH records a *version token* for each key: whether the key exists, and the hash of its causal
 * context, which every write changes. EXEC compares the tokens once it has exclusive use of all its keys. If replicas
 * refuse the transaction's own writes, the token has changed too. The client then sees a conflict and retries.
 *
 * A key that is missing at both times may have existed in between, and its tombstone may be gone. Such a key counts as
 * unchanged only if there is proof that it has not been written:
 * - The node that made the token keeps an *absence* for the key (`store/keyspace/absences.ts`), which gives the exact
 *   answer.
 * - Without the absence, a node of a cluster relies on tombstones. The key must have the same context as at WATCH, or
 *   have none although neither tombstone collection nor a flush can have removed a later write.
 */

import { errorFromText } from '../../base/error-codes.ts';
import { ReplyError } from '../../base/errors.ts';
import { addHash, hash52 } from '../../base/hash.ts';
import { REAP_AGE_MS } from '../../cluster/repair/deps.ts';
import { NONE, SET, ZSET } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { bulksOf } from '../../resp/reply.ts';
import type { Absence } from '../../store/keyspace/absences.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { countExpiredFields, deadlineOf } from '../../store/write/collections.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import type { CommandContext } from '../core/command.ts';
import { arrayOf } from '../core/reply-values.ts';

const WATCH_INSIDE = new ReplyError('ERR WATCH inside MULTI is not allowed');
/** A version token includes the members of a set that has at most this many. */
const MAX_MARKED = 512;
/** The version token that matches every state of a key. */
export const ANY_TOKEN = '*';
/** The internal command that returns the version tokens of keys. */
export const WATCH_TOKENS = 'watch|marks';
/**
 * For this many ms after WATCH, a cluster still has the tombstone of every key that has been deleted since. The margin
 * allows for differences between the nodes' clocks.
 */
const TOMBSTONES_STAY_MS = REAP_AGE_MS - 5000;

/** Returns the object of a watched key, which may be a tombstone or have expired. Throws MISS if it is on disk. */
function lookUp({ argv, keys }: CommandContext, db: number, i: number): StoredKey | null {
  keys.watchedAt = keys.scope.seconds;
  return keys.objectOf(keys.databasesByNumber[db], argv.str(i), argv.slot(i, keys.groups));
}

/** Returns the version token of a key. For a missing key this is the short form, which `takeTokens` extends. */
function tokenOf(keys: WritableKeyspace, o: StoredKey | null): string {
  if (o === null || o.type === NONE) return `-${o?.contextHash() ?? 0}`;
  // The token of an expired key has no hash, because the key's later removal must not count as a change.
  if (!keys.isLive(o)) return '-';
  // A field that has expired is a change even before its removal.
  const expiredFields = countExpiredFields(o, keys.scope.now);
  if (expiredFields > 0) return `${o.contextHash()}/${expiredFields}`;
  return `${o.contextHash()}${o.type === SET || o.type === ZSET ? membersToken(o) : ''}`;
}

/**
 * Returns the part of a version token that describes a small set's members. Adding an existing member is an event in
 * Gramme, so that the member survives a concurrent removal. Redis does not count that as a write, so WATCH compares the
 * members too.
 */
function membersToken(o: StoredKey): string {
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
    before === ANY_TOKEN ||
    before === now ||
    (before.startsWith('-') && (now === '-0' || (before === '-' && now.startsWith('-')))) ||
    (before.includes('=') && before.split('=')[1] === now.split('=')[1])
  );
}

/**
 * Returns a name for an absence that is valid only in this process, and only until the routes change. After such a
 * change, another coordinator may have taken writes that this node has not seen.
 */
function nameOf({ server }: CommandContext, { serial }: Absence): string {
  const cluster = server.routing?.cluster;
  const epoch = cluster === undefined || cluster.status.isAlone ? -1 : cluster.peers.epoch;
  return `${server.runId.slice(0, 10)}.${epoch}.${serial}`;
}

/**
 * Returns the version tokens of the command's keys. The long form for a missing key consists of the context's hash, the
 * name of the absence, the time, and the database's flush floor.
 */
function takeTokens(c: CommandContext): { token: string; absence: Absence | null }[] {
  const { argv, keys, db } = c;
  const number = keys.databasesByNumber.indexOf(db);
  // The only member keeps no tombstones, so the time must not vouch for its keys after another node has joined.
  const time = keys.isSoleMember ? 0 : keys.scope.now;
  keys.absences.makeRoom();
  return Array.from({ length: argv.argc - 1 }, (_, i) => {
    const o = lookUp(c, number, i + 1);
    if (o !== null && keys.isLive(o)) return { token: tokenOf(keys, o), absence: null };
    const hash = o?.contextHash() ?? 0;
    const absence = keys.absences.begin(number, argv.str(i + 1), hash);
    return { token: [`-${hash}`, nameOf(c, absence), time, db.floor].join('@'), absence };
  });
}

/** Returns true if the watched key at position `i` of a transaction's body still matches the token that follows it. */
export function isUnchanged(c: CommandContext, db: number, i: number): boolean {
  const { argv, keys } = c;
  const token = argv.str(i + 1);
  const o = lookUp(c, db, i);
  if (!token.includes('@')) return isSame(token, tokenOf(keys, o));
  if (o !== null && keys.isLive(o)) return false;
  const [hashBefore, name, time, floor] = token.slice(1).split('@');
  const hash = o?.contextHash() ?? 0;
  const absence = keys.absences.find(db, argv.str(i));
  if (absence !== undefined && nameOf(c, absence) === name) return absence.lasts(hash);
  if (keys.isSoleMember) return false;
  if (hash !== 0) return hash === Number(hashBefore);
  return keys.scope.now - Number(time) <= TOMBSTONES_STAY_MS && keys.databasesByNumber[db].floor === Number(floor);
}

export function tokens(c: CommandContext): void {
  arrayOf(takeTokens(c), ({ token }) => token)(c.out);
}

export function watch(c: CommandContext): void {
  const { argv, client, server } = c;
  if (client.transaction !== null) throw WATCH_INSIDE;
  const names = argv.strings(1);
  const number = client.db;
  server.watchedKeys.mustFit(client, number, names);
  if (server.routing === null || server.routing.cluster.status.isAlone) {
    for (const [i, { token, absence }] of takeTokens(c).entries())
      server.watchedKeys.add(client, number, names[i], token, absence);
    c.out.ok();
    return;
  }
  c.defer(
    server.ask(Argv.from([WATCH_TOKENS, ...names]), number, 2, client).then((reply) => {
      if (reply.latin1Slice(0, 1) === '-') throw errorFromText(reply.latin1Slice(1, reply.length - 2));
      for (const [i, token] of bulksOf(reply).entries()) server.watchedKeys.add(client, number, names[i], token, null);
      return (out) => out.ok();
    }),
  );
}
