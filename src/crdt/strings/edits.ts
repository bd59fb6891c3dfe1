/**
 * Defines, applies and encodes edits. An *edit* is a partial update of a string, such as `APPEND`, `SETRANGE` or
 * `PFADD`. It is replicated as an operation with its arguments and not as a result, so concurrent edits all take
 * effect. `edit-log` stores the edits in a key's state.
 */
import { ByteReader, ByteWriter, TruncatedError, writeList } from '../../base/bytes.ts';
import { ByteWindow, endByteOf, type FieldOperation, firstByteOf, OVERFLOWS, runOperation } from './bit-fields.ts';
import { DamagedHllError, HyperLogLog, MAX_HLL_BYTES } from './hyperloglog.ts';

export type Edit =
  | { readonly kind: 'append'; readonly data: string }
  /** Writes `data` at `offset`, and fills any gap with zeros. Empty data only extends the string to `offset` bytes. */
  | { readonly kind: 'put'; readonly offset: number; readonly data: string }
  | { readonly kind: 'bits'; readonly operation: FieldOperation }
  /** Raises registers of a HyperLogLog. The edit has no effect on a non-empty string that is not a HyperLogLog. */
  | {
      readonly kind: 'raise';
      readonly registers: ReadonlyMap<number, number>;
      readonly sparseBytes: number;
      readonly makesDense: boolean;
    };

/** The bytes of a string that is being edited. */
export interface EditedString {
  length: number;
  /** Returns a copy of the bytes in [start, end). Bytes beyond the end of the string read as zeros. */
  read(start: number, end: number): Buffer;
  /** Writes the bytes at `offset`, and extends the string if necessary. */
  write(offset: number, bytes: Buffer): void;
}

export function applyEdit(text: EditedString, edit: Edit): void {
  if (edit.kind === 'append') text.write(text.length, Buffer.from(edit.data, 'latin1'));
  else if (edit.kind === 'put') text.write(edit.offset, Buffer.from(edit.data, 'latin1'));
  else if (edit.kind === 'raise') raise(text, edit);
  else {
    const start = firstByteOf(edit.operation);
    const window = new ByteWindow(start, text.read(start, endByteOf(edit.operation)));
    runOperation(edit.operation, window);
    text.write(start, window.bytes);
  }
}

/** Returns the length to which an edit at a given offset extends a shorter string, or 0 for any other edit. */
export function reachOf(edit: Edit): number {
  if (edit.kind === 'bits') return endByteOf(edit.operation);
  return edit.kind === 'put' ? edit.offset + edit.data.length : 0;
}

function raise(text: EditedString, { registers, sparseBytes, makesDense }: Edit & { kind: 'raise' }): void {
  if (text.length > MAX_HLL_BYTES) return;
  const bytes = text.length === 0 ? null : text.read(0, text.length);
  if (bytes !== null && !HyperLogLog.isHyperLogLog(bytes)) return;
  const hll = new HyperLogLog(bytes, sparseBytes);
  try {
    if (makesDense) hll.makeDense();
    for (const [index, value] of registers) hll.raise(index, value);
  } catch (error) {
    if (error instanceof DamagedHllError) return;
    throw error;
  }
  hll.invalidateCount();
  text.write(0, hll.bytes);
  text.length = hll.bytes.length;
}

/**
 * Returns true if two edits are certain to produce the same bytes in either order.
 * @param isDense True if the string is a dense HyperLogLog before both edits.
 */
export function commute(a: Edit, b: Edit, isDense: boolean): boolean {
  if (a.kind === 'raise' || b.kind === 'raise') return isDense && a.kind === b.kind;
  if (a.kind === 'append' || b.kind === 'append') return false;
  const [x, y] = [bitsOf(a), bitsOf(b)];
  return x.end <= y.start || y.end <= x.start;
}

function bitsOf(edit: Edit & { kind: 'put' | 'bits' }): { start: number; end: number } {
  if (edit.kind === 'put') return { start: 8 * edit.offset, end: 8 * (edit.offset + edit.data.length) };
  return { start: edit.operation.offset, end: edit.operation.offset + edit.operation.width };
}

// ---------------------------------------------------------------------- encoding

const KINDS = ['append', 'put', 'bits', 'raise'] as const;
const SIGNED = 1;
const INCREMENTS = 2;
const OVERFLOW_SHIFT = 2;

const scratch = ByteWriter.scratch();

export function encodeEdits(edits: readonly Edit[]): string {
  const w = scratch;
  w.clear();
  for (const edit of edits) {
    w.u8(KINDS.indexOf(edit.kind));
    if (edit.kind === 'put') w.varint(edit.offset);
    if (edit.kind === 'append' || edit.kind === 'put') w.str(edit.data);
    else if (edit.kind === 'bits') {
      const { kind, signed, width, offset, operand, overflow } = edit.operation;
      w.u8(
        (signed ? SIGNED : 0) | (kind === 'incrby' ? INCREMENTS : 0) | (OVERFLOWS.indexOf(overflow) << OVERFLOW_SHIFT),
      );
      w.u8(width);
      w.varint(offset);
      w.str(String(operand));
    } else {
      w.u8(edit.makesDense ? 1 : 0);
      w.varint(edit.sparseBytes);
      writeList(w, [...edit.registers], ([index, value]) => {
        w.varint(index);
        w.u8(value);
      });
    }
  }
  return w.latin1();
}

export function decodeEdits(data: string): Edit[] {
  const edits: Edit[] = [];
  for (const r = ByteReader.latin1(data); !r.done;) edits.push(decodeEdit(r));
  return edits;
}

function decodeEdit(r: ByteReader): Edit {
  const kind = KINDS[r.u8()];
  if (kind === 'append') return { kind, data: r.str() };
  if (kind === 'put') return { kind, offset: r.varint(), data: r.str() };
  if (kind === 'bits') {
    const flags = r.u8();
    const operation: FieldOperation = {
      kind: flags & INCREMENTS ? 'incrby' : 'set',
      signed: (flags & SIGNED) !== 0,
      overflow: OVERFLOWS[flags >> OVERFLOW_SHIFT],
      width: r.u8(),
      offset: r.varint(),
      operand: BigInt(r.str()),
    };
    return { kind, operation };
  }
  if (kind !== 'raise') throw new TruncatedError();
  const [makesDense, sparseBytes] = [r.u8() === 1, r.varint()];
  const registers = new Map<number, number>();
  for (let n = r.varint(); n > 0; n--) registers.set(r.varint(), r.u8());
  return { kind, registers, sparseBytes, makesDense };
}
