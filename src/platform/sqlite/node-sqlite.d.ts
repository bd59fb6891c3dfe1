/** Types for the parts that we use: those of Node.js 20 lack `node:sqlite`. */
declare module 'node:sqlite' {
  export class DatabaseSync {
    constructor(file: string, options: { readOnly: boolean });
    exec(sql: string): void;
    prepare(sql: string): StatementSync;
    close(): void;
  }
  export interface StatementSync {
    run(...params: unknown[]): unknown;
    all(...params: unknown[]): Record<string, unknown>[];
  }
}
