/**
 * Keeps a subscriber that has moved from hearing a message again, because that message has reached its new node late.
 * An id consists of the publishing node and a number that rises there, so one number for each node is enough.
 */

/**
 * The ids of an earlier upstream connection are forgotten after this many ms, in case a node restarts with a clock that
 * is behind.
 */
const FORGET_MS = 60_000;

export class HeardIds {
  /** The number of each node's latest message: on any upstream connection, and on the earlier upstream connections. */
  private readonly latest = new Map<string, number>();
  private earlier: ReadonlyMap<string, number> | null = null;
  private forgetsAt = 0;

  /** Notes a message. Returns true if it is not later than one that an earlier upstream connection has delivered. */
  isLate(id: string, clock: { now(): number }): boolean {
    if (id === '') return false;
    const dash = id.indexOf('-');
    const [node, number] = [id.slice(0, dash), Number(id.slice(dash + 1))];
    if (this.earlier !== null && clock.now() >= this.forgetsAt) this.earlier = null;
    if (number <= (this.earlier?.get(node) ?? 0)) return true;
    if (number > (this.latest.get(node) ?? 0)) this.latest.set(node, number);
    return false;
  }

  /** Notes that an upstream connection will deliver nothing more. */
  onUpstreamEnd(now: number): void {
    if (this.latest.size === 0) return;
    this.earlier = new Map(this.latest);
    this.forgetsAt = now + FORGET_MS;
  }
}
