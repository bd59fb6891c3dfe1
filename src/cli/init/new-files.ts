/** Writes a set of files wholly or not at all. Only its owner can enter a folder that is made here. */
import * as fs from 'node:fs';
import * as path from 'node:path';

export const MODES = { secret: 0o600, plain: 0o644, script: 0o755, folder: 0o700 } as const;

export interface NewFile {
  readonly path: string;
  readonly content: string | Buffer;
  readonly mode: number;
  /** True if the file may take the place of an existing one. */
  readonly replaces?: boolean;
}

/** Throws if a file exists or can't be written, and has then removed what it has made. */
export function writeAll(files: readonly NewFile[]): void {
  const draftOf = (file: NewFile) => (file.replaces ? `${file.path}.${process.pid}.new` : file.path);
  const undo: (() => void)[] = [];
  const makeFolder = (folder: string): void => {
    if (fs.existsSync(folder)) return;
    makeFolder(path.dirname(folder));
    fs.mkdirSync(folder, MODES.folder);
    undo.push(() => fs.rmdirSync(folder));
  };
  try {
    for (const file of files) {
      makeFolder(path.dirname(file.path));
      const descriptor = fs.openSync(draftOf(file), 'wx', file.mode);
      undo.push(() => fs.rmSync(draftOf(file), { force: true }));
      try {
        fs.writeFileSync(descriptor, file.content);
        fs.fsyncSync(descriptor);
      } finally {
        fs.closeSync(descriptor);
      }
    }
    for (const file of files) if (file.replaces) fs.renameSync(draftOf(file), file.path);
  } catch (error) {
    for (const step of undo.reverse()) step();
    throw error;
  }
}
