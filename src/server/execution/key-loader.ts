/**
 * Loads the keys that a command needs from disk. When a handler finds that a key is not in memory, it throws `MISS`.
 * All keys that the command names are then read together, as are the keys of the client's next pipelined commands.
 *
 * Some commands discover what they need while they run: the pattern keys of `SORT`, or a few leaves (B-tree pages) of a
 * large collection (`commands/collections/by-leaves`). Each load requests all that the command has named or missed so
 * far. So every run gets further than the one before, until the command finishes or its keys are too large.
 */

import { KEYS_MOVING, keysTooLarge, keyTooLarge, type MemoryLimit, scriptKeysTooLarge } from '../../base/errors.ts';
import { PREFETCH_COMMANDS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { leavesNamedBy, usesLeaves } from '../../commands/collections/by-leaves.ts';
import type { Command } from '../../commands/core/table.ts';
import { BODY } from '../../commands/scripting/transactions.ts';
import type { Misses, WaitingCommand } from '../../connection/waiting-command.ts';
import { sleep } from '../../ports/clock.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import { wouldExceed } from '../../store/disk/batch-loads.ts';
import { DamagedKeyError } from '../../store/disk/damage.ts';
import type { KeyCache } from '../../store/disk/key-cache.ts';
import { withLeavesAhead } from '../../store/disk/read-ahead.ts';
import { type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import { waitMsFor } from './moving-keys.ts';
import type { Runner } from './runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'store' | 'timers' | 'table' | 'output' | 'dbOf'>;

/** A command with at most this many keys on disk has only the limit `KeyCache.loadLimit`. */
const FEW_KEYS = 64;
/** Prefetching for a pipeline ends at this many bytes, because large values would leave memory before their use. */
const PREFETCH_BYTES = tunable('disk-prefetch-bytes', 1024 * 1024, 1);
/** How long a load of many keys keeps a script's other keys from being evicted, in ms. */
const KEEP_MS = 2000;
/**
 * After this many misses, a command loads a collection whole if that fits. Scripts and transactions have the lower
 * limit `MAX_MISSES_OF_NESTED`, because each miss undoes their work.
 */
const MAX_MISSES = tunable('leaf-misses', 128, 1);
const MAX_MISSES_OF_NESTED = tunable('nested-leaf-misses', 32, 1);

/** A command's misses are checked for a walk over a collection at every so many of them. */
const WALK_MISSES = tunable('walk-misses', 4, 1);

/** Returns true for a script or transaction. Its nested commands report for themselves when they need a whole key. */
function hasParts({ spec }: Command): boolean {
  return spec.withKeys !== undefined;
}

/**
 * Returns the memory limit for all keys of a command with many keys on disk, in bytes. MGET has the limit of a reply,
 * because it returns all that it loads.
 */
function maxBytes(command: Command, reply: number, { limit, objectLimit, loadLimit }: KeyCache): number {
  if (command.fullName === 'mget') return reply;
  if (command.name === BODY || !command.write) return limit;
  return hasParts(command) ? Math.max(limit, objectLimit) : loadLimit;
}

/**
 * Returns a check that rejects if the keys of a script can't be in memory together. It reads only their sizes, because
 * loading until the limit is reached would take long, and would push all other keys out of memory. Returns null for
 * other commands, whose clients have named the keys themselves, and for few keys.
 */
export function checkScriptKeys(
  store: Runner['store'],
  command: Command,
  places: readonly KeyPlace[],
  most: number,
  limit: MemoryLimit,
): Promise<void> | null {
  if (command.group !== 'scripting' || places.length <= FEW_KEYS) return null;
  return wouldExceed(store, places, most).then((exceeds) => {
    if (exceeds) throw scriptKeysTooLarge(most, limit);
  });
}

export class KeyLoader {
  private readonly runner: RunnerView;
  private readonly parser = new RequestParser();
  private readonly argv = new Argv(64);
  /**
   * True if the command that has just run needs a key from disk, so that prefetching for its pipeline is worthwhile.
   */
  private hasMissed = false;

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Loads the key that the current command has missed, and all other keys that the command names. */
  fetch(record: WaitingCommand, command: Command, argv: Argv): Promise<void> {
    const loaded = this.load(record, command, argv);
    const { deletes, group } = command.spec;
    if (deletes !== true && (group !== 'string' || !command.write || command.restsOnState(argv))) return loaded;
    // The command deletes or overwrites its keys regardless of their values, so a damaged key can be discarded.
    return loaded.catch((error) => {
      if (!(error instanceof DamagedKeyError) || error.lost === null) throw error;
      this.runner.store.damage.discard(error.lost, deletes === true);
    });
  }

  private async load(record: WaitingCommand, command: Command, argv: Argv): Promise<void> {
    const { keys, output, store, timers } = this.runner;
    const { keyCache } = store;
    this.hasMissed = true;
    const missed = (record.misses = this.withMiss(record.misses, command));
    // A preparation is slow work that is done in slices before the command runs again. It is requested only once.
    const named = [...missed.places];
    missed.places = named.filter((place) => place.preparation === undefined);
    this.collectKeys(command, argv, named);
    const places = named.filter((place) => command.write || !keys.partialKeys.isHiddenFromReads(place));
    const cold = places.filter(({ db, key, slot }) => !keys.isKnown(db, key, slot));
    const hasMany = cold.length > FEW_KEYS && new Set(cold.map(({ key }) => key)).size > FEW_KEYS;
    const most = hasMany ? maxBytes(command, output.w.limit, keyCache) : keyCache.loadLimit;
    // A write would load all that is left of an expired collection, while that is being removed in parts.
    if (command.write && places.some((place) => store.expiry.shrinking.has(keys.partialKeys.at(place)!)))
      throw keyTooLarge(most);
    const limit = hasMany ? 'key budget' : 'load limit';
    try {
      const check = checkScriptKeys(store, command, places, most, limit);
      if (check !== null) await check;
      if (hasMany && hasParts(command)) keyCache.unloader.keepAll(KEEP_MS);
      // The command has reached a moving key that it does not name, and waits no longer than one that does.
      const { move } = this.runner.server.listChanges;
      if (move !== null && places.some(({ key }) => keys.lock.has(key))) {
        const ms = Math.ceil(Math.max(0, waitMsFor(move, this.runner)));
        await Promise.race([keys.lock.whenReleased(), sleep(timers, ms)]);
        if (keys.lock.move !== null) throw KEYS_MOVING;
      }
      await keyCache.loadForUse(places, command.write, most);
    } finally {
      timers.endOfTick(() => {
        if (record.misses === missed) record.misses = null;
      });
    }
    // A few keys that have come in one piece are in memory anyway, so the command may use them whatever their size.
    const isReady = !hasMany && missed.times === 1 && places.every((place) => keys.isAtHand(place));
    const needed = command.write ? places : places.filter((place) => !keys.partialKeys.isHiddenFromReads(place));
    if (isReady || keyCache.bytesOf(needed) <= most) return;
    if (places.every(({ key }) => key === places[0].key)) throw keyTooLarge(most);
    throw command.group === 'scripting' ? scriptKeysTooLarge(most, limit) : keysTooLarge(most);
  }

  /** Returns what the current command has just missed, together with what it has missed in its earlier runs. */
  private withMiss(earlier: Misses | null, command: Command): Misses {
    const { keys, store } = this.runner;
    const { times, places } = earlier ?? { times: 0, places: [] };
    let place = keys.scope.missing!;
    const [o, previous = NO_LEAVES] = [keys.partialKeys.at(place), places[0]?.leaves];
    const mayWalk = previous.length > 1 || (previous.length === 1 && times % WALK_MISSES.value === 0);
    if (o !== null && place.leaves?.length === 1 && WALK_MISSES.countIf(mayWalk))
      place = { ...place, leaves: withLeavesAhead(o.state!, place.leaves[0], previous) };
    if ((hasParts(command) ? MAX_MISSES_OF_NESTED : MAX_MISSES).isReachedBy(times) && o !== null) {
      const whole = { ...place, leaves: undefined };
      if (store.keyCache.bytesOf([whole]) <= store.keyCache.objectLimit) place = whole;
    }
    return { times: times + 1, places: [place, ...keys.scope.alsoMissing, ...places] };
  }

  /** Appends the command's keys to `places`, each with the leaves that its arguments name. */
  private collectKeys(command: Command, argv: Argv, places: KeyPlace[]): void {
    const { keys, table } = this.runner;
    for (const i of table.keyPositions(command.spec, argv) ?? []) {
      const place: KeyPlace = { db: this.runner.dbOf(argv, i), key: argv.str(i), slot: argv.slot(i, keys.groups) };
      if (usesLeaves(command.spec) || hasParts(command)) {
        const o = keys.partialKeys.at(place);
        place.leaves = o === null ? NO_LEAVES : leavesNamedBy(command.spec, argv, o);
      }
      places.push(place);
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
      if (command.name === 'select' || command.subcommands !== null) break;
      this.collectKeys(command, argv, places);
      writes ||= command.write;
    }
    const cold = places.filter((place) => !runner.keys.isAtHand(place));
    // A read error is ignored here. The command that needs the key will report it.
    if (cold.length > 0) runner.store.keyCache.loadForUse(cold, writes, PREFETCH_BYTES.value).catch(() => {});
  }
}
