/**
 * Completes a write whose coordinator was lost before enough replicas were known to have it. A replica that has accepted
 * the write is a *taker*. This file has both sides of `ASK_COMPLETION`.
 *
 * The write stays at its taker in any case. But its coordinator may have dropped it, and may have committed a competing
 * write with another replica, which then has the same reply: the same number, or the same item. So a taker sends each of
 * the write's keys to the key's other replicas, which from then on refuse whatever lacks the write, and merges their
 * copies in turn.
 *
 * Invariant: a key is *confirmed* only if no merge has changed it at the taker since the taker has accepted the write.
 * All that the replicas have is then one history, in which each later write builds on this one. A write is complete when
 * each of its keys is confirmed by a taker.
 */
import { ByteReader } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { ASK_COMPLETION } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { nameOf } from '../../cluster/leases/lock-table.ts';
import { type Recorded, TAKEN, USED_KEY } from '../../cluster/replication/reply-cache.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Runner } from '../execution/runner.ts';
import { MemberCalls } from './member-calls.ts';

/** Writes of one process or session, named as in `cluster/replication/reply-cache`. */
export interface Writes {
  /** The id of their coordinator. */
  readonly lost: string;
  readonly tag: number;
  readonly serial: number;
}

/** What a taker says about one key of a write. */
interface Finding {
  readonly id: number;
  readonly key: string;
  readonly isConfirmed: boolean;
}

export class Completion {
  private readonly runner: Pick<Runner, 'store' | 'timers'>;
  private readonly cluster: Cluster;
  private readonly calls: MemberCalls<typeof ASK_COMPLETION.question, typeof ASK_COMPLETION.answer>;

  constructor(runner: Pick<Runner, 'store' | 'timers'>, cluster: Cluster) {
    this.runner = runner;
    this.cluster = cluster;
    this.calls = new MemberCalls(cluster, runner.timers, ASK_COMPLETION, ({ writes, ids }) =>
      this.confirm(writes, ids),
    );
  }

  /**
   * Resolves with the ids of the writes that are complete.
   * @param taken the ids of the writes, in ascending order, by the id of each taker
   */
  async complete(writes: Writes, taken: ReadonlyMap<string, readonly number[]>): Promise<Set<number>> {
    const findings = await Promise.all([...taken].map(([taker, ids]) => this.ask(taker, writes, ids)));
    const complete = new Set<number>();
    for (const [id, ofWrite] of Map.groupBy(findings.flat(), ({ id }) => id)) {
      const confirmed = new Set(ofWrite.filter(({ isConfirmed }) => isConfirmed).map(({ key }) => key));
      if (ofWrite.every(({ key }) => confirmed.has(key))) complete.add(id);
    }
    return complete;
  }

  private async ask(taker: string, writes: Writes, ids: readonly number[]): Promise<Finding[]> {
    const { self, peers } = this.cluster;
    if (ids.length === 0) return [];
    if (taker === self) return this.confirm(writes, ids);
    return (await this.calls.call(peers.get(taker), () => ({ writes, ids }))) ?? [];
  }

  private confirm({ lost, tag, serial }: Writes, ids: readonly number[]): Promise<Finding[]> {
    const { store } = this.runner;
    const records = Map.groupBy(this.cluster.replyCache.find(tag, serial, ids[0]), ({ id }) => id);
    const exchanges = new Map<string, Promise<boolean>>();
    const findingOf = async ({ id, reply }: Recorded): Promise<Finding> => {
      // The record of a long key may have been evicted before the others.
      if (reply.length === 0) return { id, key: '', isConfirmed: false };
      const r = new ByteReader(reply);
      const [takenAt, place] = [r.u53(), store.placeOf(store.keys.databases[r.u8()], r.str())];
      const hasSpread = await exchanges.getOrInsertComputed(nameOf(place), () => this.exchange(place, lost));
      const isPassed = store.keys.remoteChanges.hadMerge(place.slot, takenAt) && !breaks.ignoresLaterWrite;
      return { id, key: nameOf(place), isConfirmed: hasSpread && !isPassed };
    };
    const taken = ids.map((id) => records.get(id) ?? []).filter(([first]) => first?.kind === TAKEN);
    return Promise.all(taken.flatMap((own) => own.filter(({ kind }) => kind === USED_KEY).map(findingOf)));
  }

  /** Exchanges a key with all its home replicas but the lost one. Resolves with true if enough of them have stored it. */
  private async exchange(place: KeyPlace, lost: string): Promise<boolean> {
    const { ring, self, peers, majorityKeys, stateTransfer, reads } = this.cluster;
    const partition = this.runner.store.keys.partitionOf(place.slot);
    const homes = ring.homes(partition).filter((id) => id !== lost);
    const { min } = majorityKeys.routesOf(place.key).of(partition).write;
    if (!homes.includes(self) || homes.length < min || ring.isMoving(partition)) return false;
    const others = homes.filter((id) => id !== self).map((id) => peers.get(id));
    if (!others.every((peer) => peer.mayAnswer)) return false;
    if (!(await stateTransfer.sendToAll(others, place, true))) return false;
    const merges = await Promise.allSettled(others.map((peer) => reads.catchUp(peer, place)));
    return merges.every(({ status }) => status === 'fulfilled');
  }
}
