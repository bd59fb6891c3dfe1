/**
 * Reuses one `CollectionChange`, because most writes to a collection need exactly one, and the object is large.
 *
 * The pool lends the object to a handler, and takes it back when that handler returns. In every other case, as after an
 * exception or when another handler has run meanwhile, the pool forgets the object and later makes a new one.
 */
import { Pool } from '../../base/pool.ts';
import { Tunable } from '../../base/tunable.ts';
import type { Arguments } from '../../crdt/collections/argv-fields.ts';
import type { Database } from '../keyspace/database.ts';
import { CollectionChange } from './collection-change.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

/** Only one object is lent at a time, so the simulator has nothing to lower. */
const SPARE_CHANGES = new Tunable('spare-changes', 1, 1);

export class ChangePool {
  private readonly keys: WritableKeyspace;
  private readonly pool = new Pool<CollectionChange>(SPARE_CHANGES, (change) =>
    Object.assign(change, { db: null, argv: null }),
  );
  /** The object that the running handler has borrowed, or null. */
  private lent: CollectionChange | null = null;

  constructor(keys: WritableKeyspace) {
    this.keys = keys;
  }

  /** Begins a change like `CollectionChange.begin`. */
  begin(db: Database, argv: Arguments, i: number, type: number, anew: boolean): CollectionChange {
    // A change that replaces a key may outlive its handler, in work that runs in slices.
    if (anew || this.lent !== null) return new CollectionChange(this.keys, db, argv, i, type, anew);
    const spare = this.pool.take();
    spare?.begin(db, argv, i, type, false);
    return (this.lent = spare ?? new CollectionChange(this.keys, db, argv, i, type));
  }

  beforeHandler(): void {
    this.lent = null;
  }

  afterHandler(): void {
    const { lent } = this;
    if (lent === null) return;
    this.lent = null;
    lent.clear();
    this.pool.recycle(lent);
  }
}
