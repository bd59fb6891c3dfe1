/** Expands the path of an `include` directive, which may be a pattern. */
import * as fs from 'node:fs';
import { globMatch, isPattern } from '../../base/glob.ts';

/** Returns the pattern that matches exactly this path. */
export function literalPattern(file: string): string {
  const literal = (name: string) => (isPattern(name) ? name.replace(/[*?[\]\\]/g, '\\$&') : name);
  return file.split('/').map(literal).join('/');
}

/** The files that an `include` names, in order. A pattern is expanded as a shell would, and may match nothing. */
export function filesOf(pattern: string): string[] {
  if (!isPattern(pattern)) return [pattern];
  let found = [pattern.startsWith('/') ? '/' : ''];
  for (const part of pattern.split('/').filter((name) => name !== '')) {
    const isHidden = part.startsWith('.');
    found = found.flatMap((directory) => {
      if (!isPattern(part)) return fs.existsSync(directory + part) ? [`${directory}${part}/`] : [];
      if (directory !== '' && !fs.statSync(directory).isDirectory()) return [];
      const names = fs.readdirSync(directory || '.').sort();
      return names.filter((n) => n.startsWith('.') === isHidden && globMatch(part, n)).map((n) => `${directory}${n}/`);
    });
  }
  return found.map((name) => name.slice(0, -1)).filter((name) => fs.statSync(name).isFile());
}
