/**
 * Keeps the templates of a snapshot (`rdb/compact-hashes`), and turns compact hashes into plain ones. A hash that
 * refers to a template can't be sent to `RESTORE` as it is, and every target can read a plain hash.
 */
import { type ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { COMPACT, PACKED_NAMES, readCompactHash, readNames, type TemplateLookup } from '../../rdb/compact-hashes.ts';
import { readLength, readNumber, readString, skipString, writeLength, writeString } from '../../rdb/encoding.ts';
import { readListpack } from '../../rdb/listpack.ts';
import { RDB } from '../../rdb/values.ts';
import { keyName } from './omissions.ts';

/** The templates stay in memory until the end of the snapshot. They may take this many bytes in all. */
const MAX_TEMPLATE_BYTES = 256 * 1024 * 1024;
/** The memory that a name and a template take in addition to their text, in bytes. */
const NAME_BYTES = 32;
const TEMPLATE_BYTES = 128;

export interface Template {
  id: bigint;
  names: string[];
}

const damaged = (why: string) => new Error(`the snapshot is damaged: ${why}`);

/** Returns a compact hash as a plain one, with its type byte. Throws TruncatedError if the hash is damaged. */
export function plainHashOf(r: ByteReader, kind: number, templateOf?: TemplateLookup): Buffer {
  const { names, nextValue } = readCompactHash(r, kind, templateOf);
  const w = new ByteWriter(256);
  w.u8(RDB.hash);
  writeLength(w, names.length);
  for (const name of names) {
    writeString(w, name);
    writeString(w, nextValue());
  }
  return w.buf.subarray(0, w.pos);
}

export class HashTemplates {
  private readonly byId = new Map<bigint, string[]>();
  private bytes = 0;
  private readonly maxBytes: number;

  constructor(maxBytes = MAX_TEMPLATE_BYTES) {
    this.maxBytes = maxBytes;
  }

  /** Reads a template without adding it, because `ByteStream` may read the same bytes again. */
  read(r: ByteReader): Template {
    const id = readNumber(r);
    const from = r.pos;
    const count = readLength(r);
    this.expectRoom(count * NAME_BYTES);
    for (let i = 0; i < count; i++) skipString(r);
    r.pos = from;
    return { id, names: whole(`the hash template ${id}`, () => readNames(r)) };
  }

  add({ id, names }: Template): void {
    if (names.length === 0) throw damaged(`the hash template ${id} has no fields`);
    if (this.byId.has(id)) throw damaged(`the hash template ${id} is in it twice`);
    if (new Set(names).size < names.length) throw damaged(`the hash template ${id} has a field twice`);
    const bytes = names.reduce((sum, name) => sum + NAME_BYTES + name.length, TEMPLATE_BYTES);
    this.expectRoom(bytes);
    this.bytes += bytes;
    this.byId.set(id, names);
  }

  private expectRoom(bytes: number): void {
    if (this.bytes + bytes > this.maxBytes)
      throw new Error(
        `its hash templates exceed ${this.maxBytes / 2 ** 20} MB: gramme import --scan reads such hashes from a running server`,
      );
  }

  /** Reads a compact hash of a snapshot, and returns it as a plain one. */
  readHash(r: ByteReader, kind: number, key: string): Buffer {
    const what = `the compact hash ${keyName(key)}`;
    const templateOf = (id: bigint) => {
      const names = this.byId.get(id);
      if (names === undefined) throw damaged(`${what} refers to the template ${id}, which is missing`);
      return names;
    };
    // The value is skipped first, which fails if some of it has not arrived.
    const from = r.pos;
    const count = kind === COMPACT.plainWithId ? templateOf(readNumber(r)).length : skipOwnNames(r, kind, what);
    for (let n = kind >= COMPACT.plain ? count : 1; n > 0; n--) skipString(r);
    r.pos = from;
    return whole(what, () => plainHashOf(r, kind, templateOf));
  }
}

/** Skips the names that a hash has before its values, and returns their number. */
function skipOwnNames(r: ByteReader, kind: number, what: string): number {
  if (kind === COMPACT.packedWithId) return 0;
  if (readNumber(r) === PACKED_NAMES) {
    const listpack = readString(r);
    return whole(what, () => readListpack(listpack)).length;
  }
  const count = readLength(r);
  for (let i = 0; i < count; i++) skipString(r);
  return count;
}

/**
 * Decodes bytes that have all arrived. TruncatedError then means damage, and must not make `ByteStream` wait for more.
 */
function whole<T>(what: string, decode: () => T): T {
  try {
    return decode();
  } catch (error) {
    throw error instanceof TruncatedError ? damaged(`${what} can't be decoded`) : error;
  }
}
