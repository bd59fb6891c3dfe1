/**
 * Reads what a Redis with `appendonly yes` writes: a folder with a snapshot and the commands since, whose order is in a
 * manifest; or, before Redis 7, one file, which may begin with a snapshot.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { type ByteReader, TruncatedError } from '../base/bytes.ts';
import { ByteStream } from './byte-stream.ts';
import { HEAD_BYTES, readSnapshot, versionIn } from './snapshot.ts';
import type { Taker } from './taker.ts';
import { tell } from './target.ts';

const READ_BYTES = 1024 * 1024;
const MANIFEST = '.manifest';
/** Types of files in a manifest. `b`: the base. `i`: what came after it. `h` is not read: a later base replaces it. */
const NEEDED = ['b', 'i'];
const STAR = 0x2a;
const DOLLAR = 0x24;
const HASH = 0x23;
/** A file of commands begins with a command or with a timestamp. */
const COMMANDS = /^(\*\d|#TS:)/;

/** The files to read, in order. @param from a snapshot, an append-only file, or a folder with a manifest */
export function filesIn(from: string): string[] {
  if (!fs.statSync(from).isDirectory()) return [from];
  const manifest = fs.readdirSync(from).find((name) => name.endsWith(MANIFEST));
  if (manifest === undefined)
    throw new Error(`${from} is not a folder of append-only files: it has no ${MANIFEST} file`);
  const parts = fs
    .readFileSync(path.join(from, manifest), 'utf8')
    .split(/\r?\n/)
    .filter((line) => line.trim() !== '' && !line.startsWith('#'))
    .map((line) => {
      // a name with spaces is quoted
      const found = /^file\s+(?:"((?:[^"\\]|\\.)*)"|(\S+))\s+seq\s+(\d+)\s+type\s+(\w)/.exec(line);
      if (found === null) throw new Error(`${manifest}: can't read '${line}'`);
      return { name: found[1]?.replace(/\\(.)/g, '$1') ?? found[2], seq: Number(found[3]), type: found[4] };
    });
  return parts
    .filter(({ type }) => NEEDED.includes(type))
    .sort((a, b) => NEEDED.indexOf(a.type) - NEEDED.indexOf(b.type) || a.seq - b.seq)
    .map(({ name }) => path.join(from, name));
}

/** Sends the content of these files to a server. */
export async function takeFiles(files: readonly string[], taker: Taker): Promise<void> {
  // commands may follow any other snapshot
  if (files.length > 1 || !files[0]?.endsWith('.rdb')) taker.postponed.begin();
  try {
    for (const file of files) await takeFile(file, taker);
  } finally {
    await taker.endPast();
  }
}

async function takeFile(file: string, taker: Taker): Promise<void> {
  const input = new ByteStream(fs.createReadStream(file, { highWaterMark: READ_BYTES }));
  const size = fs.statSync(file).size;
  const head = Buffer.alloc(HEAD_BYTES);
  const handle = fs.openSync(file, 'r');
  fs.readSync(handle, head, 0, HEAD_BYTES, 0);
  fs.closeSync(handle);
  if (versionIn(head.latin1Slice()) !== null) await taker.all(readSnapshot(input));
  else if (size > 0 && !COMMANDS.test(head.latin1Slice()))
    throw new Error(`${file} is neither a snapshot of Redis or Valkey nor an append-only file`);
  // a key must arrive before the commands that change it
  await taker.idle();
  if (input.passed < size) await takeCommands(input, size, file, taker);
}

async function takeCommands(input: ByteStream, size: number, file: string, taker: Taker): Promise<void> {
  await taker.change(['SELECT', '0']);
  // a transaction without its EXEC is dropped: the server died while writing it
  let transaction: string[][] | null = null;
  while (input.passed < size) {
    const at = input.passed;
    const command = await input.parse(readCommand).catch((error: Error) => {
      if (!(error instanceof Damaged)) tell(`${file} ends in the middle of a command, at byte ${at}`);
      else throw new Error(`${file} is damaged at byte ${at}: everything before that has been imported`);
      return null;
    });
    if (command === null) break;
    if (command.length === 0) continue;
    const name = command[0].toLowerCase();
    if (name === 'multi') transaction = [];
    transaction?.push(command);
    if (transaction === null) await taker.change(command);
    else if (name === 'exec') {
      for (const one of transaction) await taker.change(one);
      transaction = null;
    }
  }
  await taker.idle();
}

class Damaged extends Error {}

/** The next command; empty for an annotation, such as a timestamp. */
function readCommand(r: ByteReader): string[] {
  const kind = r.u8();
  if (kind === HASH) {
    readLine(r);
    return [];
  }
  if (kind !== STAR) throw new Damaged();
  const args: string[] = [];
  for (let left = numberIn(readLine(r)); left > 0; left--) {
    if (r.u8() !== DOLLAR) throw new Damaged();
    args.push(r.rawStr(numberIn(readLine(r))));
    if (r.rawStr(2) !== '\r\n') throw new Damaged();
  }
  return args;
}

function readLine(r: ByteReader): string {
  const end = r.buf.indexOf('\r\n', r.pos, 'latin1');
  if (end < 0) throw new TruncatedError();
  const line = r.rawStr(end - r.pos);
  r.skip(2);
  return line;
}

function numberIn(text: string): number {
  if (!/^\d+$/.test(text)) throw new Damaged();
  return Number(text);
}
