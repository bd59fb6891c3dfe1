/**
 * Orders the pub/sub messages that a node delivers to its subscribers. Messages of one connection keep the order in
 * which they were published. Messages of commands that wrote the same key follow the order of the writes.
 *
 * The first order holds because all messages of a connection are sent by that connection's node. For the second, the
 * node that runs a command *announces* it in advance (`announcer.ts`), and the command's messages travel between a
 * begin marker and an end marker. At a begin marker, the connection's messages wait until no command with a lower
 * timestamp is announced for any of the same keys.
 *
 * Messages may be lost, so every wait is bounded. This class does no I/O and reads no clock.
 */
import { tunable } from '../../base/tunable.ts';

/** The longest time that an announcement delays other commands, or a begin marker waits for its announcement, in ms. */
export const HOLD_MS = 2000;
/** With more bytes of messages waiting than this, nothing waits any longer. */
export const MAX_HELD_BYTES = tunable('held-message-bytes', 32 * 1024 * 1024, 256);
/** What a waiting message takes beside its text, in bytes. */
const HELD_BYTES = 128;

/** In place of a node's id, for a publisher that is connected to this node. */
export const THIS_NODE = '';
/** Returns the name by which `MessageOrder` knows a connection of any node. */
export const publisherName = (node: string, connection: number) => `${node}/${connection}`;

/** A command that has written, and whose messages will come. */
export interface Announcement {
  readonly name: string;
  /** The timestamp of the command's last write. */
  readonly timestamp: number;
  /** The positions of its keys on the ring, each once. */
  readonly keys: readonly number[];
  /** When it arrived. */
  readonly at: number;
  /** Returns true if this node has lost its link to a node through which the command's messages must pass. */
  isLost(): boolean;
}

/** An item in a connection's queue: a begin marker, or an action such as delivering a message. */
type Step = { readonly name: string; readonly at: number } | { readonly run: () => void; readonly bytes: number };

export class MessageOrder {
  private readonly announced = new Map<string, Announcement>();
  /** The announcements for each key, in the order of their timestamps. */
  private readonly byKey = new Map<number, Announcement[]>();
  /** The queue of each waiting connection. Each queue starts with a begin marker. */
  private readonly held = new Map<string, Step[]>();
  /** The waiting connections, by the command name in the begin marker that each waits at. */
  private readonly waiting = new Map<string, string>();
  /** The names of commands that may no longer have to wait. */
  private readonly due = new Set<string>();
  private isAdvancing = false;
  private heldBytes = 0;
  /** Begin markers that arrived before this time no longer wait. */
  private expiredBefore = Number.NEGATIVE_INFINITY;

  get isHolding(): boolean {
    return this.held.size > 0;
  }

  /** Returns true if messages of this connection wait. */
  holds(connection: string): boolean {
    return this.held.has(connection);
  }

  announce(one: Announcement): void {
    if (this.announced.has(one.name)) return;
    this.announced.set(one.name, one);
    for (const key of one.keys) {
      const line = this.byKey.get(key) ?? [];
      line.splice(line.findLastIndex(({ timestamp }) => timestamp <= one.timestamp) + 1, 0, one);
      this.byKey.set(key, line);
    }
    this.due.add(one.name);
    this.advance();
  }

  /** Handles a begin marker: the connection's next messages belong to the announced command `name`. */
  begin(connection: string, name: string, at: number): void {
    const steps = this.held.get(connection);
    if (steps !== undefined) steps.push({ name, at });
    else this.take(connection, [{ name, at }]);
  }

  /** Calls `run` after everything that the connection has sent so far has been delivered. */
  inTurn(connection: string, bytes: number, run: () => void): void {
    const steps = this.held.get(connection);
    if (steps === undefined) {
      run();
      return;
    }
    steps.push({ run, bytes });
    this.heldBytes += bytes + HELD_BYTES;
    if (MAX_HELD_BYTES.isExceededBy(this.heldBytes)) this.sweep(Number.POSITIVE_INFINITY);
  }

  /** Removes a command's announcement, because its messages have been delivered or will never arrive. */
  end(name: string): void {
    const one = this.announced.get(name);
    if (one === undefined) return;
    this.announced.delete(name);
    for (const key of one.keys) {
      const line = this.byKey.get(key)!;
      line.splice(line.indexOf(one), 1);
      if (line.length === 0) this.byKey.delete(key);
      else this.due.add(line[0].name);
    }
    this.advance();
  }

  /** Ends the waits that have lasted too long. */
  sweep(now: number): void {
    for (const one of this.announced.values())
      if (one.at < now - HOLD_MS || (!this.waiting.has(one.name) && one.isLost())) this.end(one.name);
    this.expiredBefore = now - HOLD_MS;
    for (const name of this.waiting.keys()) this.due.add(name);
    this.advance();
    this.expiredBefore = Number.NEGATIVE_INFINITY;
  }

  /** Delivers all messages of the connections that have waited since before this time. */
  giveUp(before: number): void {
    for (const [name, connection] of this.waiting) {
      const [marker] = this.held.get(connection)!;
      if ('at' in marker && marker.at < before) this.due.add(name);
    }
    this.expiredBefore = Number.POSITIVE_INFINITY;
    this.advance();
    this.expiredBefore = Number.NEGATIVE_INFINITY;
  }

  private advance(): void {
    if (this.isAdvancing) return;
    this.isAdvancing = true;
    for (const name of this.due) {
      this.due.delete(name);
      const connection = this.waiting.get(name);
      if (connection === undefined) continue;
      this.waiting.delete(name);
      this.take(connection, this.held.get(connection)!);
    }
    this.isAdvancing = false;
  }

  /** Runs a connection's queued steps, up to the first begin marker that has to wait. */
  private take(connection: string, steps: Step[]): void {
    for (const [i, step] of steps.entries()) {
      if ('run' in step) {
        this.heldBytes -= step.bytes + HELD_BYTES;
        step.run();
      } else if (step.at >= this.expiredBefore && !this.isFirst(step.name)) {
        steps.splice(0, i);
        this.held.set(connection, steps);
        this.waiting.set(step.name, connection);
        return;
      }
    }
    this.held.delete(connection);
  }

  private isFirst(name: string): boolean {
    const one = this.announced.get(name);
    return one?.keys.every((key) => this.byKey.get(key)![0] === one) ?? false;
  }
}
