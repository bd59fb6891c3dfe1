/**
 * Makes the forwarded commands of each client connection run in their original order on the receiving node.
 *
 * The commands of one connection arrive in order over one link. If a command has to wait, the later commands queue
 * behind it. If a command is refused, for example because it arrived too late, the later commands are refused too: the
 * sender will retry the refused command, and they must not overtake it.
 *
 * Each command carries its connection's *turn*, a retry epoch. A refusal applies to the rest of that turn. The sender
 * increments the turn and sends all refused commands again in order.
 *
 * Refusals also provide flow control. The sender can't know how large the replies to a pipeline will be, so a
 * connection's commands are refused once they have produced too many bytes that the sender had not seen when it sent
 * them. The sender retries them when its client has read those replies (`retry-queue.ts`).
 */
import { OUTPUT_PAUSE_BYTES } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';

/** How long a refused turn is remembered at least, in ms. After this time none of its commands can be in flight. */
const REFUSED_MS = 15_000;
/** Old entries are removed from `refusedTurns` and from `bursts` once they have this many entries. */
const MANY_REFUSED = tunable('refused-turns', 1024, 1);

/** Returns a cluster-wide name for a connection, from the forwarding process's tag and its `Client.serial` there. */
const nameOf = (tag: number, connection: number) => `${tag}:${connection}`;
/** Returns a number in place of that name, without allocating. Connections that share one share their flow control. */
const numberOf = (tag: number, connection: number) => (tag ^ connection) & 0x3fff_ffff;

export class ReceiverOrder {
  /** For each connection with a waiting command, the callbacks that run the commands queued behind it. */
  private readonly queues = new Map<string, (() => void)[]>();
  /** For each connection, the latest turn in which a command was refused, and the time of the refusal. */
  private readonly refusedTurns = new Map<string, { turn: number; at: number }>();
  /**
   * For each connection, the bytes of its recent large replies. A command with a later deadline than `deadline` was
   * sent after the first of these replies.
   */
  private readonly bursts = new Map<number, { bytes: number; deadline: number }>();

  /** @param deadline The deadline that a command has if it is sent now. */
  noteReply(tag: number, connection: number, bytes: number, deadline: number): void {
    const { bursts } = this;
    const burst = bursts.get(numberOf(tag, connection));
    if (burst !== undefined) burst.bytes += bytes;
    else {
      if (MANY_REFUSED.isReachedBy(bursts.size)) bursts.delete(bursts.keys().next().value!);
      bursts.set(numberOf(tag, connection), { bytes, deadline });
    }
  }

  /** Returns true if a command with this deadline must be refused, because its connection has too many replies. */
  endsBurst(tag: number, connection: number, deadline: number): boolean {
    const burst = this.bursts.size === 0 ? undefined : this.bursts.get(numberOf(tag, connection));
    if (burst === undefined) return false;
    const isOver = deadline > burst.deadline;
    if (!isOver && !OUTPUT_PAUSE_BYTES.isExceededBy(burst.bytes)) return false;
    this.bursts.delete(numberOf(tag, connection));
    return !isOver;
  }

  /** Returns the queue behind the connection's waiting command, or null if no command of the connection waits. */
  queueOf(tag: number, connection: number): (() => void)[] | null {
    if (this.queues.size === 0) return null;
    return this.queues.get(nameOf(tag, connection)) ?? null;
  }

  /**
   * Starts to queue a connection's later commands, because its current command has to wait. Returns a function that
   * runs the queue, to be called when the waiting command has run.
   */
  holdBack(tag: number, connection: number): () => void {
    const name = nameOf(tag, connection);
    const behind: (() => void)[] = [];
    this.queues.set(name, behind);
    return () => {
      this.queues.delete(name);
      let next = 0;
      while (next < behind.length && !this.queues.has(name)) behind[next++]();
      // If a queued command has to wait as well, move the rest to its new queue without parsing and copying them again.
      const queue = this.queues.get(name)!;
      while (next < behind.length) queue.push(behind[next++]);
    };
  }

  /** Returns true if a command of this turn, or of a later turn of the connection, has been refused. */
  isTurnRefused(tag: number, connection: number, turn: number): boolean {
    if (this.refusedTurns.size === 0) return false;
    const last = this.refusedTurns.get(nameOf(tag, connection));
    return last !== undefined && turn <= last.turn;
  }

  /** Records that a command was refused, so that the remaining commands of its turn are refused as well. */
  refuseTurn(tag: number, connection: number, turn: number, now: number): void {
    if (MANY_REFUSED.isReachedBy(this.refusedTurns.size))
      for (const [name, { at }] of this.refusedTurns) if (now - at > REFUSED_MS) this.refusedTurns.delete(name);
    if (!this.isTurnRefused(tag, connection, turn)) this.refusedTurns.set(nameOf(tag, connection), { turn, at: now });
  }
}
