/**
 * Finds the files that hold a Redis's data: a snapshot, a single append-only file (before Redis 7), or a folder of
 * append-only files whose order is given by a manifest. A manifest that Redis would refuse is refused here too.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { splitInline } from '../../base/inline.ts';

export const MANIFEST = '.manifest';
/** Redis writes a new manifest under a name with this prefix, and then renames it. */
const UNFINISHED = 'temp-';
/**
 * The types of files in a manifest: the base, the increments after it, and the files that a later base has replaced.
 */
const [BASE, INCREMENT, HISTORY] = ['b', 'i', 'h'];

export interface RedisFile {
  file: string;
  /** True if Redis loads the file as its `dump.rdb`, and not as an append-only file. */
  isSnapshot: boolean;
}

/**
 * Returns the files to read, in order.
 * @param from a snapshot, an append-only file, a manifest, or a folder with a manifest
 */
export function filesIn(from: string): RedisFile[] {
  if (fs.statSync(from).isDirectory()) return listedIn(manifestIn(from));
  if (from.endsWith(MANIFEST)) return listedIn(from);
  // Only an append-only file may be empty. Any other empty file is a failed copy, and is refused as a snapshot.
  const isSnapshot = from.endsWith('.rdb') || (fs.statSync(from).size === 0 && !from.endsWith('.aof'));
  return [{ file: from, isSnapshot }];
}

function manifestIn(folder: string): string {
  const names = fs.readdirSync(folder).filter((name) => name.endsWith(MANIFEST) && !name.startsWith(UNFINISHED));
  if (names.length === 0) throw new Error(`${folder} is not a folder of append-only files: it has no ${MANIFEST} file`);
  if (names.length > 1) throw new Error(`${folder} has the files of several servers: name one of ${names.join(', ')}`);
  return path.join(folder, names[0]);
}

function listedIn(manifest: string): RedisFile[] {
  return namesIn(manifest).map((name) => {
    const file = path.join(path.dirname(manifest), name);
    if (!fs.existsSync(file)) throw new Error(`${file} is missing, and ${path.basename(manifest)} names it`);
    return { file, isSnapshot: false };
  });
}

/** Returns the names of the files that a manifest lists, in the order in which Redis loads them. */
export function namesIn(manifest: string): string[] {
  const damaged = (why: string) => new Error(`${manifest} is damaged: ${why}`);
  const lines = fs.readFileSync(manifest, 'utf8').split('\n');
  const rest = lines.pop()!;
  if (rest !== '' && !rest.startsWith('#')) throw damaged('it ends in the middle of a line');
  const bases: string[] = [];
  const increments: string[] = [];
  let last = 0;
  for (const line of lines.filter((text) => !text.startsWith('#'))) {
    const entry = entryIn(line);
    if (entry === null) throw damaged(`can't read '${line.trim()}'`);
    const { name, seq, type } = entry;
    if (type === BASE) bases.push(name);
    if (type !== INCREMENT) continue;
    if (seq <= last) throw damaged(`${name} is out of order`);
    last = seq;
    increments.push(name);
  }
  if (bases.length > 1) throw damaged('it names more than one base');
  if (bases.length + increments.length === 0) throw damaged('it names no files');
  return [...bases, ...increments];
}

/** Parses a line of the manifest, which has name-value pairs in any order. Later Redis releases add more pairs. */
function entryIn(line: string): { name: string; seq: number; type: string } | null {
  const words = splitInline(line.trim()) ?? [];
  const fields = new Map<string, string>();
  for (let i = 0; i + 1 < words.length; i += 2) fields.set(words[i].toLowerCase(), words[i + 1]);
  const [name = '', seq = '', type = ''] = ['file', 'seq', 'type'].map((word) => fields.get(word));
  const isName = name !== '' && !/[/\\]/.test(name);
  if (words.length % 2 === 1 || !isName || !(Number(seq) > 0) || ![BASE, INCREMENT, HISTORY].includes(type))
    return null;
  // The manifest writes the bytes of a name that are not ASCII as escapes, and these must be decoded as UTF-8.
  const isBytes = line.includes('\\x');
  return { name: isBytes ? Buffer.from(name, 'latin1').toString() : name, seq: Number(seq), type };
}
