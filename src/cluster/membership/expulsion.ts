/**
 * The rules for expelling a member that has been unreachable for too long: how its downtime is counted, and when it may
 * be expelled. `absence-watch.ts` carries out the verdict.
 *
 * A tombstone is kept until no member can hold a copy that would resurrect the deleted key. An unreachable member
 * cannot confirm that, so tombstones pile up. After `tombstone-grace` the other members expel it, and never accept its
 * data again. An expulsion cannot be undone, so every rule prefers to wait:
 *
 * - A member's downtime restarts at zero when any message arrives from it, or when gossip brings a newer heartbeat of
 *   it, which shows that other nodes reach it.
 * - Downtime counts only while this node reaches a majority of the members, because otherwise this node may be the
 *   isolated one. So neither half of an evenly split cluster expels anybody. A stall of this process counts for at most
 *   `MAX_LOOK_MS`.
 * - Only the healthy member with the lowest id decides. If two nodes decided at once, they would expel the same member
 *   and compute the same layout.
 * - At least N members must remain. With fewer, the new layout would silently keep one copy less of every key. An
 *   operator must add a node first.
 * - Each partition that the member serves must have N - W + 1 healthy replicas. Every write quorum includes one of
 *   these replicas, so no acknowledged write is lost, and the new replicas can fetch everything.
 * - Fewer than W members may be away, because any W nodes can acknowledge a write as fallbacks.
 * - Members are expelled one at a time: no expulsion happens while a partition is moving to healthy nodes.
 */
import { type ByteReader, ByteWriter } from '../../base/bytes.ts';
import { fewestWithAll } from './ring-state.ts';

/** The most downtime that one check can add, in ms. A longer gap between checks means that this process stalled. */
export const MAX_LOOK_MS = 3000;

/** The version of a node's gossip entry. It grows with each heartbeat, so a higher version is a sign of life. */
export interface Pulse {
  readonly generation: number;
  readonly nonce: number;
  readonly heartbeat: number;
}

/** What this node knows about a member's liveness at the time of one check. */
export interface Sighting {
  readonly id: string;
  readonly isHealthy: boolean;
  /** When the last message arrived from the member, in monotonic ms, or null if none has arrived. */
  readonly heardAt: number | null;
  /** The version of the member's gossip entry, or null if there is no entry. */
  readonly pulse: Pulse | null;
}

interface Absence {
  ms: number;
  pulse: Pulse | null;
}

const FORMAT = 1;
const MAX_ABSENCES = 65_536;

/**
 * Returns true if `now` is a later gossip version than `known`, which is a sign of life. Inequality is not enough,
 * because after a restart gossip may hold an older version than the one saved with the downtime.
 */
export function isNewer(now: Pulse | null, known: Pulse | null): boolean {
  if (now === null) return false;
  if (known === null) return true;
  return (now.generation - known.generation || now.nonce - known.nonce || now.heartbeat - known.heartbeat) > 0;
}

/** Returns true if more than half of the members are healthy. */
export function seesMajority(members: readonly Sighting[]): boolean {
  return 2 * members.filter((m) => m.isHealthy).length > members.length;
}

/** Counts the downtime of each unreachable member. */
export class Expulsion {
  private readonly byId = new Map<string, Absence>();
  private lastLook: number | null = null;

  get size(): number {
    return this.byId.size;
  }

  /** Returns the downtime that has been counted for a member, in ms. */
  awayMs(id: string): number {
    return this.byId.get(id)?.ms ?? 0;
  }

  /**
   * Adds the time since the last check to the downtime of each member that has shown no sign of life.
   * @param members All members, including this node, which counts as healthy.
   */
  countAbsences(now: number, members: readonly Sighting[]): void {
    const last = this.lastLook;
    this.lastLook = now;
    const passed = last === null || !seesMajority(members) ? 0 : Math.min(now - last, MAX_LOOK_MS);
    const here = new Set(members.map((m) => m.id));
    for (const id of this.byId.keys()) if (!here.has(id)) this.byId.delete(id);
    for (const m of members) {
      const heard = m.heardAt !== null && last !== null && m.heardAt > last;
      const before = this.byId.get(m.id);
      if (m.isHealthy || heard) this.byId.delete(m.id);
      else if (before === undefined || isNewer(m.pulse, before.pulse)) this.byId.set(m.id, { ms: 0, pulse: m.pulse });
      else before.ms += passed;
    }
  }

