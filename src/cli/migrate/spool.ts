/**
 * Stores bytes that arrive faster than they are used, in a temporary file and not in memory. They have to be read at
 * once, because a Redis server drops a replica that reads too slowly.
 */
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { PRIVATE_FILE_MODE } from '../../platform/os/backup-permissions.ts';

const CHUNK_BYTES = 1024 * 1024;

export class Spool {
  private readonly file: number;
  private written = 0;
  private read = 0;
  private ended = false;
  private isClosed = false;
  private failure: Error | null = null;
  private wake: () => void = () => {};

  constructor() {
    const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-import-'));
    const name = path.join(directory, 'spool');
    this.file = fs.openSync(name, 'w+', PRIVATE_FILE_MODE);
    // The file is unlinked while it is open, so that it disappears however the process ends.
    fs.rmSync(directory, { recursive: true });
  }

  /** True if all appended bytes have been read. */
  get isEmpty(): boolean {
    return this.read === this.written;
  }

  append(bytes: Buffer): void {
    for (let at = 0; at < bytes.length;) at += fs.writeSync(this.file, bytes, at, bytes.length - at, this.written + at);
    this.written += bytes.length;
    this.wake();
  }

  /** Marks the end of the input. A failure is thrown to the reader after the remaining bytes. */
  end(failure: Error | null = null): void {
    this.ended = true;
    this.failure ??= failure;
    this.wake();
  }

  /** Frees the file, and discards the bytes that have not been read. Nothing may be appended afterwards. */
  close(): void {
    if (!this.isClosed) fs.closeSync(this.file);
    this.isClosed = true;
    this.read = this.written = 0;
    this.end(new Error('the connection was closed'));
  }

  /** Yields the appended bytes as they arrive, until `end` is called. */
  async *chunks(): AsyncGenerator<Buffer> {
    for (;;) {
      if (this.isEmpty) {
        if (this.failure !== null) throw this.failure;
        if (this.ended) break;
        if (this.written > 0) fs.ftruncateSync(this.file, 0);
        this.read = this.written = 0;
        await new Promise<void>((resolve) => {
          this.wake = resolve;
        });
        continue;
      }
      const chunk = Buffer.allocUnsafeSlow(Math.min(CHUNK_BYTES, this.written - this.read));
      const n = fs.readSync(this.file, chunk, 0, chunk.length, this.read);
      this.read += n;
      yield chunk.subarray(0, n);
    }
  }
}
