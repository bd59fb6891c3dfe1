/** Remembers when the parts of a client's buffered input have arrived, for the log of slow requests. */

/** Input that arrives within this many ms of a part belongs to that part. */
const PART_MS = 5;
/** Input beyond this many parts joins the last one, which then counts as new. */
const MAX_PARTS = 32;

export class Arrivals {
  /** For each part, the bytes that the client had sent in all at its end, and its time in monotonic ms. */
  private readonly parts: { upTo: number; at: number }[];

  constructor(upTo: number, at: number) {
    this.parts = [{ upTo, at }];
  }

  add(upTo: number, at: number): void {
    const last = this.parts.at(-1)!;
    if (at - last.at < PART_MS) last.upTo = upTo;
    else this.parts[Math.min(this.parts.length, MAX_PARTS - 1)] = { upTo, at };
  }

  /** Goes on to the request that ends with this byte of the client's input. */
  moveTo(end: number): void {
    while (this.parts.length > 1 && this.parts[0].upTo < end) this.parts.shift();
  }

  /** When the current request arrived. */
  get current(): number {
    return this.parts[0].at;
  }

  /** Lets all input so far count as having arrived at this time. */
  restart(at: number): void {
    for (const part of this.parts) part.at = at;
  }
}
