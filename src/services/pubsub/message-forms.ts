/** Encodes a Pub/Sub message, for subscribers and for the bus. */
import { type ByteReader, type ByteWriter, copyOf } from '../../base/bytes.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import { ReplyWriter } from '../../resp/reply.ts';

/** A message of up to this many bytes is copied from a shared writer, which is cheaper than a writer of its own. */
const SHORT_BYTES = 2048;
const shortWriter = new ReplyWriter(SHORT_BYTES);

/** A message in the form of each protocol, made once for all subscribers. */
export class Message {
  private readonly words: readonly string[];
  /** The number that follows the words, or null. */
  private readonly count: number | null;
  private readonly bytes: [Buffer | null, Buffer | null] = [null, null];

  constructor(words: readonly string[], count: number | null = null) {
    this.words = words;
    this.count = count;
  }

  for({ resp }: { resp: 2 | 3 }): Buffer {
    return (this.bytes[resp - 2] ??= this.encode(resp === 3));
  }

  private encode(resp3: boolean): Buffer {
    const most = 64 + this.words.reduce((sum, word) => sum + word.length + 16, 0);
    const out = most <= SHORT_BYTES ? shortWriter : new ReplyWriter(most);
    out.pos = 0;
    out.resp3 = resp3;
    out.push(this.words.length + Number(this.count !== null));
    for (const word of this.words) out.bulk(word);
    if (this.count !== null) out.int(this.count);
    return out === shortWriter ? copyOf(out.buf, 0, out.pos) : out.buf.subarray(0, out.pos);
  }
}

/** Returns the push that names the next message. It has the form of RESP3 for all clients. */
export function idPush(node: string, number: number): Buffer {
  return new Message(['id', `${node.slice(0, 8)}-${number}`]).for({ resp: 3 });
}

export function writeMessage(w: ByteWriter, kind: number, channel: string, message: string): void {
  w.u8(kind);
  w.str(channel);
  w.str(message);
}

export function readMessage(r: ByteReader): Published {
  return { kind: r.u8(), channel: r.str(), message: r.str() };
}
