/**
 * Counts this node's keys by type and length, for `INFO keysizes`. It scans the keys on demand, so that writes need not
 * maintain these counts.
 */
import { STRING, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import type { KeyRow } from '../../ports/engine.ts';
import { readOutline } from '../../store/disk/rows.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { KeyWalk, mayHaveKeys } from './key-walk.ts';

export class LengthWalk extends KeyWalk {
  private counts: number[][] = [];

  /** Resolves with the numbers of keys by type and by the bit length of their size. The inner arrays are sparse. */
  async run(db: Database, isWanted: () => boolean): Promise<number[][]> {
    this.counts = TYPE_NAMES.map(() => []);
    for (let p = 0; p < db.shards.length && isWanted(); p++) if (mayHaveKeys(db, p)) await this.walk(db, p);
    return this.counts;
  }

  protected addRecord(address: number): void {
    const { packed } = this.deps.store.keys;
    const type = packed.type(address);
    this.add(type, type === STRING ? packed.valueBytes(address) : packed.items(address).size);
  }

  protected addObject(o: StoredKey): void {
    this.add(o.type, o.type === STRING ? o.size() : (o.state?.itemsOf(o.type)?.size ?? 0));
  }

  protected async addSpread(row: KeyRow): Promise<void> {
    const { engine } = this.deps.store;
    this.addRow(row, await readOutline(engine, row));
  }

  private add(type: number, length: number): void {
    const bits = 32 - Math.clz32(length);
    this.counts[type][bits] = (this.counts[type][bits] ?? 0) + 1;
  }
}
