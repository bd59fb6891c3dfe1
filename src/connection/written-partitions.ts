/**
 * Records the partitions to which a connection has written since its last `WAIT` (`server/routing/wait-for-replicas`).
 * Every write in a cluster passes here, so the record is a bitmap and nothing is stored for each command.
 */
import type { Clock } from '../ports/clock.ts';

/** Passed instead of a partition's number when any partition may have been written. */
export const ANYWHERE = -1;

export class WrittenPartitions {
  /** When the first of the recorded writes began, in monotonic ms. */
  since = Number.POSITIVE_INFINITY;
  /** True if the writes may include a script, which can write keys that it has not named. */
  isScripted = false;
  /** The other nodes that have run the writes. A node's value is true if it may hold the only copy of a write. */
  holders: Map<string, boolean> | null = null;
  private bits: Uint8Array | null = null;

  add(partition: number, partitions: number, clock: Clock): void {
    if (this.since === Number.POSITIVE_INFINITY) this.since = clock.monotonic();
    this.bits ??= new Uint8Array(Math.ceil(partitions / 8));
    if (partition === ANYWHERE) this.bits.fill(255);
    else this.bits[partition >> 3] |= 1 << (partition & 7);
  }

  has(partition: number): boolean {
    return this.bits !== null && (this.bits[partition >> 3] & (1 << (partition & 7))) !== 0;
  }

  addHolder(node: string, mayBeAlone: boolean): void {
    this.holders ??= new Map();
    if (mayBeAlone || !this.holders.has(node)) this.holders.set(node, mayBeAlone);
  }
}
