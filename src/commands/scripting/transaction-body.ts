/**
 * Reads the arguments of a transaction's *body*, the internal command that runs in place of EXEC. A body travels between
 * nodes, so its form is a part of the bus protocol:
 *
 *     name  number of watched keys  [database  key  version token] ...  [database  argc  arguments ...] ...
 *
 * Ordering, routing, the handler and the commit all need the body's commands or keys. The body is read once for all of
 * them, and the result stays with its arguments.
 */
import type { Argv, KeyList } from '../../resp/argv.ts';
import type { Part } from '../core/command.ts';
import type { CommandTable } from '../core/table.ts';

export class TransactionBody implements KeyList {
  readonly parts: Part[] = [];
  /** The positions of the keys, of which the first `watchedCount` are the watched ones. */
  readonly positions: number[] = [];
  readonly watchedCount: number;
  /** The database of the first key. Most transactions use no other. */
  private firstDb = 0;
  /** The databases of the keys that are not in `firstDb`, by position. */
  private otherDbs: Map<number, number> | null = null;

  static of(argv: Argv, table: CommandTable): TransactionBody {
    return argv.keyList instanceof TransactionBody ? argv.keyList : (argv.keyList = new TransactionBody(argv, table));
  }

  private constructor(body: Argv, table: CommandTable) {
    this.watchedCount = body.int(1);
    let at = 2;
    for (let n = 0; n < this.watchedCount; n++, at += 3) this.addKey(body.int(at), at + 1);
    while (at < body.argc) {
      const db = body.int(at);
      const from = at + 2;
      const argv = body.part(from, body.int(at + 1));
      const command = table.resolve(argv);
      this.parts.push({ db, command: command!, argv });
      at = from + argv.argc;
      if (command === null) continue;
      if (command.onlyKey > 0 && command.keyed && command.onlyKey < argv.argc) this.addKey(db, from + command.onlyKey);
      else for (const i of table.keyPositions(command.spec, argv) ?? []) this.addKey(argv.databaseOf(i, db), from + i);
    }
  }

  private addKey(db: number, position: number): void {
    if (this.positions.length === 0) this.firstDb = db;
    else if (db !== this.firstDb) (this.otherDbs ??= new Map()).set(position, db);
    this.positions.push(position);
  }

  databaseAt(i: number): number {
    return this.otherDbs?.get(i) ?? this.firstDb;
  }
}
