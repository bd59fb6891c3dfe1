/** Types for the parts that we use. The package is optional, so a checkout must build without its own types. */
declare module 'sqlite3' {
  type Done = (error: Error | null) => void;
  type WithRows = (error: Error | null, rows?: unknown[]) => void;
  namespace sqlite3 {
    const OPEN_READONLY: number;
    const OPEN_READWRITE: number;
    const OPEN_CREATE: number;
    const OPEN_FULLMUTEX: number;
    class Database {
      constructor(file: string, flags: number, done: Done);
      exec(sql: string, done: Done): void;
      prepare(sql: string, done: Done): Statement;
      close(done: Done): void;
    }
    interface Statement {
      all(params: unknown[], done: WithRows): void;
      bind(params: unknown[], done: Done): void;
      finalize(done: () => void): void;
    }
  }
  export default sqlite3;
}
