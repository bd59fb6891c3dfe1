/**
 * `hints.db`: stores the hints for hinted handoff, which name the keys whose writes an unreachable node has missed. The
 * file exists only on a node that has peers.
 */
import type { HintRow } from '../../ports/engine.ts';
import { type DataFiles, type Handle, HINTS } from './files.ts';

const SCHEMA = `CREATE TABLE IF NOT EXISTS hints (
  owner TEXT NOT NULL, db INTEGER NOT NULL, key BLOB NOT NULL, PRIMARY KEY (owner, db, key)) WITHOUT ROWID;`;
const PUT = `INSERT OR IGNORE INTO hints (owner, db, key)
  SELECT value->>0, value->>1, substr(?1, (value->>2) + 1, value->>3) FROM json_each(?2)`;
const DROP = `DELETE FROM hints WHERE (owner, db, key) IN
  (SELECT value->>0, value->>1, substr(?1, (value->>2) + 1, value->>3) FROM json_each(?2))`;

export class HintsFile {
  private readonly files: DataFiles;
  private readonly handle: Handle;
  private opening: Promise<void> | null = null;

  constructor(files: DataFiles) {
    this.files = files;
    this.handle = files.handle(HINTS);
  }

  private open(): Promise<void> {
    const open = () => this.files.open(this.handle, HINTS, SCHEMA, 'NORMAL', 'EXCLUSIVE');
    // A damaged file has been set aside, so the second attempt creates a new one. Anti-entropy makes up for the lost
    // hints.
    this.opening ??= open().catch((error) => {
      if (error.code !== 'DATA_DAMAGED') throw error;
      return open();
    });
    this.opening.catch(() => (this.opening = null));
    return this.opening;
  }

  private async change(sql: string, hints: HintRow[]): Promise<void> {
    await this.open();
    const keys = Buffer.from(hints.map((h) => h.key).join(''), 'latin1');
    let at = 0;
    const rows = hints.map((h) => {
      const row = [h.owner, h.db, at, h.key.length];
      at += h.key.length;
      return row;
    });
    await this.handle.run(sql, keys, JSON.stringify(rows));
  }

  put(hints: HintRow[]): Promise<void> {
    return this.change(PUT, hints);
  }

  drop(hints: HintRow[]): Promise<void> {
    return this.change(DROP, hints);
  }

  async read(): Promise<HintRow[]> {
    await this.open();
    const rows = await this.handle.all<{ owner: string; db: number; key: Buffer }>('SELECT owner, db, key FROM hints');
    return rows.map((r) => ({ owner: r.owner, db: r.db, key: Buffer.from(r.key).latin1Slice() }));
  }

  close(): Promise<void> {
    return this.handle.close();
  }
}
