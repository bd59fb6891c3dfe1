/**
 * Tells damage to a SQLite write-ahead log from the traces of a power cut (docs/internals/STORAGE.md).
 *
 * SQLite stops at the first frame with a wrong checksum, and silently drops all transactions behind it. That is right
 * after a power cut, because a disk stores unsynced blocks in any order. So a log is damaged only if a part of it can't
 * be read that is known to have been fsynced.
 */
import * as fs from 'node:fs';
import {
  findLastCommit,
  HEADER_BYTES,
  type Header,
  type LogPosition,
  type Reader,
  readFrames,
  readHeader,
  withLog,
} from './wal-format.ts';

/** Salts count as those of a later generation if the first is ahead by at most this much. */
const MAX_GENERATIONS_AHEAD = 16;
const PAGE_SIZES = [512, 1024, 2048, 4096, 8192, 16_384, 32_768, 65_536];

/**
 * Says when a log was fsynced.
 * - `each-commit`: each transaction was fsynced before the next one began.
 * - `sometimes`: only the log's synced end says how much was fsynced.
 * - `unknown`: a release up to 0.8.0 wrote the log, and kept no synced end.
 */
export type Syncing = 'each-commit' | 'sometimes' | 'unknown';

export interface LogHistory {
  readonly syncing: Syncing;
  /** The log's synced end (`synced-end`), which may be of an earlier generation. */
  readonly syncedEnd: LogPosition | null;
  /** The size of the file's pages, which is needed if the header is damaged. */
  readonly pageBytes: number;
}

/** The log's latest generation, and the end of its last transaction that can be used. That is 0 without a header. */
export interface LogState extends LogPosition {
  /** The offset up to which SQLite reads the log. It exceeds `end` if the header is of an earlier generation. */
  readonly readable: number;
  readonly fileBytes: number;
  /** The number of committed transactions behind `end`. */
  readonly lostCommits: number;
  readonly isDamaged: boolean;
}

export interface BadFrame {
  /** Its offset in the file. SQLite reads everything before it. */
  at: number;
  /** Committed transactions behind it. */
  commits: number;
}

/** How often some salts occur, in all and in commit frames. */
type Tallies = Map<string, { all: number; commits: number }>;

/** Examines a log. Returns null if it is missing or has no header yet. */
export function checkLog(file: string, { syncing, syncedEnd, pageBytes }: LogHistory): Promise<LogState | null> {
  return withLog(file, async (read) => {
    const header = await readHeader(read);
    if (header.isBlank) return null;
    const readable = header.isSound ? (await findLastCommit(read, header)).end : 0;
    const pages = PAGE_SIZES.includes(header.pageBytes) ? header.pageBytes : pageBytes;
    const rest = await tallySalts(read, header, pages, Math.max(readable, HEADER_BYTES));
    const salts = latestGeneration(header, rest, syncedEnd);
    // The database has all of an earlier generation. Reading only its first frames would bring old pages back.
    const end = salts === header.salts ? readable : 0;
    const lostCommits = rest.get(salts)?.commits ?? 0;
    const isDamaged =
      syncing === 'unknown'
        ? (await findBadFrameIn(read)) !== null
        : (syncedEnd?.salts === salts && end < syncedEnd.end) || (syncing === 'each-commit' && lostCommits > 1);
    return { salts, end, readable, fileBytes: fs.statSync(file).size, lostCommits, isDamaged };
  });
}

/** Counts the salts of the header, and of the frames from the offset `from` on. */
async function tallySalts(read: Reader, header: Header, pageBytes: number, from: number): Promise<Tallies> {
  const tallies: Tallies = new Map([[header.salts, { all: 1, commits: 0 }]]);
  for await (const { salts, isCommit } of readFrames(read, pageBytes, from)) {
    // Equal salts are those of a stretch that was filled with zeros or another pattern.
    if (salts.slice(0, 8) === salts.slice(8)) continue;
    const { all, commits } = tallies.get(salts) ?? { all: 0, commits: 0 };
    tallies.set(salts, { all: all + 1, commits: commits + Number(isCommit) });
  }
  return tallies;
}

/** Returns the salts of the latest generation that has left a trace in the log. */
function latestGeneration(header: Header, tallies: Tallies, syncedEnd: LogPosition | null): string {
  const found = [...tallies.keys()];
  // Without a sound header, salts are believed only if they stand in two places.
  const isConfirmed = (salts: string) => tallies.get(salts)!.all > 1 || salts === syncedEnd?.salts;
  const first = header.isSound ? header.salts : (found.find(isConfirmed) ?? header.salts);
  return found.reduce((latest, salts) => (isLater(salts, latest) ? salts : latest), first);
}

/** Returns true if `salts` are of a later generation. Both salts must differ, so that a flipped bit does not count. */
function isLater(salts: string, than: string): boolean {
  const ahead = (Number.parseInt(salts.slice(0, 8), 16) - Number.parseInt(than.slice(0, 8), 16)) >>> 0;
  return ahead > 0 && ahead <= MAX_GENERATIONS_AHEAD && salts.slice(8) !== than.slice(8);
}

/**
 * Checks a log on the assumption that all of it was fsynced, as is done for the logs of releases up to 0.8.0. A bad
 * frame is then damage if a commit of the same generation follows. Frames without a commit are no damage: an
 * interrupted transaction leaves them, and the next one overwrites only some.
 *
 * Returns null for a log without damage. A damaged header gives a bad frame at 0, and 0 commits.
 */
export function findBadFrame(file: string): Promise<BadFrame | null> {
  return withLog(file, findBadFrameIn);
}

async function findBadFrameIn(read: Reader): Promise<BadFrame | null> {
  const header = await readHeader(read);
  if (header.isBlank) return null;
  if (!header.isSound) return { at: 0, commits: 0 };
  let before = header.sum;
  let bad: BadFrame | null = null;
  for await (const frame of readFrames(read, header.pageBytes, HEADER_BYTES)) {
    const hasSalts = frame.salts === header.salts;
    const commits = Number(frame.isCommit);
    if (bad === null) {
      const sum = frame.sumAfter(before, header);
      // A frame with neither the checksum nor the salts is from an earlier generation, and ends the log.
      if (sum === null && !hasSalts) return null;
      if (sum === null || !hasSalts) bad = { at: frame.at, commits: sum === null ? 0 : commits };
      else before = sum;
    } else if (hasSalts) bad.commits += commits;
  }
  return bad !== null && bad.commits > 0 ? bad : null;
}
