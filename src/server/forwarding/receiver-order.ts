/**
 * Keeps the order of other nodes' connections, for commands that run here.
 *
 * The commands that a node forwards for one connection arrive over one link, in order. If one of them has to wait,
 * those behind it wait too. If one is refused (it was too late, or the disk takes no writes), those behind it are
 * refused as well, since it will come again. The sender then sends all of them again in order, with the connection's
 * next *turn*.
 */

/** After this long nothing of a refused turn can still be on its way, in ms. */
const REFUSED_MS = 15_000;
/** Old refusals are removed when there are this many. */
const MANY_REFUSED = 1024;

/** Names a connection: the process that its client is connected to (`tag`), and its number there. */
const nameOf = (tag: number, connection: number) => `${tag}:${connection}`;

export class ReceiverOrder {
  /** Commands that have arrived behind a waiting one, by connection. */
  private readonly waiting = new Map<string, (() => void)[]>();
  /** The last turn in which something was refused, and when. */
  private readonly refused = new Map<string, { turn: number; at: number }>();

  /** The commands that must run after a waiting one of the connection; null if none waits. */
  behind(tag: number, connection: number): (() => void)[] | null {
    if (this.waiting.size === 0) return null;
    return this.waiting.get(nameOf(tag, connection)) ?? null;
  }

  /** The connection's command waits, and so does everything behind it. Returns a function to call when it has run. */
  stop(tag: number, connection: number): () => void {
    const name = nameOf(tag, connection);
    const behind: (() => void)[] = [];
    this.waiting.set(name, behind);
    return () => {
      this.waiting.delete(name);
      // one of these may wait too: then the rest wait behind it
      for (const run of behind) run();
    };
  }

  /** Has an earlier command of this turn been refused? */
  isOver(tag: number, connection: number, turn: number): boolean {
    if (this.refused.size === 0) return false;
    const last = this.refused.get(nameOf(tag, connection));
    return last !== undefined && turn <= last.turn;
  }

  /** A command of this turn is refused. */
  refuse(tag: number, connection: number, turn: number, now: number): void {
    if (this.refused.size >= MANY_REFUSED)
      for (const [name, { at }] of this.refused) if (now - at > REFUSED_MS) this.refused.delete(name);
    if (!this.isOver(tag, connection, turn)) this.refused.set(nameOf(tag, connection), { turn, at: now });
  }
}
