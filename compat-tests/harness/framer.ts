// Finds the end of a reply in a stream of RESP2 or RESP3 bytes. It decodes nothing, because the suite compares the
// bytes that a server has sent.

const CR = 13;
const LF = 10;

export class ProtocolError extends Error {}

function lineEnd(bytes: Buffer, from: number): number {
  for (let at = bytes.indexOf(CR, from); at !== -1; at = bytes.indexOf(CR, at + 1)) {
    if (at + 1 >= bytes.length) return -1;
    if (bytes[at + 1] === LF) return at;
  }
  return -1;
}

function countAt(bytes: Buffer, from: number, to: number): number {
  const text = bytes.toString('latin1', from, to);
  if (!/^-?\d+$/.test(text)) throw new ProtocolError(`bad length '${text}'`);
  return Number(text);
}

/** The offset just past the reply that starts at `from`, or -1 while bytes of it are still missing. */
export function replyEnd(bytes: Buffer, from = 0): number {
  return new ReplyFramer(from).end(bytes);
}

/**
 * Looks for the end of one reply while its bytes arrive. It looks at each part only once, as there may be a million.
 */
export class ReplyFramer {
  /** How many replies are still expected at `at`. A collection is replaced by its parts. */
  private left = 1;
  private at: number;

  constructor(at = 0) {
    this.at = at;
  }

  /**
   * @param bytes all that has arrived, from the same start each time
   * @returns the offset just past the reply, or -1 while bytes of it are missing
   */
  end(bytes: Buffer): number {
    while (this.left > 0) {
      const end = this.partEnd(bytes);
      if (end === -1) return -1;
      this.at = end;
      this.left--;
    }
    return this.at;
  }

  /** The end of the part at `at`; for a collection, of its header. */
  private partEnd(bytes: Buffer): number {
    const { at } = this;
    if (at >= bytes.length) return -1;
    const type = String.fromCharCode(bytes[at]);
    if (!'+-:$*_#,(!=%~>|'.includes(type)) throw new ProtocolError(`unknown reply type '${type}'`);
    const stop = lineEnd(bytes, at + 1);
    if (stop === -1) return -1;
    const next = stop + 2;
    if ('+-:_#,('.includes(type)) return next;

    const count = countAt(bytes, at + 1, stop);
    if ('$!='.includes(type)) {
      if (count < 0) return next;
      return next + count + 2 <= bytes.length ? next + count + 2 : -1;
    }
    // An attribute is a map before the reply that it describes. Both count as one reply.
    const parts = Math.max(count, 0) * ('%|'.includes(type) ? 2 : 1);
    this.left += type === '|' ? parts + 1 : parts;
    return next;
  }
}
