/**
 * The `memory` engine: keeps the journal and the rows in memory, so nothing survives the process. The store works with
 * it just as with files. A store that reopens the same engine object finds the previous store's data.
 */
import type {
  DueRow,
  Engine,
  EntryRow,
  HintRow,
  JournalRow,
  KeyRow,
  LogStep,
  RowBatch,
  RowMove,
  RowName,
  SyncPolicy,
} from '../../ports/engine.ts';
import { Rows, type RowsChange } from './memory-rows.ts';

export class MemoryEngine implements Engine {
  private journal: JournalRow[] = [];
  private rows = new Rows();
  private hints = new Map<string, HintRow>();
  private logs: LogStep[] = [];
  private staged: RowsChange[] = [];

  async open(): Promise<void> {
    // A transaction that the previous store left unfinished is discarded.
    this.staged = [];
  }

  async close(): Promise<void> {}

  async getMeta(name: string): Promise<Buffer | null> {
    return this.rows.meta.get(name) ?? null;
  }

  async setMeta(name: string, value: Buffer): Promise<void> {
    this.rows.meta.set(name, value);
  }

  async append(seq: number, bytes: Buffer, length: number): Promise<void> {
    this.journal.push({ seq, bytes: Buffer.from(bytes.subarray(0, length)) });
  }

  async setSync(_policy: SyncPolicy): Promise<void> {}
  async syncJournal(): Promise<void> {}

  async readJournal(each: (row: JournalRow) => Promise<void>): Promise<number> {
    const rows = [...this.journal];
    for (const row of rows) await each(row);
    return rows.at(-1)?.seq ?? 0;
  }

  async dropJournal(upTo: number): Promise<void> {
    this.journal = this.journal.filter((row) => row.seq > upTo);
  }

  async appendLog(step: LogStep, keepFrom: number): Promise<void> {
    const whole = { group: step.group, seq: step.seq, bytes: Buffer.concat([...(step.before ?? []), step.bytes]) };
    this.logs = [...this.logs.filter(({ group, seq }) => group !== step.group || seq >= keepFrom), whole];
  }

  async readLogs(): Promise<LogStep[]> {
    return this.logs;
  }

  async moveRows(db: number, moves: readonly RowMove[]): Promise<void> {
    this.staged.push((rows) => rows.move(db, moves));
  }

  async putHints(hints: HintRow[]): Promise<void> {
    for (const h of hints) this.hints.set(`${h.owner}:${h.db}:${h.key}`, h);
  }

  async dropHints(hints: HintRow[]): Promise<void> {
    for (const h of hints) this.hints.delete(`${h.owner}:${h.db}:${h.key}`);
  }

  async readHints(): Promise<HintRow[]> {
    return [...this.hints.values()];
  }

  async beginRows(): Promise<void> {
    this.staged = [];
  }

  async writeRows(batch: RowBatch): Promise<void> {
    this.staged.push(Rows.change(batch));
  }

  async clearDb(db: number): Promise<void> {
    this.staged.push((rows) => rows.clear(db));
  }

  async commitRows(meta: Record<string, Buffer>): Promise<void> {
    for (const change of this.staged) change(this.rows);
    this.staged = [];
    for (const [name, value] of Object.entries(meta)) this.rows.meta.set(name, value);
  }

  async syncRows(): Promise<void> {}

  async rollbackRows(): Promise<void> {
    this.staged = [];
  }

  async load(places: number[]): Promise<KeyRow[]> {
    const found = new Set<KeyRow>();
    for (let i = 0; i < places.length; i += 2)
      for (const row of this.rows.range(places[i], places[i + 1], places[i + 1] + 1, 1)) found.add(row);
    return [...found];
  }

  async range(db: number, from: number, to: number, limit: number): Promise<KeyRow[]> {
    return this.rows.range(db, from, to, limit);
  }

  rowNames(db: number, from: number, to: number, limit: number): Promise<RowName[]> {
    return this.range(db, from, to, limit);
  }

  async keyNames(db: number, from: number, to: number): Promise<string[]> {
    return this.rows.range(db, from, to, Number.MAX_SAFE_INTEGER).map((row) => row.key);
  }

  async entries(db: number, _pos: number, key: string, after?: EntryRow | null, limit?: number): Promise<EntryRow[]> {
    return this.rows.entries(db, key, after, limit);
  }

  async due(until: number, limit: number, after?: DueRow | null): Promise<DueRow[]> {
    return this.rows.due(until, limit, after);
  }

  async isEmpty(): Promise<boolean> {
    return this.rows.size === 0;
  }

  async backup(): Promise<void> {
    throw new Error('the data is in memory only');
  }

  async verify(): Promise<string | null> {
    return null;
  }

  async size(): Promise<{ data: number; journal: number }> {
    return { data: 0, journal: this.journal.reduce((n, row) => n + row.bytes.length, 0) };
  }
}
