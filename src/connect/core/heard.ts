/**
 * What a subscriber has heard, so that it hears each message once although it moves from node to node.
 *
 * A message's id consists of its *origin*, which is the node of its publisher, and a number that rises there. The nodes
 * keep the messages of `PUBLISH`, and tell a subscriber its *position*: for each origin, the number up to which it has
 * got them all. The next node replays what lies beyond, and the subscriber drops what it has heard since that position.
 */

/** What a node says about its next message. */
export interface Label {
  readonly id: string;
  /**
   * Undefined if the nodes do not keep the message. Otherwise '', or the name under which a session may publish it
   * again: the session, the command's sequence number, the message's index, and 1 for a copy.
   */
  readonly name: string | undefined;
}
export const NO_LABEL: Label = { id: '', name: undefined };

/** Names are forgotten after once or twice this many ms, and the ids of an earlier upstream connection after once. */
const FORGET_MS = 60_000;
/** The memory of a noted message, in bytes. */
const ENTRY_BYTES = 120;

interface Clock {
  now(): number;
}

function parseId(id: string): [origin: string, number: number] {
  const dash = id.indexOf('-');
  return [id.slice(0, dash), Number.parseInt(id.slice(dash + 1), 10)];
}

export class Heard {
  /** Null while the nodes give none. */
  private numbers: Map<string, number> | null = null;
  /** The kept messages beyond the position, each as its id and its pattern. */
  private readonly recent = new Set<string>();
  /**
   * Two generations of names: the sequence number and index of each session's latest original, and each copy by itself.
   */
  private names = [new Map<string, number[]>(), new Map<string, number[]>()];
  private namesAgedAt = 0;
  /**
   * For messages that are not kept, the number of each origin's latest: so far, and on the earlier upstream
   * connections.
   */
  private readonly latest = new Map<string, number>();
  private earlier: ReadonlyMap<string, number> | null = null;
  private forgetsAt = 0;

  get bytes(): number {
    return ENTRY_BYTES * (this.recent.size + this.names[0].size + this.names[1].size);
  }

  /** The position for `DYNAMO RESUME`, or null. */
  get position(): string | null {
    return this.numbers && [...this.numbers].map((entry) => entry.join('-')).join(' ');
  }

  /** Returns true if a node would replay this message. */
  isKept({ name }: Label): boolean {
    return name !== undefined && this.numbers !== null;
  }

  onPosition(position: string, clock: Clock): void {
    const numbers = new Map(position.split(' ').map(parseId));
    // For a while, this node may be behind the last one. Any later, its cluster has restarted with a clock that is
    // behind.
    for (const [origin, number] of clock.now() < this.forgetsAt ? (this.numbers ?? []) : [])
      numbers.set(origin, Math.max(number, numbers.get(origin) ?? 0));
    this.numbers = numbers;
    for (const entry of this.recent) if (this.isBehind(entry)) this.recent.delete(entry);
    if (clock.now() - this.namesAgedAt < FORGET_MS) return;
    [this.names, this.namesAgedAt] = [[new Map(), this.names[0]], clock.now()];
  }

  /** Notes that the subscriber has come to a node that does not know `DYNAMO RESUME`, or does not allow it. */
  forgetPosition(): void {
    this.numbers = null;
    this.recent.clear();
  }

  private isBehind(id: string): boolean {
    const [origin, number] = parseId(id);
    return number <= (this.numbers!.get(origin) ?? 0);
  }

  /**
   * Notes a kept message. Returns true if the subscriber has heard it through this pattern, which is '' for a channel.
   */
  isRepeat({ id, name }: Label, pattern: string): boolean {
    const { recent } = this;
    if (this.isBehind(id) || recent.size === recent.add(`${id} ${pattern}`).size) return true;
    if (!name) return false;
    const [session, sequence, index, isCopy] = name.split(' ');
    const [ofSession, own] = [`${session} ${pattern}`, `${session}/${sequence}/${index} ${pattern}`];
    const find = (key: string) => this.names[0].get(key) ?? this.names[1].get(key);
    const [lastSequence, lastIndex] = find(ofSession) ?? [0, 0];
    const hasOriginal =
      Number(sequence) < lastSequence || (Number(sequence) === lastSequence && Number(index) <= lastIndex);
    if (isCopy === '1' && hasOriginal) return true;
    const hasCopy = find(own) !== undefined;
    if (!hasOriginal) this.names[0].set(isCopy === '1' ? own : ofSession, [Number(sequence), Number(index)]);
    return hasCopy;
  }

  /**
   * Notes any other message. Returns true if it is not later than one that an earlier upstream connection has
   * delivered.
   */
  isLate({ id }: Label, clock: Clock): boolean {
    if (id === '') return false;
    const [origin, number] = parseId(id);
    if (this.earlier !== null && clock.now() >= this.forgetsAt) this.earlier = null;
    if (number <= (this.earlier?.get(origin) ?? 0)) return true;
    if (number > (this.latest.get(origin) ?? 0)) this.latest.set(origin, number);
    return false;
  }

  /** Notes that an upstream connection will deliver nothing more. */
  onUpstreamEnd(now: number): void {
    if (this.latest.size > 0) this.earlier = new Map(this.latest);
    this.forgetsAt = now + FORGET_MS;
  }
}
