/**
 * Keys on disk that commands need. When a command has met one (`MISS`), all keys that it names are read at once,
 * together with those of the commands that its client has sent after it.
 */
import { ReplyError } from '../../base/errors.ts';
import { PREFETCH_COMMANDS } from '../../base/limits.ts';
import type { Command } from '../../commands/core/table.ts';
import { BODY } from '../../commands/scripting/transactions.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';
import { DamagedKeyError } from '../../store/disk/damage.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Runner } from './runner.ts';

/** Keys that are read from disk together for one command. */
const FETCH_KEYS = 64;

/** Most memory for a command's keys together: MGET replies with all of it, and a deletion must always be possible. */
function mostBytes({ spec, write }: Command, reply: number, memory: number): number {
  if (spec.name === 'mget') return reply;
  return write && spec.name !== BODY ? Number.POSITIVE_INFINITY : memory;
}

function tooMuch(bytes: number): ReplyError {
  const mb = Math.floor(bytes / 2 ** 20);
  return new ReplyError(
    `ERR the keys of this command hold more than the ${mb} MB that there is memory for; name fewer at a time`,
  );
}

export class KeyLoader {
  private readonly runner: Runner;
  private readonly parser = new RequestParser();
  private readonly argv = new Argv(64);
  /** The command that has just run needs a key from disk. */
  private isMet = false;

  constructor(runner: Runner) {
    this.runner = runner;
  }

  /** Reads the key that the present command has missed, and all others that it names. */
  fetch(command: Command, argv: Argv): Promise<void> {
    const loaded = this.load(command, argv);
    const { deletes, group } = command.spec;
    if (deletes !== true && (group !== 'string' || !command.write || command.restsOnState(argv))) return loaded;
    // it replaces its keys whatever they hold
    return loaded.catch((error) => {
      if (!(error instanceof DamagedKeyError) || error.lost === null) throw error;
      this.runner.store.damage.discard(error.lost, deletes === true);
    });
  }

  private load(command: Command, argv: Argv): Promise<void> {
    const { keys, store } = this.runner;
    this.isMet = true;
    const places: KeyPlace[] = [keys.scope.missing!, ...keys.scope.alsoMissing];
    // work that is done ahead needs the keys in memory as well
    const worksAhead = keys.scope.missing!.preparation !== undefined;
    this.collectKeys(command, argv, places, worksAhead);
    if (places.length <= FETCH_KEYS || worksAhead) return store.keyCache.loadForUse(places, command.write);
    // keys that are in memory by now count as well
    const all: KeyPlace[] = [keys.scope.missing!, ...keys.scope.alsoMissing];
    this.collectKeys(command, argv, all, true);
    return this.fetchMany(command, all);
  }

  /** Many keys may take more memory than there is, which is only known when they are loaded: then the command fails. */
  private async fetchMany(command: Command, places: readonly KeyPlace[]): Promise<void> {
    const { output, store } = this.runner;
    const most = mostBytes(command, output.w.limit, store.keyCache.limit);
    let bytes = 0;
    let step = FETCH_KEYS;
    for (let at = 0; at < places.length; ) {
      const some = places.slice(at, at + step);
      at += step;
      await store.keyCache.loadForUse(some, command.write);
      for (const place of some) bytes += this.sizeOf(place);
      if (bytes > most) throw tooMuch(most);
      // small keys are read in larger steps
      if (bytes < most / 16) step *= 2;
    }
    // the first ones may have left memory again, and the command needs all of them at once
    await store.keyCache.load([...places]);
  }

  private sizeOf({ db, key, slot }: KeyPlace): number {
    const { keys } = this.runner;
    const shard = keys.shard(db, slot);
    const a = shard.recordOf(key);
    if (a !== 0) return keys.packed.valueBytes(a);
    const o = shard.peek(key);
    return o?.state?.bytes ?? o?.size() ?? 0;
  }

  /** Adds the keys that a command names and that are not in memory, or all of them. */
  private collectKeys(command: Command, argv: Argv, places: KeyPlace[], all = false): void {
    const { keys, table } = this.runner;
    for (const i of table.keyPositions(command.spec, argv) ?? []) {
      const key = argv.str(i);
      const slot = argv.slot(i);
      const db = this.runner.dbOf(argv, i);
      if (all || !keys.isResident(db, key, slot)) places.push({ db, key, slot });
    }
  }

  /**
   * A pipelining client waits for a key from disk. The keys of its next commands are read in the same read, or each
   * would wait in turn. Nothing runs; if a command turns out differently, its keys were read in vain.
   */
  prefetchPipeline(buf: Buffer, start: number, end: number): void {
    if (!this.isMet) return;
    this.isMet = false;
    const { argv, parser, runner } = this;
    parser.reset();
    const places: KeyPlace[] = [];
    let writes = false;
    let at = start;
    for (let n = 0; n < PREFETCH_COMMANDS && at < end; n++) {
      at = parser.next(argv, buf, at, end);
      if (at < 0) break;
      const command = argv.argc === 0 ? null : runner.table.resolve(argv);
      // not a command that clients can send, whose arguments may be anything
      if (command === null || command.internal) break;
      // a command that changes the database changes the meaning of the names after it
      if (command.spec.name === 'select' || command.subcommands !== null) break;
      this.collectKeys(command, argv, places);
      writes ||= command.write;
    }
    // the command that needs them will report the error
    if (places.length > 0) runner.store.keyCache.loadForUse(places, writes).catch(() => {});
  }
}
