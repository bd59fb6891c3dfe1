/** The phases of a circuit, and the ways in which it ends. */
import { assert } from '../../base/assert.ts';

/**
 * - `waiting`: the circuit has no upstream connection. It waits for the probes, for its turn to dial, or for the end of
 *   a pause.
 * - `connecting`: its upstream connection is being dialled, or gets the program's settings. It takes no request yet.
 * - `open`: its upstream connection takes requests.
 * - `moving`: its upstream connection is still open, but will be left when it has its replies (`move.ts`).
 * - `withholding`: the circuit has ended, but its program must not learn that yet (`health/gap-notices.ts`).
 * - `closing`: it has ended, and its front has yet to get the last replies.
 * - `closed`: its front has been told.
 */
export type Phase = 'waiting' | 'connecting' | 'open' | 'moving' | 'withholding' | 'closing' | 'closed';

const NEXT_PHASES: Record<Phase, readonly Phase[]> = {
  waiting: ['connecting', 'withholding', 'closing'],
  connecting: ['waiting', 'open', 'withholding', 'closing'],
  open: ['waiting', 'moving', 'withholding', 'closing'],
  moving: ['waiting', 'open', 'withholding', 'closing'],
  withholding: ['closing'],
  closing: ['closed'],
  closed: [],
};

/** The error of a circuit that was closed so that its program knows of a gap in its messages. */
export class GapError extends Error {}

interface Ending {
  /**
   * Returns the error for the front, unless a node or a socket has given one. It is null if the program wants the end.
   */
  readonly error: (() => Error) | null;
  /** True if the upstream connection may serve another program, provided that it has all its replies. */
  readonly sparesUpstream: boolean;
}

export const ENDS = {
  /** The program has closed its side or sent `QUIT`, and has all its replies. */
  finished: { error: null, sparesUpstream: true },
  /** The front has ended the circuit at once. */
  destroyed: { error: null, sparesUpstream: true },
  /** The program has closed its side behind a blocked command, which the node has then given up. */
  unblocked: { error: null, sparesUpstream: false },
  /** The program has got only the beginning of a reply. */
  torn: { error: () => new Error('the connection to the node was lost within a long reply'), sparesUpstream: false },
  unreachable: { error: () => new Error('no node answers'), sparesUpstream: false },
  /** A node has refused the program's login, one of its settings, a subscription or its tracking. */
  refused: { error: () => new Error('the node has refused the connection'), sparesUpstream: false },
  gap: { error: () => new GapError('messages may have been missed'), sparesUpstream: false },
} as const satisfies Record<string, Ending>;

export type End = keyof typeof ENDS;

export class Lifecycle {
  phase: Phase = 'waiting';
  /** True once an upstream connection has been open, so that the circuit may have state. */
  hasBeenOpen = false;
  /** True once the program has closed its side. */
  hasHungUp = false;
  /** The error with which the circuit has ended, or null. */
  error: Error | null = null;

  get hasEnded(): boolean {
    return this.phase === 'closed' || this.phase === 'closing' || this.phase === 'withholding';
  }

  moveTo(next: Phase): void {
    assert(NEXT_PHASES[this.phase].includes(next), 'a circuit changes its phase only as the table allows');
    this.phase = next;
    this.hasBeenOpen ||= next === 'open';
  }
}
