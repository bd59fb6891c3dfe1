/**
 * Decides what can be read of a version of the RDB format that Gramme does not know yet.
 *
 * Later versions have so far added types and opcodes, and have kept the meaning of the old ones. The tool does not rely
 * on that alone. It takes data of an unknown version only if its checksum holds and each value decodes completely.
 */
import { ByteReader, TruncatedError } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import { atOnce } from '../../base/time-slices.ts';
import { ACTOR_BYTES, actorNumber } from '../../causality/actors.ts';
import { DOCUMENT, NONE, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { COMPACT } from '../../rdb/compact-hashes.ts';
import {
  checksumHolds,
  FRAME_BYTES,
  framePayload,
  isTooNew,
  PRODUCERS_RDB_VERSION,
  RDB_VERSION,
  VALKEY_RDB_VERSION,
  versionOf,
} from '../../rdb/encoding.ts';
import { moduleTypeOf } from '../../rdb/modules.ts';
import { kindOf, RDB, readValue } from '../../rdb/values.ts';
import { plainHashOf } from './hash-templates.ts';

export const USE_SCAN =
  'A running server with this data can be read key by key, with gramme import redis://HOST:PORT --scan';

/** A snapshot has a version, an opcode or a type that Gramme does not know. */
export class UnknownFormatError extends Error {
  readonly why: string;

  constructor(why: string) {
    super(`${why}: the snapshot is from a later release, or damaged`);
    this.why = why;
  }
}

/** The last type of Redis 8.8, which is that of arrays. */
const LAST_PLAIN_KIND = 28;

/** Returns the version under which a value without compact hashes is sent, so that older targets take it too. */
export function versionToSend(version: number): number {
  if (version >= VALKEY_RDB_VERSION) return VALKEY_RDB_VERSION;
  return Math.min(Math.max(version, RDB_VERSION), PRODUCERS_RDB_VERSION);
}

/** Returns true if the value has a known type, and decodes to its last byte. */
export function isDecodable(value: Buffer, version: number): boolean {
  const payload = framePayload((w) => w.bytes(value), versionToSend(version));
  try {
    return atOnce(readValue(payload, { actor: actorNumber('\0'.repeat(ACTOR_BYTES)), to: 1 })) !== null;
  } catch (error) {
    if (error instanceof ReplyError) return false;
    throw error;
  }
}

/**
 * Returns the value of a `DUMP` payload in the form in which the tool sends it. Returns null if the payload has an
 * unknown form, in which case the key must be read with the commands of its type.
 */
export function valueIn(payload: Buffer): { value: Buffer; version: number } | null {
  if (payload.length <= FRAME_BYTES) return null;
  const version = versionOf(payload);
  const value = payload.subarray(0, payload.length - FRAME_BYTES);
  const kind = kindOf(value[0], version);
  if (isTooNew(version) && !(atOnce(checksumHolds(payload)) && isDecodable(value, version))) return null;
  try {
    if (kind === COMPACT.packed || kind === COMPACT.plain) {
      const r = new ByteReader(value, 1);
      const plain = plainHashOf(r, kind);
      return r.done ? { value: plain, version: RDB_VERSION } : null;
    }
    const module = moduleTypeOf(value);
    if (module?.name === TYPE_NAMES[DOCUMENT] && module.type === NONE) return null;
  } catch (error) {
    if (error instanceof TruncatedError) return null;
    throw error;
  }
  return kind <= LAST_PLAIN_KIND || kind === RDB.valkeyTimedFields ? { value, version: versionToSend(version) } : null;
}
