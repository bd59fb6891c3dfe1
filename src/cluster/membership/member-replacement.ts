/**
 * Decides which member a joining node replaces, and when that member may be expelled. A node that has lost its disk
 * restarts with a new node id, and should take over the place of the member that it used to be.
 *
 * An IP address does not identify that member, because addresses are reassigned. Both nodes must have the same *stable
 * name*, which an operator has chosen for this one node: `cluster-announce-hostname`, a seed that resolves only to this
 * node, an announced DNS name, or a bus port on a known machine (`cluster-host` or the loopback address).
 *
 * Two nodes can still be given the same name by mistake. So a member is never replaced while it responds, or while it
 * may have the only available copy of a partition or of an acknowledged write. Its volume may merely not be mounted.
 */
import { isIp, parseAddress } from '../../base/address.ts';
import type { Member } from '../../ring/layout.ts';

/** A member is replaced only after it has shown no sign of life, directly or through gossip, for this many ms. */
export const SILENT_MS = 5000;

export interface Named extends Pick<Member, 'id' | 'host' | 'bus'> {
  /** The node's announced hostname or its seed address, including the port, or '' if it has neither. */
  readonly name: string;
}

function namesOf({ id, host, bus, name }: Named): string[] {
  const { host: announced = '', port = 0 } = parseAddress(bus.toLowerCase()) ?? {};
  const isStable = announced !== '' && (!isIp(announced) || announced === '127.0.0.1' || announced === '::1');
  // Without `cluster-host`, a node's host defaults to its id, which is not a stable name.
  return [name, isStable ? bus.toLowerCase() : '', host === id ? '' : `${host} ${port}`].filter((x) => x !== '');
}

function isNamesake(a: Named, b: Named): boolean {
  if (a.name !== '' && b.name !== '') return a.name === b.name;
  const names = namesOf(b);
  return namesOf(a).some((name) => names.includes(name));
}

/** Returns the id of the member with the joining node's stable name, or null unless exactly one member has it. */
export function predecessorOf(joiner: Named, members: readonly Named[]): string | null {
  const namesakes = members.filter((m) => m.id !== joiner.id && isNamesake(joiner, m));
  // Pods on one machine share both host and port, so a match by hostname or seed takes precedence.
  const named = namesakes.filter(({ name }) => name !== '' && name === joiner.name);
  const found = named.length > 0 ? named : namesakes;
  return found.length === 1 ? found[0].id : null;
}

/**
 * Returns how many of a partition's other replicas a node must reach, so that one of them has each acknowledged write
 * that the node has lost. Without a minimum of copies no number is enough, and one replica has to do.
 */
export function sourcesNeeded(homes: number, writeMin: number): number {
  return writeMin > 1 ? Math.max(1, homes - writeMin + 1) : 1;
}

/** Returns true if every partition that the member `id` serves has enough other replicas that are up. */
export function othersHaveAll(
  id: string,
  ring: { readonly partitions: number; homes(p: number): readonly string[] },
  isUp: (id: string) => boolean,
  writeMin: number,
): boolean {
  for (let p = 0; p < ring.partitions; p++) {
    const homes = ring.homes(p);
    const others = homes.filter((x) => x !== id && isUp(x));
    if (homes.includes(id) && others.length < sourcesNeeded(homes.length, writeMin)) return false;
  }
  return true;
}
