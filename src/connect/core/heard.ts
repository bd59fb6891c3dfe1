/**
 * What a subscriber has heard, so that it hears each message once although it moves from node to node.
 *
 * A message's id consists of its *origin*, which is the node of its publisher, and a number that rises there. The nodes
 * keep the messages of `PUBLISH`, and tell a subscriber its *position*: for each origin, the number up to which it has
 * got them all. The next node replays what lies beyond, and the subscriber drops what it has heard since that position.
 */
import { Generations, type MessageId, type MessageName, Originals, Repeats } from '../../base/repeats.ts';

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

/** The ids of an earlier upstream connection are forgotten after this many ms. */
const FORGET_MS = 60_000;
/** The memory of a noted message, in bytes. */
const ENTRY_BYTES = 120;

/** A generation of the publishers that a process remembers takes at most this many bytes, and so does one of copies. */
export const MAX_NAMES_BYTES = 8 * 1024 * 1024;
const ALLOWANCE = { limitBytes: () => MAX_NAMES_BYTES };

/** Returns the table of publishers that all subscribers of a process share. */
export const newOriginals = () => new Originals(ALLOWANCE, true);

/** Returns what the names of all sessions of one server process begin with. */
const processOf = (session: string) => session.slice(0, session.indexOf('.'));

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
  private readonly repeats: Repeats;
  /** For each server process, the number of its latest original that the subscriber has got. */
  private readonly reached = new Generations<number>(ALLOWANCE);
  /**
   * For messages that are not kept, the number of each origin's latest: so far, and on the earlier upstream
   * connections.
   */
  private readonly latest = new Map<string, number>();
  private earlier: ReadonlyMap<string, number> | null = null;
  private forgetsAt = 0;

  constructor(originals: Originals) {
    this.repeats = new Repeats(originals, ALLOWANCE, (original, name, pattern) => this.hasGot(original, name, pattern));
  }

  get bytes(): number {
    return ENTRY_BYTES * this.recent.size + this.reached.bytes + this.repeats.copies.bytes;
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
    this.repeats.sweep(clock.now());
    this.reached.sweep(clock.now());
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
    const [origin, number] = parseId(id);
    if (isCopy !== '1')
      this.reached.set(processOf(session), Math.max(number, this.reached.get(processOf(session)) ?? 0));
    const parsed = { session, sequence: Number(sequence), index: Number(index), isCopy: isCopy === '1' };
    return this.repeats.isRepeat(parsed, origin, number, pattern);
  }

  /**
   * Returns true if this subscriber has got an original that some subscriber has. Its position alone can't tell, because
   * that also passes the messages that a process has taken with it into a crash.
   */
  private hasGot({ origin, number }: MessageId, { session }: MessageName, pattern: string): boolean {
    const id = `${origin}-${number}`;
    return (
      this.recent.has(`${id} ${pattern}`) ||
      (this.isBehind(id) && number <= (this.reached.get(processOf(session)) ?? 0))
    );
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
