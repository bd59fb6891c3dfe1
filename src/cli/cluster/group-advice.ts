/** Suggests a valid `linearizable-keys` line for keys that scripts often lease from other nodes. */

import type { HeldLease } from '../../cluster/leases/leased-prefixes.ts';
import { quoteWord } from '../../config/config.ts';
import { joinGroups, KeyGroups } from '../../ring/key-groups.ts';
import type { GroupAdvice, ListedGroup } from './status-model.ts';

/**
 * A key group is suggested once scripts have acquired this many leases in the last minute or two, summed over all
 * nodes.
 */
export const ADVISED_FROM = 50;
const MAX_ADVICE = 3;
/**
 * Up to MAX_NAMES names are tried for a key group, because a name's slot may be taken. A name has at most NAME_LENGTH
 * characters before its number.
 */
const MAX_NAMES = 20;
const NAME_LENGTH = 32;

/** Matches the characters that are invisible, or that control a terminal. */
const UNSEEN = /[\p{C}\p{Z}]/gu;
const isReadable = (prefix: string) => prefix.search(UNSEEN) < 0;

/** Formats a prefix for display. A readable prefix is written in the form that the configuration accepts. */
export function prefixWord(prefix: string): string {
  if (isReadable(prefix) && !/["'#\\]/.test(prefix)) return prefix;
  return quoteWord(prefix).replace(UNSEEN, (c) => `\\u{${c.codePointAt(0)!.toString(16)}}`);
}

/** Merges the entries that share a prefix, because their scripts need the same key group. */
function joinShared(all: readonly HeldLease[]): HeldLease[] {
  let sets: HeldLease[] = [];
  for (const one of all) {
    const shared = [one, ...sets.filter(({ prefixes }) => prefixes.some((x) => one.prefixes.includes(x)))];
    sets = sets.filter((set) => !shared.includes(set));
    sets.push({
      prefixes: [...new Set(shared.flatMap((set) => set.prefixes))].sort(),
      times: shared.reduce((sum, set) => sum + set.times, 0),
    });
  }
  return sets.sort((a, b) => b.times - a.times);
}

/** Returns a group name for the prefixes that is valid together with the existing `lines`, or null if there is none. */
function nameFor(prefixes: readonly string[], lines: readonly string[]): string | null {
  const stem = (prefixes[0].match(/\w+/g)?.join('-') ?? 'keys').slice(0, NAME_LENGTH);
  for (let i = 1; i <= MAX_NAMES; i++) {
    const name = i === 1 ? stem : `${stem}-${i}`;
    try {
      // A name that is already in use would extend the existing group instead of creating a new one.
      if (new KeyGroups(joinGroups([...lines, [name, ...prefixes].join(' ')])).list.length > lines.length) return name;
    } catch {
      // The configuration would refuse this name, so the next one is tried.
    }
  }
  return null;
}

export function groupAdviceOf(
  leased: readonly HeldLease[],
  declared: readonly Pick<ListedGroup, 'name' | 'prefixes'>[],
): GroupAdvice[] {
  const lines = declared.map(({ name, prefixes }) => [name, ...prefixes].join(' '));
  const frequent = joinShared(leased).filter((set) => set.times >= ADVISED_FROM && set.prefixes.every(isReadable));
  return frequent.slice(0, MAX_ADVICE).flatMap(({ prefixes, times }) => {
    const name = nameFor(prefixes, lines);
    if (name === null) return [];
    lines.push([name, ...prefixes].join(' '));
    const written = prefixes.map(prefixWord).join(' ');
    return {
      what: `scripts keep acquiring leases on keys that begin with ${written} (${times} times lately)`,
      advice: `the keys of a group need no leases. If no command mixes these keys with others, run 'gramme group add ${name}' with these prefixes, which gives this line (docs/GROUPS.md)`,
      line: `linearizable-keys ${name} ${written}`,
    };
  });
}
