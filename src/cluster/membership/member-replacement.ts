/**
 * A node that has lost its disk comes back with another id, and takes the place of the member that it was. This file
 * decides which member that is, and when it may be expelled.
 *
 * An address says nothing, because addresses change hands. The two must have one *stable name*, which somebody has
 * chosen for this one node: `cluster-announce-hostname`, a seed that stands for it alone, a DNS name that it announces,
 * or its port on a machine (`cluster-host`, or this very machine).
 *
 * A name can still be given twice. So a member that answers is never replaced, nor one that has the last copy of a
 * partition.
 */
import { isIp, parseAddress } from '../../base/address.ts';
import type { Member } from '../../ring/layout.ts';

/** A member is replaced only when nobody has heard of it for this long, in ms. */
export const SILENT_MS = 5000;

export interface Named extends Pick<Member, 'id' | 'host' | 'bus'> {
  /** Its hostname or its seed, with the port; '' for none. */
  readonly name: string;
}

function namesOf({ id, host, bus, name }: Named): string[] {
  const { host: announced = '', port = 0 } = parseAddress(bus.toLowerCase()) ?? {};
  const isStable = announced !== '' && (!isIp(announced) || announced === '127.0.0.1' || announced === '::1');
  // the host of a node without `cluster-host` is its id
  return [name, isStable ? bus.toLowerCase() : '', host === id ? '' : `${host} ${port}`].filter((x) => x !== '');
}

function isNamesake(a: Named, b: Named): boolean {
  if (a.name !== '' && b.name !== '') return a.name === b.name;
  const names = namesOf(b);
  return namesOf(a).some((name) => names.includes(name));
}

/** The one member with the joiner's name; null if there is none, or more than one. */
export function predecessorOf(joiner: Named, members: readonly Named[]): string | null {
  const namesakes = members.filter((m) => m.id !== joiner.id && isNamesake(joiner, m));
  // pods on one machine have one port too, so a chosen name counts first
  const named = namesakes.filter(({ name }) => name !== '' && name === joiner.name);
  const found = named.length > 0 ? named : namesakes;
  return found.length === 1 ? found[0].id : null;
}

/** Is another home up for each partition that this member serves? */
export function othersHaveAll(
  id: string,
  ring: { readonly partitions: number; homes(p: number): readonly string[] },
  isUp: (id: string) => boolean,
): boolean {
  for (let p = 0; p < ring.partitions; p++) {
    const homes = ring.homes(p);
    if (homes.includes(id) && !homes.some((x) => x !== id && isUp(x))) return false;
  }
  return true;
}
