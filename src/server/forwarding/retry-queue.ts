/**
 * Holds the forwarded commands that must be sent again, because they were fenced or their coordinator did not run them.
 *
 * The queue keeps each connection's command order. Its commands wait until the connection has no other command in
 * flight, and are then resent in their original order. A command whose keys now have several coordinators is sent
 * alone, because no single receiver could order it against the others.
 *
 * Commands also stay here while their client has too many unread replies. They are then *parked*: they do not time out,
 * and do not count as work in flight, so that a slow reader holds up no other client. During a coordinator's
 * CLIENT PAUSE they do not count either, and only the first command is sent, to find out whether the pause is over.
 */
import { OUTPUT_PAUSE_BYTES } from '../../base/limits.ts';
import { pushAt } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { Readiness } from '../../cluster/readiness/readiness.ts';
import type { Client } from '../../connection/client.ts';

interface Command {
  /** A sequence number that gives the order in which the clients sent the commands. */
  readonly order: number;
  readonly connection: Client | null;
}

/** The most commands that are resent at a time while too many replies of later commands wait for theirs. */
const FEW_COMMANDS = tunable('resent-commands', 8, 1);

export class RetryQueue<C extends Command> {
  private readonly readiness: Readiness;
  /** Sends a command again. */
  private readonly release: (command: C) => void;
  /** Returns true if the command's keys may have more than one coordinator. */
  private readonly isSpread: (command: C) => boolean;
  private readonly byConnection = new Map<Client, C[]>();
  /** The connections whose commands are being resent right now. This guards `resend` against re-entry. */
  private readonly resending = new Set<Client>();

  constructor(readiness: Readiness, release: (command: C) => void, isSpread: (command: C) => boolean) {
    this.readiness = readiness;
    this.release = release;
    this.isSpread = isSpread;
  }

  get size(): number {
    let n = 0;
    if (this.byConnection.size > 0) for (const list of this.byConnection.values()) n += list.length;
    return n;
  }

  /** Returns the parked commands. */
  parked(): C[] {
    const isParked = (connection: Client) => connection.isSlowReader || connection.underWay.pausedCount > 0;
    return [...this.byConnection].flatMap(([connection, commands]) => (isParked(connection) ? commands : []));
  }

  /** Returns true if the queue holds an earlier command of the same connection. */
  hasEarlier({ order, connection }: C): boolean {
    return connection !== null && (this.byConnection.get(connection)?.some((x) => x.order < order) ?? false);
  }

  add(command: C, connection: Client): void {
    connection.underWay.hasBarrier = true;
    pushAt(this.byConnection, connection, command);
    this.resend(connection);
  }

  /** Removes and returns the queued commands of all connections that have no command in flight. */
  takeIdle(): C[] {
    const idle = [...this.byConnection].filter(([connection]) => connection.underWay.forwardedCount === 0);
    for (const [connection] of idle) {
      this.byConnection.delete(connection);
      connection.underWay.turn++;
    }
    return idle.flatMap(([, commands]) => commands);
  }

  /** Tries to resend the commands of every connection, for example after this node has become ready to serve. */
  resendAll(): void {
    for (const connection of [...this.byConnection.keys()]) this.resend(connection);
  }

  /** Resends a connection's queued commands in order, unless the connection still has a command in flight. */
  resend(connection: Client): void {
    // A node that is not serving yet does not know the coordinators, so it can't resend either.
    if (connection.underWay.forwardedCount > 0 || this.resending.has(connection) || this.readiness.node() !== 'serving')
      return;
    if (connection.isSlowReader) return;
    const all = this.byConnection.get(connection)?.sort((a, b) => a.order - b.order);
    if (all === undefined) return;
    this.byConnection.delete(connection);
    connection.underWay.turn++;
    const most = OUTPUT_PAUSE_BYTES.isExceededBy(connection.output.queuedBytes)
      ? FEW_COMMANDS.cap(all.length)
      : all.length;
    const spread = all.slice(0, most).findIndex(this.isSpread);
    const { pausedCount, isAbandoned } = connection.underWay;
    const now = pausedCount > 0 && !isAbandoned ? 1 : spread < 0 ? most : Math.max(1, spread);
    if (now < all.length) this.byConnection.set(connection, all.slice(now));
    this.resending.add(connection);
    for (const command of all.slice(0, now)) this.release(command);
    this.resending.delete(connection);
    this.resend(connection);
  }
}
