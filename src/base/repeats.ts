/**
 * Recognizes a Pub/Sub message that a session has published twice. After a failure, a client can't know which nodes have
 * its last messages. It publishes *copies* of them under the *names* of the *originals*, and whichever comes first is
 * delivered. Each node filters what it takes, and the client filters what each subscriber hears at its changing nodes.
 */

export interface MessageName {
  readonly session: string;
  /** The sequence number of the command, and the number of messages that this command has published before. */
  readonly sequence: number;
  readonly index: number;
  /** True if the message is published again. */
  readonly isCopy: boolean;
}

/** A name is remembered for once or twice this many ms, which is longer than any node passes its message on. */
export const REMEMBER_NAMES_MS = 60_000;
/** The memory of a session or of a copy, and that of each further message of a session, in bytes. */
export const NAME_BYTES = 200;
const PLACE_BYTES = 32;

/** Limits and counts the memory of a `Generations`. */
export interface Allowance {
  /** Returns the bytes at which a generation is full. */
  limitBytes(): number;
  add?(bytes: number): void;
}

/** A map that forgets in bulk: when its young generation is full or `REMEMBER_NAMES_MS` old, the old one is dropped. */
export class Generations<V> {
  young = new Map<string, V>();
  old = new Map<string, V>();
  private youngBytes = 0;
  private oldBytes = 0;
  private agedAt = 0;
  private readonly allowance: Allowance;

  constructor(allowance: Allowance) {
    this.allowance = allowance;
  }

  get bytes(): number {
    return this.youngBytes + this.oldBytes;
  }

  get(key: string): V | undefined {
    return this.young.get(key) ?? this.old.get(key);
  }

  set(key: string, value: V): void {
    if (this.young.size < this.young.set(key, value).size) this.grow(NAME_BYTES);
  }

  /** Counts the growth of a young value. */
  grow(bytes: number): void {
    this.youngBytes += bytes;
    this.allowance.add?.(bytes);
    if (this.youngBytes >= this.allowance.limitBytes()) this.age();
  }

  /** @param now a monotonic time in ms */
  sweep(now: number): void {
    if (now - this.agedAt < REMEMBER_NAMES_MS) return;
    this.agedAt = now;
    this.age();
  }

  private age(): void {
    this.allowance.add?.(-this.oldBytes);
    [this.young, this.old, this.youngBytes, this.oldBytes] = [new Map(), this.young, 0, this.youngBytes];
  }
}

/** Where a message comes from: the node of its publisher, and its number there. */
export interface MessageId {
  readonly origin: string;
  readonly number: number;
}

/** The originals of one session. `places` has the sequence number, the index and the number of each, in their order. */
interface Trail {
  readonly origin: string;
  readonly places: number[];
}
const PLACE_FIELDS = 3;

/** Returns a negative number if the name precedes the place at this position, and a positive one if it follows. */
const compare = ({ sequence, index }: MessageName, places: readonly number[], at: number) =>
  sequence - places[at] || index - places[at + 1];

/** Returns the position of the first place that does not precede the name. */
function search(name: MessageName, places: readonly number[]): number {
  let [low, high] = [0, places.length / PLACE_FIELDS];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compare(name, places, PLACE_FIELDS * middle) > 0) low = middle + 1;
    else high = middle;
  }
  return PLACE_FIELDS * low;
}

/** The originals that have passed. All subscribers of a process share one such table. */
export class Originals {
  readonly trails: Generations<Trail>;
  private readonly keepsEach: boolean;

  /**
   * @param keepsEach false for a single reader. The originals of a session arrive in order, so its latest is then enough.
   */
  constructor(allowance: Allowance, keepsEach: boolean) {
    this.trails = new Generations(allowance);
    this.keepsEach = keepsEach;
  }

  note(name: MessageName, origin: string, number: number): void {
    const places = this.trails.young.get(name.session)?.places;
    if (places === undefined) this.trails.set(name.session, { origin, places: [name.sequence, name.index, number] });
    else if (this.keepsEach) {
      const at = search(name, places);
      if (at < places.length && compare(name, places, at) === 0) return;
      places.splice(at, 0, name.sequence, name.index, number);
      this.trails.grow(PLACE_BYTES);
    } else if (compare(name, places, 0) > 0) {
      places[0] = name.sequence;
      places[1] = name.index;
      places[2] = number;
    }
  }

  /** Returns the original of this name, or else the next one of its session. Whoever has that one has had the other. */
  from(name: MessageName): MessageId | null {
    for (const trail of [this.trails.old.get(name.session), this.trails.young.get(name.session)]) {
      const at = trail === undefined ? 0 : search(name, trail.places);
      if (trail !== undefined && at < trail.places.length)
        return { origin: trail.origin, number: trail.places[at + 2] };
    }
    return null;
  }
}

/** The filter of one reader, which is a node or a subscriber. */
export class Repeats {
  /** Copies are rare, so each has an entry of its own. */
  readonly copies: Generations<true>;
  private readonly originals: Originals;
  private readonly hasHad: (original: MessageId, name: MessageName, scope: string) => boolean;

  /** @param hasHad returns true if this reader has had an original that the table has */
  constructor(originals: Originals, allowance: Allowance, hasHad: Repeats['hasHad'] = () => true) {
    this.originals = originals;
    this.copies = new Generations(allowance);
    this.hasHad = hasHad;
  }

  /**
   * Notes a message. Returns true if the reader has had it before. The caller may reuse `name`.
   * @param scope tells apart the ways in which one reader gets a message several times, such as through two patterns
   */
  isRepeat(name: MessageName, origin: string, number: number, scope = ''): boolean {
    const { originals, copies } = this;
    if (name.isCopy) {
      const original = originals.from(name);
      if (original !== null && this.hasHad(original, name, scope)) return true;
    } else {
      originals.note(name, origin, number);
      if (copies.bytes === 0) return false;
    }
    const key = `${name.session} ${name.sequence} ${name.index} ${scope}`;
    const hasCopy = copies.get(key) !== undefined;
    if (name.isCopy) copies.set(key, true);
    return hasCopy;
  }

  /** Returns true if an original of this session has passed. */
  knows(session: string): boolean {
    return this.originals.trails.get(session) !== undefined;
  }

  /** @param now a monotonic time in ms */
  sweep(now: number): void {
    this.originals.trails.sweep(now);
    this.copies.sweep(now);
  }
}
