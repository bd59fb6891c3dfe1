/**
 * Reads a Redis or Valkey snapshot key by key as the bytes arrive, from `dump.rdb` or over a replication connection.
 *
 * Values are not decoded here, because `RESTORE` accepts the same bytes once they are framed. So only the target server
 * decodes each value, and it reports the damaged ones. Compact hashes are an exception (`hash-templates`), and so are
 * the values of a version that Gramme does not know (`later-formats`).
 */

import type { ByteReader } from '../../base/bytes.ts';
import { isCompactHash } from '../../rdb/compact-hashes.ts';
import {
  type Crc,
  crc64,
  isTooNew,
  readNumber,
  readString,
  skipString,
  VALKEY_RDB_VERSION,
} from '../../rdb/encoding.ts';
import { ELEMENT, OF_MODULE, readModuleType, whyUnreadable } from '../../rdb/modules.ts';
import { readProducers } from '../../rdb/streams.ts';
import { kindOf, RDB } from '../../rdb/values.ts';
import type { ByteStream } from '../client/byte-stream.ts';
import { HashTemplates, type Template } from './hash-templates.ts';
import { isDecodable, UnknownFormatError, versionToSend } from './later-formats.ts';
import { keyName } from './omissions.ts';
import {
  IN_PRIVATE_FORMAT,
  INDEXES_FIELD,
  indexesIn,
  type SourceIndexes,
  type UnlistedIndexes,
} from './search-indexes.ts';

/** The RDB opcodes. An opcode appears in the position of a value's type byte. */
const HASH_TEMPLATE = 242;
const KEY_NOTES = 243;
const SLOT_SIZES = 244;
export const LIBRARY = 245;
const MODULE = 247;
const IDLE = 248;
const FREQUENCY = 249;
export const NOTE = 250;
const SIZES = 251;
export const DEADLINE_MS = 252;
const DEADLINE_SECONDS = 253;
export const DATABASE = 254;
export const END = 255;
/** Types are numbered from 0 upwards, and opcodes from 255 downwards. */
const FIRST_OPCODE = 128;

/** Snapshots end with a checksum since this version. */
const CHECKSUM_VERSION = 5;

/** The types under which Redis and Valkey keep the definitions of search indexes. */
const INDEX_TYPES = ['ft_index0', 'Vk-Search'];
/** The type of small hashes in Redis 2.4 and older. */
const ZIPMAP = 9;
/** The type of the arrays of Redis 8.8, which have numbered elements with gaps. */
const ARRAY = 28;
const ARRAY_TEXTS = [0n, 3n];

/** Lowers an expiry time as Gramme does. A later one may have been rounded up beyond the 64 bits that servers accept. */
export const safeDeadline = (ms: number) => Math.min(ms, Number.MAX_SAFE_INTEGER);

export interface SnapshotKey {
  db: number;
  key: string;
  /** The expiry time in ms since 1970, or 0 for none. */
  deadline: number;
  /** The payload for `RESTORE` without its version and checksum, or null for a value that can't be imported. */
  value: Buffer | null;
  /** The version of the value's format. */
  version: number;
  /** Why there is no value. */
  why?: string;
  /** True if a hash's fields had TTLs, which the value's format can't hold. */
  hasLostTtls?: boolean;
  /** Why a stream's value lacks the messages of its idempotent producers, if it does. */
  whyNoProducers?: string;
  /** The groups of a stream that begin before their late entries, because the value lacks its trailer (`streams`). */
  rewound?: string[];
}

/** A library of functions. */
export interface SnapshotLibrary {
  code: string;
}

export type SnapshotPart = SnapshotKey | SnapshotLibrary | SourceIndexes | UnlistedIndexes;

/** Returns the version in the first bytes of a snapshot, or null if the bytes do not begin a snapshot. */
export function versionIn(head: string): number | null {
  const found = /^(?:REDIS(\d{4})|VALKEY(\d{3}))$/.exec(head);
  return found === null ? null : Number(found[1] ?? found[2]);
}

/** How many bytes `versionIn` looks at. */
export const HEAD_BYTES = 9;

/**
 * Yields all keys, libraries and indexes.
 * @param input a stream at the start of the snapshot; afterwards it is right behind the snapshot
 * @param triesLater true to read a version that Gramme does not know. The snapshot is then safe only if it is read to
 *   its end without an error, so the caller must have done that once before it writes anything.
 * @param checksSum false to ignore the checksum of a known version, as with `rdbchecksum no`
 */
