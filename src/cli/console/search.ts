/**
 * Finds key names for the console's page, either by pattern or by whether the key has siblings. The search takes small
 * steps so that other clients are not delayed, and returns a limited number of names at a time. Names are binary
 * strings with one character per byte.
 */
import { isPattern } from '../../base/glob.ts';
import type { Nodes } from './nodes.ts';

/** How long one request searches for keys or items, in ms. */
export const SEARCH_MS = 700;
/** A request ends early when it has found this many names. The next constant limits their total size in bytes. */
const FOUND_KEYS = 10_000;
const FOUND_BYTES = 4 * 1024 * 1024;
/** The number of keys that each node examines in one step. It starts low, since names may be long, and then doubles. */
const FIRST_STEP_KEYS = 100;
const STEP_KEYS = 1000;

export interface Search {
  db: number;
  /** A part of a key's name, or a glob pattern. */
  text: string;
  /** True to find only keys that have siblings. */
  siblings: boolean;
  /** The cursor at which the search continues, or '0' to begin. */
  cursor: string;
}

export interface Found {
  keys: string[];
  /** The cursor for the next request, or '0' when all keys have been examined. */
  cursor: string;
}

/** Returns the glob pattern for a search text. A text without wildcards matches the names that contain it. */
export function patternOf(text: string): string {
  if (text === '') return '*';
  return isPattern(text) ? text : `*${text.replace(/\\/g, '\\\\')}*`;
}

export async function search(nodes: Nodes, asked: Search): Promise<Found> {
  const { db, text, siblings } = asked;
  const node = await nodes.database(db, 'search');
  const until = Date.now() + SEARCH_MS;
  const names = new Set<string>();
  let { cursor } = asked;
  // If the user has typed a key's full name, that key is shown at once.
  if (cursor === '0' && text !== '' && !siblings && (await node.call('EXISTS', text).catch(() => 0)) === 1)
    names.add(text);
  const command = siblings ? ['DYNAMO', 'SIBLINGS'] : ['SCAN'];
  let count = FIRST_STEP_KEYS;
  let bytes = 0;
  do {
    const reply = await node.call(command, cursor, 'MATCH', patternOf(text), 'COUNT', String(count));
    const [next, found] = reply as [string, string[]];
    for (const name of found) {
      names.add(name);
      bytes += name.length;
    }
    cursor = next;
    count = Math.min(2 * count, STEP_KEYS);
  } while (cursor !== '0' && names.size < FOUND_KEYS && bytes < FOUND_BYTES && Date.now() < until);
  return { keys: [...names], cursor };
}
