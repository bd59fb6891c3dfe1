/** The requests of a circuit that have no reply yet, in their order. The first ones have been sent on the present link. */
import type { Request } from './request.ts';

/** The memory of a request beside its own bytes. */
export const REQUEST_BYTES = 160;
/** The list is moved to its front when more than this many places, and half of all, are unused. */
const MAX_UNUSED = 4096;

export class RequestQueue {
  /** The memory that the requests take, in bytes. */
  bytes = 0;
  /** The requests that subscribe or unsubscribe. */
  private readonly subscribing = new Set<Request>();
  private list: (Request | undefined)[] = [];
  private head = 0;
  private sent = 0;
  private readonly order: { turn: number };

  /** @param order gives each request its turn (`watch/subscription-order.ts`) */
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

  push(request: Request): void {
    this.bytes += request.end - request.start + REQUEST_BYTES;
    if (request.kind === 'subscribe') this.subscribing.add(request);
    request.turn = request.kind === 'subscribe' ? ++this.order.turn : this.order.turn;
    this.list.push(request);
  }

  /** Adds a request before those that have not been sent. */
  pushNext(request: Request): void {
    this.bytes += request.end - request.start + REQUEST_BYTES;
    this.list.splice(this.sent, 0, request);
  }

  markSent(): void {
    this.sent++;
  }

  /** Removes the oldest request, which must have been sent. */
  shift(): void {
    const request = this.list[this.head]!;
    this.bytes -= request.end - request.start + REQUEST_BYTES;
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

  all(): Request[] {
    return this.list.slice(this.head) as Request[];
  }

  clear(): void {
    this.list = [];
    this.bytes = this.head = this.sent = 0;
    this.subscribing.clear();
  }
}
