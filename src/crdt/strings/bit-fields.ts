/** Integers of any width inside a string, as `BITFIELD` reads and writes them. Bit 0 is the highest of the first byte. */

export const OVERFLOWS = ['wrap', 'sat', 'fail'] as const;
export type Overflow = (typeof OVERFLOWS)[number];

export interface FieldOperation {
  kind: 'get' | 'set' | 'incrby';
  signed: boolean;
  width: number;
  offset: number;
  operand: bigint;
  overflow: Overflow;
}

export function firstByteOf({ offset }: FieldOperation): number {
  return Math.floor(offset / 8);
}

export function endByteOf({ offset, width }: FieldOperation): number {
  return Math.floor((offset + width - 1) / 8) + 1;
}

/** The bytes of one or more fields, which are read, changed, and written back. */
export class ByteWindow {
  readonly bytes: Buffer;
  readonly start: number;
  changed = false;

  constructor(start: number, bytes: Buffer) {
    this.start = start;
    this.bytes = bytes;
  }

  read(op: FieldOperation): bigint {
    const at = op.offset - this.start * 8;
    const last = Math.floor((at + op.width - 1) / 8);
    let v = 0n;
    for (let i = Math.floor(at / 8); i <= last; i++) v = (v << 8n) | BigInt(this.bytes[i]);
    v = BigInt.asUintN(op.width, v >> BigInt((last + 1) * 8 - at - op.width));
    return op.signed ? BigInt.asIntN(op.width, v) : v;
  }

  write(op: FieldOperation, value: bigint): void {
    const at = op.offset - this.start * 8;
    const first = Math.floor(at / 8);
    const last = Math.floor((at + op.width - 1) / 8);
    const shift = BigInt((last + 1) * 8 - at - op.width);
    let v = 0n;
    for (let i = first; i <= last; i++) v = (v << 8n) | BigInt(this.bytes[i]);
    const mask = ((1n << BigInt(op.width)) - 1n) << shift;
    v = (v & ~mask) | (BigInt.asUintN(op.width, value) << shift);
    for (let i = last; i >= first; i--) {
      this.bytes[i] = Number(v & 255n);
      v >>= 8n;
    }
    this.changed = true;
  }
}

/** Makes a value fit into its field. Null if it doesn't fit and the operation must fail. */
function fitToField(op: FieldOperation, value: bigint): bigint | null {
  const width = BigInt(op.width);
  const min = op.signed ? -(1n << (width - 1n)) : 0n;
  const max = op.signed ? (1n << (width - 1n)) - 1n : (1n << width) - 1n;
  if (value >= min && value <= max) return value;
  if (op.overflow === 'fail') return null;
  // for SET, Redis computes the distance to the maximum in 64 bits: if that overflows, a value far below counts as too
  // high
  const above = op.kind === 'set' && op.signed ? BigInt.asIntN(64, max - value) < 0n : value > max;
  if (op.overflow === 'sat') return above ? max : min;
  return op.signed ? BigInt.asIntN(op.width, value) : BigInt.asUintN(op.width, value);
}

/** Runs one operation. Returns its reply; null if it has failed. */
export function runOperation(op: FieldOperation, w: ByteWindow): bigint | null {
  const old = w.read(op);
  if (op.kind === 'get') return old;
  // Redis gives an unsigned field all 64 bits of the operand, so a negative one is far too large
  const wanted = op.kind === 'incrby' ? old + op.operand : op.signed ? op.operand : BigInt.asUintN(64, op.operand);
  const value = fitToField(op, wanted);
  if (value === null) return null;
  if (value !== old) w.write(op, value);
  return op.kind === 'set' ? old : value;
}
