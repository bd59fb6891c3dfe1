/**
 * Recognizes a message that a session has published twice. After a failure, a client can't know which nodes have its last
 * messages. It publishes them again under their first *names*, and each node delivers whichever comes first.
 */

import type { Budget } from '../../base/budget.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { KEEP_MS } from './kept-messages.ts';

export interface MessageName {
  readonly session: string;
  /** The sequence number of the command, and the number of messages that this command has published before. */
  readonly sequence: number;
  readonly index: number;
  /** True if the message is published again. */
  readonly isCopy: boolean;
}

/** The nodes forget at most this many sessions and copies at once. They keep twice as many. */
export const MAX_NAMES = 50_000;
/** A name is remembered for at least this many ms, which is longer than any node passes its message on. */
const REMEMBER_MS = 3 * KEEP_MS;
const NAME_BYTES = 130;

const [NO_NAME, SAME_SESSION, OTHER_SESSION] = [0, 1, 2];

/** @param lastSession the session of the message before this one in its frame, which is not spelled out again */
export function writeName(w: ByteWriter, name: MessageName | null, lastSession: string | null = null): void {
  if (name === null) {
    w.u8(NO_NAME);
    return;
  }
  const isSame = name.session === lastSession;
  w.u8(isSame ? SAME_SESSION : OTHER_SESSION);
  if (!isSame) w.str(name.session);
  w.varint(name.sequence);
  w.varint(2 * name.index + (name.isCopy ? 1 : 0));
}

/** Reads the names of one frame. Its fields hold the name that it has read last. */
export class NameReader implements MessageName {
  session = '';
  sequence = 0;
  index = 0;
  isCopy = false;

  /** Reads the next name. Returns false if the message has none. */
  read(r: ByteReader): boolean {
    const form = r.u8();
    if (form === NO_NAME) return false;
    if (form !== SAME_SESSION) this.session = r.str();
    this.sequence = r.varint();
    const rest = r.varint();
    this.index = rest >>> 1;
    this.isCopy = (rest & 1) === 1;
    return true;
  }

  copy(): MessageName {
    const { session, sequence, index, isCopy } = this;
    return { session, sequence, index, isCopy };
  }
}

/** Reads the name of a message that has a frame of its own. */
export function readName(r: ByteReader): MessageName | null {
  const name = new NameReader();
  return name.read(r) ? name : null;
}

/** The place of a message among those of its session. */
interface Place {
  sequence: number;
  index: number;
}

const isAfter = ({ sequence, index }: MessageName, place: Place) =>
  sequence > place.sequence || (sequence === place.sequence && index > place.index);

export class Repeats {
  /**
   * Two generations of names. The originals of a session arrive in order, so its latest is enough, under the name of the
   * session. Each copy has an entry of its own.
   */
  private young = new Map<string, Place>();
  private old = new Map<string, Place>();
  /** The entry of `young` that was written last, and its key. A pipeline updates that entry without a lookup. */
  private recent: Place | null = null;
  private recentKey = '';
  private agedAt = 0;
  /** The number of generations that may have a copy. Copies are rare, and looking for one is slow. */
  private withCopies = 0;
  private readonly budget: Budget;

  constructor(budget: Budget) {
    this.budget = budget;
  }

  /** Notes a message. Returns true if this node has had it before. The caller may reuse `name`. */
  isRepeat(name: MessageName): boolean {
    const { recent } = this;
    const isUsual = recent !== null && this.withCopies === 0 && !name.isCopy && name.session === this.recentKey;
    if (!isUsual || !isAfter(name, recent)) return this.lookUp(name);
    recent.sequence = name.sequence;
    recent.index = name.index;
    return false;
  }

  private lookUp(name: MessageName): boolean {
    const { session, sequence, index, isCopy } = name;
    const latest = this.find(session);
    const hasOriginal = latest !== undefined && !isAfter(name, latest);
    if (isCopy && hasOriginal) return true;
    if (isCopy) this.withCopies = 2;
    const own = this.withCopies > 0 ? `${session} ${sequence} ${index}` : '';
    const hasCopy = own !== '' && this.find(own) !== undefined;
    if (!hasOriginal) this.remember(isCopy ? own : session, { sequence, index });
    return hasCopy;
  }

  private find(key: string): Place | undefined {
    return this.young.get(key) ?? this.old.get(key);
  }

  private remember(key: string, place: Place): void {
    const { size } = this.young;
    this.recent = place;
    this.recentKey = key;
    if (this.young.set(key, place).size === size) return;
    this.budget.add(NAME_BYTES);
    if (this.young.size >= Math.min(MAX_NAMES, this.budget.limitBytes() / 16 / NAME_BYTES)) this.age();
  }

  /** @param now a monotonic time in ms */
  sweep(now: number): void {
    if (now - this.agedAt < REMEMBER_MS) return;
    this.agedAt = now;
    this.age();
  }

  private age(): void {
    this.recent = null;
    this.withCopies = Math.max(0, this.withCopies - 1);
    this.budget.add(-this.old.size * NAME_BYTES);
    [this.young, this.old] = [new Map(), this.young];
  }
}
