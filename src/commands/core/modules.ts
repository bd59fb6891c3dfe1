/** What Redis has as modules is built in. Libraries look for these names before they use the commands. */
import type { ReplyWriter } from '../../resp/reply.ts';

/** The group of each module's commands, by its name. */
export const MODULES = new Map([
  ['ReJSON', 'json'],
  ['bf', 'bf'],
  ['search', 'search'],
]);

/** They come with Redis 8.8.0, and have its number. */
export const MODULE_VERSION = 80800;

export function replyModules(out: ReplyWriter): void {
  out.array(MODULES.size);
  for (const name of MODULES.keys()) {
    out.map(4);
    for (const word of ['name', name, 'ver']) out.bulk(word);
    out.int(MODULE_VERSION);
    for (const word of ['path', '', 'args']) out.bulk(word);
    out.array(0);
  }
}
