/**
 * Tracks the keys that a script or transaction names, together with the keys that its current run has turned out to
 * need.
 *
 * A transaction can hold thousands of scripts, and each can use keys of its own. All nested commands of a run therefore
 * share one set, and the new keys are written into the command's arguments once, when the run ends.
 */
import { ADDED_KEY_BYTES } from '../../base/limits.ts';
import { Argv } from '../../resp/argv.ts';
import type { NeededKey } from './command.ts';
import type { CommandTable } from './table.ts';

/** Up to this many keys are compared in place, which is faster than decoding and hashing them. */
const MAX_COMPARED_KEYS = 16;
const NO_POSITIONS: readonly number[] = [];
/** A key's name is in memory this many times: in the arguments, in this set, in a place, and in the name of a pin. */
const NAME_COPIES = 4;

const bytesOfKey = (nameBytes: number) => ADDED_KEY_BYTES + NAME_COPIES * nameBytes;

export class NamedKeys {
  /** The memory of the keys that this run and earlier runs have added, in bytes. Watched keys count too. */
  addedBytes = 0;
  private readonly whole: Argv;
  private readonly table: CommandTable;
  /** The arguments as they were when the run began, and the positions of the keys that are compared in place. */
  private readonly original = new Argv(0);
  private readonly compared: readonly number[];
  /** The names of all other keys, indexed by the database number that clients use. */
  private readonly names: Set<string>[] = [];
  /** The keys that are not in the arguments yet. */
  private readonly added: NeededKey[] = [];

  /** @param whole the arguments of the script or transaction */
  constructor(whole: Argv, table: CommandTable) {
    this.whole = whole;
    this.table = table;
    const positions = whole.keyList?.positions ?? table.keyPositions(table.find(whole)!.spec, whole)!;
    this.original.replaceBy(whole);
    this.original.keyList = whole.keyList;
    this.compared = positions.length <= MAX_COMPARED_KEYS ? positions : NO_POSITIONS;
    if (this.compared !== positions)
      for (const i of positions) (this.names[whole.keyList!.databaseAt(i)!] ??= new Set()).add(whole.str(i));
    // Both scripts and transactions list the keys of earlier runs first, and keep their number in argument 1.
    for (let k = whole.int(1) - 1; k >= 0; k--) this.addedBytes += bytesOfKey(whole.len(positions[k]));
  }

  has(db: number, key: string): boolean {
    const { original } = this;
    for (const i of this.compared) if (original.equals(i, key) && original.keyList!.databaseAt(i) === db) return true;
    return this.isAmongOthers(db, key);
  }

  /** Returns true if argument `at` of a call is one of the few keys that are compared in place. It makes no string. */
  isAmongFew(db: number, call: Argv, at: number): boolean {
    const { original } = this;
    const { buf, offsets } = call;
    const start = offsets[2 * at];
    const length = offsets[2 * at + 1] - start;
    for (const i of this.compared) {
      if (original.len(i) !== length) continue;
      // The keys of one script mostly have the same prefix, so they are compared from their ends.
      const from = original.offsets[2 * i];
      let k = length - 1;
      while (k >= 0 && original.buf[from + k] === buf[start + k]) k--;
      if (k < 0 && original.keyList!.databaseAt(i) === db) return true;
    }
    return false;
  }

  /** Returns true for any other key that the command has. */
  isAmongOthers(db: number, key: string): boolean {
    return this.names[db]?.has(key) ?? false;
  }

  /** Adds a key that the command does not have yet, for this run and later ones. */
  add(db: number, key: string): void {
    (this.names[db] ??= new Set()).add(key);
    this.added.push([db, key]);
    this.addedBytes += bytesOfKey(key.length);
  }

  /** Writes the added keys into the command's arguments at the end of a run. Returns true if there are any. */
  addToArguments(): boolean {
    const { whole, added } = this;
    if (added.length > 0) whole.replaceBy(this.table.find(whole)!.spec.withKeys!(whole, added));
    return added.length > 0;
  }
}
