/**
 * Chooses the prefixes that belong in the colocated set, from the counts of all members (`prefix-counts.ts`).
 *
 * Without a lead, a joint command costs 3 to 20 times as much as it does within one slot. But the set has only one
 * coordinator, so the other commands on its keys gain nothing from more nodes. The two costs meet at a few percent.
 */
import { ENDS_SEGMENT, type PrefixCount } from './prefix-counts.ts';

/** A prefix is wanted if this share of its commands is joint, and these have reached this rate a second. */
const JOINT_SHARE = 1 / 50;
const JOINT_RATE = 5;
/** Fewer samples of joint commands decide nothing. */
const LEAST_SAMPLES = 60;
/** A prefix is not taken as a whole if a longer one, whose keys are used alone, has this share of its commands. */
const LONE_SHARE = 1 / 10;

/** Returns the shortest wanted prefixes, sorted. */
export function wantedPrefixes(ofMembers: readonly (readonly PrefixCount[])[]): string[] {
  const sums = Map.groupBy(ofMembers.flat(), ({ prefix }) => prefix);
  const counts = [...sums].map(([prefix, all]) => {
    const sum = (field: Exclude<keyof PrefixCount, 'prefix'>) => all.reduce((n, count) => n + count[field], 0);
    const isJoint = sum('joint') >= JOINT_SHARE * sum('commands');
    const isWanted = isJoint && sum('peak') >= JOINT_RATE && sum('samples') >= LEAST_SAMPLES;
    return { prefix, commands: sum('commands'), isJoint, isWanted };
  });
  const lone = counts.filter(({ isJoint }) => !isJoint);
  // No longer prefix could stand in for one that is a whole name, such as that of a queue.
  const isDivided = (prefix: string, commands: number) =>
    ENDS_SEGMENT.test(prefix) && lone.some((x) => x.prefix.startsWith(prefix) && x.commands >= LONE_SHARE * commands);
  const wanted = counts.filter((x) => x.isWanted && !isDivided(x.prefix, x.commands)).map(({ prefix }) => prefix);
  // A prefix sorts directly before those that it covers.
  const shortest: string[] = [];
  for (const prefix of wanted.sort())
    if (shortest.length === 0 || !prefix.startsWith(shortest.at(-1)!)) shortest.push(prefix);
  return shortest;
}
