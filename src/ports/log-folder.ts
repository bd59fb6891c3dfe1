/**
 * The interface to the plain files of a log (`store/log/record-log.ts`). It promises only what POSIX does: a write
 * survives the process at once, and a power cut only after a sync. Until then, any of its sectors may be lost.
 */

export interface PlainFile {
  /** Tells the file from another one that has taken its name. */
  readonly id: number;
  size(): Promise<number>;
  /** Reads into a new buffer, which is shorter than `length` only at the end of the file. */
  read(at: number, length: number): Promise<Buffer>;
  /**
   * Writes the parts one behind the other, on a thread. After a failure, any part of them may be in the file.
   * @param isSynced true if these bytes must be on the disk when the call resolves
   */
  write(parts: readonly Buffer[], at: number, isSynced: boolean): Promise<void>;
  /** Writes bytes[0, length) and then `rest` on the calling thread, without a sync. It throws unless all were written. */
  writeNow(bytes: Buffer, length: number, rest: readonly Buffer[], at: number): void;
  /**
   * Writes bytes at the beginning of the file within a few ms, unless a later write there comes first. The call never
   * blocks, and a failure is not reported.
   */
  writeSoon(bytes: Buffer): void;
  /** Makes the file's bytes and size survive a power cut. After a failure, the system may have dropped those bytes. */
  sync(): Promise<void>;
  truncate(length: number): Promise<void>;
  close(): Promise<void>;
}

export interface LogFolder {
  /** False while the disk is so slow that `PlainFile.writeNow` might block the thread. */
  readonly isQuick: boolean;
  list(): Promise<string[]>;
  /** Opens a file, and creates it if it is missing. */
  open(name: string): Promise<PlainFile>;
  /** Resolves with the id, the size and some bytes of the file that has this name now, or with null if none has. */
  inspect(name: string, at: number, length: number): Promise<{ id: number; size: number; bytes: Buffer } | null>;
  rename(from: string, to: string): Promise<void>;
  /** Removes a file, if it exists. */
  remove(name: string): Promise<void>;
  /** Makes the list of files survive a power cut. */
  sync(): Promise<void>;
}
