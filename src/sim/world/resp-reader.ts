/**
 * Reads replies of RESP2 and RESP3 for simulated clients. `redis-parser` knows only RESP2, and does not notice all
 * malformed input. Strings are read as latin1, so they keep their bytes. A map becomes a flat array, as in RESP2.
 */

export class ErrorReply {
  readonly message: string;

  constructor(message: string) {
    this.message = message;
  }
}

export type Resp = string | number | null | ErrorReply | Resp[];

/** A message of RESP3 that no command has asked for, such as an invalidation. */
export class Push {
  readonly items: Resp[];

  constructor(items: Resp[]) {
    this.items = items;
  }
}

const INCOMPLETE = Symbol('incomplete');

export class RespReader {
  private text = '';
  private at = 0;

  /** Returns the replies and push messages that these bytes complete. Throws if the bytes are not RESP. */
  read(bytes: string): (Resp | Push)[] {
    this.text += bytes;
    const replies: (Resp | Push)[] = [];
    for (;;) {
      this.at = 0;
      const reply = this.value();
      if (reply === INCOMPLETE) return replies;
      // The confirmation of a subscription has the form of a push message, but it answers a command.
      const isPush = this.text[0] === '>' && Array.isArray(reply) && !String(reply[0]).endsWith('subscribe');
      replies.push(isPush ? new Push(reply) : reply);
      this.text = this.text.slice(this.at);
    }
  }

  private value(): Resp | typeof INCOMPLETE {
    const end = this.text.indexOf('\r\n', this.at);
    if (end < 0) return INCOMPLETE;
    const [type, line] = [this.text[this.at], this.text.slice(this.at + 1, end)];
    this.at = end + 2;
    if ('+,(#'.includes(type)) return line;
    if (type === '-') return new ErrorReply(line);
    if (type === '_') return null;
    if (!/^-?\d+$/.test(line)) throw new Error(`not RESP: ${JSON.stringify(type + line.slice(0, 80))}`);
    const n = Number(line);
    if (type === ':') return Number.isSafeInteger(n) ? n : line;
    if (n < 0) return null;
    if (type === '$' || type === '=') return this.bulk(n);
    if (!'*~>%'.includes(type)) throw new Error(`not RESP: ${JSON.stringify(type + line)}`);
    return this.array(type === '%' ? 2 * n : n);
  }

  private bulk(length: number): string | typeof INCOMPLETE {
    const start = this.at;
    this.at += length + 2;
    if (this.at > this.text.length) return INCOMPLETE;
    if (!this.text.startsWith('\r\n', this.at - 2)) throw new Error('not RESP: a string is longer than announced');
    return this.text.slice(start, start + length);
  }

  private array(length: number): Resp[] | typeof INCOMPLETE {
    const items: Resp[] = [];
    while (items.length < length) {
      const item = this.value();
      if (item === INCOMPLETE) return item;
      items.push(item);
    }
    return items;
  }
}
