/** The table `meta` of `node.db` and `data.db`: small named values, each with a checksum of its name and its bytes. */
import { crc32 } from 'node:zlib';

/** What this file needs of a `Handle` (`files.ts`). */
interface OpenFile {
  exec(sql: string): Promise<void>;
  run(sql: string, ...params: unknown[]): Promise<void>;
  all<T>(sql: string, ...params: unknown[]): Promise<T[]>;
}

export const META_SCHEMA =
  'CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value BLOB NOT NULL, crc INTEGER) WITHOUT ROWID;';

export interface MetaRow {
  name: string;
  value: Buffer;
  crc: number | null;
}

const checksumOf = (name: string, value: Buffer) => crc32(Buffer.concat([Buffer.from(name), value]));

export function isSound({ name, value, crc }: MetaRow): boolean {
  return typeof name === 'string' && Buffer.isBuffer(value) && crc === checksumOf(name, value);
}

export function readMeta(file: OpenFile): Promise<MetaRow[]> {
  return file.all<MetaRow>('SELECT name, value, crc FROM meta');
}

export function putMeta(file: OpenFile, name: string, value: Buffer): Promise<void> {
  return file.run(
    'INSERT OR REPLACE INTO meta (name, value, crc) VALUES (?, ?, ?)',
    name,
    value,
    checksumOf(name, value),
  );
}

/** Schema 4 adds a column to the tables that a file has. Rows of keys get their checksum when they are written next. */
export async function addChecksums(file: OpenFile): Promise<void> {
  for (const table of ['keys', 'meta']) {
    const columns = await file.all<{ name: string }>(`PRAGMA table_info(${table})`);
    if (columns.length === 0 || columns.some(({ name }) => name === 'crc')) continue;
    await file.exec(`ALTER TABLE ${table} ADD COLUMN crc INTEGER`);
    if (table === 'meta') for (const { name, value } of await readMeta(file)) await putMeta(file, name, value);
  }
}
