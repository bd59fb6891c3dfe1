/**
 * A *layout* lists the members of a cluster and the owner of each partition's token. This is strategy 3 of the Dynamo
 * paper (4.2 and 6.2): the ring has Q equal partitions with one token each.
 *
 * A layout is immutable; a change produces a new layout with a higher version. All nodes that hold the same layout
 * compute the same preference lists without communicating. A layout does not record which nodes are up, because each
 * node's failure detector decides that locally (paper 4.8.3).
 */
import { type ByteReader, type ByteWriter, encode, TruncatedError, writeList } from '../base/bytes.ts';
import { hash52 } from '../base/hash.ts';
import { SLOTS } from './slots.ts';

/** Partitions of a cluster unless it was founded with another number (`cluster-partitions`). */
export const DEFAULT_PARTITIONS = 1024;
/** Most partitions of a cluster, which is one for each slot. */
export const MAX_PARTITIONS = SLOTS;
/** Most members of one layout. */
export const MAX_MEMBERS = 4096;
/**
 * Largest weight of a member. Weights are integers. A member of weight 0 holds no replicas, but still forwards commands
 * and keeps hints.
 */
export const MAX_WEIGHT = 1_000_000;
/** The weight in a layout that stands for `cluster-weight 1`. */
export const WEIGHT_UNIT = 100;
/** Longest host, zone or address, in characters. */
export const MAX_MEMBER_FIELD_CHARS = 255;
/** Length of a node id in hex digits. */
export const NODE_ID_DIGITS = 40;

export interface Member {
  /** The node's id, in 40 lower-case hex digits. */
  readonly id: string;
  /** The name of the node's machine. The replicas of a partition are placed on distinct hosts where possible. */
  readonly host: string;
  /**
   * The node's data centre, rack or power supply. After distinct hosts, placement prefers distinct zones. The empty
   * string is a zone like any other.
   */
  readonly zone: string;
  /** The member's share of the tokens, relative to the weights of the other members. */
  readonly weight: number;
  /** Where the cluster bus listens, `host:port`. */
  readonly bus: string;
  /** Where clients connect, `host:port`. */
  readonly client: string;
}

export interface Layout {
  /** The version is 1 in a cluster's first layout, and each committed change adds 1. */
  readonly version: number;
  /** The number of partitions (the paper's Q). It is a power of two, and fixed for the life of the cluster. */
  readonly partitions: number;
  /** The members, sorted by id so that equal layouts have equal encodings. */
  readonly members: readonly Member[];
  /** For each partition the index of its token's owner in `members`. */
  readonly owners: readonly number[];
}

/** Thrown for an invalid layout. */
export class LayoutError extends Error {
  override name = 'LayoutError';
}

export function checkPartitions(q: number): void {
  if (!Number.isInteger(q) || q < 1 || q > MAX_PARTITIONS || (q & (q - 1)) !== 0)
    throw new LayoutError(`partitions must be a power of two up to ${MAX_PARTITIONS}, not ${q}`);
}

const ID = new RegExp(`^[0-9a-f]{${NODE_ID_DIGITS}}$`);

function checkMember(m: Member): void {
  if (!ID.test(m.id)) throw new LayoutError(`a node id is ${NODE_ID_DIGITS} hex digits, not '${m.id}'`);
  if (!Number.isInteger(m.weight) || m.weight < 0 || m.weight > MAX_WEIGHT)
    throw new LayoutError(`the weight of ${m.id} must be a whole number from 0 to ${MAX_WEIGHT}`);
  for (const field of [m.host, m.zone, m.bus, m.client])
    if (field.length > MAX_MEMBER_FIELD_CHARS)
      throw new LayoutError(`a field of ${m.id} is longer than ${MAX_MEMBER_FIELD_CHARS} characters`);
}

