/** A connection through the package `sqlite3`. Only this file uses that package. */
import sqlite3 from 'sqlite3';
import type { Connection, Mode } from './connection.ts';
import { isTooLongToKeep } from './thread.ts';

export class PackageConnection implements Connection {
  private db!: sqlite3.Database;
  private isOpen = false;
  private readonly statements = new Map<string, sqlite3.Statement>();
  /** The calls that wait for a statement to be prepared. If preparing fails, the package never calls them back. */
  private readonly unprepared = new Map<string, ((error: Error) => void)[]>();

  async open(file: string, mode: Mode): Promise<void> {
    const create = mode === 'writer' ? sqlite3.OPEN_CREATE : 0;
    const flags = mode === 'observer' ? sqlite3.OPEN_READONLY : sqlite3.OPEN_READWRITE | create;
    await new Promise<void>((resolve, reject) => {
      this.db = new sqlite3.Database(file, flags | sqlite3.OPEN_FULLMUTEX, (e) => (e ? reject(e) : resolve()));
    });
    this.isOpen = true;
  }

  exec(sql: string): Promise<void> {
    return new Promise((resolve, reject) => this.db.exec(sql, (e) => (e ? reject(e) : resolve())));
  }

  private statement(sql: string, fail: (error: Error) => void): sqlite3.Statement {
    let s = this.statements.get(sql);
    if (s === undefined) {
      s = this.db.prepare(sql, (e: Error | null) => {
        if (e) this.statements.delete(sql);
        if (e) for (const reject of this.unprepared.get(sql)!) reject(e);
        this.unprepared.delete(sql);
      });
      this.statements.set(sql, s);
      this.unprepared.set(sql, []);
    }
    this.unprepared.get(sql)?.push(fail);
    return s;
  }

  all<T>(sql: string, ...params: unknown[]): Promise<T[]> {
    return new Promise((resolve, reject) => {
      const statement = this.statement(sql, reject);
      statement.all(params, (e: Error | null, rows: unknown) => {
        if (isTooLongToKeep(params)) statement.bind([null], () => {});
        if (e) reject(e);
        else resolve(rows as T[]);
      });
    });
  }

  async close(): Promise<void> {
    // The package would wait for ever to close a file that it could not open.
    if (!this.isOpen) return;
    await Promise.all([...this.statements.values()].map((s) => new Promise<void>((r) => s.finalize(() => r()))));
    this.statements.clear();
    await new Promise<void>((resolve, reject) => this.db.close((e) => (e ? reject(e) : resolve())));
  }
}
