/**
 * Checks a SQLite write-ahead log for damage before SQLite opens it.
 *
 * SQLite stops at the first frame with a wrong checksum. After a power cut that is the log's end. But a frame that was
 * damaged in the middle looks the same, and all transactions behind it would be lost silently. So we look for commits
 * behind the bad frame that belong to the same generation of the log, which their salts show. Frames without a commit
 * are no damage: an interrupted transaction leaves them, and the next one overwrites only some. File format:
 * https://www.sqlite.org/walformat.html
 */
import * as fs from 'node:fs';
import { nullIfMissing } from '../os/loss-file.ts';

const HEADER_BYTES = 32;
const FRAME_HEADER_BYTES = 24;
const MAGIC_LITTLE = 0x377f0682;
const MAGIC_BIG = 0x377f0683;
/** Bytes that are read at once: a log may be larger than memory. */
const READ_BYTES = 4 * 1024 * 1024;

export interface BadFrame {
  /** Its offset in the file. SQLite reads everything before it. */
  at: number;
  /** Committed transactions behind it. */
  commits: number;
}

/** The running checksum of SQLite's logs: each frame continues that of the frame before. */
class Checksum {
  a = 0;
  b = 0;
  private readonly littleEndian: boolean;

  constructor(littleEndian: boolean) {
    this.littleEndian = littleEndian;
  }

  add(bytes: DataView, from: number, to: number): void {
    let { a, b } = this;
    for (let at = from; at < to; at += 8) {
      a = (a + bytes.getUint32(at, this.littleEndian) + b) >>> 0;
      b = (b + bytes.getUint32(at + 4, this.littleEndian) + a) >>> 0;
    }
    this.a = a;
    this.b = b;
  }

  isAt(bytes: DataView, at: number): boolean {
    return bytes.getUint32(at) === this.a && bytes.getUint32(at + 4) === this.b;
  }
}

/** Null for a log without damage. A damaged header gives a bad frame at 0, and 0 commits, as none can be counted. */
export async function findBadFrame(file: string): Promise<BadFrame | null> {
  const handle = await fs.promises.open(file).catch(nullIfMissing);
  if (handle === null) return null;
  try {
    const header = Buffer.alloc(HEADER_BYTES);
    const { bytesRead } = await handle.read(header, 0, HEADER_BYTES, 0);
    // No part of the log has reached the disk.
    if (bytesRead < HEADER_BYTES || header.every((byte) => byte === 0)) return null;
    const magic = header.readUInt32BE(0);
    const sum = new Checksum(magic === MAGIC_LITTLE);
    const view = new DataView(header.buffer, header.byteOffset, HEADER_BYTES);
    sum.add(view, 0, 24);
    if ((magic !== MAGIC_LITTLE && magic !== MAGIC_BIG) || !sum.isAt(view, 24)) return { at: 0, commits: 0 };
    return await findIn(handle, header, sum);
  } finally {
    await handle.close();
  }
}

async function findIn(handle: fs.promises.FileHandle, header: Buffer, sum: Checksum): Promise<BadFrame | null> {
  const frameBytes = header.readUInt32BE(8) + FRAME_HEADER_BYTES;
  const salts = header.subarray(16, 24);
  const chunk = Buffer.allocUnsafeSlow(Math.max(1, Math.floor(READ_BYTES / frameBytes)) * frameBytes);
  const view = new DataView(chunk.buffer);
  let bad: BadFrame | null = null;
  for (let start = HEADER_BYTES; ; start += chunk.length) {
    const { bytesRead } = await handle.read(chunk, 0, chunk.length, start);
    for (let at = 0; at + frameBytes <= bytesRead; at += frameBytes) {
      const hasSalts = salts.equals(chunk.subarray(at + 8, at + 16));
      // Only the last frame of a transaction says how many pages the database has.
      const commits = view.getUint32(at + 4) === 0 ? 0 : 1;
      if (bad === null) {
        sum.add(view, at, at + 8);
        sum.add(view, at + FRAME_HEADER_BYTES, at + frameBytes);
        const hasSum = sum.isAt(view, at + 16);
        // The checksum leaves out the salts. A frame that has neither is from an earlier generation, and ends the log.
        if (!hasSum && !hasSalts) return null;
        if (!hasSum || !hasSalts) bad = { at: start + at, commits: hasSum ? commits : 0 };
      } else if (hasSalts) bad.commits += commits;
    }
    if (bytesRead < chunk.length) return bad !== null && bad.commits > 0 ? bad : null;
  }
}
