/**
 * Chooses how many elements of a collection to read at once, so that a page is small even if the elements are uneven.
 */
import type { Reply } from '../client/connection.ts';

/** The approximate size of a page in bytes, and the most elements in one. */
const PAGE_BYTES = 1024 * 1024;
const PAGE_ELEMENTS = 2000;
/** Matches the errors of Gramme for a page that is too large. */
const TOO_LARGE = /that there is memory for/;
/** After such an error, the next page has this many times fewer elements. */
const SHRINK_FACTOR = 16;

const bytesOf = (reply: Reply): number =>
  Array.isArray(reply) ? reply.reduce((sum: number, one) => sum + bytesOf(one), 0) : String(reply).length;

export class PageSize {
  private count: number;

  /** @param elementBytes the average size of an element */
  constructor(elementBytes: number) {
    this.count = Math.max(1, Math.min(PAGE_ELEMENTS, Math.floor(PAGE_BYTES / elementBytes)));
  }

  /** Reads one page with `read`, which gets the number of elements. Resolves with the reply and that number. */
  async read<T extends Reply>(read: (count: number) => Promise<Reply>): Promise<[T, number]> {
    const { count } = this;
    try {
      const reply = await read(count);
      const fitting = Math.floor((count * PAGE_BYTES) / (1 + bytesOf(reply)));
      this.count = Math.max(1, Math.min(PAGE_ELEMENTS, 2 * count, fitting));
      return [reply as T, count];
    } catch (error) {
      if (count === 1 || !TOO_LARGE.test((error as Error).message)) throw error;
      this.count = Math.ceil(count / SHRINK_FACTOR);
      return this.read(read);
    }
  }
}
