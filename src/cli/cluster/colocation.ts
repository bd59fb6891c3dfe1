/** Describes the colocated set for `gramme status` and the console, and advises on the prefixes that it lacks. */

import { commandFor } from '../../cluster/colocation/colocator.ts';
import { quoteWord } from '../../config/config.ts';
import type { Reply } from '../client/connection.ts';
import { pairs, size } from '../client/node-options.ts';
import type { Advice, ColocatedSet } from './status-model.ts';

/** One node's reply to `DYNAMO GROUPS COLOCATED`. */
export interface ColocationView extends ColocatedSet {
  wanted: { prefixes: string[]; keys: number; bytes: number };
}

/** Matches the characters that are invisible, or that control a terminal. */
const UNSEEN = /[\p{C}\p{Z}]/gu;
const isReadable = (prefix: string) => prefix.search(UNSEEN) < 0;

/** Formats a prefix for display. A readable prefix is written in the form that the configuration accepts. */
export function prefixWord(prefix: string): string {
  if (isReadable(prefix) && !/["'#\\]/.test(prefix)) return prefix;
  return quoteWord(prefix).replace(UNSEEN, (c) => `\\u{${c.codePointAt(0)!.toString(16)}}`);
}

export function colocationViewOf(reply: Reply): ColocationView {
  const row = pairs(reply);
  const words = (name: string) => (row[name] as Reply[]).map(String);
  const numberOf = (name: string) => (row[name] === null ? null : Number(row[name]));
  return {
    prefixes: words('prefixes'),
    keys: numberOf('keys'),
    share: numberOf('share'),
    wanted: { prefixes: words('wanted'), keys: Number(row['wanted-keys']), bytes: Number(row['wanted-bytes']) },
  };
}

/** Returns the set as one of its replicas sees it, or undefined if it is empty. */
export function colocatedSetOf(views: readonly ColocationView[]): ColocatedSet | undefined {
  const { prefixes = [], keys = null, share = null } = views.find((view) => view.keys !== null) ?? views[0] ?? {};
  return prefixes.length === 0 ? undefined : { prefixes, keys, share };
}

export function colocatedSetWords({ prefixes, keys, share }: ColocatedSet): string {
  const about = share === null ? '' : ` (about ${keys} keys, ${Math.round(100 * share)} % of all)`;
  return `${prefixes.map(prefixWord).join(' ')}${about}`;
}

export function colocationAdviceOf(views: readonly ColocationView[]): Advice[] {
  const wanted = views.map((view) => view.wanted).find(({ prefixes }) => prefixes.length > 0);
  if (wanted === undefined) return [];
  const { prefixes, keys, bytes } = wanted;
  return [
    {
      what: `commands use ${keys} keys (${size(bytes)}) together, which are too many to colocate unasked. Without a lead such commands are slow, so no node that would end it joins by itself`,
      advice:
        "run 'gramme commit' to admit a waiting node anyway, or move the keys with this command (docs/GROWING.md)",
      line: commandFor('colocate', prefixes),
    },
  ];
}
