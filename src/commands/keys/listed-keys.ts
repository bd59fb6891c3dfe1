/**
 * Implements SCAN, KEYS, RANDOMKEY and DBSIZE inside a script or transaction. There these commands must reply
 * synchronously, and reflect the earlier writes of the script or transaction but none of its later writes.
 *
 * If all keys are in this node's memory, they are read directly. Otherwise the script or transaction is undone, the key
 * names are fetched (`connection/key-listing`), and it runs again. Each fetch covers a longer stretch of the keyspace than
 * the previous one, so a single SCAN step is cheap and a full scan needs only a few runs.
 */
import { OwnError, ReplyError, TooLargeError, WAITS_TOO_OFTEN } from '../../base/errors.ts';
import { MAX_SCRIPT_WAITS } from '../../base/limits.ts';
import { isFound, KeyListing, matches, type Search, Stretch } from '../../connection/key-listing.ts';
import { TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { POSITIONS, positionOf } from '../../ring/position.ts';
import type { Server } from '../../services/context.ts';
import { PAGE_KEYS, type Portion } from '../../services/keyspace/all-keys.ts';
import type { ScanStep } from '../../store/scan.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';

/** The first fetch of a scan covers at least FIRST_KEYS keys, and each further fetch covers GROWTH times as many. */
const FIRST_KEYS = 512;
const GROWTH = 16;
/** The memory in bytes that a listed key takes besides its name. */
const LISTED_BYTES = 96;
/** Lua prints 14 digits of a number, and a cursor has up to 16. So the cursors of scripts are multiples of this. */
export const LUA_ROUNDING = 100;
const ALL = Number.POSITIVE_INFINITY;

/** Returns the partitions that this node lists for the client, or null for all. */
type PortionOf = () => Promise<Portion> | Portion | null;

/** Returns true if every key of the current database is in this node's memory. */
export function areAllAtHand({ client, db, server }: CommandContext): boolean {
  const areHere = server.allKeys.isAlone || client.progress?.listing?.isFlushed(db) === true;
  return areHere && db.shards.every((shard) => shard.complete);
}

/**
 * Returns true if the current command is nested, and the functions of this file can answer it. After a flush or SWAPDB
 * no names can be fetched, because those commands cannot be undone.
 */
export function isListed(c: CommandContext): boolean {
  c.server.allKeys.mustHaveAllKeys(c.client.progress?.listing?.groups);
  return c.whole !== c.argv && (c.mayRunAgain || areAllAtHand(c));
}

/** Undoes the whole script or transaction, and runs it again when `fetch` has added to the listing. */
function fetchAndRunAgain(c: CommandContext, fetch: (listing: KeyListing) => Promise<unknown>): never {
  const { client, keys, server } = c;
  const listing = (client.keepProgress().listing ??= new KeyListing(keys));
  if (listing.failure !== null) throw listing.failure;
  if (++listing.fetches > MAX_SCRIPT_WAITS) throw WAITS_TOO_OFTEN;
  // The command must stay on this node, because another node would list a different portion of the keys.
  if (server.allKeys.scanOwners !== null && client.routing.seesMore && keys.groups.isEmpty)
    client.routing.mustRunHere = true;
  c.runClock.onRequest(client);
  const fetched = Promise.resolve(listing).then(fetch);
  throw new RunAgain(
    fetched.catch((error) => {
      listing.failure = error instanceof ReplyError ? error : new OwnError(`ERR ${error}`);
    }),
  );
}

/** Fills a stretch by scanning from its start until `most` keys have been passed. */
async function fill(server: Server, listing: KeyListing, stretch: Stretch, most: number, portion: Portion | null) {
  const { allKeys, keys, memory } = server;
  const { search } = stretch;
  const count = PAGE_KEYS.cap(most);
  let [cursor, passed] = [stretch.from, 0];
  do {
    const typed = search.type === null ? null : await allKeys.typed(search.db, cursor, count, portion);
    const step = typed ?? (await allKeys.step(search.db, cursor, count, portion));
    for (const [i, key] of step.keys.entries()) {
      if (!matches(search, key) || (typed !== null && TYPE_NAMES[typed.types[i]] !== search.type)) continue;
      stretch.add(key, positionOf(keys.groups.slotOf(key), key), passed + i);
      listing.bytes += key.length + LISTED_BYTES;
    }
    if (listing.bytes > memory.objects)
      throw new TooLargeError('the script or transaction lists more', memory.objects, 'list fewer keys at a time');
    passed += step.keys.length;
    cursor = step.cursor;
  } while (cursor !== 0 && passed < most);
  stretch.upTo = cursor || POSITIONS;
  listing.stretches.push(stretch);
}

/**
 * Returns the fetched stretch that contains `cursor`. If there is none, fetches it and runs the command again.
 * @param least the minimum number of keys that such a fetch covers
 */
function stretchAt(c: CommandContext, search: Search, cursor: number, least: number, portionOf: PortionOf): Stretch {
  const known = c.client.progress?.listing?.stretchesOf(search) ?? [];
  const stretch = known.findLast((one) => one.has(cursor));
  if (stretch !== undefined) return stretch;
  const { server } = c;
  const most = Math.max(least, FIRST_KEYS) * GROWTH ** known.length;
  return fetchAndRunAgain(c, async (listing) =>
    fill(server, listing, new Stretch(search, cursor), most, await portionOf()),
  );
}

/** Runs one SCAN step. Returns the keys that match the search, among about `count` keys from the cursor on. */
export function listStep(
  c: CommandContext,
  search: Search,
  cursor: number,
  count: number,
  portionOf: PortionOf,
): ScanStep {
  if (cursor < 0 || cursor >= POSITIONS) return { keys: [], cursor: 0 };
  if (!areAllAtHand(c)) {
    const stretch = stretchAt(c, search, cursor, count, portionOf);
    const made = c.client.progress!.listing!.step(stretch, cursor, count);
    // A rounded cursor may lie just before the end of a stretch. The step then continues in the next stretch.
    const isAtEnd = made.keys.length === 0 && made.cursor !== 0 && made.cursor - cursor < LUA_ROUNDING;
    return isAtEnd ? listStep(c, search, made.cursor, count, portionOf) : made;
  }
  const step = c.server.store.scanner.step(search.db, cursor, count) as ScanStep;
  const isSought = (key: string) => matches(search, key) && (search.type === null || isFound(c.keys, search, key));
  return { keys: step.keys.filter(isSought), cursor: step.cursor };
}

export function listAll(c: CommandContext, search: Search, portionOf: PortionOf): string[] {
  const pages: string[][] = [];
  let cursor = 0;
  do {
    const step = listStep(c, search, cursor, areAllAtHand(c) ? PAGE_KEYS.value : ALL, portionOf);
    pages.push(step.keys);
    cursor = step.cursor;
  } while (cursor !== 0);
  return pages.flat();
}

/** Returns a random key, or null if the database is empty. */
export function listRandom(c: CommandContext, portionOf: PortionOf): string | null {
  const search: Search = { db: c.db, pattern: null, type: null };
  const fraction = c.random.next();
  const isAtHand = areAllAtHand(c);
  let start = Math.floor(fraction * POSITIONS);
  // All RANDOMKEY calls of a script or transaction choose from the same sample, so that it is fetched only once.
  if (!isAtHand) start = (c.client.keepProgress().listing ??= new KeyListing(c.keys)).sampleFrom ??= start;
  const wanted = isAtHand ? 1 : FIRST_KEYS;
  const sample = new Set<string>();
  for (let cursor of [start, 0])
    while (sample.size < wanted) {
      const step = listStep(c, search, cursor, wanted, portionOf);
      for (const key of step.keys) sample.add(key);
      cursor = step.cursor;
      if (cursor === 0) break;
    }
  return [...sample][Math.floor(c.random.next() * sample.size)] ?? null;
}

/** Returns the number of keys in the current database. */
export function listSize(c: CommandContext): number {
  const { client, db, server } = c;
  const known = client.progress?.listing;
  if (!c.mayRunAgain) return db.keys;
  const size = known?.sizeOf(db) ?? server.allKeys.countAtOnce(db);
  return size ?? fetchAndRunAgain(c, async ({ sizes }) => sizes.set(db, await server.allKeys.count(db, client)));
}
