/**
 * The *convergence* checker: once all faults have healed, all home replicas of a key must have the same context and the
 * same state.
 *
 * Equal contexts with unequal states are reported separately. They violate the invariant on which quorum reads and
 * Merkle trees rely (docs/internals/CAUSALITY.md), and are an error at any time, not only after healing.
 */
import { type Verdict, verdict } from './verdict.ts';

/** One replica's copy of a key. Null where it holds nothing at all. */
export interface Copy {
  node: number;
  context: string | null;
  /** Everything: context, live entries, remembered removals (`fingerprint.ts`). */
  state: string | null;
  /** Something in it is live; a tombstone, or nothing, is not. */
  live: boolean;
}

/**
 * @param reaping tombstones may just be leaving: a key without live entries need not be the same everywhere
 */
export function checkConvergence(keys: ReadonlyMap<string, readonly Copy[]>, reaping = false): Verdict {
  const v = verdict('convergence');
  for (const [key, copies] of keys) {
    v.judged++;
    const first = copies[0];
    for (const other of copies.slice(1)) {
      if (first.state === other.state && first.context === other.context) continue;
      if (first.context !== null && first.context === other.context) {
        v.problems.push(`${key}: n${first.node} and n${other.node} have one context and two states`);
      } else if (!reaping || first.live || other.live) {
        v.problems.push(`${key}: n${first.node} has ${brief(first)}, n${other.node} has ${brief(other)}`);
      } else continue;
      break;
    }
  }
  return v;
}

function brief(copy: Copy): string {
  if (copy.context === null) return 'nothing';
  return `${copy.live ? 'a value' : 'a tombstone'} with context ${copy.context}`;
}

/** Checks during a run that copies with equal contexts have equal states, even in a network partition. */
export function checkSameContextSameState(keys: ReadonlyMap<string, readonly Copy[]>): Verdict {
  const v = verdict('same context, same state');
  for (const [key, copies] of keys) {
    const byContext = new Map<string, Copy>();
    for (const copy of copies) {
      if (copy.context === null) continue;
      v.judged++;
      const other = byContext.get(copy.context);
      if (other === undefined) byContext.set(copy.context, copy);
      else if (other.state !== copy.state)
        v.problems.push(`${key}: n${other.node} and n${copy.node} have one context and two states`);
    }
  }
  return v;
}
