/**
 * Which two nodes may have a link, and what for. Both ends decide that alike, from the two HELLOs.
 *
 * Nodes of one cluster are *peers*. All others are *strangers*, and a link between strangers serves only to join
 * (`cluster/membership/join`, `cluster/membership/cluster-merge`). Addresses change hands, so a stranger that happens
 * to be at one is refused. It must have been reached through a seed or by `CLUSTER MEET`, and a node that has a cluster
 * must have the same seeds as the other.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { MAX_MEMBER_FIELD_CHARS, readField } from '../../ring/layout.ts';
import { MAX_ORIGINS } from '../../store/identity.ts';
import type { Hello } from './handshake.ts';

/** Why an address is dialled. */
export const KNOWN_NODE = 0;
export const SEED = 1;
export const MET = 2;
export type Reason = typeof KNOWN_NODE | typeof SEED | typeof MET;

/** How a node stands to its cluster: the end of its HELLO. */
export interface Standing {
  /** Of the end that dials. */
  readonly reason: Reason;
  readonly isMember: boolean;
  /** As in its charter (`store/identity`). */
  readonly founded: number;
  readonly era: number;
  readonly origins: readonly string[];
  /** It has run with other seeds since it was restored, so it may not return to its origins. */
  readonly hasForked: boolean;
  /** Hashes of its seeds (`Seeds.hashes`). Nodes that have one in common have the same seeds. */
  readonly seeds: readonly number[];
  /** `cluster-announce-hostname` with the port of the bus; '' for none. */
  readonly name: string;
  /** The hash of its `linearizable-keys`. Version 6 of the bus has none, and no such keys. */
  readonly groups: number;
}

const MAX_SEED_HASHES = 4;

export function encodeStanding(w: ByteWriter, s: Standing): void {
  w.u8(s.reason);
  w.u8((s.isMember ? 1 : 0) | (s.hasForked ? 2 : 0));
  w.u53(s.founded);
  w.varint(s.era);
  w.varint(s.origins.length);
  for (const id of s.origins) w.str(id);
  w.varint(s.seeds.length);
  for (const hash of s.seeds) w.u53(hash);
  w.str(s.name.slice(-MAX_MEMBER_FIELD_CHARS));
  w.u53(s.groups);
}

export function decodeStanding(r: ByteReader): Standing {
  const atMost = (most: number) => {
    const n = r.varint();
    if (n > most) throw new TruncatedError();
    return n;
  };
  const [reason, flags, founded, era] = [r.u8(), r.u8(), r.u53(), r.varint()];
  return {
    reason: reason === SEED || reason === MET ? reason : KNOWN_NODE,
    isMember: (flags & 1) !== 0,
    hasForked: (flags & 2) !== 0,
    founded,
    era,
    origins: Array.from({ length: atMost(MAX_ORIGINS) }, () => readField(r)),
    seeds: Array.from({ length: atMost(MAX_SEED_HASHES) }, () => r.u53()),
    name: readField(r),
    groups: r.done ? 0 : r.u53(),
  };
}

/** Why these two may have no link; null if they may. */
export function whyNoLink(dialler: Hello, acceptor: Hello): 'cluster' | 'copy' | 'stranger' | 'groups' | null {
  const haveSameGroups = (dialler.standing?.groups ?? 0) === (acceptor.standing?.groups ?? 0);
  return whyStrangers(dialler, acceptor) ?? (haveSameGroups ? null : 'groups');
}

function whyStrangers(dialler: Hello, acceptor: Hello): 'cluster' | 'copy' | 'stranger' | null {
  const [d, a] = [dialler.standing, acceptor.standing];
  const bothBelong = dialler.clusterId !== '' && acceptor.clusterId !== '';
  if (bothBelong && dialler.clusterId === acceptor.clusterId) return null;
  // the bus between sites has no standing, and nothing merges over it
  if (d === undefined || a === undefined) return bothBelong ? 'cluster' : null;
  const returns = d.origins.includes(acceptor.clusterId);
  if ((returns && d.hasForked) || (a.origins.includes(dialler.clusterId) && a.hasForked)) return 'copy';
  const sameSeeds = d.seeds.some((hash) => a.seeds.includes(hash));
  if (bothBelong) return d.reason === SEED && (sameSeeds || returns) ? null : 'cluster';
  const isAskedFor = d.reason === MET || (d.reason === SEED && (dialler.clusterId === '' || sameSeeds));
  return isAskedFor ? null : 'stranger';
}

/** Were the two ends peers when they shook hands? */
export function arePeers(own: Hello, other: Hello): boolean {
  if (own.clusterId === '') return false;
  return own.clusterId === other.clusterId && own.standing?.era === other.standing?.era;
}

/** Orders clusters: negative if `a` stays when the two merge. */
export function compareClusters(a: Hello, b: Hello): number {
  const byId = a.clusterId < b.clusterId ? -1 : a.clusterId > b.clusterId ? 1 : 0;
  if (byId === 0) return (b.standing?.era ?? 0) - (a.standing?.era ?? 0);
  return (a.standing?.founded ?? 0) - (b.standing?.founded ?? 0) || byId;
}
