/** Takes code from the pages of the manual, so that tests run exactly what a reader copies. */
import { readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { temporaryDirectory } from '../harness/directories.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';

/** Returns the contents of a page's code blocks in one language. Throws if there are none. */
export function blocksOf(page: string, language: string): string[] {
  const fenced = new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, 'gms');
  const blocks = [...readFileSync(join(ROOT, page), 'utf8').matchAll(fenced)].map(([, code]) => code);
  if (blocks.length === 0) throw new Error(`${page} has no block of ${language}`);
  return blocks;
}

/** Makes a temporary directory in which a module can import the packages of this repository. */
export function scratchProject(scope: Scope): string {
  const directory = temporaryDirectory(scope);
  symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
  return directory;
}