  /** Serializes the downtime counters, so that they survive a restart. */
  bytes(): Buffer {
    const w = new ByteWriter(256);
    w.u8(FORMAT);
    w.varint(this.byId.size);
    for (const [id, { ms, pulse }] of this.byId) {
      w.str(id);
      w.f64(ms);
      w.u8(pulse === null ? 0 : 1);
      if (pulse === null) continue;
      w.varint(pulse.generation);
      w.u32(pulse.nonce);
      w.varint(pulse.heartbeat);
    }
    return w.toBuffer();
  }

  /** Restores saved downtime counters. The next check resets the counter of any member that has shown life since. */
  restore(r: ByteReader): void {
    if (r.u8() !== FORMAT) return;
    const count = Math.min(r.varint(), MAX_ABSENCES);
    for (let i = 0; i < count; i++) {
      const id = r.str();
      const ms = r.f64();
      const pulse = r.u8() === 0 ? null : { generation: r.varint(), nonce: r.u32(), heartbeat: r.varint() };
      this.byId.set(id, { ms, pulse });
    }
  }
}

/** The inputs from which `judgeAbsences` decides which member to expel. */
export interface Situation {
  readonly self: string;
  readonly members: readonly Sighting[];
  readonly awayMs: (id: string) => number;
  /** The downtime after which a member is expelled (`tombstone-grace`), in ms. 0 disables expulsion. */
  readonly graceMs: number;
  readonly n: number;
  readonly w: number;
  readonly partitions: number;
  /** Returns the ids of the replicas that currently serve a partition. */
  readonly homes: (p: number) => readonly string[];
  /** Returns the ids of a partition's new replicas that do not serve it yet. Empty unless the partition is moving. */
  readonly gaining: (p: number) => readonly string[];
}

export type Verdict =
  | { expel: string }
  /** The member `keep` has exceeded the grace period but cannot be expelled, for the reason in `why`. */
  | { keep: string; why: string };

/**
 * Returns the member to expel now, or a member that has exceeded the grace period but must be kept. Returns null if no
 * member is overdue, if this node is not the one to decide, or if partitions must finish moving first.
 */
export function judgeAbsences(s: Situation): Verdict | null {
  if (s.graceMs === 0 || !seesMajority(s.members)) return null;
  const well = new Set(s.members.filter((m) => m.isHealthy).map((m) => m.id));
  if (!well.has(s.self) || [...well].some((id) => id < s.self)) return null;
  const overdue = s.members
    .map((m) => m.id)
    .filter((id) => !well.has(id) && s.awayMs(id) >= s.graceMs)
    .sort();
  if (overdue.length === 0) return null;
  for (let p = 0; p < s.partitions; p++) {
    const gaining = s.gaining(p);
    if (gaining.length > 0 && gaining.every((id) => well.has(id))) return null;
  }
  if (s.members.length <= s.n)
    return { keep: overdue[0], why: `there would be fewer than ${s.n} members, and so fewer copies of everything` };
  if (s.w > 1 && s.members.length - well.size >= s.w)
    return { keep: overdue[0], why: `${s.w} or more members are away, and may hold the only copies of a write` };
  for (const id of overdue) if (mayGo(s, id, well)) return { expel: id };
  return {
    keep: overdue[0],
    why: 'too few replicas of its partitions are up, so the member may hold the only copy of a write',
  };
}

/** Returns true if each partition of the member has enough healthy replicas to hold every acknowledged write. */
function mayGo(s: Situation, id: string, well: ReadonlySet<string>): boolean {
  for (let p = 0; p < s.partitions; p++) {
    const homes = s.homes(p);
    if (!homes.includes(id)) continue;
    if (homes.filter((x) => well.has(x)).length < fewestWithAll(homes.length, s.w)) return false;
  }
  return true;
}
