/** The records of this node's own commands, which `cluster/cluster` sends to the replicas. */
import type { Context } from '../../causality/context.ts';
import type { Journal } from './journal.ts';

/**
 * Records since the last collection, each with its slot, its position in the journal's batch, and its base. One object
 * serves all commands, so that nothing is allocated for each.
 */
export class Outbox {
  count = 0;
  /** The number of complete batches when the first record was written. All records are in the next batch. */
  sealed = 0;
  readonly slots: number[] = [];
  /** Where the records begin in the batch. Records of other nodes may be between them. */
  readonly starts: number[] = [];
  private readonly hashes: number[] = [];
  private readonly contexts: (Context | null)[] = [];

  /**
   * Notes the record that is written next.
   * @param hash of the context on which it is based; -1 if the record contains that (the compact kinds)
   */
  add(slot: number, hash: number, context: Context | null, journal: Journal): void {
    const i = this.count++;
    if (i === 0) this.sealed = journal.sealed;
    this.slots[i] = slot;
    this.starts[i] = journal.w.pos;
    this.hashes[i] = hash;
    this.contexts[i] = context;
  }

  /** The base of record i: its context if that was kept, otherwise the hash. */
  basis(i: number): Context | number {
    return this.contexts[i] ?? this.hashes[i];
  }

  bytes({ w }: Journal): number {
    let bytes = 0;
    for (let i = 0; i < this.count; i++) bytes += 4 + w.buf.readUInt32LE(this.starts[i]);
    return bytes;
  }

  clear(): void {
    // a context that stays here is replaced with the next command
    this.count = 0;
  }
}
