/**
 * Where the log's lines go: a file, or standard output.
 *
 * Lines are written at once, since the last ones before a crash matter most. Lines that can't be written (a full disk,
 * a closed pipe, a reader that has stopped) are lost and counted, and the next line that gets through reports them. So
 * the log never ends or blocks the server.
 *
 * If the file was moved or removed, the next line creates it again, as in Redis. So programs that rotate logs need not
 * send a signal.
 */
import * as fs from 'node:fs';
import { GrammeError } from '../../base/errors.ts';
import { PRIVATE_FILE_MODE } from './backup-permissions.ts';

const STDOUT = 1;
const STDERR = 2;
/** How long a write waits for a slow reader, in ms. Later writes don't wait until a line has got through. */
const MAX_WAIT_MS = 50;
const WAIT_MS = 5;

const clock = new Int32Array(new SharedArrayBuffer(4));

function reasonOf(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return code === 'EAGAIN' ? 'nobody reads it' : message;
}

export class LogFile {
  /** '' for standard output. */
  private readonly path: string;
  private fd: number;
  /** The open file; null when it is not a regular one, such as a pipe. */
  private file: fs.Stats | null = null;
  private lost = 0;
  private why = '';
  /** The last line was written only in part. */
  private isTorn = false;
  /** Makes the line that says how many lines were lost, and why. */
  private readonly tell: (lines: number, why: string) => string;

  /** Throws CONFIG when the file can't be opened. */
  constructor(path: string, tell: (lines: number, why: string) => string) {
    this.path = path;
    this.tell = tell;
    if (path === '') {
      this.fd = STDOUT;
      return;
    }
    try {
      this.fd = this.open();
    } catch (error) {
      throw new GrammeError('CONFIG', `can't open the log file: ${(error as Error).message}`, { cause: error });
    }
  }

  private open(): number {
    const fd = fs.openSync(this.path, 'a', PRIVATE_FILE_MODE);
    const found = fs.fstatSync(fd);
    this.file = found.isFile() ? found : null;
    return fd;
  }

  /** Opens a new file if the old one was moved or removed. */
  private follow(): void {
    if (this.file === null) return;
    const found = fs.statSync(this.path, { throwIfNoEntry: false });
    if (found !== undefined && found.ino === this.file.ino && found.dev === this.file.dev) return;
    this.reopen();
  }

  /** Opens the path again and closes the old file. If opening fails, the old file stays in use. */
  reopen(): void {
    if (this.path === '' || this.fd < 0) return;
    const old = this.fd;
    this.fd = this.open();
    fs.closeSync(old);
  }

  write(line: string): void {
    if (this.fd < 0) return;
    try {
      this.follow();
    } catch {
      // If the file can't be reopened, the line goes to the old file.
    }
    const told = this.lost === 0 ? '' : this.tell(this.lost, this.why);
    try {
      this.put(Buffer.from(`${this.isTorn ? '\n' : ''}${told}${line}`));
      this.lost = 0;
    } catch (error) {
      this.why = reasonOf(error);
      if (this.lost++ === 0) this.complain();
    }
  }

  private put(bytes: Buffer): void {
    let at = 0;
    let waited = this.lost > 0 ? MAX_WAIT_MS : 0;
    try {
      while (at < bytes.length) {
        try {
          at += fs.writeSync(this.fd, bytes, at);
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'EAGAIN' || waited >= MAX_WAIT_MS) throw error;
          Atomics.wait(clock, 0, 0, WAIT_MS);
          waited += WAIT_MS;
        }
      }
    } finally {
      if (at > 0) this.isTorn = bytes[at - 1] !== 10;
    }
  }

  /** Reports a failure on standard error at once. */
  private complain(): void {
    try {
      fs.writeSync(STDERR, `gramme-server: the log can't be written: ${this.why}\n`);
    } catch {
      // The next line that gets through reports it.
    }
  }

  close(): void {
    if (this.path !== '' && this.fd >= 0) fs.closeSync(this.fd);
    this.fd = -1;
  }
}
