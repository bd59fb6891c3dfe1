/**
 * Helpers that parse the operations of a REPLICATE frame. The replica uses them to apply a frame, and the coordinator
 * to turn an unacknowledged frame into hints and hedged reads.
 *
 * A frame begins with two u53: its sequence number for this peer, and the number of the sender's quorum batch. Each
 * operation begins with a u8 of its code and flags (`bus/messages`), and a varint with its number in the batch. All
 * records of one command have the same number. The rest of an operation is:
 *
 *     a write          with OP_HINT, a string: the id of the home replica
 *                      with OP_REQUEST: u32 tag and u53 number of the forwarded command, and a string with its reply
 *                      for a session's command: `SESSION_TAG`, its sequence number, and a string with
 *                      u32 tag, u32 serial and reply
 *                      the basis (`readBasis`), and the journal record
 *     OP_COMPARE       u8 db, string key, u53 hash of the context
 *     OP_BASE          u8 db, string key, context
 *     OP_ATTACHMENT    a string with the changed libraries, as entries of TELL_INDEXES
 *     OP_SYNC and OP_REMOVALS have nothing more
 */

import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { Context } from '../../causality/context.ts';
import { type Basis, SAID_BY_RECORD } from '../../store/write/replica-check.ts';
import {
  OP_ATTACHMENT,
  OP_BASE,
  OP_COMPARE,
  OP_HINT,
  OP_KIND,
  OP_REMOVALS,
  OP_REQUEST,
  OP_SYNC,
  OP_WRITE,
  OP_WRITE_AFTER,
  OP_WRITE_UPON,
} from '../bus/messages.ts';
import type { RequestName } from './reply-cache.ts';

/** Stands in place of the tag if a write is named by its session. No process has this tag. */
export const SESSION_TAG = 0;
const SESSION_BYTES = 8;

export function writeRequest(w: ByteWriter, { tag, serial, id, reply }: RequestName): void {
  w.u32(serial === 0 ? tag : SESSION_TAG);
  w.u53(id);
  w.varint(reply.length + (serial === 0 ? 0 : SESSION_BYTES));
  if (serial !== 0) {
    w.u32(tag);
    w.u32(serial);
  }
  w.bytes(reply);
}

/** Skips the name and the reply of the command that made a write. */
export function skipRequest(r: ByteReader): void {
  r.pos += 11;
  const n = r.varint();
  r.pos += n;
}

export function hasKey(kind: number): boolean {
  return kind !== OP_SYNC && kind !== OP_REMOVALS && kind !== OP_ATTACHMENT;
}

/** Returns true if this kind of operation consists of a database, a key and a context or hash, with no record. */
export function namesKey(kind: number): boolean {
  return (kind & OP_KIND) === OP_COMPARE || (kind & OP_KIND) === OP_BASE;
}

/** Returns the kind of a write that carries its whole context (null), the context's hash, or neither (negative). */
export function writeForm(basisHash: number | null): number {
  if (basisHash === null) return OP_WRITE_UPON;
  return basisHash < 0 ? OP_WRITE : OP_WRITE_AFTER;
}

/**
 * Reads an operation's basis: the causal context, or its hash, that the key had before the write or at the read.
 * @param spare A context that may be overwritten and returned (`Context.decode`).
 */
export function readBasis(kind: number, r: ByteReader, spare: Context | null = null): Basis {
  const plain = kind & OP_KIND;
  if (plain === OP_WRITE_AFTER || plain === OP_COMPARE) return r.u53();
  return plain === OP_WRITE_UPON || plain === OP_BASE ? Context.decode(r, spare) : SAID_BY_RECORD;
}

/** Skips a journal record, which begins with its length. */
export function skipRecord(r: ByteReader): void {
  r.skip(r.u32());
}

/** Skips an operation whose kind and number were already read. For a write, stops at its record and returns true. */
export function skipToRecord(kind: number, r: ByteReader): boolean {
  if (kind === OP_ATTACHMENT) r.skip(r.varint());
  if (!hasKey(kind)) return false;
  if (namesKey(kind)) {
    r.u8();
    r.skip(r.varint());
    readBasis(kind, r);
    return false;
  }
  if (kind & OP_HINT) r.str();
  if (kind & OP_REQUEST) skipRequest(r);
  readBasis(kind, r);
  return true;
}

export function skipOperation(kind: number, r: ByteReader): void {
  if (skipToRecord(kind, r)) skipRecord(r);
}

/** Returns true if any of the remaining operations is a write. */
export function hasWrites(r: ByteReader): boolean {
  while (!r.done) {
    const kind = r.u8();
    r.varint();
    if (skipToRecord(kind, r)) return true;
  }
  return false;
}

/** Returns the bytes of the remaining operations that go into the journal, which are the records and attachments. */
export function journalBytes(r: ByteReader): number {
  let bytes = 0;
  while (!r.done) {
    const kind = r.u8();
    r.varint();
    const begin = r.pos;
    if (skipToRecord(kind, r)) {
      const record = r.pos;
      skipRecord(r);
      bytes += r.pos - record;
    } else if (kind === OP_ATTACHMENT) bytes += r.pos - begin;
  }
  return bytes;
}

/** Returns true if the remaining operations include the marker `OP_REMOVALS`. */
export function hasOnlyRemovals(r: ByteReader): boolean {
  while (!r.done) {
    const kind = r.u8();
    r.varint();
    if (kind === OP_REMOVALS) return true;
    skipOperation(kind, r);
  }
  return false;
}

/** The offset of the database in a journal record, after the record's length and kind. The key follows it. */
const RECORD_DB_AT = 5;
/** The record offset of an operation that is not a write. */
export const NO_RECORD = -1;

/** A reusable cursor that reads an operation with a key in place. Its fields are valid until the next `read`. */
export class KeyedOperation {
  /** The offset of the database's byte, and the range of the key that follows it. */
  dbAt = 0;
  keyStart = 0;
  keyEnd = 0;
  /** The offset of a write's journal record, or NO_RECORD. */
  record = NO_RECORD;
  basis: Basis = SAID_BY_RECORD;
  private readonly spareBasis = Context.of(0, 0, 1);

  /** Reads the rest of an operation after its kind and number. */
  read(kind: number, r: ByteReader): this {
    if (namesKey(kind)) {
      this.record = NO_RECORD;
      this.readKey(r);
      this.basis = readBasis(kind, r, this.spareBasis);
      return this;
    }
    if (kind & OP_HINT) r.str();
    if (kind & OP_REQUEST) skipRequest(r);
    this.basis = readBasis(kind, r, this.spareBasis);
    this.record = r.pos;
    r.pos += RECORD_DB_AT;
    this.readKey(r);
    r.pos = this.record;
    skipRecord(r);
    return this;
  }

  private readKey(r: ByteReader): void {
    this.dbAt = r.skip(1);
    this.keyStart = r.skip(r.varint());
    this.keyEnd = r.pos;
  }
}