export async function* readSnapshot(
  input: ByteStream,
  triesLater = false,
  checksSum = true,
): AsyncGenerator<SnapshotPart> {
  const head = await input.parse((r) => r.rawStr(HEAD_BYTES));
  const version = versionIn(head);
  if (version === null) throw new Error('this is not a snapshot of a Redis or Valkey server');
  const isLater = isTooNew(version);
  if (version === 0 || (isLater && !triesLater) || head.startsWith('VALKEY') !== version >= VALKEY_RDB_VERSION)
    throw new UnknownFormatError(`the format ${head} is unknown`);
  try {
    yield* readParts(input, head, version, checksSum || isLater);
  } catch (error) {
    if (!isLater || (error as NodeJS.ErrnoException).syscall !== undefined) throw error;
    const why = error instanceof UnknownFormatError ? error.why : (error as Error).message;
    throw new UnknownFormatError(`the format ${head} is unknown, and can't be read safely (${why})`);
  }
}

async function* readParts(
  input: ByteStream,
  head: string,
  version: number,
  checksSum: boolean,
): AsyncGenerator<SnapshotPart> {
  const isLater = isTooNew(version);
  const templates = new HashTemplates();
  let crc = crc64(Buffer.from(head, 'latin1'));
  const next = (r: ByteReader) => {
    const from = r.pos;
    const part = readPart(r, version, templates);
    crc = crc64(r.buf.subarray(from, r.pos), crc);
    return part;
  };
  let db = 0;
  let deadline = 0;
  for (;;) {
    const part = await input.parse(next);
    if (part === null) {
      if (version >= CHECKSUM_VERSION)
        await input.parse((r) => (checksSum ? expectChecksum(r, crc, isLater) : r.skip(8)));
      return;
    }
    if ('db' in part) db = part.db;
    else if ('deadline' in part) deadline = part.deadline;
    else if ('names' in part) templates.add(part);
    else if ('code' in part || 'indexes' in part || 'whyUnlisted' in part) yield part;
    else if ('key' in part) {
      if (isLater && part.value !== null && !isDecodable(part.value, version))
        throw new UnknownFormatError(`${keyName(part.key)} can't be decoded`);
      yield { db, deadline, version: versionToSend(version), ...part };
      deadline = 0;
    }
  }
}

/** Verifies the snapshot's checksum. A server with `rdbchecksum no` writes 0, which is accepted unless `isNeeded`. */
function expectChecksum(r: ByteReader, [high, low]: Crc, isNeeded: boolean): void {
  const written = r.buf.readBigUInt64LE(r.skip(8));
  if (written === 0n && isNeeded) throw new UnknownFormatError('it has no checksum');
  if (written !== 0n && written !== ((BigInt(high) << 32n) | BigInt(low)))
    throw new Error('the snapshot is damaged: its checksum is wrong');
}

type RdbItem =
  | { db: number }
  | { deadline: number }
  | { code: string }
  | Template
  | SourceIndexes
  | UnlistedIndexes
  | { key: string; value: Buffer | null; why?: string }
  | Record<never, never>;

const NOTHING = {};

const unknownOpcode = (opcode: number) => new UnknownFormatError(`it has the unknown opcode ${opcode}`);

/** Reads the next part of the snapshot. Returns null at its end. */
function readPart(r: ByteReader, version: number, templates: HashTemplates): RdbItem | null {
  const kind = r.u8();
  // Valkey has no templates, and uses the opcode of notes for something that it only sends to nodes of its own cluster.
  if (version >= VALKEY_RDB_VERSION && (kind === HASH_TEMPLATE || kind === KEY_NOTES)) throw unknownOpcode(kind);
  switch (kind) {
    case END:
      return null;
    case DATABASE:
      return { db: Number(readNumber(r)) };
    case DEADLINE_MS:
      return { deadline: safeDeadline(Number(r.buf.readBigInt64LE(r.skip(8)))) };
    case DEADLINE_SECONDS:
      return { deadline: r.buf.readInt32LE(r.skip(4)) * 1000 };
    case LIBRARY:
      return { code: readString(r) };
    case NOTE:
      if (readString(r) === INDEXES_FIELD) return indexesIn(readString(r));
      skipString(r);
      return NOTHING;
    case SIZES:
    case SLOT_SIZES:
      repeat(kind === SIZES ? 2 : 3, () => readNumber(r));
      return NOTHING;
    case IDLE:
      readNumber(r);
      return NOTHING;
    case FREQUENCY:
      r.skip(1);
      return NOTHING;
    case MODULE: {
      const { name } = readModuleType(r);
      // Module data without any string holds no index, because an index has at least a name.
      return skipModule(r) > 0 && INDEX_TYPES.includes(name) ? IN_PRIVATE_FORMAT : NOTHING;
    }
    case HASH_TEMPLATE:
      return templates.read(r);
    case KEY_NOTES:
      repeat(r.u8(), () => {
        r.skip(4);
        skipModule(r);
      });
      return NOTHING;
    default: {
      if (kind >= FIRST_OPCODE) throw unknownOpcode(kind);
      const key = readString(r);
      if (isCompactHash(kindOf(kind, version))) return { key, value: templates.readHash(r, kind, key) };
      const from = r.pos;
      const why = skipValue(r, kindOf(kind, version), key);
      if (why !== null) return { key, value: null, why };
      return { key, value: Buffer.concat([Buffer.of(kind), r.buf.subarray(from, r.pos)]) };
    }
  }
}

