/** Declares the parts of `node:sqlite` that Gramme uses, because the types for Node.js 20 lack this module. */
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
    iterate(): Iterator<Record<string, unknown>>;
  }
}
