/**
 * Keeps a gateway from running the commands of a session that was fenced without its knowledge.
 *
 * A fence reaches a majority of the members, but perhaps not the gateway. While the gateway's routes stay the same, the
 * nodes that it uses refuse the session by themselves. A new link, a stall and a new ballot of a group each begin an
 * *epoch* of the routes. The commands of all sessions then wait until a majority has said which sessions it has fenced.
 * A member counts for a session only if it has forgotten no fence since the last validation, or since that session was
 * opened.
 */
import { breaks } from '../../base/planted-bugs.ts';
import { ASK_VALIDATION } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { MIN_SESSION_FENCE_MS } from '../../cluster/replication/fences.ts';
import type { Session } from '../../connection/stamp.ts';
import { hasMajority, isNobodyBetterOff, standingOf } from '../../services/failover/standing.ts';
import type { Runner, Standing } from '../execution/runner.ts';
import type { Holders } from './holders.ts';

/**
 * A gateway without a majority holds the commands of its sessions for this many ms, in which their clients can leave.
 */
export const HOLD_MS = 3000;
const ASK_MS = 500;
/** The pause between two attempts, and between two validations within one epoch, in ms. */
const RETRY_MS = 50;
const RENEW_MS = 10_000;
/** A validation holds for this many ms, which is less than any member keeps a fence. */
const LEASE_MS = MIN_SESSION_FENCE_MS / 2;
const NO_EPOCH = -1;

interface Listener {
  /** The tag of this node's sessions. */
  readonly tag: number;
  /** True if any session may still have a command. */
  readonly isInUse: boolean;
  onFenced(serial: number): void;
  onRenewed(): void;
}

export class Validation {
  /** The last validation: its epoch, when it was asked for, and the members of that moment. */
  private epoch = NO_EPOCH;
  private renewedAt = Number.NEGATIVE_INFINITY;
  private members: readonly string[] = [];
  /** A session that was opened before this monotonic time may have a fence that nobody remembers. */
  private validFrom = Number.NEGATIVE_INFINITY;
  /** The last attempt. It has no effect once another has replaced it. */
  private attempt = { epoch: NO_EPOCH, at: Number.NEGATIVE_INFINITY, isOver: true };
  /** Since when this node has lacked a majority or a validation, or null. */
  private doubtedSince: number | null = null;
  private readonly runner: Pick<Runner, 'clock' | 'timers'>;
  private readonly cluster: Cluster;
  private readonly holders: Holders;
  private readonly listener: Listener;

  constructor(runner: Pick<Runner, 'clock' | 'timers'>, cluster: Cluster, holders: Holders, listener: Listener) {
    this.runner = runner;
    this.cluster = cluster;
    this.holders = holders;
    this.listener = listener;
    cluster.rpc.on(ASK_VALIDATION, (_, tag) => ({
      owners: holders.owners,
      completeForMs: runner.clock.monotonic() - cluster.fences.completeSince,
      fenced: cluster.fences.sessionsOf(tag),
    }));
  }

  get isCurrent(): boolean {
    return this.epoch === this.cluster.routes.epoch;
  }

  /** True if waiting helps no client: it has had its time to leave, or no other node has a majority either. */
  get isIsolated(): boolean {
    const { cluster, doubtedSince } = this;
    if (doubtedSince === null) return false;
    const now = this.runner.clock.monotonic();
    const standing = standingOf(cluster, now);
    if (this.isCurrent && hasMajority(standing)) return false;
    return isNobodyBetterOff(standing) || now - doubtedSince > HOLD_MS;
  }

  standingOf({ openedAt }: Session): Standing {
    if (breaks.skipsValidation) return 'valid';
    if (openedAt < this.validFrom) return 'void';
    return this.isCurrent ? 'valid' : this.isIsolated ? 'void' : 'pending';
  }

  /** Demands a validation that begins after this call. */
  expire(): void {
    this.epoch = NO_EPOCH;
    this.attempt = { epoch: NO_EPOCH, at: 0, isOver: true };
  }

  /** Begins a validation if one is due. */
  sweep(): void {
    const { cluster, listener, attempt } = this;
    const now = this.runner.clock.monotonic();
    const standing = standingOf(cluster, now);
    if (now - this.renewedAt > LEASE_MS) this.epoch = NO_EPOCH;
    if (hasMajority(standing) && (this.isCurrent || !listener.isInUse)) this.doubtedSince = null;
    else this.doubtedSince ??= now;
    // A node with several dead links may still reach a majority, but its clients should leave.
    if (standing === 'cut-off') this.expire();
    else if (listener.isInUse && !(this.isCurrent && now - this.renewedAt < RENEW_MS)) {
      if (attempt.epoch !== cluster.routes.epoch || (attempt.isOver && now - attempt.at >= RETRY_MS))
        this.validate(now);
    }
  }

  private validate(now: number): void {
    const { ring, peers, routes, rpc, self } = this.cluster;
    const { listener, holders } = this;
    const { members } = ring;
    const attempt = { epoch: routes.epoch, at: now, isOver: false };
    this.attempt = attempt;
    /** For each node that has responded, the time since which it has forgotten no fence. */
    const sinces = new Map([[self, Number.NEGATIVE_INFINITY]]);
    const asked = [...new Set([...members, ...this.members])].filter((id) => id !== self && peers.isHealthy(id));
    let unanswered = asked.length;
    const count = () => {
      if (attempt.isOver || attempt !== this.attempt) return;
      const since = quorumSince(members, sinces);
      // After a change of members, the fence may be with a majority of either set.
      const isSeamless = Math.max(since, quorumSince(this.members, sinces)) <= this.renewedAt;
      if (!isSeamless && unanswered > 0) return;
      attempt.isOver = true;
      if (since === Number.POSITIVE_INFINITY) return;
      const hasChanged = this.members.length > 0 && this.members.join() !== members.join();
      if (!isSeamless) this.validFrom = Math.max(this.validFrom, since, hasChanged ? holders.observe().since : since);
      [this.epoch, this.renewedAt, this.members, this.doubtedSince] = [attempt.epoch, attempt.at, members, null];
      listener.onRenewed();
    };
    for (const id of asked)
      rpc
        .call(peers.get(id), ASK_VALIDATION, listener.tag, ASK_MS)
        .then(({ owners, completeForMs, fenced }) => {
          // A majority must know every node that this one writes to, or nobody would ask that node for its records.
          const agrees = owners === holders.owners;
          const since = this.runner.clock.monotonic() - completeForMs;
          for (const serial of fenced) listener.onFenced(serial);
          if (agrees) sinces.set(id, since);
        })
        .catch(() => {})
        .then(() => {
          unanswered--;
          count();
        });
    count();
  }
}

/**
 * Returns the time since which a majority of these members has forgotten no fence. It is infinite without a majority.
 */
function quorumSince(members: readonly string[], sinces: ReadonlyMap<string, number>): number {
  const times = members.map((id) => sinces.get(id) ?? Number.POSITIVE_INFINITY);
  return times.sort((a, b) => Number(a > b) - Number(a < b))[members.length >> 1] ?? Number.NEGATIVE_INFINITY;
}
