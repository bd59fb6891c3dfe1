/** The directive `set-proc-title`. `bin/launch.js` has hidden the arguments already, whatever the directive says. */
import { writeFileSync } from 'node:fs';
import { tryOr } from '../../base/errors.ts';

/** Adds words to the program's name in `ps`. The title is cut to the length of the original command line. */
export function extendProcessTitle(words: string): void {
  const name = process.title;
  process.title = `${name} ${words}`;
  // On Linux the title also replaces the name by which `pidof` and `killall` find the process.
  tryOr(() => writeFileSync('/proc/self/comm', name), undefined);
}
