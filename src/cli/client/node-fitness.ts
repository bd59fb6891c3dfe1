/** Tells from a node's replies whether the node is ready, and whether it reaches a majority of its cluster. */
import type { Fields } from './node-options.ts';

export const NO_MAJORITY = 'this node reaches no majority of the members';

/** Returns true if the node that has listed these nodes in `DYNAMO RING` reaches a majority of the members. */
export function hasMajority(nodes: readonly Fields[]): boolean {
  const members = nodes.filter((n) => n['member'] === 1);
  return 2 * members.filter((n) => n['state'] === 'self' || n['state'] === 'alive').length > members.length;
}

/** Returns why a server is not ready according to its `INFO persistence`, or null if it is ready. */
export function whyNotReady(info: Record<string, string>): string | null {
  return info['ready'] === '1' ? null : info['not_ready'] || 'it gives no reason';
}
