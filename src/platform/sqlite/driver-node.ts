/**
 * A connection through `node:sqlite`. That library blocks while it waits for the disk, so it runs in worker threads
 * (`thread`).
 *
 * A process has only three such threads, because each takes 10 MB: one reads, one writes rows, and one writes the other
 * files. The first backup adds a fourth. Nodes in the same process share the threads. A thread handles its requests in
 * order.
 */
import * as path from 'node:path';
import { Worker } from 'node:worker_threads';
import type { Connection, Mode } from './connection.ts';
import { type Answer, HANDED_OVER_BYTES, type Question, type Row, SQLITE_THREAD } from './thread.ts';

/** `.js` when compiled, `.ts` in tests. */
const EXTENSION = path.extname(import.meta.filename);

class Thread {
  private static readonly threads = new Map<string, Thread>();
  private readonly worker: Worker;
  private readonly waiting: { resolve(rows: Row[]): void; reject(e: Error): void }[] = [];
  private failure: Error | null = null;

  static named(name: string): Thread {
    return Thread.threads.getOrInsertComputed(name, () => new Thread(name));
  }

  private constructor(name: string) {
    const file = new URL(`../sqlite/thread${EXTENSION}`, import.meta.url);
    this.worker = new Worker(file, { name, execArgv: [], workerData: SQLITE_THREAD });
    this.worker.unref();
    this.worker.on('message', (answer: Answer) => this.settle(answer));
    this.worker.on('error', (error: Error) => {
      Thread.threads.delete(name);
      this.failure = error;
      for (const { reject } of this.waiting.splice(0)) reject(error);
    });
  }

  private settle({ rows, code, message }: Answer): void {
    const { resolve, reject } = this.waiting.shift()!;
    // An idle thread must not keep the process running.
    if (this.waiting.length === 0) this.worker.unref();
    if (message !== undefined) {
      reject(Object.assign(new Error(message), { code }));
      return;
    }
    for (const row of rows)
      for (const name in row) {
        const value = row[name];
        if (value instanceof Uint8Array) row[name] = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
      }
    resolve(rows);
  }

  ask(question: Question): Promise<Row[]> {
    if (this.failure !== null) return Promise.reject(this.failure);
    return new Promise((resolve, reject) => {
      const moved: ArrayBuffer[] = [];
      question.params = question.params.map((param) => {
        if (!(param instanceof Uint8Array)) return param;
        // The caller may change its bytes at once, and sending a part of a buffer would send all of it.
        const copy = new Uint8Array(param);
        if (copy.length > HANDED_OVER_BYTES) moved.push(copy.buffer);
        return copy;
      });
      this.worker.postMessage(question, moved);
      if (this.waiting.push({ resolve, reject }) === 1) this.worker.ref();
    });
  }
}

function threadFor(file: string, mode: Mode): string {
  if (mode === 'writer') return path.basename(file) === 'data.db' ? 'rows' : 'journal';
  return mode === 'copier' ? 'backups' : 'reads';
}

let connections = 0;

export class BuiltInConnection implements Connection {
  private readonly connection = connections++;
  private thread!: Thread;

  private ask(action: Question['action'], sql: string, params: unknown[] = []): Promise<Row[]> {
    return this.thread.ask({ connection: this.connection, action, sql, params });
  }

  async open(file: string, mode: Mode): Promise<void> {
    this.thread = Thread.named(threadFor(file, mode));
    await this.ask('open', file, [mode === 'observer', mode === 'writer']);
  }

  async exec(sql: string): Promise<void> {
    await this.ask('exec', sql);
  }

  all<T>(sql: string, ...params: unknown[]): Promise<T[]> {
    return this.ask('all', sql, params) as Promise<T[]>;
  }

  async close(): Promise<void> {
    await this.ask('close', '');
  }
}
