/**
 * Where the log's lines go: a file, or standard output.
 *
 * Lines that can't be written (a full disk, a closed pipe, a reader that has stopped) are lost and counted, and the next
 * line that gets through reports them. A server in a process of its own writes a regular file on a thread, because its
 * disk may hang. So the log never ends or blocks the server. The lines that still wait are written when the process exits.
 *
 * If the file was moved or removed, the next line creates it again, as in Redis. So programs that rotate logs need not
 * send a signal.
 */
import * as fs from 'node:fs';
import { promisify } from 'node:util';
import { GrammeError } from '../../base/errors.ts';
import { PRIVATE_FILE_MODE } from './backup-permissions.ts';

const STDOUT = 1;
const STDERR = 2;
const NEWLINE = 10;
/** How long a write waits for a slow reader, in ms. Later writes don't wait until a line has got through. */
const MAX_WAIT_MS = 50;
const WAIT_MS = 5;
/** At most this many bytes of lines wait for the thread. */
const MAX_WAITING_BYTES = 1024 * 1024;

const [open, close, write, fstat] = [promisify(fs.open), promisify(fs.close), promisify(fs.write), promisify(fs.fstat)];
const clock = new Int32Array(new SharedArrayBuffer(4));

function reasonOf(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return code === 'EAGAIN' ? 'nobody reads it' : message;
}

export class LogFile {
  /** '' for standard output. */
  private readonly path: string;
  private fd = -1;
  /** The open file; null when it is not a regular one, such as a pipe. */
  private file: fs.Stats | null = null;
  private lost = 0;
  private why = '';
  /** The last line was written only in part. */
  private isTorn = false;
  /** Makes the line that says how many lines were lost, and why. */
  private readonly tell: (lines: number, why: string) => string;
  private readonly usesThread: boolean;
  /** The lines that wait for the thread, and their length. */
  private waiting: string[] = [];
  private waitingBytes = 0;
  /** The thread's work, which goes on until no line waits. */
  private working: Promise<void> | null = null;

  /** Throws CONFIG when the file can't be opened. */
  constructor(path: string, usesThread: boolean, tell: (lines: number, why: string) => string) {
    this.path = path;
    this.tell = tell;
    this.usesThread = usesThread;
    try {
      this.use(path === '' ? STDOUT : fs.openSync(path, 'a', PRIVATE_FILE_MODE));
    } catch (error) {
      throw new GrammeError('CONFIG', `can't open the log file: ${(error as Error).message}`, { cause: error });
    }
    if (usesThread) process.once('exit', () => this.writeWaiting());
  }

  /** Makes the log use another descriptor, and returns the former one. */
  private use(fd: number, found = fs.fstatSync(fd)): number {
    const former = this.fd;
    [this.fd, this.file] = [fd, found.isFile() ? found : null];
    return former;
  }

  /** Returns true if the open file was moved or removed. */
  private isGone(found: fs.Stats | undefined): boolean {
    return this.file !== null && (found?.ino !== this.file.ino || found.dev !== this.file.dev);
  }

  /** Opens the path again and closes the old file. If opening fails, the old file stays in use. */
  reopen(): void {
    if (this.path === '' || this.fd < 0) return;
    const former = this.use(fs.openSync(this.path, 'a', PRIVATE_FILE_MODE));
    if (this.working === null) fs.closeSync(former);
    else void this.working.then(() => fs.close(former));
  }

  write(line: string): void {
    if (this.fd < 0) return;
    if (this.waitingBytes > MAX_WAITING_BYTES) {
      this.lose(1, 'its disk is too slow');
      return;
    }
    this.waiting.push(line);
    this.waitingBytes += Buffer.byteLength(line);
    if (this.usesThread && this.file !== null) this.working ??= this.writeOnThread();
    else this.writeWaiting();
  }

  /** Takes the waiting lines, with a report of the lost ones before them. */
  private take(): { bytes: Buffer; lines: number; reported: number } {
    const { waiting, lost } = this;
    [this.waiting, this.waitingBytes] = [[], 0];
    const told = lost === 0 ? '' : this.tell(lost, this.why);
    const bytes = Buffer.from(`${this.isTorn ? '\n' : ''}${told}${waiting.join('')}`);
    return { bytes, lines: waiting.length, reported: lost };
  }

  private writeWaiting(): void {
    if (this.waiting.length === 0 || this.fd < 0) return;
    try {
      if (this.path !== '' && this.isGone(fs.statSync(this.path, { throwIfNoEntry: false }))) this.reopen();
    } catch {
      // If the file can't be reopened, the lines go to the old file.
    }
    const { bytes, lines, reported } = this.take();
    try {
      this.put(bytes);
      this.lost -= reported;
    } catch (error) {
      this.lose(lines, reasonOf(error));
    }
  }

  private async writeOnThread(): Promise<void> {
    do {
      await this.follow().catch(() => {});
      const [{ bytes, lines, reported }, { fd }] = [this.take(), this];
      try {
        for (let at = 0; at < bytes.length; this.isTorn = bytes[at - 1] !== NEWLINE)
          at += (await write(fd, bytes, at)).bytesWritten;
        this.lost -= reported;
      } catch (error) {
        this.lose(lines, reasonOf(error));
      }
    } while (this.waiting.length > 0);
    this.working = null;
  }

  /** Opens a new file, on a thread, if the old one was moved or removed. */
  private async follow(): Promise<void> {
    if (this.path === '' || !this.isGone(await fs.promises.stat(this.path).catch(() => undefined))) return;
    const fd = await open(this.path, 'a', PRIVATE_FILE_MODE);
    await close(this.use(fd, await fstat(fd)));
  }

  private lose(lines: number, why: string): void {
    this.why = why;
    if (this.lost === 0) this.complain();
    this.lost += lines;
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
      if (at > 0) this.isTorn = bytes[at - 1] !== NEWLINE;
    }
  }

  /** Reports a failure on standard error. If that fails too, the next line that gets through reports it. */
  private complain(): void {
    fs.write(STDERR, `gramme-server: the log can't be written: ${this.why}\n`, () => {});
  }

  close(): void {
    if (this.path !== '' && this.fd >= 0) fs.closeSync(this.fd);
    this.fd = -1;
  }
}
