/**
 * The requests of a circuit that have no reply yet, in their order. The first ones have been sent on the present
 * upstream connection.
 */
import type { Request } from './request.ts';

/** The memory of a request beside its own bytes. */
const REQUEST_BYTES = 160;
/** The list is moved to its front when more than this many places, and half of all, are unused. */
const MAX_UNUSED = 4096;

const sharesMemory = ({ buf }: Request, other: Request | undefined) =>
  other !== undefined && (buf === other.buf || buf.buffer === other.buf.buffer);

/** Returns the memory that a request adds to that of the one before it. A request keeps all of its chunk of input. */
export function bytesKeptBy(request: Request, previous: Request | undefined): number {
  return REQUEST_BYTES + (sharesMemory(request, previous) ? 0 : request.buf.buffer.byteLength);
}

export class RequestQueue {
  /** The memory that the requests take, in bytes. */
  bytes = 0;
  /** The requests that subscribe or unsubscribe. */
  private readonly subscribing = new Set<Request>();
  private list: (Request | undefined)[] = [];
  private head = 0;
  private sent = 0;
  private readonly order: { turn: number };

  /** @param order gives each request its turn (`health/subscription-order.ts`) */
  constructor(order = { turn: 0 }) {
    this.order = order;
  }

  /** The turn of the oldest request that subscribes or unsubscribes, or null. */
  get firstSubscribing(): number | null {
    return this.subscribing.size === 0 ? null : this.subscribing.values().next().value!.turn;
  }

  get isEmpty(): boolean {
    return this.head === this.list.length;
  }

  /** The number of requests that have been sent, or have been passed over because they are local. */
  get sentCount(): number {
    return this.sent - this.head;
  }

  /** The oldest request, or undefined. */
  get first(): Request | undefined {
    return this.list[this.head];
  }

  /** The request that the next reply belongs to, or undefined. */
  get awaited(): Request | undefined {
    return this.head < this.sent ? this.list[this.head] : undefined;
  }

  /** The first request that has not been sent, or undefined. */
  get next(): Request | undefined {
    return this.sent < this.list.length ? this.list[this.sent] : undefined;
  }

  /** The latest request, or undefined. */
  get last(): Request | undefined {
    return this.isEmpty ? undefined : this.list[this.list.length - 1];
  }

  push(request: Request): void {
    const { last } = this;
    // A chunk is freed with its last request, so that one carries its size.
    if (sharesMemory(request, last) && last!.chunkBytes > 0) {
      request.chunkBytes = last!.chunkBytes;
      last!.chunkBytes = 0;
    } else this.bytes += request.chunkBytes = request.buf.buffer.byteLength;
    this.bytes += REQUEST_BYTES;
    if (request.kind === 'subscribe') this.subscribing.add(request);
    request.turn = request.kind === 'subscribe' ? ++this.order.turn : this.order.turn;
    this.list.push(request);
  }

  /** Adds a short request of the core's own before those that have not been sent. */
  pushNext(request: Request): void {
    this.bytes += REQUEST_BYTES;
    this.list.splice(this.sent, 0, request);
  }

  markSent(): void {
    this.sent++;
  }

  /** Removes the oldest request, which must have been sent. */
  shift(): void {
    const request = this.list[this.head]!;
    this.bytes -= request.chunkBytes + REQUEST_BYTES;
    if (request.kind === 'subscribe') this.subscribing.delete(request);
    this.list[this.head++] = undefined;
    if (this.head < this.list.length && (this.head <= MAX_UNUSED || 2 * this.head < this.list.length)) return;
    this.list = this.list.slice(this.head);
    this.sent -= this.head;
    this.head = 0;
  }

  /** Lets all requests count as not sent, and returns those that had been. */
  rewind(): Request[] {
    const sent = this.list.slice(this.head, this.sent) as Request[];
    this.sent = this.head;
    return sent;
  }

  unsent(): Request[] {
    return this.list.slice(this.sent) as Request[];
  }

  all(): Request[] {
    return this.list.slice(this.head) as Request[];
  }

  clear(): void {
    this.list = [];
    this.bytes = this.head = this.sent = 0;
    this.subscribing.clear();
  }
}
