/**
 * The state of a connection's input and of its end: its phase, the end that it has met, and the reasons for which its
 * input is held. Nothing else decides whether a client's socket is read or its input runs, and only `updateSocket`
 * pauses and resumes that socket. docs/internals/ARCHITECTURE.md has a diagram of the phases.
 */
import { assert } from '../base/assert.ts';
import type { Connection } from '../ports/transport.ts';
import { type Action, actionOf, ENDS, type End, type Wait } from './connection-ends.ts';

/** The reasons for holding a connection's input, as bits. Whoever sets one also clears it. */
export const HOLD = {
  /** The disk is behind, or the node does not know its users yet. This holds all clients. */
  throttle: 1,
  /** Too many commands, replies or large commands are in flight. */
  backpressure: 2,
  /** The client has used up its share of this turn of the event loop. */
  turn: 4,
  /** The client's commands wait, and its further input is to stay in its socket. */
  backlog: 8,
  /** Too many of the client's replies are unread. */
  output: 16,
  /** The node has woken from a freeze, and looks for clients that have left (`server/clients/thaw`). */
  freeze: 32,
  /** The node keeps all clients at rest, as during a switch of the Sentinel master (`server/clients/drain`). */
  rest: 64,
  /** The connection is about to be closed. This hold is never cleared. */
  end: 128,
} as const;

const STOPS_READING = HOLD.throttle | HOLD.backpressure | HOLD.turn | HOLD.backlog;
/** Under these holds the input is *stopped*: it does not run, but is still read so that its end is noticed. */
export const STOPPED = HOLD.freeze | HOLD.rest | HOLD.end;
const STOPS_RUNNING = HOLD.backpressure | HOLD.turn | HOLD.output | STOPPED;

/**
 * - `open`: the connection has met no end.
 * - `dismissed`: the client may finish the pipeline or transaction that it has begun, and its later input is stopped.
 * - `ending`: the connection stays only for the commands that remain.
 * - `closing`: no further command begins, and the connection closes behind its last reply.
 * - `closed`: the node has forgotten the client, although its socket may take longer to close.
 */
export type Phase = 'open' | 'dismissed' | 'ending' | 'closing' | 'closed';

const NEXT_PHASES: Record<Phase, readonly Phase[]> = {
  open: ['dismissed', 'ending', 'closing', 'closed'],
  dismissed: ['ending', 'closing', 'closed'],
  ending: ['closing', 'closed'],
  closing: ['closed'],
  closed: [],
};

/**
 * Says whether somebody still waits for a command's reply.
 *
 * - `present`: the client waits as usual.
 * - `finished`: the client sends nothing more, and may or may not read.
 * - `dismissed`: the client waits, but the node wants it to leave.
 * - `gone`: nobody gets a further reply.
 */
export type Presence = 'present' | 'finished' | 'dismissed' | 'gone';

const PRESENCE: Record<End, Presence> = {
  quit: 'finished',
  dismissal: 'dismissed',
  overdue: 'dismissed',
  fin: 'finished',
  finThenReset: 'finished',
  reset: 'finished',
  kill: 'gone',
};

export class ConnectionState {
  private present: Phase = 'open';
  private inForce: End | null = null;
  private holds = 0;
  private isPaused = false;
  private readonly socket: Pick<Connection, 'pause' | 'resume'>;

  constructor(socket: Pick<Connection, 'pause' | 'resume'>) {
    this.socket = socket;
  }

  get phase(): Phase {
    return this.present;
  }

  /** The end that is in force, or null. */
  get end(): End | null {
    return this.inForce;
  }

  get presence(): Presence {
    if (this.present === 'closed') return 'gone';
    return this.inForce === null ? 'present' : PRESENCE[this.inForce];
  }

  /** True if the socket is still there. */
  get isConnected(): boolean {
    return this.inForce !== 'reset' && this.inForce !== 'finThenReset' && this.present !== 'closed';
  }

  /** True unless the connection is closing or closed. */
  get takesCommands(): boolean {
    return this.present !== 'closing' && this.present !== 'closed';
  }

  /** True if input may run, once the command before it has stopped waiting. */
  get mayRun(): boolean {
    return (this.holds & STOPS_RUNNING) === 0;
  }

  get mayRead(): boolean {
    return (this.holds & STOPS_READING) === 0;
  }

  /** Returns true if the input is held for any of these reasons. */
  isHeld(reasons: number): boolean {
    return (this.holds & reasons) !== 0;
  }

  /** Holds the input. The input of a dismissed connection stays stopped once it has been stopped for any reason. */
  hold(reason: number): void {
    this.holds |= this.present === 'dismissed' && (reason & STOPPED) !== 0 ? reason | HOLD.end : reason;
    this.updateSocket();
  }

  /** @param goOn runs the input that has been read. It may hold the input again, so the socket is resumed after it. */
  release(reason: number, goOn?: () => void): void {
    this.holds &= ~reason;
    goOn?.();
    this.updateSocket();
  }

  /** Records an end. The caller then carries out what the table says. */
  meet(end: End): void {
    if (this.inForce === null || ENDS.indexOf(end) > ENDS.indexOf(this.inForce)) this.inForce = end;
    const phase = end === 'dismissal' ? 'dismissed' : 'ending';
    if (NEXT_PHASES[this.present].includes(phase)) this.moveTo(phase);
  }

  /** Returns what the end in force does to a connection with this wait. */
  actionFor(wait: Wait): Action {
    if (this.present === 'closed') return 'close at once';
    return this.inForce === null ? 'run on' : actionOf(this.inForce, wait);
  }

  moveTo(next: Phase): void {
    assert(NEXT_PHASES[this.present].includes(next), 'a connection changes its phase only as the table allows');
    this.present = next;
    if (!this.takesCommands || (next === 'dismissed' && this.isHeld(STOPPED))) this.holds |= HOLD.end;
    // Unread input would turn the close into a reset, and the client could then lose its last replies.
    if (next === 'closed') this.release(STOPS_READING);
  }

  private updateSocket(): void {
    if (this.mayRead !== this.isPaused) return;
    this.isPaused = !this.isPaused;
    if (this.isPaused) this.socket.pause();
    else this.socket.resume();
  }
}
