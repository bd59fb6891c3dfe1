/** Builds the files of a Redis by hand, so that a test can damage them at a known place. Each character is a byte. */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { crc64 } from '../../src/rdb/encoding.ts';
import { freshDirectory } from '../harness/directories.ts';

export type Files = Record<string, string>;
export const NOW_S = Math.floor(Date.now() / 1000);
const text = (s: string) => String.fromCharCode(s.length) + s;

/** A snapshot with these keys, each of which holds 'v'. */
export function snapshot(keys: string[], { madeS = NOW_S, head = 'REDIS0010', db = 0 } = {}): string {
  const values = keys.map((key) => `\0${text(key)}${text('v')}`).join('');
  const body = `${head}\xfa${text('ctime')}${text(String(madeS))}\xfe${String.fromCharCode(db)}${values}\xff`;
  const [high, low] = crc64(Buffer.from(body, 'latin1'));
  return body + Buffer.from(Uint32Array.of(low, high).buffer).latin1Slice();
}

export function commands(...lines: string[]): string {
  const resp = (words: string[]) => `*${words.length}\r\n${words.map((w) => `$${w.length}\r\n${w}\r\n`).join('')}`;
  return lines.map((line) => resp(line.split(' '))).join('');
}

export function directoryWith(files: Files): string {
  const directory = freshDirectory();
  for (const [name, bytes] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(path.join(directory, name)), { recursive: true });
    fs.writeFileSync(path.join(directory, name), bytes, 'latin1');
  }
  return directory;
}
