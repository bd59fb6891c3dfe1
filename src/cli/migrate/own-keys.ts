/**
 * Remembers the keys that a target had before an import. Without `--replace` no replayed command may change them. With
 * it, such a key is removed before the first command that uses it, because the source did not have it at that point.
 */
import type { CommandTable } from '../../commands/core/table.ts';
import { KeyNumbers } from '../copy/key-numbers.ts';
import type { KeyReader } from '../copy/key-reader.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { keyName } from '../redis-files/omissions.ts';
import { loadCommands, type Place, placesOf } from './command-keys.ts';

/** Thrown if an import would have to change what the target had before. */
export class OwnKeyError extends Error {
  constructor(what: string) {
    super(`${what}: empty the target, or pass --replace`);
  }
}

export class OwnKeys {
  private readonly names = new KeyNumbers();
  private readonly databases = new Set<number>();
  private table!: CommandTable;

  /** Resolves with null if the target has no key for which `isOfImport` is true. */
  static async read(target: KeyReader, isOfImport: (key: string) => boolean = () => true): Promise<OwnKeys | null> {
    const own = new OwnKeys();
    for (const db of await target.databases())
      for await (const names of target.names(db))
        for (const name of names.filter(isOfImport)) {
          own.names.set(db, name, 1);
          own.databases.add(db);
        }
    if (own.databases.size === 0) return null;
    own.table = await loadCommands();
    return own;
  }

  /** Records that a snapshot has the key, so that the target's key is the source's from now on. */
  noteKey({ db, key }: Place): void {
    this.names.set(db, key, 0);
  }

  /** Prepares the target for the next command, or those of the next transaction. Throws if that is not allowed. */
  async makeWayFor(commands: readonly string[][], targetWriter: TargetWriter): Promise<void> {
    let { db } = targetWriter.pipeline;
    const swaps: number[][] = [];
    for (const args of commands) {
      if (/^select$/i.test(args[0])) db = Number(args[1]);
      if (/^swapdb$/i.test(args[0])) swaps.push(args.slice(1).map(Number));
      if (!targetWriter.replaces) this.expectUnusedBy(db, args);
      for (const { db: later, key } of placesOf(this.table, db, args)) {
        // The key is removed before the transaction, and so in the database that has it before the swaps.
        const now = swaps.reduceRight((at, [a, b]) => (at === a ? b : at === b ? a : at), later);
        if (this.names.get(now, key) === 0) continue;
        this.noteKey({ db: now, key });
        const reply = await targetWriter.pipeline.askIn(now, 'UNLINK', key);
        if (reply instanceof Error) targetWriter.reportFailure(keyName(key), reply.message);
      }
    }
    for (const [a, b] of swaps) this.names.swap(a, b);
  }

  /** Throws if a command of the source, which runs in database `db`, uses one of the keys. */
  expectUnusedBy(db: number, args: string[]): void {
    const name = args[0].toUpperCase();
    const emptied = name === 'FLUSHDB' ? [db] : name === 'SWAPDB' ? args.slice(1).map(Number) : [];
    if (name === 'FLUSHALL' || emptied.some((one) => this.databases.has(one)))
      throw new OwnKeyError(`a ${name} of the source would remove keys that the target had before`);
    const used = placesOf(this.table, db, args).find((place) => this.names.get(place.db, place.key) !== 0);
    if (used !== undefined)
      throw new OwnKeyError(`a ${name} of the source uses ${keyName(used.key)}, which the target had before`);
  }
}
