/**
 * Reads Redis's data files (`cli/redis-files/manifest`). Each file holds a snapshot, commands, or a snapshot followed
 * by commands.
 *
 * All files are read twice. The first pass finds any damage for which Redis would refuse the files, before anything is
 * written.
 */
import * as fs from 'node:fs';
import { isTooNew } from '../../rdb/encoding.ts';
import { ByteStream, EarlyEndError } from '../client/byte-stream.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { mayBeShortTrim } from '../redis-files/command-rewrites.ts';
import { repeatedIn } from '../redis-files/duplicate-keys.ts';
import { UnknownFormatError, USE_SCAN } from '../redis-files/later-formats.ts';
import type { RedisFile } from '../redis-files/manifest.ts';
import { keyName } from '../redis-files/omissions.ts';
import { HEAD_BYTES, readSnapshot, type SnapshotPart, versionIn } from '../redis-files/rdb-reader.ts';
import { FormatError, readCommand, readCommandAsRedis } from './aof-commands.ts';
import type { OwnKeys } from './own-keys.ts';

const READ_BYTES = 1024 * 1024;
/** Matches the start of a file of commands, which is a command or a timestamp, even if it is only partly written. */
const COMMANDS = /^(\*(\d|$)|#(TS:|T?S?$))/;
const SHORT_TRIM =
  'it may have entries that Redis had trimmed with MINID ~, because the file names too low an id. Trim it again, or run BGREWRITEAOF at the source first';

export interface AofOptions {
  /** True if the last file may end in the middle of a command, as with `aof-load-truncated yes`. */
  mayBeCut: boolean;
  /** The last file may end with fewer than this many damaged bytes, as with `aof-load-corrupt-tail-max-size`. */
  corruptTailBytes: number;
  /** True if the checksum of a snapshot must hold, as with `rdbchecksum yes`. */
  checksSum: boolean;
  /**
   * True if the result must be what Redis would load. The files are then parsed as Redis parses them, and a fault of
   * Redis's log is only a warning.
   */
  isRestart?: true;
  /** Returns the original name of a command that the server has renamed with `rename-command`. */
  usualName(name: string): string;
  /** Lists the keys of the target, which the commands in the files must not build on. */
  readOwnKeys?(): Promise<OwnKeys | null>;
}

export const AS_USUAL: AofOptions = { mayBeCut: true, corruptTailBytes: 0, checksSum: true, usualName: (name) => name };

/** The end of a file that is not a whole command or transaction, because the server died while writing it. */
interface TruncatedTail {
  cutAt: number;
  size: number;
  /** True if the end has bytes that are no command, and false if it is only incomplete. */
  isCorrupt: boolean;
}

/** One unit of an append-only file: part of a snapshot, a single command, a transaction, or a truncated end. */
type AofItem = SnapshotPart | { command: string[] } | { transaction: string[][] } | TruncatedTail;

const endOf = ({ isCorrupt }: TruncatedTail) =>
  isCorrupt ? 'has a damaged end' : 'ends in the middle of a command or transaction';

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
      if (!('cutAt' in part) || (isLast && (part.isCorrupt || how.mayBeCut))) continue;
      const why = isLast ? 'aof-load-truncated is no' : 'other files follow';
      throw new Error(`it ${endOf(part)}, at byte ${part.cutAt}, and ${why}`);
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
        `${one.file} ${endOf(part)}: its last ${part.size - part.cutAt} bytes are left out, as Redis would`,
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
  if (!hasSnapshot && how.isRestart && isSnapshot) throw new Error('it is not a snapshot of Redis or Valkey');
  if (!hasSnapshot && !how.isRestart && !COMMANDS.test(head))
    throw new Error('it is neither a snapshot of Redis or Valkey nor an append-only file');
  const stream = fs.createReadStream(file, { highWaterMark: READ_BYTES });
  try {
    const input = new ByteStream(stream);
    if (hasSnapshot) yield* readSnapshot(input, true, how.checksSum);
    // Redis ignores whatever follows the checksum of a dump.rdb. The tool only guesses the kind of a file, so it reads
    // that part if it looks like commands.
    const hasCommands = !isSnapshot || (!how.isRestart && COMMANDS.test(textAt(file, input.consumedBytes)));
    if (hasCommands) yield* commandsOf(input, size, how);
  } finally {
    stream.destroy();
  }
}

async function* commandsOf(input: ByteStream, size: number, how: AofOptions): AsyncGenerator<AofItem> {
  let transaction: string[][] | null = null;
  let whole = input.consumedBytes;
  // Redis measures a damaged end from the last command, even one within a transaction, or else from the file's start.
  let lastCommandEnd = 0;
  let isCorrupt = false;
  while (input.consumedBytes < size) {
    const at = input.consumedBytes;
    const command = await input
      .parse(how.isRestart ? (r) => readCommandAsRedis(r, size - at) : readCommand)
      .catch((error: Error) => {
        if (error instanceof EarlyEndError) return null;
        if (!(error instanceof FormatError)) throw error;
        const tailBytes = size - lastCommandEnd;
        isCorrupt = tailBytes < how.corruptTailBytes;
        if (isCorrupt) return null;
        const advice = `. To leave out its last ${tailBytes} bytes, set aof-load-corrupt-tail-max-size above that number`;
        throw new Error(`it is damaged at byte ${at}${how.isRestart && lastCommandEnd > 0 ? advice : ''}`);
      });
    if (command === null) break;
    if (command.length > 0) {
      lastCommandEnd = input.consumedBytes;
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
  if (whole < size) yield { cutAt: whole, size, isCorrupt };
}
