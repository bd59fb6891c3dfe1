/** The texts by which one entry of a string refers to another write. */
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import type { Dot } from '../../causality/dot.ts';

/** Encodes the dot of a string's version as the name by which other entries refer to it. Returns '' for null. */
export function registerName(register: Dot | null): string {
  return register === null ? '' : actorName(register.actor) + register.hlc.toString(36);
}

/** Decodes a name from `registerName` into its dot. */
export function namedDot(name: string): Dot {
  return { actor: actorNumber(name.slice(0, ACTOR_BYTES)), hlc: Number.parseInt(name.slice(ACTOR_BYTES), 36) };
}
