/**
 * Implements the commands that treat strings as bit arrays: SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP and BITFIELD.
 *
 * Only the changed part of a string is written: as an edit in a cluster, and as one chunk of a large bitmap on a single
 * node. As in Redis, bit 0 is the highest bit of the first byte.
 */

import { copyBytes } from '../../base/bytes.ts';
import { ReplyError, STRING_TOO_LONG, SYNTAX_ERROR } from '../../base/errors.ts';
import { parseInt64 } from '../../base/integer.ts';
import { CHUNK_BYTES, MAX_STRING_BYTES } from '../../base/limits.ts';
import { maxOf, minOf } from '../../base/lists.ts';
import {
  ByteWindow,
  endByteOf,
  type FieldOperation,
  firstByteOf,
  type Overflow,
  runOperation,
} from '../../crdt/strings/bit-fields.ts';
import type { Edit } from '../../crdt/strings/edits.ts';
import { EMPTY } from '../../resp/argv.ts';
import { NEEDS_OBJECT, NOT_PACKED, type RecordAddress } from '../../store/memory/slab.ts';
import { RAW, type StoredKey } from '../../store/memory/stored-key.ts';
import { deleteKey, integer, integer64, isFirstOf } from '../core/args.ts';
import { type CommandContext, family, keyAt, RO_ACCESS } from '../core/command.ts';
import { checkLength, checkRepeats, checkRoom } from '../core/size-limits.ts';
import { replaceWithString } from './strings.ts';

const BIT_OFFSET = new ReplyError('ERR bit offset is not an integer or out of range');
const BIT_VALUE = new ReplyError('ERR bit is not an integer or out of range');
const BITPOS_BIT = new ReplyError('ERR The bit argument must be 1 or 0.');
const NOT_ONE_SOURCE = new ReplyError('ERR BITOP NOT must be called with a single source key.');
const BITFIELD_TYPE = new ReplyError(
  'ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.',
);
const OVERFLOW_TYPE = new ReplyError('ERR Invalid OVERFLOW type specified');
const ONLY_GET = new ReplyError('ERR BITFIELD_RO only supports the GET subcommand');

/** Returns a string's bytes. The result is a copy, unless the string is stored as bytes. */
function bytesOf(o: StoredKey | null): Buffer {
  if (o === null) return EMPTY;
  return o.bytes !== null ? o.bytes.subarray(0, o.length) : Buffer.from(o.text(), 'latin1');
}

/** Returns byte i of a string, or 0 beyond the string's end. */
function byteAt(o: StoredKey | null, i: number): number {
  if (o === null || i >= o.size()) return 0;
  return o.bytes !== null ? o.bytes[i] : o.text().charCodeAt(i);
}

/** Parses argument i as a bit offset. With `width`, `#n` means the n-th field of that many bits. */
function bitOffset(c: CommandContext, i: number, width = 0): number {
  const { argv } = c;
  const counted = width > 0 && argv.str(i).startsWith('#');
  const n = counted ? width * Number(parseInt64(argv.str(i).slice(1)) ?? Number.NaN) : argv.int(i);
  if (!(n >= 0 && n / 8 < c.server.config.num('proto-max-bulk-len'))) throw BIT_OFFSET;
  return n;
}

// ------------------------------------------------------------------ SETBIT, GETBIT

function setbit(c: CommandContext): void {
  const { argv, keys, db } = c;
  const offset = bitOffset(c, 2);
  const on = argv.int(3);
  if (on !== 0 && on !== 1) throw BIT_VALUE;
  const { buf, offsets } = argv;
  const slot = c.slot(1);
  const address = keys.editableString(db, buf, offsets[2], offsets[3], slot);
  const o = address === NEEDS_OBJECT ? keys.findStringForWrite(db, argv.str(1), slot) : null;
  const at = Math.floor(offset / 8);
  const mask = 128 >> (offset % 8);
  const size = address > 0 ? keys.packed.valueBytes(address) : (o?.size() ?? 0);
  if (at >= size) checkRoom(c, at + 1);
  const old =
    address > 0 && at < size ? keys.packed.bytes(address)[keys.packed.valueStart(address) + at] : byteAt(o, at);
  const was = (old & mask) === 0 ? 0 : 1;
  if (at >= size || was !== on) {
    const byte = on === 1 ? old | mask : old & ~mask;
    if (!patchBytes(c, address, slot, at, byte)) {
      const operation: FieldOperation = {
        kind: 'set',
        signed: false,
        width: 1,
        overflow: 'wrap',
        offset,
        operand: BigInt(on),
      };
      const edit: Edit = { kind: 'bits', operation };
      if (!keys.packedStringEdits.write(db, buf, offsets[2], offsets[3], slot, address, edit))
        keys.strings.patch(db, argv.str(1), slot, at, String.fromCharCode(byte), [edit]);
    }
    keys.listener.notify?.(db, 'setbit', argv.str(1), '$');
  }
  c.out.int(was);
}

