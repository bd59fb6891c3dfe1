/**
 * Keeps `WAIT` and `WAITAOF` truthful. They cover only the writes of their own connection, so on a new connection they
 * would report success for writes that they know nothing of.
 */
import type { Command } from 'ioredis';
import { nameOf } from './command-kinds.ts';
import { onSuccess } from './ioredis-internals.ts';

/** The numbers that writes are known to have reached: replicas for `WAIT`, and local and other disks for `WAITAOF`. */
type Copies = [replicas: number, localDisks: number, otherDisks: number];

const NO_WRITES: Copies = [Infinity, Infinity, Infinity];
const UNCONFIRMED: Copies = [0, 0, 0];

function copiesIn(command: Command, numbers: readonly unknown[]): Copies {
  return nameOf(command) === 'wait' ? [Number(numbers[0]), 0, 0] : [0, Number(numbers[0]), Number(numbers[1])];
}

export class Confirmations {
  private present = NO_WRITES;
  /** The least that any writes of earlier connections have reached. */
  private earlier = NO_WRITES;
  private writes = 0;
  /** The value of `writes` at the last `WAIT` or `WAITAOF`, or null if the program has sent none. */
  private waitedUpTo: number | null = null;
  /** True if a `WAIT` or `WAITAOF` has told the program how far all writes of this connection have got. */
  private isAnswered = false;
  /** True if the program has been told what is known of the earlier writes. Its next write then starts afresh. */
  private isReported = false;

  /** True if the program uses these commands, and has written since the last of them. */
  get expectsWait(): boolean {
    return this.waitedUpTo !== null && this.waitedUpTo < this.writes;
  }

  noteWrite(): void {
    this.writes++;
    this.present = UNCONFIRMED;
    this.isAnswered = false;
    if (!this.isReported) return;
    this.isReported = false;
    this.earlier = NO_WRITES;
  }

  /** Returns false if the command asks for more than the writes of earlier connections are known to have. */
  admitWait(command: Command): boolean {
    const writes = (this.waitedUpTo = this.writes);
    if (copiesIn(command, command.args).some((wanted, i) => wanted > this.earlier[i])) {
      this.isReported = true;
      return false;
    }
    onSuccess(command, (reply) => {
      if (this.writes !== writes) return;
      this.isAnswered = true;
      this.present = copiesIn(command, [reply].flat()).map((n, i) => Math.max(n || 0, this.present[i])) as Copies;
    });
    return true;
  }

  onClose(): void {
    this.isReported ||= this.isAnswered;
    this.earlier = this.earlier.map((n, i) => Math.min(n, this.present[i])) as Copies;
    this.present = NO_WRITES;
    if (this.waitedUpTo !== null) this.waitedUpTo = this.writes;
  }
}
