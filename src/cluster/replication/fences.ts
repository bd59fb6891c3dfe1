/**
 * The commands that this node has *fenced*: it runs none of them, and refuses their writes as a replica. Whoever has
 * set a fence can therefore send a command again if no node has a record of it. `reply-cache.ts` says how commands are
 * named.
 *
 * A node that forwards commands fences those that it has sent to one coordinator so far. A session is fenced as a
 * whole.
 */

/** The fences on the forwarded commands of a process are dropped when it has been idle for this many ms. */
export const FORGET_MS = 60_000;
/** The fence of a session is kept for this many ms, and for at least `MIN_SESSION_FENCE_MS` when the table is full. */
export const SESSION_FENCE_MS = 600_000;
export const MIN_SESSION_FENCE_MS = 60_000;
export const MAX_SESSION_FENCES = 100_000;
/** The memory of a session's fence, in bytes. */
const FENCE_BYTES = 100;

/** The fences on the commands of one process. */
interface Fenced {
  usedAt: number;
  /** The highest fenced id of a forwarded command, for each coordinator to which commands were forwarded. */
  readonly upTo: Map<string, number>;
  readonly sessions: Set<number>;
}

export class Fences {
  /** Every fence of a session that was set after this monotonic time is still here. */
  completeSince: number;
  private readonly byTag = new Map<number, Fenced>();
  /** The fences of sessions in the order of their arrival. The first `forgotten` of them have been dropped. */
  private arrivals: { tag: number; serial: number; at: number }[] = [];
  private forgotten = 0;
  private sweptAt = 0;
  private readonly monotonic: () => number;
  private readonly maxFences: number;

  /**
   * @param maxBytes lowers `MAX_SESSION_FENCES` on a node with little memory
   * @param isFirstStart true if no earlier process of this node can have had a fence
   */
  constructor(monotonic: () => number, maxBytes: number, isFirstStart: boolean) {
    this.monotonic = monotonic;
    this.maxFences = Math.min(MAX_SESSION_FENCES, maxBytes / FENCE_BYTES);
    this.completeSince = isFirstStart ? Number.NEGATIVE_INFINITY : monotonic();
  }

  get bytes(): number {
    return (this.arrivals.length - this.forgotten) * FENCE_BYTES;
  }

  /** Returns true if a command is fenced. `by` is the node that runs it. */
  has(by: string, tag: number, serial: number, id: number): boolean {
    const fenced = this.byTag.size === 0 ? undefined : this.byTag.get(tag);
    if (fenced === undefined) return false;
    fenced.usedAt = this.sweptAt;
    return serial === 0 ? id <= (fenced.upTo.get(by) ?? 0) : fenced.sessions.has(serial);
  }

  hasSession(tag: number, serial: number): boolean {
    return this.has('', tag, serial, 0);
  }

  sessionsOf(tag: number): Iterable<number> {
    return this.byTag.get(tag)?.sessions ?? [];
  }

  /** Fences the commands up to the number `id` that the process `tag` has forwarded to the coordinator `by`. */
  addForwarded(by: string, tag: number, id: number): void {
    const { upTo } = this.of(tag);
    upTo.set(by, Math.max(id, upTo.get(by) ?? 0));
  }

  /**
   * Fences a session. Returns false if the table is full of recent fences. Those can't be dropped, because the node
   * that ran their sessions may still send writes.
   */
  addSession(tag: number, serial: number): boolean {
    if (this.hasSession(tag, serial)) return true;
    const now = this.monotonic();
    const isFull = () => this.arrivals.length - this.forgotten >= this.maxFences;
    if (isFull()) this.forgetBefore(now - MIN_SESSION_FENCE_MS);
    if (isFull()) return false;
    this.of(tag).sessions.add(serial);
    this.arrivals.push({ tag, serial, at: now });
    return true;
  }

  private of(tag: number): Fenced {
    const fenced = this.byTag.get(tag) ?? { usedAt: 0, upTo: new Map(), sessions: new Set() };
    this.byTag.set(tag, fenced);
    fenced.usedAt = this.monotonic();
    return fenced;
  }

  private forgetBefore(time: number): void {
    const { arrivals } = this;
    while (this.forgotten < arrivals.length && arrivals[this.forgotten].at < time) {
      const { tag, serial, at } = arrivals[this.forgotten++];
      this.byTag.get(tag)!.sessions.delete(serial);
      this.completeSince = at;
    }
    if (2 * this.forgotten > arrivals.length) [this.arrivals, this.forgotten] = [arrivals.slice(this.forgotten), 0];
  }

  sweep(): void {
    const now = (this.sweptAt = this.monotonic());
    this.forgetBefore(now - SESSION_FENCE_MS);
    for (const [tag, { usedAt, sessions }] of this.byTag)
      if (now - usedAt > FORGET_MS && sessions.size === 0) this.byTag.delete(tag);
  }
}
