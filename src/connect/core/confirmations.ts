/**
 * Keeps `WAIT` and `WAITAOF` truthful. They cover only the writes of their own upstream connection, so on a new
 * upstream connection they would report success for writes that they know nothing of.
 */

import type { Value } from '../wire/values.ts';
import type { Request } from './request.ts';

/** The numbers that writes are known to have reached: replicas for `WAIT`, and local and other disks for `WAITAOF`. */
type Copies = [replicas: number, localDisks: number, otherDisks: number];

const NO_WRITES: Copies = [Infinity, Infinity, Infinity];
const UNCONFIRMED: Copies = [0, 0, 0];

function copiesIn({ name }: Request, numbers: readonly unknown[]): Copies {
  return name === 'wait' ? [Number(numbers[0]), 0, 0] : [0, Number(numbers[0]), Number(numbers[1])];
}

export class Confirmations {
  private present = NO_WRITES;
  /** The least that any writes of earlier upstream connections have reached. */
  private earlier = NO_WRITES;
  private writes = 0;
  /** The value of `writes` at the last `WAIT` or `WAITAOF`, or null if the program has sent none. */
  private waitedUpTo: number | null = null;
  /** True if a `WAIT` or `WAITAOF` has told the program how far all writes of this upstream connection have got. */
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

  /** Returns false if the command asks for more than the writes of earlier upstream connections are known to have. */
  admitWait(request: Request): boolean {
    request.writesBefore = this.waitedUpTo = this.writes;
    const isRefused = copiesIn(request, request.words.slice(1)).some((wanted, i) => wanted > this.earlier[i]);
    this.isReported ||= isRefused;
    return !isRefused;
  }

  onReply(request: Request, reply: Value): void {
    if (this.writes !== request.writesBefore) return;
    this.isAnswered = true;
    const copies = copiesIn(request, Array.isArray(reply) ? reply : [reply]);
    this.present = copies.map((n, i) => Math.max(n || 0, this.present[i])) as Copies;
  }

  onLoss(): void {
    this.isReported ||= this.isAnswered;
    this.earlier = this.earlier.map((n, i) => Math.min(n, this.present[i])) as Copies;
    this.present = NO_WRITES;
    if (this.waitedUpTo !== null) this.waitedUpTo = this.writes;
  }
}
