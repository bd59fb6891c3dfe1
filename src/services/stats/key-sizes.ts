/**
 * Measures the sizes of this node's keys, to report the largest keys and the totals by prefix (docs/MONITORING.md). A
 * large key on disk is measured without loading its contents.
 */
import { ENTRY_CODEC } from '../../crdt/core/entry.ts';
import { NONE, STRING, typeOfField, ZSET } from '../../crdt/core/kinds.ts';
import type { KeyRow } from '../../ports/engine.ts';
import { decodeLeaf } from '../../store/disk/leaf-rows.ts';
import { leafSummaryOfRow } from '../../store/disk/rows.ts';
import { ITEM_BYTES, type StoredKey } from '../../store/memory/stored-key.ts';
import { KeyWalk, mayHaveKeys, type WalkDeps } from './key-walk.ts';
import { NAME_BYTES, Tally } from './tally.ts';

/** Leaves that are read to learn the type of a large collection. */
const TYPE_LEAVES = 4;

export interface SizeOptions {
  readonly timeMs: number;
  /** How many of the largest keys are kept. */
  readonly count: number;
  /** A key's prefix ends at its last separator, or after `depth` separators if it has more. */
  readonly separator: string;
  readonly depth: number;
  readonly partitions: readonly number[];
  readonly isWanted: () => boolean;
}

export interface LargeKey {
  /** The number of the database, as clients select it. */
  readonly db: number;
  readonly key: string;
  /** NONE if it is not known. */
  readonly type: number;
  readonly bytes: number;
  /** The part of `bytes` that is in memory now. */
  readonly memory: number;
}

export interface KeySizes {
  /** Of the keys that were measured: their number, their bytes, and those in memory. */
  readonly prefixes: Tally;
  readonly largest: LargeKey[];
  /** The estimated number of keys that were not measured because time ran out. */
  unmeasured: number;
}

function prefixOf(key: string, separator: string, depth: number): string {
  let end = 0;
  for (let n = 0, at = key.indexOf(separator); n < depth && at >= 0; n++, at = key.indexOf(separator, end))
    end = at + separator.length;
  return key.slice(0, end);
}

export class SizeWalk extends KeyWalk {
  private readonly sizes: KeySizes = { prefixes: new Tally(), largest: [], unmeasured: 0 };
  /** The number of the database that is being walked. */
  private db = 0;
  private readonly options: SizeOptions;

  constructor(deps: WalkDeps, options: SizeOptions) {
    super(deps);
    this.options = options;
  }

  /** Partitions come in random order, so those for which the time is enough are a sample. */
  async run(): Promise<KeySizes> {
    const { store, clock, random } = this.deps;
    const { partitions, timeMs, isWanted } = this.options;
    const { sizes } = this;
    const end = clock.monotonic() + timeMs;
    const parts = store.keys.databasesByNumber.flatMap((db, number) =>
      partitions.filter((p) => mayHaveKeys(db, p)).map((p) => ({ db, number, p, order: random.next() })),
    );
    this.addKnownLarge();
    for (const [i, { db, number, p }] of parts.sort((a, b) => a.order - b.order).entries()) {
      const [now, before] = [clock.monotonic(), sizes.prefixes.totals[0]];
      // A partition gets at most half of the remaining time, because one with a key group may hold most of the keys.
      this.until = i === parts.length - 1 ? end : (now + end) / 2;
      this.db = number;
      if (now < end && isWanted() && (await this.walk(db, p))) continue;
      sizes.unmeasured += Math.max(1, db.keysByPartition[p] - (sizes.prefixes.totals[0] - before));
    }
    return sizes;
  }

  /** The store has a list of the large keys in memory, so a sample need not miss these. */
  private addKnownLarge(): void {
    const { keys } = this.deps.store;
    const partitions = new Set(this.options.partitions);
    for (const o of keys.accounts.largeKeys) {
      if (!partitions.has(keys.partitionOf(o.slot)) || !keys.isLive(o)) continue;
      this.db = keys.databasesByNumber.findIndex(({ index }) => index === o.db);
      this.rank(shortened(o.key), o.type, wholeBytes(o), o.cost);
    }
  }

  protected addRecord(address: number): void {
    const { packed } = this.deps.store.keys;
    const bytes = packed.cost(address);
    this.add(packed.key(address), packed.type(address), bytes, bytes);
  }

  protected addObject(o: StoredKey, row: KeyRow | null): void {
    if (row === null) this.add(o.key, o.type, wholeBytes(o), o.cost);
    else this.add(o.key, o.type, row.key.length + row.state.length, 0);
  }

  /** Measures a key whose entries have rows of their own on disk. A key that has just expired is still counted. */
  protected async addSpread(row: KeyRow): Promise<void> {
    const leaves = leafSummaryOfRow(row);
    const content = leaves === null ? await this.entryBytes(row) : leaves.bytes + leaves.entries * ITEM_BYTES;
    const bytes = row.key.length + row.state.length + content;
    // A sorted set has its members twice (`indexedBytes`). Reading the type is only worth it for the largest keys.
    const type = leaves === null ? STRING : this.isAmongLargest(bytes + content) ? await this.typeOfLeaves(row) : NONE;
    this.add(row.key, type, type === ZSET ? bytes + content : bytes, 0);
  }

  private async entryBytes({ db, pos, key }: KeyRow): Promise<number> {
    const { engine } = this.deps.store;
    if (engine.entryBytes !== undefined) return engine.entryBytes(db, pos, key);
    return (await engine.entries(db, pos, key)).reduce((sum, { payload }) => sum + payload.length, 0);
  }

  private async typeOfLeaves({ db, pos, key }: KeyRow): Promise<number> {
    for (const row of await this.deps.store.engine.entries(db, pos, key, null, TYPE_LEAVES)) {
      const leaf = decodeLeaf(row);
      if (leaf === null || leaf.isOfOrder) break;
      leaf.readRecord(0);
      const type = typeOfField(ENTRY_CODEC.read(leaf, null).field);
      if (type !== NONE) return type;
    }
    return NONE;
  }

  private isAmongLargest(bytes: number): boolean {
    return bytes > (this.sizes.largest[this.options.count - 1]?.bytes ?? 0);
  }

  private add(name: string, type: number, bytes: number, memory: number): void {
    const key = shortened(name);
    this.sizes.prefixes.add(prefixOf(key, this.options.separator, this.options.depth), 1, bytes, memory);
    this.rank(key, type, bytes, memory);
  }

  private rank(key: string, type: number, bytes: number, memory: number): void {
    const { largest } = this.sizes;
    if (!this.isAmongLargest(bytes) || largest.some((x) => x.key === key && x.db === this.db)) return;
    largest.push({ db: this.db, key, type, bytes, memory });
    largest.sort((a, b) => b.bytes - a.bytes).splice(this.options.count);
  }
}

/** Returns the size of a key, including the leaves of its B-tree that are only on disk. */
function wholeBytes(o: StoredKey): number {
  return o.cost + (o.state?.absent?.savedBytes ?? 0);
}

/** Truncates a long name. It copies the bytes, because a slice would keep the whole string in memory. */
function shortened(name: string): string {
  return name.length > NAME_BYTES ? Buffer.from(name.slice(0, NAME_BYTES), 'latin1').latin1Slice() : name;
}
