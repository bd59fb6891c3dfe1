/** Remembers the keys that a target had before an import, because without `--replace` no command may change them. */
import type { CommandTable } from '../../commands/core/table.ts';
import { keyName } from '../redis-files/omissions.ts';
import { loadCommands, placesOf } from './command-keys.ts';
import { KeyNumbers } from './key-numbers.ts';
import type { KeyReader } from './key-reader.ts';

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
