/** Writes a snapshot (`dump.rdb`) that Redis and Valkey can load at their start. `rdb-reader` reads them. */
import * as fs from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { ByteWriter } from '../../base/bytes.ts';
import { PRIVATE_FILE_MODE } from '../../platform/os/backup-permissions.ts';
import { crc64, VALKEY_RDB_VERSION, writeLength, writeString } from '../../rdb/encoding.ts';
import { writeTime } from '../../rdb/streams.ts';
import { DATABASE, DEADLINE_MS, END, LIBRARY, NOTE, type SnapshotKey } from './rdb-reader.ts';
import { INDEXES_FIELD, type SearchIndex } from './search-indexes.ts';

const WRITE_BYTES = 1024 * 1024;

export class SnapshotFile {
  private readonly file: FileHandle;
  private readonly path: string;
  private readonly w = new ByteWriter(2 * WRITE_BYTES);
  private crc = crc64(Buffer.alloc(0));
  private db = -1;

  private constructor(file: FileHandle, path: string, version: number) {
    this.file = file;
    this.path = path;
    this.w.rawStr(version < VALKEY_RDB_VERSION ? `REDIS${String(version).padStart(4, '0')}` : `VALKEY0${version}`);
  }

  /**
   * Creates a private file under a temporary name, which `finish` changes when the file is complete.
   * @param version the version of the RDB format
   */
  static async open(path: string, version: number): Promise<SnapshotFile> {
    // The draft of an interrupted run would keep its mode.
    await fs.promises.rm(partOf(path), { force: true });
    return new SnapshotFile(await fs.promises.open(partOf(path), 'wx', PRIVATE_FILE_MODE), path, version);
  }

  /** Adds a key. Calls must not overlap. */
  async key({ db, key, deadline, value }: SnapshotKey): Promise<void> {
    const { w } = this;
    if (value === null) return;
    if (db !== this.db) {
      w.u8(DATABASE);
      writeLength(w, db);
      this.db = db;
    }
    if (deadline > 0) {
      w.u8(DEADLINE_MS);
      writeTime(w, deadline);
    }
    w.u8(value[0]);
    writeString(w, key);
    w.copy(value, 1, value.length);
    if (w.pos >= WRITE_BYTES) await this.flush();
  }

  library(code: string): void {
    this.w.u8(LIBRARY);
    writeString(this.w, code);
  }

  /** Adds all search indexes, in one AUX field. */
  indexes(indexes: readonly SearchIndex[]): void {
    if (indexes.length === 0) return;
    this.w.u8(NOTE);
    writeString(this.w, INDEXES_FIELD);
    writeString(this.w, JSON.stringify(indexes));
  }

  private async flush(): Promise<void> {
    const bytes = this.w.buf.subarray(0, this.w.pos);
    this.crc = crc64(bytes, this.crc);
    await this.file.appendFile(bytes);
    this.w.reset();
  }

  async finish(): Promise<void> {
    const { w, file } = this;
    w.u8(END);
    await this.flush();
    const [high, low] = this.crc;
    w.u32(low);
    w.u32(high);
    await file.appendFile(w.buf.subarray(0, w.pos));
    await file.sync();
    await file.close();
    await fs.promises.rename(partOf(this.path), this.path);
  }

  async drop(): Promise<void> {
    await this.file.close();
    await fs.promises.rm(partOf(this.path));
  }
}

const partOf = (path: string) => `${path}.part`;
