/**
 * The part of the image's entry point that runs as root. It prints copies of the configuration file, the included
 * files, the ACL file and the TLS files, as far as the server's user can't read them (`platform/os/lent-files`). It
 * prints nothing if that user can read them all.
 *
 *     node private-files.js UID GID [the server's arguments]
 *
 * Whoever controls the server must not be able to make root read another file at the next start. So this program
 * ignores a file that the server's user may have written or redirected, together with all paths that the file names.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { type IncludedFile, parseArguments, parseConfigText, type Setting } from '../config/config.ts';
import { fileBytes } from '../config/file-text.ts';
import { imageArguments } from '../config/image-variables.ts';
import { filesOf } from '../platform/os/file-patterns.ts';
import { fingerprintOf, type LentFiles } from '../platform/os/lent-files.ts';

const TLS_FILES = ['tls-cert-file', 'tls-key-file', 'tls-ca-cert-file'];
/** The most symbolic links in one path, as in Linux. */
const MAX_LINKS = 40;

// The arguments may hold secrets.
process.title = 'gramme-private-files';

const [uid, gid] = process.argv.slice(2, 4).map(Number);
const lent: LentFiles = { files: {}, patterns: {} };

/** Returns the result of `attempt` with the rights of the server's user, or null if it fails. */
function asServer<T>(attempt: () => T): T | null {
  process.setegid!(gid);
  process.seteuid!(uid);
  try {
    return attempt();
  } catch {
    return null;
  } finally {
    process.seteuid!(0);
    process.setegid!(0);
  }
}

/** Returns the real path of a file, or null if it is missing or a symbolic link of the server's user leads to it. */
function realPathOf(file: string): string | null {
  let rest = file.split('/');
  let at = file.startsWith('/') ? '/' : process.cwd();
  for (let links = 0; rest.length > 0;) {
    const next = path.join(at, rest.shift()!);
    const stat = fs.lstatSync(next, { throwIfNoEntry: false });
    if (stat === undefined) return null;
    if (!stat.isSymbolicLink()) at = next;
    else {
      if (stat.uid === uid || ++links > MAX_LINKS) return null;
      const target = fs.readlinkSync(next);
      if (target.startsWith('/')) at = '/';
      rest = target.split('/').concat(rest);
    }
  }
  return at;
}

/** Returns the content of a file, and lends it if that is needed. Returns null for a file that must be ignored. */
function take(file: string): Buffer | null {
  const real = realPathOf(file);
  if (real === null) return null;
  const stat = fs.statSync(real);
  const mayWrite = stat.uid === uid || (stat.mode & (stat.gid === gid ? 0o020 : 0o002)) !== 0;
  if (!stat.isFile() || mayWrite) return null;
  const isReadable = asServer(() => fs.readFileSync(file)) !== null;
  const content = fs.readFileSync(real);
  if (!isReadable)
    lent.files[path.resolve(file)] = { content: content.toString('base64'), fingerprint: fingerprintOf(stat) };
  return content;
}

function textsOf(files: readonly string[]): IncludedFile[] {
  return files.flatMap((file) => {
    const content = take(file);
    return content === null ? [] : [[file, fileBytes(content)] as const];
  });
}

function include(pattern: string): IncludedFile[] {
  const files = filesOf(pattern);
  if (String(asServer(() => filesOf(pattern))) !== String(files)) lent.patterns[pattern] = files;
  return textsOf(files);
}

const settingsIn = (files: readonly IncludedFile[]): Setting[] =>
  files.flatMap(([name, text]) => parseConfigText(text, include, name));

function takeAll(argv: readonly string[]): void {
  const { file, settings: ofCommand } = parseArguments(argv);
  const given = [...imageArguments(process.env).settings, ...ofCommand];
  const settings = [
    ...settingsIn(textsOf(file === null || file === '-' ? [] : [file])),
    ...given.flatMap((one) => (one.name === 'include' ? settingsIn(include(one.values[0])) : [one])),
  ];
  const last = (name: string) => settings.findLast((setting) => setting.name === name)?.values[0] ?? '';
  for (const name of TLS_FILES) if (last(name) !== '') take(last(name));
  if (last('aclfile') !== '') take(path.resolve(last('dir'), last('aclfile')));
}

process.setgroups!([]);
try {
  takeAll(process.argv.slice(4));
} catch {
  // The server reads the same files, and reports what is wrong with them.
}
if (Object.keys(lent.files).length + Object.keys(lent.patterns).length > 0) process.stdout.write(JSON.stringify(lent));
