/**
 * Reports Gramme's built-in JSON, Bloom filter and search commands as Redis modules. Client libraries look for the
 * modules' names before they use these commands.
 */

import type { ReplyWriter } from '../../resp/reply.ts';
import { arrayOf } from './reply-values.ts';

/** Maps each module's name to the `group` of its commands in the command table. */
export const MODULES = new Map([
  ['ReJSON', 'json'],
  ['bf', 'bf'],
  ['search', 'search'],
]);

/** The version that every module reports. It matches Redis 8.8.0, which bundles these modules. */
export const MODULE_VERSION = 80800;

export function replyModules(out: ReplyWriter): void {
  arrayOf([...MODULES.keys()], (name) => ({ name, ver: MODULE_VERSION, path: '', args: [] }))(out);
}
