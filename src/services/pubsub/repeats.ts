/**
 * Recognizes a message that a session has published twice. After a failure, a client can't know which nodes have its last
 * messages. It publishes them again under their first *names*, and each node delivers whichever comes first.
 */

import type { Budget } from '../../base/budget.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { KEEP_MS } from './kept-messages.ts';

export interface MessageName {
  readonly session: string;
  /** The mark of the command, and the number of messages that this command has published before. */
  readonly mark: number;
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

/** @param previous the name of the message before this one in its frame, whose session is not spelled out again */
export function writeName(w: ByteWriter, name: MessageName | null, previous: MessageName | null = null): void {
  const isSame = name?.session === previous?.session;
  w.u8(name === null ? NO_NAME : isSame ? SAME_SESSION : OTHER_SESSION);
  if (name === null) return;
  if (!isSame) w.str(name.session);
  w.varint(name.mark);
  w.varint(2 * name.index + Number(name.isCopy));
}

export function readName(r: ByteReader, previous: MessageName | null = null): MessageName | null {
  const form = r.u8();
  if (form === NO_NAME) return null;
  const session = form === SAME_SESSION ? previous!.session : r.str();
  const mark = r.varint();
  const rest = r.varint();
  return { session, mark, index: rest >>> 1, isCopy: rest % 2 === 1 };
}

export class Repeats {
  /**
   * Two generations of names. The originals of a session arrive in order, so its latest is enough, under the name of the
   * session. Each copy has an entry of its own.
   */
  private young = new Map<string, MessageName>();
  private old = new Map<string, MessageName>();
  private agedAt = 0;
  /** The number of generations that may have a copy. Copies are rare, and looking for one is slow. */
  private withCopies = 0;
  private readonly budget: Budget;

  constructor(budget: Budget) {
    this.budget = budget;
  }

  /** Notes a message. Returns true if this node has had it before. */
  isRepeat(name: MessageName): boolean {
    const { session, mark, index, isCopy } = name;
    const latest = this.find(session);
    const hasOriginal = latest !== undefined && (mark < latest.mark || (mark === latest.mark && index <= latest.index));
    if (isCopy && hasOriginal) return true;
    if (isCopy) this.withCopies = 2;
    const own = this.withCopies > 0 ? `${session} ${mark} ${index}` : '';
    const hasCopy = own !== '' && this.find(own) !== undefined;
    if (!hasOriginal) this.remember(isCopy ? own : session, name);
    return hasCopy;
  }

  private find(key: string): MessageName | undefined {
    return this.young.get(key) ?? this.old.get(key);
  }

  private remember(key: string, name: MessageName): void {
    const { size } = this.young;
    if (this.young.set(key, name).size === size) return;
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
    this.withCopies = Math.max(0, this.withCopies - 1);
    this.budget.add(-this.old.size * NAME_BYTES);
    [this.young, this.old] = [new Map(), this.young];
  }
}
