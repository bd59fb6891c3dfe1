/**
 * Encodes and decodes the rows that hold the B-tree leaves of a large collection (docs/internals/STORAGE.md,
 * "Formats"). They are entry rows whose field is a prefix and a row number, and whose actor and timestamp are zero.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { tryOr } from '../../base/errors.ts';
import { crcOf } from '../../base/hash.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import { Leaf, type LeafSnapshot } from '../../crdt/btree/leaf.ts';
import type { Engine, EntryRow, KeyRow } from '../../ports/engine.ts';

/** The field prefixes of a leaf of items, of a leaf in a sorted set's order by score, and of a `directory` page. */
export const ITEMS = '\0';
export const ORDER = '\x01';
export const DIRECTORY = '\x02';

const NUMBER_BYTES = 7;
const NOBODY = '\0'.repeat(ACTOR_BYTES);
const NO_PAYLOAD = Buffer.alloc(0);

const scratch = ByteWriter.scratch();

export interface RowName {
  readonly prefix: string;
  readonly row: number;
}

export function isLeafRow({ field }: EntryRow): boolean {
  return field.charAt(0) <= ORDER;
}

/** Returns the row number in the field of a leaf or directory row, or 0 if the field is damaged. */
export function numberOfRow({ field }: EntryRow): number {
  return field.length === 1 + NUMBER_BYTES ? tryOr(() => ByteReader.latin1(field.slice(1)).u53(), 0) : 0;
}

/** Returns a starting point for `Engine.entries` that sorts directly before the rows with this field. */
export function rowBefore(field: string): EntryRow {
  return { field, actor: '', hlc: -1, payload: NO_PAYLOAD };
}

/** Reads the row of one leaf of a key. Returns null if there is no such row. */
export async function readLeafRow(
  engine: Engine,
  { db, pos, key }: Pick<KeyRow, 'db' | 'pos' | 'key'>,
  { prefix, row }: RowName,
): Promise<EntryRow | null> {
  scratch.reset();
  scratch.rawStr(prefix);
  scratch.u53(row);
  const field = scratch.latin1();
  const [found] = await engine.entries(db, pos, key, rowBefore(field), 1);
  return found?.field === field ? found : null;
}

/** Writes a row's field and actor. Returns [fieldStart, fieldLength, actorStart, hlc], as a `RowBatch` needs them. */
export function encodeRowName(w: ByteWriter, { prefix, row }: RowName): number[] {
  const field = w.pos;
  w.rawStr(prefix);
  w.u53(row);
  const actor = w.pos;
  w.rawStr(NOBODY);
  return [field, actor - field, actor, 0];
}

/** Writes the payload of a leaf's row: checksum, version and items. */
export function encodeLeaf(w: ByteWriter, { leaf, version }: LeafSnapshot): void {
  const start = w.pos;
  w.u32(0);
  w.u53(version);
  leaf.encode(w);
  w.buf.writeUInt32LE(crcOf(w.buf, start + 4, w.pos), start);
}

/** Decodes a leaf from its row. Returns null if the row is damaged. */
export function decodeLeaf(row: EntryRow): Leaf | null {
  const { field, payload } = row;
  try {
    const r = new ByteReader(payload);
    if (r.u32() !== crcOf(payload, r.pos, r.end)) return null;
    const version = r.u53();
    const leaf = Leaf.decode(r);
    leaf.version = version;
    leaf.row = numberOfRow(row);
    leaf.isDirty = false;
    leaf.isOfOrder = field.charAt(0) === ORDER;
    return leaf.row === 0 ? null : leaf;
  } catch {
    return null;
  }
}
