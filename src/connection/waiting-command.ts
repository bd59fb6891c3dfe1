/**
 * The record of a command that has had to wait. It is made at the command's first wait, so a command that never waits
 * allocates nothing. Until the command ends, the record is its identity, and holds what its runs pass on to each other.
 * Only `server/execution/suspension` changes its state.
 */
import { assert } from '../base/assert.ts';
import type { LeaseRequest } from '../cluster/leases/lease-request.ts';
import type { KeyPlace } from '../store/keyspace/database.ts';

/**
 * - `running`: the command passes its checks, or its handler runs.
 * - `waiting`: the command is suspended, and somebody holds its ticket.
 * - `ended`: the command was answered, refused or forwarded, or its client has disconnected.
 */
type State = 'running' | 'waiting' | 'ended';

const NEXT_STATES: Record<State, readonly State[]> = {
  running: ['waiting', 'ended'],
  waiting: ['running', 'ended'],
  ended: [],
};

/** The keys and leaves that a command has not found in memory, and the number of its runs that have missed one. */
export interface Misses {
  readonly times: number;
  places: KeyPlace[];
}

/** The retry state of a command that is acquiring leases. */
export interface LeaseAttempt {
  /**
   * The age of the command's first lease request, or 0 before that request. Retries keep the age, because the older
   * request wins a conflict.
   */
  age: number;
  tries: number;
  /** The time of the first try, in ms of the command clock, which stops while this node is stalled or a peer is busy. */
  began: number;
}

export class WaitingCommand {
  private present: State = 'running';
  /** When the command began to wait for another run, on the monotonic clock. It is 0 if it has waited only for its reply. */
  since = 0;
  /** True if the command has found that it needs more than it had, such as further keys, and starts again. */
  beginsAnew = false;
  /** What the command has missed in consecutive runs (`server/execution/key-loader`), or null. */
  misses: Misses | null = null;
  /** True if the command has asked for its one turn to store a large result (`server/execution/write-room`). */
  hasAskedForTurn = false;
  /** The attempt that the command's next request for leases continues, or null if that request begins a new one. */
  leaseAttempt: LeaseAttempt | null = null;
  /** True if a request for leases has found the keys too large, so that the command must run in parts. */
  hasLargeKeys = false;
  /** The leases that the present run holds on the command's keys (`server/routing/multi-key-leases`), or null. */
  leases: LeaseRequest | null = null;
  /** Called when the command ends. It must not run a command itself. */
  onEnd: (() => void) | null = null;

  get state(): State {
    return this.present;
  }

  moveTo(next: State): void {
    assert(NEXT_STATES[this.present].includes(next), 'a command changes its state only as the table allows');
    this.present = next;
    if (next === 'ended') this.onEnd?.();
  }
}