/** Validates the members and returns them sorted by id. Throws `LayoutError` if they are invalid. */
export function canonicalMembers(members: readonly Member[]): Member[] {
  if (members.length === 0) throw new LayoutError('a layout needs a member');
  if (members.length > MAX_MEMBERS) throw new LayoutError(`a layout has at most ${MAX_MEMBERS} members`);
  const sorted = [...members].sort((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0));
  for (let i = 0; i < sorted.length; i++) {
    checkMember(sorted[i]);
    if (i > 0 && sorted[i].id === sorted[i - 1].id) throw new LayoutError(`two members have id ${sorted[i].id}`);
  }
  if (!sorted.some((m) => m.weight > 0)) throw new LayoutError('no member has a weight above 0');
  return sorted;
}

const LAYOUT_FORMAT = 1;

/** Writes the canonical encoding: format, version, log2 of Q, the members by id, and each partition's owner. */
export function encodeLayout(w: ByteWriter, layout: Layout): void {
  w.u8(LAYOUT_FORMAT);
  w.varint(layout.version);
  w.u8(Math.log2(layout.partitions));
  writeList(w, layout.members, (m) => {
    w.bytes(Buffer.from(m.id, 'hex'));
    w.str(m.host);
    w.str(m.zone);
    w.varint(m.weight);
    w.str(m.bus);
    w.str(m.client);
  });
  for (const owner of layout.owners) w.varint(owner);
}

/** Reads and validates a layout. Throws `TruncatedError` if the bytes end early, and `LayoutError` if it is invalid. */
export function decodeLayout(r: ByteReader): Layout {
  if (r.u8() !== LAYOUT_FORMAT) throw new TruncatedError();
  const version = r.varint();
  const bits = r.u8();
  if (bits > Math.log2(MAX_PARTITIONS)) throw new LayoutError(`2^${bits} partitions are too many`);
  const partitions = 2 ** bits;
  const count = r.varint();
  if (count > MAX_MEMBERS) throw new LayoutError(`a layout has at most ${MAX_MEMBERS} members`);
  const members: Member[] = [];
  for (let i = 0; i < count; i++) {
    const id = Buffer.from(r.rawStr(NODE_ID_DIGITS / 2), 'latin1').toString('hex');
    const host = r.str();
    const zone = r.str();
    const weight = r.varint();
    members.push({ id, host, zone, weight, bus: r.str(), client: r.str() });
  }
  const sorted = canonicalMembers(members);
  if (sorted.some((m, i) => m.id !== members[i].id)) throw new LayoutError('members are out of order');
  const owners: number[] = [];
  for (let p = 0; p < partitions; p++) {
    const owner = r.varint();
    if (owner >= count) throw new LayoutError(`partition ${p} belongs to nobody`);
    owners.push(owner);
  }
  return { version, partitions, members, owners };
}

/** Reads a text field of a member, such as its host or address. Throws `TruncatedError` if it is too long. */
export function readField(r: ByteReader): string {
  const n = r.varint();
  if (n > MAX_MEMBER_FIELD_CHARS) throw new TruncatedError();
  return r.rawStr(n);
}

export function layoutBytes(layout: Layout): Buffer {
  return encode((w) => encodeLayout(w, layout));
}

/** Returns a 52-bit hash of the canonical encoding. Together with the version, it identifies the layout. */
export function layoutHash(layout: Layout): number {
  return hash52(layoutBytes(layout).latin1Slice());
}

/** The identity of a layout, which gossip carries instead of the whole layout. */
export interface LayoutName {
  readonly version: number;
  readonly hash: number;
}

export function layoutName(layout: Layout): LayoutName {
  return { version: layout.version, hash: layoutHash(layout) };
}

/**
 * Orders two layouts. The higher version wins. If two nodes have concurrently committed the same version, the higher
 * hash wins. Every node that receives both layouts therefore chooses the same one, in whatever order they arrive. The
 * losing layout is not merged: the node that committed it plans its change again on top of the winner.
 *
 * Returns a positive number if `a` wins, a negative number if `b` wins, and 0 if they are the same.
 */
export function compareLayouts(a: LayoutName, b: LayoutName): number {
  return a.version - b.version || a.hash - b.hash;
}
