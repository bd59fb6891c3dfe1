/**
 * Looks up the values to which the `BY` and `GET` patterns of `SORT` refer. The names of these *pattern keys* follow
 * from the elements, so a run of the command may find that it lacks some. It then writes nothing, and runs again when
 * they are at hand. Only the last run counts, and that run reads the source and writes the target in one step.
 *
 * - A single node reads all pattern keys itself.
 * - A script or transaction adds them to its own keys.
 * - In a cluster, pattern keys on the source's side of a group's border become extra keys of the command
 *   (`Argv.extraKeys`). They are leased, or read through the group's log, like keys that the client has named.
 * - All other pattern keys are fetched as a client would fetch them, and are no snapshot. These are the keys beyond a
 *   group's border, and ordinary keys if there are too many to lease.
 *
 * Writes to the source wait between two runs. Otherwise each run could find new elements, and the command would never
 * end.
 */

import RedisParser from 'redis-parser';
import type { Allowance } from '../../base/budget.ts';
import { errorFromText } from '../../base/error-codes.ts';
import { ReplyError } from '../../base/errors.ts';
import { tunable } from '../../base/tunable.ts';
import { FetchedValues } from '../../connection/client.ts';
import { itemsShown } from '../../crdt/collections/field-expiry.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { HASH, STRING } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import type { Server } from '../../services/context.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';
import { needKeys } from '../scripting/transactions.ts';

/** The most pattern keys that a command leases. More leases would block too many keys for too long. */
export const MAX_LEASED_KEYS = 10_000;
/** The most values that are requested from other nodes at a time. */
const FETCH_VALUES = tunable('sort-fetch-values', 4096, 1);
/** The position of the source among the arguments. */
const SOURCE = 1;

/** Refers to the value of a string, or with `field` to the value of a hash's field. */
export interface ValueRef {
  key: string;
  field: string | null;
}

export type Values = readonly (string | null)[];

/** Returns the value that a pattern means for an element, or null if it means none. */
export function valueRefOf(pattern: string, element: string): ValueRef | null {
  const star = pattern.indexOf('*');
  if (star < 0) return null;
  const arrow = pattern.indexOf('->', star + 1);
  const hasField = arrow >= 0 && arrow + 2 < pattern.length;
  const end = hasField ? arrow : pattern.length;
  return {
    key: pattern.slice(0, star) + element + pattern.slice(star + 1, end),
    field: hasField ? pattern.slice(arrow + 2) : null,
  };
}

/** Counts the memory of a value that was looked up, and returns the value. */
function counted(allowance: Allowance, value: string | null): string | null {
  allowance.take(value?.length ?? 0);
  return value;
}

/** Returns the wanted values. Throws `MISS` or `RunAgain` if some of them are not at hand. */
export function lookUpValues(c: CommandContext, wanted: readonly (ValueRef | null)[], allowance: Allowance): Values {
  const refs = wanted.filter((ref) => ref !== null);
  const isNested = c.whole !== c.argv;
  const { isAlone } = c.server.allKeys;
  if (!isAlone && !isNested) {
    const read = readerInCluster(c, refs, allowance);
    return wanted.map((ref) => ref && counted(allowance, read(ref)));
  }
  const names = refs.map(({ key }) => key);
  if (!isAlone) needKeys(c, names);
  const cold = placesOnDisk(c, names);
  if (cold.length > 0) {
    if (!isNested) c.holdWrites(SOURCE);
    c.keys.scope.miss(cold[0], cold);
  }
  return wanted.map((ref) => ref && counted(allowance, readHere(c, ref)));
}

function placesOnDisk({ keys, db }: CommandContext, names: Iterable<string>): KeyPlace[] {
  const places: KeyPlace[] = [];
  for (const key of names) {
    const slot = keys.groups.slotOf(key);
    if (!keys.isResident(db, key, slot)) places.push({ db, key, slot });
  }
  return places;
}

function readHere({ keys, db, now }: CommandContext, { key, field }: ValueRef): string | null {
  const o = keys.find(db, key, keys.groups.slotOf(key));
  if (o === null || o.type !== (field === null ? STRING : HASH)) return null;
  if (field === null) return o.text();
  return itemsShown(o.state!, HASH, now)?.get(hashField(field))?.data ?? null;
}

