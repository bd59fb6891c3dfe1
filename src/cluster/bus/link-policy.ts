/**
 * Decides whether two nodes may have a link. Both ends apply the same rules to the two HELLO frames of the handshake,
 * so they reach the same decision.
 *
 * Nodes of the same cluster are *peers*. All other nodes are *strangers*, and a link between strangers is used only to
 * join or merge clusters (`cluster/membership/join`, `cluster/membership/cluster-merge`).
 *
 * IP addresses get reused, so a stranger that merely happens to be at a known address is refused. The stranger must
 * have been dialled as a seed or by `CLUSTER MEET`. A node that already has a cluster and dials a seed must also have
 * the same seeds as the stranger, unless it is a restored copy that returns to its original cluster.
 */
import { type ByteReader, type ByteWriter, readList, writeList } from '../../base/bytes.ts';
import { MAX_MEMBER_FIELD_CHARS, readField } from '../../ring/layout.ts';
import { MAX_ORIGINS } from '../../store/identity.ts';

/** The part of a `Hello` by which a link is judged. */
interface Identity {
  readonly standing?: Standing;
  readonly clusterId: string;
}

/** The reasons for dialling an address: a known node is there, it is a seed, or `CLUSTER MEET` has named it. */
export const KNOWN_NODE = 0;
export const SEED = 1;
export const MET = 2;
export type Reason = typeof KNOWN_NODE | typeof SEED | typeof MET;

/** A node's membership status and the identity of its cluster. These fields form the last part of its HELLO frame. */
export interface Standing {
  /** Why the connection was dialled. Only the value in the dialling node's HELLO is used. */
  readonly reason: Reason;
  readonly isMember: boolean;
  /** When the node's cluster was founded, in ms since 1970 (`store/identity`). */
  readonly founded: number;
  /**
   * How often the cluster has lifted its flush floors, so that a joining node's older data is not treated as flushed.
   */
  readonly era: number;
  /** The ids of the clusters of which the node's cluster is a restored copy, the latest first. */
  readonly origins: readonly string[];
  /**
   * True if the node was restored and has run with other seeds since. It may then not rejoin a cluster in `origins`.
   */
  readonly hasForked: boolean;
  /** Hashes of the node's seed list (`Seeds.hashes`). Two nodes that share any hash have the same seeds. */
  readonly seeds: readonly number[];
  /** The node's `cluster-announce-hostname` together with its bus port, or '' if no host name is set. */
  readonly name: string;
  /** The hash of the node's `linearizable-keys`, or 0 if it has none. */
  readonly groups: number;
  /**
   * A number that grows whenever a move to another list of groups begins or ends, and is even during a move. It is 0
   * if the node can't adopt another list (`ListChanges.stage`).
   */
  readonly listStage: number;
  /** The watermark of the node's files (`cluster/outdated-files`). */
  readonly watermark: number;
}

const MAX_SEED_HASHES = 4;

export function encodeStanding(w: ByteWriter, s: Standing): void {
  w.u8(s.reason);
  w.u8((s.isMember ? 1 : 0) | (s.hasForked ? 2 : 0));
  w.u53(s.founded);
  w.varint(s.era);
  writeList(w, s.origins, (id) => w.str(id));
  writeList(w, s.seeds, (hash) => w.u53(hash));
  w.str(s.name.slice(-MAX_MEMBER_FIELD_CHARS));
  w.u53(s.groups);
  w.varint(s.listStage);
  w.u53(s.watermark);
}

export function decodeStanding(r: ByteReader): Standing {
  const [reason, flags, founded, era] = [r.u8(), r.u8(), r.u53(), r.varint()];
  return {
    reason: reason === SEED || reason === MET ? reason : KNOWN_NODE,
    isMember: (flags & 1) !== 0,
    hasForked: (flags & 2) !== 0,
    founded,
    era,
    origins: readList(r, readField, MAX_ORIGINS),
    seeds: readList(r, () => r.u53(), MAX_SEED_HASHES),
    name: readField(r),
    groups: r.u53(),
    listStage: r.varint(),
    watermark: r.u53(),
  };
}

/** Returns the reason why the two nodes may not have a link, or null if they may. */
export function whyNoLink(dialler: Identity, acceptor: Identity): 'cluster' | 'copy' | 'stranger' | 'groups' | null {
  const haveSameGroups = (dialler.standing?.groups ?? 0) === (acceptor.standing?.groups ?? 0);
  return whyStrangers(dialler, acceptor) ?? (haveSameGroups || mayAdoptList(dialler, acceptor) ? null : 'groups');
}

/** Returns true if the lists of groups differ only because one node has not taken part in an online change yet. */
function mayAdoptList(a: Identity, b: Identity): boolean {
  const stageOf = ({ standing }: Identity) => standing?.listStage ?? 0;
  const [earlier, later] = stageOf(a) <= stageOf(b) ? [a, b] : [b, a];
  if (stageOf(earlier) === 0 || (stageOf(a) === stageOf(b) && stageOf(a) % 2 === 1)) return false;
  // A cluster never adopts the list of a stranger, or of a copy of itself.
  const joins = earlier.clusterId === '' || earlier.standing!.origins.includes(later.clusterId);
  // A node that has begun alone merges into the older cluster, and gives up a list that has never changed online.
  const merges = stageOf(earlier) === 1 && compareClusters(later, earlier) < 0;
  return later.clusterId !== '' && (joins || merges || a.clusterId === b.clusterId);
}

function whyStrangers(dialler: Identity, acceptor: Identity): 'cluster' | 'copy' | 'stranger' | null {
  const [d, a] = [dialler.standing, acceptor.standing];
  const bothBelong = dialler.clusterId !== '' && acceptor.clusterId !== '';
  if (bothBelong && dialler.clusterId === acceptor.clusterId) return null;
  // A HELLO on the bus between sites has no `standing`, and clusters never merge over that bus.
  if (d === undefined || a === undefined) return bothBelong ? 'cluster' : null;
  const returns = d.origins.includes(acceptor.clusterId);
  if ((returns && d.hasForked) || (a.origins.includes(dialler.clusterId) && a.hasForked)) return 'copy';
  const sameSeeds = d.seeds.some((hash) => a.seeds.includes(hash));
  if (bothBelong) return d.reason === SEED && (sameSeeds || returns) ? null : 'cluster';
  const isAskedFor = d.reason === MET || (d.reason === SEED && (dialler.clusterId === '' || sameSeeds));
  return isAskedFor ? null : 'stranger';
}

/** Returns true if the two nodes had the same cluster id and era at the time of their handshake. */
export function arePeers(own: Identity, other: Identity): boolean {
  if (own.clusterId === '') return false;
  return own.clusterId === other.clusterId && own.standing?.era === other.standing?.era;
}

/** Compares the clusters of two nodes. The result is negative if the cluster of `a` survives a merge of the two. */
export function compareClusters(a: Identity, b: Identity): number {
  const byId = a.clusterId < b.clusterId ? -1 : a.clusterId > b.clusterId ? 1 : 0;
  if (byId === 0) return (b.standing?.era ?? 0) - (a.standing?.era ?? 0);
  return (a.standing?.founded ?? 0) - (b.standing?.founded ?? 0) || byId;
}
