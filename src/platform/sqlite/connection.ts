/** One connection to a SQLite file, through either of the libraries that `libraries.ts` chooses from. */

/**
 * The role of a connection. Only a `writer` creates a missing file. An `observer` is read-only. A `copier` does long
 * work, and runs where no other kind of connection has to wait for it.
 */
export type Mode = 'writer' | 'reader' | 'observer' | 'copier';

/** Errors have SQLite's name (`SQLITE_BUSY`) as `code` and at the start of their message. */
export interface Connection {
  open(file: string, mode: Mode): Promise<void>;
  /** Runs statements without parameters. */
  exec(sql: string): Promise<void>;
  /**
   * Runs one statement, which stays prepared, and returns its rows, whose blobs are Buffers. Its parameters are all
   * `?`, or all numbered from `?1` on. The caller may change its buffers at once.
   */
  all<T>(sql: string, ...params: unknown[]): Promise<T[]>;
  close(): Promise<void>;
}

export interface Driver {
  name: string;
  connection(): Connection;
}
