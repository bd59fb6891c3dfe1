/** Encodes a Pub/Sub message, for subscribers and for the bus. */
import { type ByteReader, type ByteWriter, copyOf } from '../../base/bytes.ts';
import type { MessageName } from '../../base/repeats.ts';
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

/** Returns a push for the package's own client. It has the form of RESP3 for all clients. */
export function push(...words: string[]): Buffer {
  return new Message(words).for({ resp: 3 });
}

/** Returns the beginning of a node's id, by which a client knows that node. */
export const shortId = (node: string) => node.slice(0, 8);

/** Returns the push that names the next message. `name` is undefined if that is not kept, and null if it has no name. */
export function idPush({
  origin,
  number,
  name,
}: {
  origin: string;
  number: number;
  name: MessageName | null | undefined;
}): Buffer {
  const id = `${shortId(origin)}-${number}`;
  if (name === undefined) return push('id', id);
  return push('id', id, name === null ? '' : `${name.session} ${name.sequence} ${name.index} ${Number(name.isCopy)}`);
}

export function writeMessage(w: ByteWriter, kind: number, channel: string, message: string): void {
  w.u8(kind);
  w.str(channel);
  w.str(message);
}

export function readMessage(r: ByteReader): Published {
  return { kind: r.u8(), channel: r.str(), message: r.str() };
}