/** Sets a byte of the string in argument 1 with `StringWriter.setDerivedBytes`. */
function patchBytes(
  { argv, db, keys }: CommandContext,
  address: RecordAddress,
  slot: number,
  at: number,
  byte: number,
): boolean {
  if (address === NEEDS_OBJECT || at >= CHUNK_BYTES || keys.writesChanges) return false;
  const { buf, offsets } = argv;
  const { packed } = keys;
  const size = address === NOT_PACKED ? 0 : packed.valueBytes(address);
  if (size > CHUNK_BYTES) return false;
  const value = Buffer.alloc(Math.max(size, at + 1));
  if (address !== NOT_PACKED)
    copyBytes(value, 0, packed.bytes(address), packed.valueStart(address), packed.valueStart(address) + size);
  value[at] = byte;
  return keys.strings.setDerivedBytes(db, buf, offsets[2], offsets[3], slot, address, value);
}

function getbit(c: CommandContext): void {
  const offset = bitOffset(c, 2);
  const o = c.keys.findString(c.db, c.argv.str(1), c.slot(1));
  c.out.int((byteAt(o, Math.floor(offset / 8)) >> (7 - (offset % 8))) & 1);
}

// ------------------------------------------------------------------ BITCOUNT, BITPOS

function popcount32(v: number): number {
  v -= (v >>> 1) & 0x55555555;
  v = (v & 0x33333333) + ((v >>> 2) & 0x33333333);
  return Math.imul((v + (v >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}

/** Returns the number of set bits in bytes[from, to). */
function countOnes(bytes: Buffer, from: number, to: number): number {
  let n = 0;
  let i = from;
  while (i < to && ((bytes.byteOffset + i) & 3) !== 0) n += popcount32(bytes[i++]);
  const wordCount = (to - i) >> 2;
  if (wordCount > 0) {
    const wide = new Int32Array(bytes.buffer, bytes.byteOffset + i, wordCount);
    for (let k = 0; k < wordCount; k++) n += popcount32(wide[k]);
    i += wordCount * 4;
  }
  while (i < to) n += popcount32(bytes[i++]);
  return n;
}

/**
 * Returns the offsets of the first and the last bit of a range, within a string of `size` bytes.
 * @param inBits true if `start` and `end` count bits, and false if they count bytes. Negative ones count from the end
 */
function bitRange(size: number, start: number, end: number, inBits: boolean): [from: number, to: number] {
  const unit = inBits ? 1 : 8;
  const total = (8 * size) / unit;
  const indexOf = (n: number) => (n < 0 ? Math.max(0, n + total) : n);
  return [unit * indexOf(start), unit * Math.min(indexOf(end) + 1, total) - 1];
}

function bitcount(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc === 3 || argv.argc > 5) throw SYNTAX_ERROR;
  const start = argv.argc > 2 ? integer(argv, 2) : 0;
  const end = argv.argc > 2 ? integer(argv, 3) : -1;
  const bits = argv.argc === 5 && isFirstOf(argv, 4, 'BIT', 'BYTE');
  const o = c.keys.findString(c.db, argv.str(1), c.slot(1));
  const isReversed = start < 0 && end < 0 && start > end;
  const [from, to] = bitRange(o?.size() ?? 0, start, end, bits);
  if (isReversed || from > to) {
    out.int(0);
    return;
  }
  const bytes = bytesOf(o);
  const first = Math.floor(from / 8);
  const last = Math.floor(to / 8);
  // The first and the last byte may have bits outside the range, which are subtracted from the count.
  const before = bytes[first] & ~(255 >> (from % 8)) & 255;
  const after = bytes[last] & (127 >> (to % 8));
  out.int(countOnes(bytes, first, last + 1) - popcount32(before) - popcount32(after));
}

/** Returns the offset of the first bit with this value among the bits [from, to], or -1 if there is none. */
function findBit(bytes: Buffer, bit: number, from: number, to: number): number {
  const flip = bit === 1 ? 0 : 255;
  const first = Math.floor(from / 8);
  const last = Math.floor(to / 8);
  for (let i = first; i <= last; i++) {
    let wanted = bytes[i] ^ flip;
    if (i === first) wanted &= 255 >> (from % 8);
    if (i === last) wanted &= ~(127 >> (to % 8));
    if (wanted !== 0) return i * 8 + Math.clz32(wanted) - 24;
  }
  return -1;
}

function bitpos(c: CommandContext): void {
  const { argv, out } = c;
  const bit = integer(argv, 2);
  if (bit !== 0 && bit !== 1) throw BITPOS_BIT;
  if (argv.argc > 6) throw SYNTAX_ERROR;
  const start = argv.argc > 3 ? integer(argv, 3) : 0;
  const bits = argv.argc === 6 && isFirstOf(argv, 5, 'BIT', 'BYTE');
  const endGiven = argv.argc > 4;
  const end = endGiven ? integer(argv, 4) : -1;
  const o = c.keys.findString(c.db, argv.str(1), c.slot(1));
  if (o === null) {
    out.int(bit === 1 ? -1 : 0);
    return;
  }
  const [from, to] = bitRange(o.size(), start, end, bits);
  if (from > to) {
    out.int(-1);
    return;
  }
  const found = findBit(bytesOf(o), bit, from, to);
  // As in Redis, a string counts as padded with zeros on the right, unless the range has an explicit end.
  if (found < 0 && bit === 0 && !endGiven) out.int(o.size() * 8);
  else out.int(found);
}

// ------------------------------------------------------------------ BITOP

/** The operations that combine the first source with the union of all other sources. */
const WITH_OTHERS = new Map<string, (first: number, others: number) => number>([
  ['diff', (first, others) => first & ~others],
  ['diff1', (first, others) => ~first & others],
  ['andor', (first, others) => first & others],
]);
const OPERATIONS = ['and', 'or', 'xor', 'not', 'one', ...WITH_OTHERS.keys()];

function combineBits(operation: string, sources: (StoredKey | null)[], length: number): Buffer {
  const result = Buffer.alloc(length);
  bytesOf(sources[0]).copy(result);
  if (operation === 'not') {
    for (let i = 0; i < length; i++) result[i] = ~result[i];
    return result;
  }
  const withOthers = WITH_OTHERS.get(operation);
  if (withOthers !== undefined) {
    const others = combineBits('or', sources.slice(1), length);
    for (let i = 0; i < length; i++) result[i] = withOthers(result[i], others[i]);
    return result;
  }
  if (operation === 'one') {
    const twice = Buffer.alloc(length);
    for (const o of sources.slice(1)) {
      const source = bytesOf(o);
      for (let i = 0; i < source.length; i++) {
        twice[i] |= result[i] & source[i];
        result[i] = (result[i] | source[i]) & ~twice[i];
      }
    }
    return result;
  }
  for (const o of sources.slice(1)) {
    const source = bytesOf(o);
    const n = source.length;
    if (operation === 'and') {
      for (let i = 0; i < n; i++) result[i] &= source[i];
      result.fill(0, n);
    } else if (operation === 'or') for (let i = 0; i < n; i++) result[i] |= source[i];
    else for (let i = 0; i < n; i++) result[i] ^= source[i];
  }
  return result;
}

function bitop(c: CommandContext): void {
  const { argv, keys, db } = c;
  const operation = argv.lower(1);
  if (!OPERATIONS.includes(operation)) throw SYNTAX_ERROR;
  if (WITH_OTHERS.has(operation) && argv.argc < 5)
    throw new ReplyError(`ERR BITOP ${operation.toUpperCase()} must be called with at least two source keys.`);
  if (operation === 'not' && argv.argc !== 4) throw NOT_ONE_SOURCE;
  const sources: (StoredKey | null)[] = [];
  for (let i = 3; i < argv.argc; i++) sources.push(keys.findString(db, argv.str(i), c.slot(i)));
  const key = argv.str(2);
  const slot = c.slot(2);
  const target = keys.peekForWrite(db, key, slot);
  const length = sources.reduce((n, o) => Math.max(n, o === null ? 0 : o.size()), 0);
  checkLength(c, 0, length);
  // The result is stored as one value, so it must fit into a JavaScript string.
  if (length > MAX_STRING_BYTES) throw STRING_TOO_LONG;
  checkRepeats(c, 3, argv.argc);
  const result = combineBits(operation, sources, length);
  if (result.length > 0) {
    replaceWithString(c, key, slot, result.latin1Slice(), 0).flags |= RAW;
    keys.listener.notify?.(db, 'set', key, '$');
  } else if (target !== null) deleteKey(c, target);
  c.out.int(result.length);
}

// ------------------------------------------------------------------ BITFIELD

function fieldType(text: string): { signed: boolean; width: number } {
  const signed = text.charCodeAt(0) === 105;
  const width = parseInt64(text.slice(1));
  if ((!signed && text.charCodeAt(0) !== 117) || width === null || width < 1n || width > (signed ? 64n : 63n)) {
    throw BITFIELD_TYPE;
  }
  return { signed, width: Number(width) };
}

function readOperations(c: CommandContext, readonly: boolean): FieldOperation[] {
  const { argv } = c;
  const list: FieldOperation[] = [];
  let overflow: Overflow = 'wrap';
  for (let i = 2; i < argv.argc; i++) {
    const left = argv.argc - i - 1;
    if (argv.is(i, 'OVERFLOW') && left >= 1) {
      const how = argv.lower(++i);
      if (how !== 'wrap' && how !== 'sat' && how !== 'fail') throw OVERFLOW_TYPE;
      overflow = how;
      continue;
    }
    let kind: FieldOperation['kind'];
    if (argv.is(i, 'GET') && left >= 2) kind = 'get';
    else if (argv.is(i, 'SET') && left >= 3) kind = 'set';
    else if (argv.is(i, 'INCRBY') && left >= 3) kind = 'incrby';
    else throw SYNTAX_ERROR;
    const { signed, width } = fieldType(argv.str(i + 1));
    const offset = bitOffset(c, i + 2, width);
    const operand = kind === 'get' ? 0n : integer64(argv, i + 3);
    list.push({ kind, signed, width, offset, operand, overflow });
    i += kind === 'get' ? 2 : 3;
  }
  if (readonly && list.some((op) => op.kind !== 'get')) throw ONLY_GET;
  return list;
}

function windowOf(o: StoredKey | null, start: number, end: number): ByteWindow {
  const bytes = Buffer.alloc(end - start);
  if (o !== null && start < o.size()) {
    if (o.bytes !== null) o.bytes.copy(bytes, 0, start, Math.min(end, o.length));
    else bytes.latin1Write(o.text().slice(start, end), 0);
  }
  return new ByteWindow(start, bytes);
}

/** If a command's fields span more bytes than this, they are processed one by one. */
const WINDOW_BYTES = 64 * 1024;

function bitfield(c: CommandContext, readonly: boolean): void {
  const { argv, keys, db, out } = c;
  const operations = readOperations(c, readonly);
  const key = argv.str(1);
  const slot = c.slot(1);
  const writes = operations.some((op) => op.kind !== 'get');
  let o = writes ? keys.findStringForWrite(db, key, slot) : keys.findString(db, key, slot);
  const end = operations.reduce((n, op) => (op.kind === 'get' ? n : Math.max(n, endByteOf(op))), 0);
  if (end > (o?.size() ?? 0)) checkRoom(c, end);
  const replies: (bigint | null)[] = [];
  let changes = 0;
  const runAll = (list: FieldOperation[]) => {
    const start = minOf(list.map(firstByteOf));
    const w = windowOf(o, start, maxOf(list.map(endByteOf)));
    for (const op of list) replies.push(runOperation(op, w));
    if (!w.changed) return;
    changes++;
    // A GET beyond the last written field must not extend the string.
    const size = o === null ? 0 : o.size();
    const written = Math.max(
      maxOf(list.filter((op) => op.kind !== 'get').map(endByteOf)),
      Math.min(size, start + w.bytes.length),
    );
    const edits = list.filter((op) => op.kind !== 'get').map((operation): Edit => ({ kind: 'bits', operation }));
    keys.strings.patch(db, key, slot, start, w.bytes.latin1Slice(0, written - start), edits);
    o = keys.objectOf(db, key, slot);
  };
  if (operations.length > 0) {
    const span = maxOf(operations.map(endByteOf)) - minOf(operations.map(firstByteOf));
    if (span <= WINDOW_BYTES) runAll(operations);
    else for (const op of operations) runAll([op]);
  }
  // As in Redis, the string grows up to the last field of a write, even if OVERFLOW FAIL has left that field unchanged.
  if (end > (o === null ? 0 : o.size())) {
    keys.strings.patch(db, key, slot, end - 1, '\0', [{ kind: 'put', offset: end, data: '' }]);
    changes++;
  }
  if (changes > 0) keys.listener.notify?.(db, 'setbit', key, '$');
  out.array(replies.length);
  for (const reply of replies) {
    if (reply === null) out.nil();
    else out.bigint(reply);
  }
}

// ------------------------------------------------------------------ the table's part

export const bitCommands = family({ group: 'bitmap', categories: ['bitmap'] }, [
  {
    name: 'setbit',
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: [keyAt(1, 'RW', 'access', 'update')],
    summary: 'Sets or clears one bit of a string.',
    since: '2.2.0',
    syntax: 'key offset value:integer',
    handler: setbit,
  },
  {
    name: 'getbit',
    arity: 3,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Gives one bit of a string.',
    since: '2.2.0',
    syntax: 'key offset',
    handler: getbit,
  },
  {
    name: 'bitcount',
    arity: -2,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Counts the ones in a string, or in a part of it.',
    since: '2.6.0',
    complexity: 'O(N)',
    syntax: 'key [start end [BYTE | BIT]]',
    history: [['7.0.0', 'The range may be counted in bits.']],
    handler: bitcount,
  },
  {
    name: 'bitpos',
    arity: -3,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Finds the first one or zero in a string.',
    since: '2.8.7',
    complexity: 'O(N)',
    syntax: 'key bit [start [end [BYTE | BIT]]]',
    history: [['7.0.0', 'The range may be counted in bits.']],
    handler: bitpos,
  },
  {
    name: 'bitop',
    arity: -4,
    flags: ['write', 'denyoom'],
    keys: [keyAt(2, 'OW', 'update'), { flags: ['RO', 'access'], begin: 3, range: { last: -1, step: 1 } }],
    summary: 'Combines strings bit by bit into another: AND, OR, XOR, NOT, DIFF, DIFF1, ANDOR or ONE.',
    since: '2.6.0',
    complexity: 'O(N)',
    syntax: 'operation:<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]',
    handler: bitop,
  },
  {
    name: 'bitfield',
    arity: -2,
    flags: ['write', 'denyoom'],
    keys: [
      {
        ...keyAt(1, 'RW', 'access', 'update', 'variable_flags'),
        notes: 'This command allows both access and modification of the key',
      },
    ],
    summary: 'Reads, writes and counts up integers of any width inside a string.',
    since: '3.2.0',
    complexity: 'O(1) for each subcommand specified',
    syntax:
      'key [GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET encoding offset value:integer | INCRBY encoding offset increment> ...]',
    handler: (c) => bitfield(c, false),
  },
  {
    name: 'bitfield_ro',
    arity: -2,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Reads integers of any width inside a string.',
    since: '6.0.0',
    complexity: 'O(1) for each subcommand specified',
    syntax: 'key [GET encoding offset [GET encoding offset ...]]',
    handler: (c) => bitfield(c, true),
  },
]);
