/** Encodes the names of messages (`base/repeats`) for the bus, and makes the filter by which a node delivers each once. */
import type { Budget } from '../../base/budget.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { type MessageName, NAME_BYTES, Originals, Repeats } from '../../base/repeats.ts';

/** The nodes forget at most this many sessions or copies at once. They keep twice as many. */
export const MAX_NAMES = 50_000;
/** A generation of names takes at most this share of the memory for the state of connections. */
const SHARE = 1 / 16;

export function newRepeats(budget: Budget): Repeats {
  const allowance = {
    limitBytes: () => Math.min(MAX_NAMES * NAME_BYTES, SHARE * budget.limitBytes()),
    add: (bytes: number) => budget.add(bytes),
  };
  return new Repeats(new Originals(allowance, false), allowance);
}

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
