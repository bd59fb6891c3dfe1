/**
 * Reads Redis's data files (`cli/redis-files/manifest`). Each file holds a snapshot, commands, or a snapshot followed
 * by commands.
 *
 * All files are read twice. The first pass finds any damage for which Redis would refuse the files, before anything is
 * written.
 */
import * as fs from 'node:fs';
import { type ByteReader, TruncatedError } from '../../base/bytes.ts';
import { isTooNew } from '../../rdb/encoding.ts';
import { ByteStream, EarlyEndError } from '../client/byte-stream.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { mayBeShortTrim } from '../redis-files/command-rewrites.ts';
import { repeatedIn } from '../redis-files/duplicate-keys.ts';
import { UnknownFormatError, USE_SCAN } from '../redis-files/later-formats.ts';
import type { RedisFile } from '../redis-files/manifest.ts';
import { keyName } from '../redis-files/omissions.ts';
import { HEAD_BYTES, readSnapshot, type SnapshotPart, versionIn } from '../redis-files/rdb-reader.ts';
import type { OwnKeys } from './own-keys.ts';

const READ_BYTES = 1024 * 1024;
const STAR = 0x2a;
const DOLLAR = 0x24;
const HASH = 0x23;
/** Matches the start of a file of commands, which is a command or a timestamp, even if it is only partly written. */
const COMMANDS = /^(\*(\d|$)|#(TS:|T?S?$))/;
const SHORT_TRIM =
  'it may have entries that Redis had trimmed with MINID ~, because the file names too low an id. Trim it again, or run BGREWRITEAOF at the source first';

export interface AofOptions {
  /** True if the last file may end in the middle of a command, as with `aof-load-truncated yes`. */
  mayBeCut: boolean;
  /** True if the result need only be what Redis would load, so that a fault of Redis's log is only a warning. */
  isRestart?: true;
  /** Returns the original name of a command that the server has renamed with `rename-command`. */
  usualName(name: string): string;
  /** Lists the keys of the target, which the commands in the files must not build on. */
  readOwnKeys?(): Promise<OwnKeys | null>;
}

export const AS_USUAL: AofOptions = { mayBeCut: true, usualName: (name) => name };

/** The end of a file that is not a whole command or transaction, because the server died while writing it. */
interface TruncatedTail {
  cutAt: number;
  size: number;
}

/** One unit of an append-only file: part of a snapshot, a single command, a transaction, or a truncated end. */
type AofItem = SnapshotPart | { command: string[] } | { transaction: string[][] } | TruncatedTail;

const commandsIn = (part: AofItem) =>
  'command' in part ? [part.command] : 'transaction' in part ? part.transaction : [];

/** Sends the content of these files to a server. Throws before that if one of them is damaged. */
export async function importFiles(
  files: readonly RedisFile[],
  targetWriter: TargetWriter,
  how = AS_USUAL,
): Promise<void> {
  const own = files.every(({ isSnapshot }) => isSnapshot) ? null : ((await how.readOwnKeys?.()) ?? null);
  const trimmed = new Set<string>();
  for (const one of files)
    await check(one, how, one === files.at(-1), targetWriter.replaces ? null : own, trimmed).catch((error: Error) => {
      const advice = error instanceof UnknownFormatError ? `. ${USE_SCAN}` : '';
      throw new Error(`${one.file}: ${error.message}. Nothing has been imported${advice}`);
    });
  for (const { file } of files) {
    const version = versionIn(textAt(file, 0));
    if (version !== null && isTooNew(version))
      targetWriter.say(
        `${file} has the unknown version ${version}. It can be read safely, because all its opcodes and values are known and its checksum holds`,
      );
  }
  for (const key of trimmed)
    if (how.isRestart) targetWriter.say(`${keyName(key)}: ${SHORT_TRIM}`);
    else targetWriter.reportFailure(keyName(key), SHORT_TRIM);
  // TTLs are shifted whenever commands may follow the snapshot, which is the case unless it is a single RDB file.
  if (files.length > 1 || !files[0].isSnapshot) targetWriter.ttlShift.begin();
  try {
    for (const one of files) await importFile(one, targetWriter, how, own);
  } finally {
    await targetWriter.endPast();
  }
}

/** @param trimmed receives the names of the streams for which `mayBeShortTrim` is true */
async function check(
  one: RedisFile,
  how: AofOptions,
  isLast: boolean,
  own: OwnKeys | null,
  trimmed: Set<string>,
): Promise<void> {
  const twice = await repeatedIn(async function* () {
    let db = 0;
    for await (const part of partsOf(one, how)) {
      for (const args of commandsIn(part)) {
        if (/^select$/i.test(args[0])) db = Number(args[1]);
        own?.expectUnusedBy(db, args);
        if (mayBeShortTrim(args)) trimmed.add(args[1]);
        else if (/^(rename|copy)/i.test(args[0]) && trimmed.has(args[1])) trimmed.add(args[2]);
      }
      if ('key' in part) yield `${JSON.stringify(part.key)} of database ${part.db}`;
      if (!('cutAt' in part) || (isLast && how.mayBeCut)) continue;
      const why = isLast ? 'aof-load-truncated is no' : 'other files follow';
      throw new Error(`it ends in the middle of a command or transaction, at byte ${part.cutAt}, and ${why}`);
    }
  });
  if (twice !== null) throw new Error(`it is damaged: the key ${twice} is in it twice`);
}

async function importFile(
  one: RedisFile,
  targetWriter: TargetWriter,
  how: AofOptions,
  own: OwnKeys | null,
): Promise<void> {
  let hasBegun = false;
  for await (const part of partsOf(one, how)) {
    if ('key' in part) own?.noteKey(part);
    if ('key' in part || 'code' in part || 'indexes' in part || 'whyUnlisted' in part)
      await targetWriter.writeItem(part);
    else if ('cutAt' in part)
      targetWriter.say(
        `${one.file} ends in the middle of a command or transaction: its last ${part.size - part.cutAt} bytes are left out, as Redis would`,
      );
    else {
      if (!hasBegun) {
        // The snapshot's keys must arrive before the commands that change them.
        await targetWriter.pipeline.idle();
        await targetWriter.change(['SELECT', '0']);
        hasBegun = true;
      }
      await own?.makeWayFor(commandsIn(part), targetWriter);
      await ('command' in part ? targetWriter.change(part.command) : targetWriter.transaction(part.transaction));
    }
  }
  await targetWriter.pipeline.idle();
}

function textAt(file: string, at: number): string {
  const head = Buffer.alloc(HEAD_BYTES);
  const handle = fs.openSync(file, 'r');
  try {
    return head.latin1Slice(0, fs.readSync(handle, head, 0, HEAD_BYTES, at));
  } finally {
    fs.closeSync(handle);
  }
}

async function* partsOf({ file, isSnapshot }: RedisFile, how: AofOptions): AsyncGenerator<AofItem> {
  const stat = fs.statSync(file);
  if (!stat.isFile()) throw new Error("it is no ordinary file, so it can't be checked first");
  const { size } = stat;
  const head = textAt(file, 0);
  const hasSnapshot = versionIn(head) !== null;
  if (size === 0 && isSnapshot) throw new Error('it is empty');
  if (size === 0) return;
  if (!hasSnapshot && !COMMANDS.test(head))
    throw new Error('it is neither a snapshot of Redis or Valkey nor an append-only file');
  const stream = fs.createReadStream(file, { highWaterMark: READ_BYTES });
  try {
    const input = new ByteStream(stream);
    if (hasSnapshot) yield* readSnapshot(input, true);
    // Redis ignores whatever follows the checksum of a dump.rdb, so that part is read only if it looks like commands.
    if (!isSnapshot || COMMANDS.test(textAt(file, input.consumedBytes))) yield* commandsOf(input, size, how);
  } finally {
    stream.destroy();
  }
}

async function* commandsOf(input: ByteStream, size: number, how: AofOptions): AsyncGenerator<AofItem> {
  let transaction: string[][] | null = null;
  let whole = input.consumedBytes;
  while (input.consumedBytes < size) {
    const at = input.consumedBytes;
    const command = await input.parse(readCommand).catch((error: Error) => {
      if (error instanceof EarlyEndError) return null;
      throw error instanceof DamagedFileError ? new Error(`it is damaged at byte ${at}`) : error;
    });
    if (command === null) break;
    if (command.length > 0) {
      command[0] = how.usualName(command[0]);
      const name = command[0].toLowerCase();
      if (name === 'multi' && transaction === null) transaction = [];
      else if (transaction === null) yield { command };
      else if (name !== 'exec') transaction.push(command);
      else {
        yield { transaction };
        transaction = null;
      }
    }
    if (transaction === null) whole = input.consumedBytes;
  }
  if (whole < size) yield { cutAt: whole, size };
}

class DamagedFileError extends Error {}

/** Reads the next command. Returns an empty list for an annotation, such as a timestamp. */
function readCommand(r: ByteReader): string[] {
  const kind = r.u8();
  if (kind === HASH) {
    readLine(r);
    return [];
  }
  if (kind !== STAR) throw new DamagedFileError();
  const args: string[] = [];
  const count = numberIn(readLine(r));
  if (count === 0) throw new DamagedFileError();
  for (let left = count; left > 0; left--) {
    if (r.u8() !== DOLLAR) throw new DamagedFileError();
    args.push(r.rawStr(numberIn(readLine(r))));
    if (r.rawStr(2) !== '\r\n') throw new DamagedFileError();
  }
  return args;
}

function readLine(r: ByteReader): string {
  const end = r.buf.indexOf(0x0a, r.pos);
  if (end < 0) throw new TruncatedError();
  return r.rawStr(end + 1 - r.pos);
}

function numberIn(text: string): number {
  if (!/^\d+\r\n$/.test(text)) throw new DamagedFileError();
  return Number(text);
}
