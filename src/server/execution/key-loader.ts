/**
 * Loads the keys that a command needs from disk. When a handler finds that a key is not in memory, it throws `MISS`.
 * All keys that the command names are then read together, as are the keys of the client's next pipelined commands.
 *
 * Some commands need only a few leaves (B-tree pages) of a large collection, and discover these leaves one at a time
 * (`commands/collections/by-leaves`). Each read requests all leaves that the command has missed so far, so that none of
 * them is evicted before the command finishes.
 */
import { ReplyError } from '../../base/errors.ts';
import { PREFETCH_COMMANDS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { leavesNamedBy, usesLeaves } from '../../commands/collections/by-leaves.ts';
import type { Command } from '../../commands/core/table.ts';
import { BODY } from '../../commands/scripting/transactions.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import type { Client } from '../../session/client.ts';
import { DamagedKeyError } from '../../store/disk/damage.ts';
import type { KeyCache } from '../../store/disk/key-cache.ts';
import { type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import type { Runner } from './runner.ts';

/** The number of keys in the first disk read of a command that names many keys. */
const FETCH_KEYS = tunable('load-first-keys', 64, 1);
/** A command with at most this many keys is never refused for their size. */
const UNCHECKED_KEYS = 64;
/** The most keys in one disk read. `KEEP_MS` is how long each read keeps a script's keys from being evicted, in ms. */
const MAX_FETCH_KEYS = tunable('load-keys', 4096, 1);
const KEEP_MS = 2000;
/**
 * After this many misses, a command loads whole keys and no longer single leaves. Scripts and transactions have the
 * lower limit `MAX_MISSES_OF_NESTED`, because each miss undoes their work.
 */
const MAX_MISSES = tunable('leaf-misses', 128, 1);
const MAX_MISSES_OF_NESTED = tunable('nested-leaf-misses', 32, 1);

/** A `Runner` that also exposes the client of the current command. */
export type LoadingRunner = Runner & { readonly client: Client };

/** Returns true for a script or transaction. Its nested commands report for themselves when they need a whole key. */
function hasParts({ spec }: Command): boolean {
  return spec.withKeys !== undefined;
}

/**
 * Returns the memory limit for all keys of one command together, in bytes. MGET has the limit of a reply, because it
 * returns all that it loads. Plain writes have no limit, because deleting keys must always be possible.
 */
function maxBytes(command: Command, reply: number, { limit, objectLimit }: KeyCache): number {
  if (command.spec.name === 'mget') return reply;
  if (command.spec.name === BODY || !command.write) return limit;
  return hasParts(command) ? Math.max(limit, objectLimit) : Number.POSITIVE_INFINITY;
}

function tooMuch(bytes: number): ReplyError {
  const mb = Math.floor(bytes / 2 ** 20);
  return new ReplyError(
    `ERR the keys of this command hold more than the ${mb} MB that there is memory for; name fewer at a time`,
  );
}

export class KeyLoader {
  private readonly runner: LoadingRunner;
  /**
   * For each client, the keys and leaves that its current command has missed so far. `command` is the value of
   * `Client.commands` that identifies that command.
   */
  private readonly missed = new Map<Client, { command: number; places: KeyPlace[] }>();
  private readonly parser = new RequestParser();
  private readonly argv = new Argv(64);
  /**
   * True if the command that has just run needs a key from disk, so that prefetching for its pipeline is worthwhile.
   */
  private hasMissed = false;

  constructor(runner: LoadingRunner) {
    this.runner = runner;
  }

  /** Loads the key that the current command has missed, and all other keys that the command names. */
  fetch(command: Command, argv: Argv): Promise<void> {
    const loaded = this.load(command, argv);
    const { deletes, group } = command.spec;
    if (deletes !== true && (group !== 'string' || !command.write || command.restsOnState(argv))) return loaded;
    // The command deletes or overwrites its keys regardless of their values, so a damaged key can be discarded.
    return loaded.catch((error) => {
      if (!(error instanceof DamagedKeyError) || error.lost === null) throw error;
      this.runner.store.damage.discard(error.lost, deletes === true);
    });
  }

  private load(command: Command, argv: Argv): Promise<void> {
    const { keys, store } = this.runner;
    this.hasMissed = true;
    const places: KeyPlace[] = [keys.scope.missing!, ...keys.scope.alsoMissing];
    // A preparation is slow work that is done in slices before the command runs again. It needs all of the command's
    // keys to stay in memory.
    const worksAhead = keys.scope.missing!.preparation !== undefined;
    this.collectKeys(command, argv, places, worksAhead);
    if (!worksAhead && !keys.partialKeys.isEmpty && !FETCH_KEYS.isExceededBy(places.length))
      return this.loadWithEarlier(command, places);
    if (!FETCH_KEYS.isExceededBy(places.length) || worksAhead) return store.keyCache.loadForUse(places, command.write);
    // The memory limit covers all keys of the command, so the list includes those that are already in memory.
    const all: KeyPlace[] = [keys.scope.missing!, ...keys.scope.alsoMissing];
    this.collectKeys(command, argv, all, true);
    return this.fetchMany(command, all);
  }

  /**
   * Loads the missed key (the first in the list) and the other listed keys, together with everything that the same
   * command has missed in its earlier runs.
   */
  private loadWithEarlier(command: Command, [place, ...others]: KeyPlace[]): Promise<void> {
    const { client, store, timers } = this.runner;
    const known = this.missed.get(client);
    const earlier = known?.command === client.commands ? known.places : [];
    const isTooOften = (hasParts(command) ? MAX_MISSES_OF_NESTED : MAX_MISSES).isReachedBy(earlier.length);
    const missed = {
      command: client.commands,
      places: [isTooOften ? { ...place, leaves: undefined } : place, ...earlier],
    };
    this.missed.set(client, missed);
    return store.keyCache.loadForUse([...missed.places, ...others], command.write).finally(() =>
      timers.endOfTick(() => {
        if (this.missed.get(client) === missed) this.missed.delete(client);
      }),
    );
  }

  /**
   * Loads many keys in steps, and throws as soon as they exceed the command's memory limit. The size of a key is known
   * only after loading it.
   */
  private async fetchMany(command: Command, places: readonly KeyPlace[]): Promise<void> {
    const { output, store } = this.runner;
    const most = maxBytes(command, output.w.limit, store.keyCache);
    let bytes = 0;
    let step = FETCH_KEYS.value;
    for (let at = 0; at < places.length; ) {
      const some = places.slice(at, at + step);
      at += step;
      if (hasParts(command)) store.keyCache.unloader.keepAll(KEEP_MS);
      await store.keyCache.loadForUse(some, command.write);
      for (const place of some) bytes += this.sizeOf(place);
      if (bytes > most && places.length > UNCHECKED_KEYS) throw tooMuch(most);
      // While the keys are small, the step size doubles.
      if (bytes < most / 16) step = MAX_FETCH_KEYS.cap(2 * step);
    }
    // The first keys may have been evicted meanwhile, and the command needs all of its keys at once.
    await store.keyCache.load([...places]);
  }

  private sizeOf({ db, key, slot }: KeyPlace): number {
    const { keys } = this.runner;
    const shard = keys.shard(db, slot);
    const a = shard.recordOf(key);
    if (a !== 0) return keys.packed.valueBytes(a);
    const o = shard.peek(key);
    if (o?.state?.absent) return o.cost;
    return o?.state?.bytes ?? o?.size() ?? 0;
  }

  /** Appends to `places` the command's keys that are not in memory or, if `all` is set, all of its keys. */
  private collectKeys(command: Command, argv: Argv, places: KeyPlace[], all = false, holds = true): void {
    const { keys, table } = this.runner;
    for (const i of table.keyPositions(command.spec, argv) ?? []) {
      const key = argv.str(i);
      const slot = argv.slot(i, keys.groups);
      const db = this.runner.dbOf(argv, i);
      const place: KeyPlace = { db, key, slot };
      if (usesLeaves(command.spec) || hasParts(command)) {
        const o = keys.partialKeys.at(place);
        place.leaves = o === null ? NO_LEAVES : leavesNamedBy(command.spec, argv, o);
      }
      // With `holds`, a key whose needed leaves are already in memory is listed too, so that these leaves are not
      // evicted.
      if (all || !keys.isAtHand(place) || (holds && place.leaves?.length)) places.push(place);
    }
  }

  /**
   * Starts loading the keys of the pipelined commands in buf[start, end), while the command before them waits for the
   * disk. Otherwise each of these commands would wait for a read of its own. No command runs here, so a wrong guess
   * only wastes a read.
   */
  prefetchPipeline(buf: Buffer, start: number, end: number): void {
    if (!this.hasMissed) return;
    this.hasMissed = false;
    const { argv, parser, runner } = this;
    parser.reset();
    const places: KeyPlace[] = [];
    let writes = false;
    let at = start;
    for (let n = 0; !PREFETCH_COMMANDS.isReachedBy(n) && at < end; n++) {
      at = parser.next(argv, buf, at, end);
      if (at < 0) break;
      const command = argv.argc === 0 ? null : runner.table.resolve(argv);
      // Clients can't send internal commands, so the arguments of such a command can't be trusted to be well-formed.
      if (command === null || command.internal) break;
      // After a command that may select another database, the database of the following keys is unknown.
      if (command.spec.name === 'select' || command.subcommands !== null) break;
      this.collectKeys(command, argv, places, false, false);
      writes ||= command.write;
    }
    // A read error is ignored here. The command that needs the key will report it.
    if (places.length > 0) runner.store.keyCache.loadForUse(places, writes).catch(() => {});
  }
}
