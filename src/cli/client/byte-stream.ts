/**
 * Lets synchronous parsers, which need all their input at once, read from a stream. If too few bytes are buffered, the
 * stream waits for more and calls the parser again from the start.
 */
import { ByteReader, TruncatedError } from '../../base/bytes.ts';

/** No part of a snapshot or reply is longer than this. */
const MAX_BYTES = 2 ** 31;
/**
 * After this many ms of silence the stream stops collecting: a server that is followed may have nothing more to send.
 */
const SILENCE_MS = 20;

/** Thrown if the stream has ended without an error while more bytes were needed. */
export class EarlyEndError extends Error {}

export class ByteStream {
  /** The number of bytes that parsers have consumed. */
  consumedBytes = 0;
  private buf: Buffer = Buffer.alloc(0);
  private pos = 0;
  private readonly chunks: AsyncIterator<Buffer>;
  /** The pending read of the next chunk, or null if none has been started. */
  private nextChunk: Promise<IteratorResult<Buffer>> | null = null;

  constructor(chunks: AsyncIterable<Buffer>) {
    this.chunks = chunks[Symbol.asyncIterator]();
  }

  private async next(): Promise<IteratorResult<Buffer>> {
    const next = await (this.nextChunk ??= this.chunks.next());
    this.nextChunk = null;
    return next;
  }

  /** Resolves with false if no chunk arrives within `SILENCE_MS`. */
  private async isComing(): Promise<boolean> {
    this.nextChunk ??= this.chunks.next();
    // A failure counts as an arrival here, and is thrown when the chunk is taken.
    const came = this.nextChunk.then(Boolean, () => true);
    let timer: NodeJS.Timeout | undefined;
    const silence = new Promise<boolean>((resolve) => (timer = setTimeout(resolve, SILENCE_MS, false)));
    return Promise.race([came, silence]).finally(() => clearTimeout(timer));
  }

  /**
   * Waits for more bytes, and returns false at the end of the stream. It tries to double the buffered bytes, so that
   * the parsing of a long value does not start again too often.
   */
  private async readMore(): Promise<boolean> {
    const list = [this.buf.subarray(this.pos)];
    const there = list[0].length;
    let bytes = there;
    do {
      const next = await this.next();
      if (next.done) break;
      list.push(next.value);
      bytes += next.value.length;
    } while (bytes < 2 * there && (await this.isComing()));
    this.buf = Buffer.concat(list, bytes);
    this.pos = 0;
    return bytes > there;
  }

  /**
   * Returns the result of `read`. That function may be called several times, so it must change only its reader until it
   * returns.
   */
  async parse<T>(read: (r: ByteReader) => T): Promise<T> {
    for (;;) {
      const r = new ByteReader(this.buf, this.pos);
      try {
        const found = read(r);
        this.consumedBytes += r.pos - this.pos;
        this.pos = r.pos;
        return found;
      } catch (error) {
        if (!(error instanceof TruncatedError)) throw error;
      }
      if (this.buf.length - this.pos > MAX_BYTES)
        throw new Error('it is damaged, or has a key of more than 2 GB: --scan reads that from a running server');
      if (!(await this.readMore())) throw new EarlyEndError('it ends in the middle');
    }
  }

  /** Yields the rest of the stream as it arrives. */
  async *rest(): AsyncGenerator<Buffer> {
    const left = this.buf.subarray(this.pos);
    this.buf = Buffer.alloc(0);
    this.pos = 0;
    if (left.length > 0) yield left;
    for (let next = await this.next(); !next.done; next = await this.next()) yield next.value;
  }
}
