/** Node's own fast paths between latin1 strings and buffers, which `@types/node` leaves out. */
interface Buffer {
  latin1Slice(start?: number, end?: number): string;
  latin1Write(s: string, offset?: number, length?: number): number;
}

interface Uint8Array {
  /** The same memory, if it comes from `workBuffer`. */
  words?: DataView;
}
