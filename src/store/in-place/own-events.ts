/** What every write of this node has in common, whichever path it takes: its place in its chain, and its basis. */
import type { Entry } from '../../crdt/core/entry.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';

export class OwnEvents {
  /**
   * The timestamp of the latest event that got no undo record although its key had undo records, such as an expiry.
   * `erase` uses it to tell whether the undo records may have missed a write.
   */
  lastUnrecordedTimestamp = 0;
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /**
   * Returns the `from` of a new event with the timestamp `to`. That is `previous`, this node's last write to the key,
   * if the new event may follow it. Otherwise it is `to - 1`, which leaves a gap in the key's context.
   */
  chainFrom(previous: number, to: number): number {
    const { keys } = this;
    return previous > 0 && keys.canFollow(keys.actor, previous) ? previous : to - 1;
  }

  /**
   * Queues the next journal record for replication, together with its basis: the key's context before the write.
   * Replicas compare the basis with their own context. Only a conditional write needs the whole context.
   */
  noteBasis(slot: number, o: StoredKey): void {
    const { outbox, scope, journal } = this.keys;
    outbox?.add(slot, o.contextHash(), scope.isConditional ? o.context() : null, journal);
  }

  /** Queues the next journal record like `noteBasis`, for a packed key. */
  noteRecordBasis(address: RecordAddress): void {
    const { outbox, scope, journal, packed } = this.keys;
    if (outbox === null) return;
    const context = scope.isConditional ? packed.context(address) : null;
    outbox.add(packed.slot(address), packed.contextHash(address), context, journal);
  }

  /**
   * Returns the entries that overwriting `o` will remove, for the undo record. If the undo log is not recording,
   * returns null and makes sure that undoing an earlier write does not restore what is overwritten now.
   */
  displacedBy(o: StoredKey): Entry[] | null {
    const { keys } = this;
    if (keys.undoLog.isRecording) return o.state === null && o.type === NONE ? [] : [...o.toState().entries()];
    if (o.changes !== null) keys.undoLog.forgetOverwritten(o);
    return null;
  }
}
