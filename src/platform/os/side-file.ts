/**
 * Keeps one line of text with a checksum in a small file beside a SQLite file, and never fsyncs it.
 *
 * After a power cut the file may hold an earlier line, or none. So it suits only facts that stay true, such as how much
 * has been fsynced. All lines of one file must have the same length, so that each overwrites the previous one.
 */

import * as fs from 'node:fs';
import { crc32 } from 'node:zlib';
import { Turns } from '../../base/turns.ts';
import { nullIfMissing } from './loss-file.ts';

const lineOf = (text: string) => `${text} ${crc32(text).toString(16).padStart(8, '0')}\n`;

export class SideFile {
  private readonly file: string;
  private handle: fs.promises.FileHandle | null = null;
  private readonly turns = new Turns();

  constructor(file: string) {
    this.file = file;
  }

  /** Returns the stored text, or null if it is missing or damaged. */
  async read(): Promise<string | null> {
    const line = (await fs.promises.readFile(this.file, 'latin1').catch(nullIfMissing)) ?? '';
    const text = line.slice(0, -lineOf('').length);
    return line === lineOf(text) ? text : null;
  }

  /** Replaces the text, and returns true on success. A failure is harmless, since the old text is still true. */
  write(text: string): Promise<boolean> {
    return this.turns
      .run(async () => {
        const line = Buffer.from(lineOf(text));
        if (this.handle === null) {
          this.handle = await fs.promises.open(this.file, fs.constants.O_WRONLY | fs.constants.O_CREAT);
          // A damaged file may be longer than a line.
          await this.handle.truncate(line.length);
        }
        await this.handle.writev([line], 0);
      })
      .then(
        () => true,
        () => false,
      );
  }

  async remove(): Promise<void> {
    await this.close();
    await fs.promises.rm(this.file, { force: true });
  }

  close(): Promise<void> {
    return this.turns.run(async () => {
      const { handle } = this;
      this.handle = null;
      await handle?.close();
    });
  }
}