function repeat(n: number | bigint, skip: () => unknown): void {
  for (let i = 0; i < n; i++) skip();
}

/** Skips a value. Returns why it can't be imported, or null when it can. */
function skipValue(r: ByteReader, kind: number, key: string): string | null {
  const string = () => skipString(r);
  switch (kind) {
    case RDB.string:
    case RDB.ziplist:
    case RDB.intset:
    case RDB.zsetZiplist:
    case RDB.hashZiplist:
    case RDB.hashListpack:
    case RDB.zsetListpack:
    case RDB.setListpack:
      string();
      return null;
    case RDB.list:
    case RDB.set:
    case RDB.quicklist:
      repeat(readNumber(r), string);
      return null;
    case RDB.hash:
      repeat(2n * readNumber(r), string);
      return null;
    case RDB.quicklist2:
      repeat(readNumber(r), () => {
        readNumber(r);
        string();
      });
      return null;
    case RDB.scoresAsText:
      repeat(readNumber(r), () => {
        string();
        const length = r.u8();
        if (length < 253) r.skip(length);
      });
      return null;
    case RDB.zset:
      repeat(readNumber(r), () => {
        string();
        r.skip(8);
      });
      return null;
    case RDB.stream:
    case RDB.stream2:
    case RDB.stream3:
    case RDB.stream4:
    case RDB.stream5:
      skipStream(r, kind);
      return null;
    case OF_MODULE: {
      const type = readModuleType(r);
      skipModule(r);
      return whyUnreadable(type);
    }
    case ARRAY:
      skipArray(r);
      return 'it is an array, a type that Gramme does not have';
    case ZIPMAP:
      string();
      return 'it was written by Redis 2.4 or before';
    case RDB.timedFieldsEarly:
    case RDB.timedFields:
      if (kind === RDB.timedFields) r.skip(8);
      repeat(readNumber(r), () => {
        readNumber(r);
        repeat(2, string);
      });
      return null;
    case RDB.timedListpackEarly:
    case RDB.timedListpack:
      if (kind === RDB.timedListpack) r.skip(8);
      string();
      return null;
    case RDB.valkeyTimedFields:
      repeat(readNumber(r), () => {
        repeat(2, string);
        r.skip(8);
      });
      return null;
    default:
      // The length of such a value is unknown, so nothing behind it can be read.
      throw new UnknownFormatError(`${keyName(key)} has the unknown type ${kind & 0xff}`);
  }
}

const ID_BYTES = 16;
const TIME_BYTES = 8;

function skipStream(r: ByteReader, kind: number): void {
  const numbers = (n: number) => repeat(n, () => readNumber(r));
  repeat(2n * readNumber(r), () => skipString(r));
  // A stream has its length and last id here. Since Redis 7 the first id, the highest deleted id, and the number of
  // entries ever added follow them.
  numbers(kind === RDB.stream ? 3 : 8);
  repeat(readNumber(r), () => {
    skipString(r);
    numbers(kind === RDB.stream ? 2 : 3);
    repeat(readNumber(r), () => {
      r.skip(ID_BYTES + TIME_BYTES);
      readNumber(r);
    });
    repeat(readNumber(r), () => {
      skipString(r);
      r.skip(kind >= RDB.stream3 ? 2 * TIME_BYTES : TIME_BYTES);
      r.skip(Number(readNumber(r)) * ID_BYTES);
    });
    if (kind === RDB.stream5) r.skip(Number(readNumber(r)) * ID_BYTES);
  });
  if (kind >= RDB.stream4) readProducers(r);
}

function skipArray(r: ByteReader): void {
  const elements = readNumber(r);
  if (readNumber(r) === 1n) readNumber(r);
  repeat(elements, () => {
    readNumber(r);
    if (ARRAY_TEXTS.includes(readNumber(r))) skipString(r);
    else r.skip(8);
  });
}

/** Skips a module's data. Returns how many strings it has. */
function skipModule(r: ByteReader): number {
  for (let strings = 0; ;) {
    const what = Number(readNumber(r));
    if (what === ELEMENT.end) return strings;
    if (what === ELEMENT.signed || what === ELEMENT.unsigned) readNumber(r);
    else if (what === ELEMENT.float) r.skip(4);
    else if (what === ELEMENT.double) r.skip(8);
    else if (what === ELEMENT.string) {
      skipString(r);
      strings++;
    } else throw new Error('the data of a module is damaged');
  }
}
