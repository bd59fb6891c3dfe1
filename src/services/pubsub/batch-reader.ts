/**
 * Reads a batch of messages, whose format `message-relay.ts` describes. Every node reads each batch with names, even if
 * it has no subscriber. So the reader is a cursor, which makes objects and texts only for the messages that are wanted.
 */
import { ByteReader, textOf } from '../../base/bytes.ts';
import type { MessageName } from '../../base/repeats.ts';
import { NameReader } from './message-names.ts';

export interface Relayed {
  readonly origin: string;
  readonly number: number;
  readonly connection: number;
  readonly channel: string;
  readonly message: string;
  readonly name: MessageName | null;
}

/** Reads the header of a batch. It has all of its origin's messages above `previous`, up to `last`. */
export function openBatch(buf: Buffer, start = 0, end = buf.length) {
  const r = new ByteReader(buf, start, end);
  const previous = r.u53();
  return { previous, last: r.u53(), isNamed: r.u8() === 1, messages: new MessageReader(r, previous) };
}

export class MessageReader {
  /** The numbers of the messages count from this one. */
  private readonly previous: number;
  private readonly r: ByteReader;
  private readonly names = new NameReader();
  // The following fields describe the current message. Its channel and text are ranges of the frame.
  private offset = 0;
  private connection = 0;
  private channelAt = 0;
  private channelEnd = 0;
  private textAt = 0;
  private textEnd = 0;
  private hasName = false;

  /** @param session the session of the last name before the reader's position */
  constructor(r: ByteReader, previous: number, session = '') {
    this.r = r;
    this.previous = previous;
    this.names.session = session;
  }

  /** The position behind the current message. */
  get pos(): number {
    return this.r.pos;
  }

  get channel(): string {
    return textOf(this.r.buf, this.channelAt, this.channelEnd);
  }

  /** Moves to the next message. Returns false if there is none. */
  next(): boolean {
    const { r } = this;
    if (r.done) return false;
    this.offset = r.varint();
    this.connection = r.varint();
    this.channelAt = r.skip(r.varint());
    this.channelEnd = r.pos;
    this.textAt = r.skip(r.varint());
    this.textEnd = r.pos;
    this.hasName = this.names.read(r);
    return true;
  }

  get number(): number {
    return this.previous + this.offset;
  }

  /** The name of the current message. The object is valid only until the next call of `next`. */
  get name(): MessageName | null {
    return this.hasName ? this.names : null;
  }

  /** Returns the current message as an object of its own. */
  message(origin: string): Relayed {
    const { number, connection, channel, r } = this;
    const message = textOf(r.buf, this.textAt, this.textEnd);
    return { origin, number, connection, channel, message, name: this.hasName ? this.names.copy() : null };
  }
}
