/**
 * Decides whether `gramme import --follow` may copy everything again, after it has lost track of the source's changes.
 *
 * Such a copy overwrites the target's keys, and deletes those that the source lacks. That destroys what moved programs
 * have written, and everything if the source has restarted without its data. So in doubt the tool stops.
 */
import { printProgress } from '../client/node-options.ts';

/** What decides whether an import may copy everything again. */
export interface RecopyRule {
  replace?: boolean;
  recopy?: boolean;
  /** True if the target may have had keys before the import, and must keep them. */
  hadKeys: boolean;
  followers: { readonly hasBeenUpToDate: boolean };
}

export interface Gap {
  /** Why the changes are unknown, as a clause. */
  why: string;
  /** True if the source is known to be the same process as before, or the same Gramme cluster. */
  isSameSource: boolean;
  /** True if the source is Gramme and the target is not. */
  isWayBack: boolean;
}

/** Thrown if the tool must not copy everything again. */
export class RecopyRefusal extends Error {}

/** Announces that everything is copied again. Throws if that is not allowed. */
export function beginRecopy(rule: RecopyRule, gap: Gap): void {
  const refusal = rule.recopy ? null : whyNot(rule, gap);
  if (refusal !== null)
    throw new RecopyRefusal(
      `${gap.why}, so the tool would have to copy everything again. It has stopped, because ${refusal}. To make the target an exact copy all the same, run the tool again with --scan --follow --replace. With --recopy it does that by itself`,
    );
  printProgress(`${gap.why}: everything is compared`);
}

function whyNot({ replace, hadKeys, followers }: RecopyRule, { isSameSource, isWayBack }: Gap): string | null {
  if (!followers.hasBeenUpToDate) return hadKeys ? 'that would delete the keys that the target had before' : null;
  if (!isSameSource) return 'the source may have restarted without its data, and the target would then lose it too';
  return replace || isWayBack ? null : 'that would destroy what moved programs have written';
}
