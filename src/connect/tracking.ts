/**
 * Carries client-side caching over to a new connection. The new node knows nothing of what the program has cached, so
 * the program is told to drop everything: when the connection ends, and again when tracking is back.
 *
 * With `REDIRECT`, the invalidations go to another connection, the *receiver*, which is named by an id that holds only
 * at one node. If the receiver is a duplicate of the same client, the tracking connection follows it to its node, and
 * is given its new id. Any other receiver can't be found again, so tracking ends with an error.
 */
import type { Redis } from 'ioredis';
import { wordOf } from './command-kinds.ts';
import { aborted } from './errors.ts';
import type { Host } from './host.ts';
import type { Session } from './session.ts';
import { INVALIDATIONS, type Line } from './settings.ts';

const NO_RECEIVER = 'tracking has ended, because its REDIRECT names no duplicate of this client; turn it on again';

/** One of the connections that share a `HostWatch`. */
export interface Member {
  readonly session: Session;
  readonly host: Host | null;
  readonly tracking: Tracking;
  /** True while the connection takes the program's commands. */
  readonly isOpen: boolean;
  readonly face: Redis;
  /** Sends a command that the program does not see. */
  ask(line: Line): Promise<unknown>;
  reportError(error: Error): void;
}

/** Returns the position of the id in the arguments of `CLIENT TRACKING ON`, or -1. */
function redirectAt(args: readonly unknown[]): number {
  for (let i = 2; i < args.length; i++) {
    if (wordOf(args[i]) === 'redirect') return i + 1;
    if (wordOf(args[i]) === 'prefix') i++;
  }
  return -1;
}

export class Tracking {
  /** The receiver from the loss of either connection until tracking is back, and otherwise null. */
  receiver: Member | null = null;
  /** True from the loss of either connection until tracking is turned on again. */
  private isDue = false;
  private readonly own: Member;
  private readonly family: ReadonlySet<Member>;

  constructor(own: Member, family: ReadonlySet<Member>) {
    this.own = own;
    this.family = family;
  }

  private get redirect(): number | null {
    const args = this.own.session.settings.tracking.at(-1) ?? [];
    return redirectAt(args) < 0 ? null : Number(args[redirectAt(args)]);
  }

  /** Must be called for every member when any member's connection ends, while that member still has its host. */
  onClose(closed: Member): void {
    const { own, redirect } = this;
    if (closed === own && own.session.settings.getsInvalidations) invalidateAll(own);
    if (own.session.settings.tracking.length === 0 || this.isDue) return;
    const isReceiver = (x: Member) => redirect !== null && x.host === own.host && x.session.clientId === redirect;
    const receiver = [...this.family].find(isReceiver) ?? null;
    if (closed !== own && closed !== receiver) return;
    this.isDue = true;
    this.receiver = receiver;
    this.invalidate();
  }

  /** Turns tracking on again if it was lost, and both connections are ready for that. */
  resume(): void {
    const { own, receiver } = this;
    const { settings } = own.session;
    if (!this.isDue || !own.isOpen || own.session.open !== null) return;
    const isKnown = receiver !== null && this.family.has(receiver);
    if (isKnown && settings.tracking.length > 0 && !(receiver.isOpen && receiver.host === own.host)) return;
    this.isDue = false;
    if (this.redirect !== null && !isKnown) {
      settings.tracking = [];
      own.reportError(aborted(NO_RECEIVER));
    }
    const withId = (args: Line[1][]) =>
      args.map((arg, i) => (i === redirectAt(args) ? receiver!.session.clientId! : arg));
    settings.tracking = settings.tracking.map(withId);
    const lines: Line[] = [
      ['client', 'tracking', 'off'],
      ...settings.tracking.map((args): Line => ['client', ...args]),
    ];
    for (const line of lines) own.ask(line).catch((error) => own.isOpen && own.reportError(error));
    this.invalidate();
    this.receiver = null;
  }

  private invalidate(): void {
    process.nextTick(() => this.own.face.emit('invalidate', null));
    if (this.receiver?.session.settings.getsInvalidations) invalidateAll(this.receiver);
  }
}

/** Emits the events with which ioredis reports the server's message that all keys are invalid. */
function invalidateAll({ face }: Member): void {
  process.nextTick(() => {
    face.emit('message', INVALIDATIONS, '');
    face.emit('messageBuffer', Buffer.from(INVALIDATIONS), null);
  });
}