/** Returns a function that reads any of these values. Throws `RunAgain` if some of them are not at hand. */
function readerInCluster(
  c: CommandContext,
  refs: readonly ValueRef[],
  allowance: Allowance,
): (ref: ValueRef) => string | null {
  const { argv, client, db, keys, server, table } = c;
  const { groups } = keys;
  const fetched = client.progress?.fetched ?? null;
  if (fetched?.error) throw fetched.error;
  const group = groups.at(c.slot(SOURCE));
  const isLogged = server.routing!.cluster.groups.at(c.slot(SOURCE)) !== null;
  const named = new Set(table.keyPositions(table.find(argv)!.spec, argv)!.map((i) => argv.str(i)));
  const added = new Set<string>();
  for (const { key, field } of refs)
    if (!named.has(key) && !fetched?.has(key, field) && groups.at(groups.slotOf(key)) === group) added.add(key);
  // A rerun must not fetch ordinary keys, because reads of its slots wait until it has finished.
  const isTooWide = argv.extraKeys + added.size > MAX_LEASED_KEYS || (fetched?.isTooWide ?? false);
  const fetchesAll = isTooWide && added.size > 0 && !isLogged && !c.isRerun;
  if (fetchesAll) added.clear();
  const isHere = (key: string) => named.has(key) || added.has(key);
  const missing = refs.filter(({ key, field }) => !isHere(key) && !fetched?.has(key, field));
  const mayUse = (key: string) => isLogged && c.mayAlsoUse(db, key, c.slot(SOURCE));
  const mustName = ![...added].every(mayUse);
  if (!mustName && missing.length === 0)
    return (ref) => (isHere(ref.key) ? readHere(c, ref) : fetched!.get(ref.key, ref.field));

  const progress = client.keepProgress();
  if (isLogged) c.holdWrites(SOURCE);
  else progress.keepsKeys = client.routing.mustRunHere = true;
  const waits: Promise<void>[] = [];
  // The load of a moving key would wait for the whole move. The next run needs that key, and waits with a time limit.
  const cold = placesOnDisk(c, added).filter(({ key }) => !keys.lock.has(key));
  if (cold.length > 0) waits.push(server.store.keyCache.loadForUse(cold, false, server.store.keyCache.limit));
  if (missing.length > 0) {
    const values = (progress.fetched ??= new FetchedValues());
    values.isTooWide ||= fetchesAll;
    const noteError = (error: unknown) => {
      values.error = error;
    };
    waits.push(fetchValues(server, client.db, missing, values, allowance).catch(noteError));
  }
  // A failed disk read is ignored here. The next run names the key, and so reports the failure.
  const after = waits.length === 0 ? null : Promise.allSettled(waits);
  throw new RunAgain(after, mustName ? argv.withExtraKeys([...added]) : null);
}

/** Reads values as a client would, and puts them into `values`. */
async function fetchValues(
  server: Server,
  db: number,
  refs: readonly ValueRef[],
  values: FetchedValues,
  allowance: Allowance,
): Promise<void> {
  const keep = ({ key, field }: ValueRef, reply: unknown) =>
    values.set(key, field, counted(allowance, reply instanceof Buffer ? reply.latin1Slice() : null));
  const fetchStrings = async (strings: readonly ValueRef[]) => {
    if (strings.length === 0) return;
    const replies = await ask(server, db, ['MGET', ...strings.map(({ key }) => key)]);
    for (const [i, ref] of strings.entries()) keep(ref, (replies as unknown[])[i]);
  };
  const fetchField = async (ref: ValueRef) => keep(ref, await ask(server, db, ['HGET', ref.key, ref.field!]));
  // No other command may begin before the present run has ended.
  await null;
  for (let at = 0; at < refs.length;) {
    const some = refs.slice(at, (at += FETCH_VALUES.cap(refs.length - at)));
    const fields = some.filter(({ field }) => field !== null);
    await Promise.all([fetchStrings(some.filter(({ field }) => field === null)), ...fields.map(fetchField)]);
  }
}

/** Runs a read, and throws its error reply. A key of the wrong type counts as missing, as it does for `SORT`. */
async function ask(server: Server, db: number, args: readonly string[]): Promise<unknown> {
  const bytes = await server.ask(Argv.from(args), db, 2);
  let reply: unknown = null;
  const parser = new RedisParser({
    returnReply: (r: unknown) => (reply = r),
    returnError: ({ message }: Error) => (reply = message.startsWith('WRONGTYPE') ? null : errorFromText(message)),
    returnBuffers: true,
  });
  parser.execute(bytes);
  if (reply instanceof ReplyError) throw reply;
  return reply;
}
