/**
 * Keeps a node from using a dot twice across restarts and wrong wall clocks. It decides when the hybrid clock begins to
 * follow the wall clock, and keeps the *clock lease* on disk: an upper bound for timestamps, from which a restart
 * resumes.
 */
import { CLOCK_LEASE_MS, CLOCK_SPARE_MS, MAX_CLOCK_DRIFT_MS } from '../base/limits.ts';
import { breaks } from '../base/planted-bugs.ts';
import { ACTOR_BYTES } from '../causality/actors.ts';
import { COUNTS_PER_MS, type HybridClock, hlcOfMs, msOfHlc } from '../causality/clock.ts';
import type { NodeTime } from '../causality/node-time.ts';
import { type BasicPorts, sleep } from '../ports/clock.ts';
import { type Engine, isDiskFull } from '../ports/engine.ts';
import { actorOf, type Identity } from './identity.ts';
import type { WritableKeyspace } from './write/writable-keyspace.ts';

interface Deps extends Pick<BasicPorts, 'random' | 'log' | 'timers'> {
  engine: Pick<Engine, 'setMeta'>;
  time: NodeTime;
  keys: Pick<WritableKeyspace, 'actor' | 'chainStart' | 'databases'>;
  identity: Readonly<Identity>;
  changeIdentity(changes: Partial<Identity>): Promise<void>;
}

/** Resolves with the stored clock lease, or with 0 for new files. */
export async function readClockLease(engine: Engine): Promise<number> {
  return Number((await engine.getMeta('clock'))?.latin1Slice() ?? 0);
}

export class Timestamping {
  /** True once `begin` has finished. */
  hasBegun = false;
  private beginning: Promise<void> | null = null;
  private clockLease: number;
  private isRenewingLease = false;
  private readonly deps: Deps;
  private readonly hlc: HybridClock;

  constructor(deps: Deps, hlc: HybridClock, clockLease: number) {
    this.deps = deps;
    this.hlc = hlc;
    this.clockLease = clockLease;
  }

  /**
   * Lets the node's wall clock advance the hybrid clock, which never goes back. A node with peers calls this only after
   * it has compared its time with theirs. Otherwise a clock that was a year ahead at one start would make the node's
   * writes win every conflict for a year.
   * @param hasRivals True if other nodes may write the same keys, so that the order of timestamps decides conflicts.
   */
  begin(hasRivals = false): Promise<void> {
    const begin = async () => {
      if (this.aheadMs > 0) await this.rewindTimestamps();
      if (hasRivals) await this.waitOutLease();
      const timestamp = this.hlc.next();
      if (!breaks.hidesGaps) this.deps.keys.chainStart = timestamp;
      await this.renewLease();
      if (this.deps.identity.since > timestamp) await this.deps.changeIdentity({ since: timestamp });
    };
    this.beginning ??= begin().finally(() => {
      this.hasBegun = true;
    });
    return this.beginning;
  }

  /**
   * Waits until the time has passed the lease that a crash has left. Timestamps resume at the end of that lease, so a
   * write before then would beat the later writes of other nodes, and would survive their flushes.
   */
  private async waitOutLease(): Promise<void> {
    const { time, timers } = this.deps;
    const ms = msOfHlc(this.clockLease) - time.now();
    // A lease that ends much later comes from a clock that was ahead, and no short wait would reach its end.
    if (ms > 0 && ms <= 2 * CLOCK_LEASE_MS) await sleep(timers, ms);
  }

  /** The lowest timestamp that is neither behind the node's time nor below any flush floor. */
  private get rightTimestamp(): number {
    return this.deps.keys.databases.reduce(
      (timestamp, db) => Math.max(timestamp, db.floor),
      hlcOfMs(this.deps.time.now()),
    );
  }

  /**
   * How many ms a wrong wall clock has moved the hybrid clock beyond the cluster's agreed time. It is 0 while the lead
   * is small enough for other nodes to follow.
   */
  get aheadMs(): number {
    if (this.deps.time.followsWall || this.hlc.countsAhead() <= MAX_CLOCK_DRIFT_MS * COUNTS_PER_MS) return 0;
    const ms = (this.hlc.current() - this.rightTimestamp) / COUNTS_PER_MS;
    return ms > MAX_CLOCK_DRIFT_MS ? ms : 0;
  }

  /**
   * Sets the hybrid clock back to the agreed time, and takes a new actor so that no dot is used twice. This is safe
   * only at startup, because a write in flight could not be rolled back afterwards.
   */
  private async rewindTimestamps(): Promise<void> {
    const actor = this.deps.random.bytes(ACTOR_BYTES).toString('hex');
    this.deps.log.warn(
      { seconds: Math.round(this.aheadMs / 1000) },
      "this node's timestamps were ahead of the cluster's time: they are set back, and the node continues under a new actor",
    );
    await this.deps.changeIdentity({ actor });
    this.deps.keys.actor = actorOf(actor);
    this.hlc.rewind(this.rightTimestamp);
    this.clockLease = 0;
  }

  /** Extends the lease if it is about to run out. */
  async renewLease(): Promise<void> {
    const span = CLOCK_LEASE_MS * COUNTS_PER_MS;
    const spare = CLOCK_SPARE_MS * COUNTS_PER_MS;
    const current = this.hlc.current();
    // The lease is a stored upper bound for timestamps, and a restart resumes from it. If the clock is already ahead of
    // the wall time, the next lease is short. With a full lease each time, a node that crashes repeatedly would get so
    // far ahead that no other node follows its clock.
    const wanted = Math.max(hlcOfMs(this.deps.time.now()) + span, current + spare);
    if (this.isRenewingLease || (wanted - this.clockLease < span / 2 && this.clockLease - current > spare / 2)) return;
    this.isRenewingLease = true;
    try {
      await this.deps.engine.setMeta('clock', Buffer.from(String(wanted)));
      this.clockLease = wanted;
    } finally {
      this.isRenewingLease = false;
    }
  }

  /** Ends the lease when the store closes. */
  async endLease(): Promise<void> {
    // No later timestamp was issued, so the lease is cut to the current value and the next start need not skip ahead.
    // If the disk is full, the longer lease stays, which is safe.
    await this.deps.engine.setMeta('clock', Buffer.from(String(this.hlc.current()))).catch((error) => {
      if (!isDiskFull(error)) throw error;
    });
  }
}
