/**
 * Finds the nodes that may hold *stray keys* of a partition: keys on a node that is not one of their replicas.
 * Tombstone collection (`tombstone-gc.ts`) needs this, because an old stray copy could resurrect a deleted key.
 *
 * Any node may hold stray keys: a former replica, a fallback node, a lease holder, or a node that accepted a write
 * while it reached no replica. Few nodes actually do. So the census sends each node one request about whole partitions,
 * and only the nodes that report stray keys are then queried about individual tombstones.
 *
 * If one member is unreachable, all other nodes report on its behalf from their ledgers (`stray-ledger.ts`).
 */

import type { Output } from '../../base/codec.ts';
import type { layoutName } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { CallError } from '../bus/rpc.ts';
import { ASK_STRAYS } from '../bus/rpc-types.ts';
import { CALL_MS, REAP_AGE_MS, type RepairDeps } from './deps.ts';
import { StrayLedger } from './stray-ledger.ts';

/** One node's response to a census of stray keys. */
interface Report {
  /** The partitions of which the responding node may hold stray keys. */
  readonly own: readonly number[];
  /** The partitions of which the unreachable member may hold stray keys, according to the responding node's ledger. */
  readonly absent: readonly number[];
}

export class StrayCensus {
  readonly ledger: StrayLedger;
  private readonly deps: RepairDeps;

  constructor(deps: RepairDeps) {
    this.deps = deps;
    this.ledger = new StrayLedger(deps, async (peer) => (await this.ask(peer, [], '')).own);
    deps.rpc.on(ASK_STRAYS, async (_, { layout, absent, partitions: named }) => {
      expectSameLayout(layout, deps);
      const report = await this.report(
        named.length > 0 ? named : [...deps.store.keys.databases[0].shards.keys()],
        absent,
      );
      if (named.length > 0) deps.outdatedFiles().raiseWatermark(REAP_AGE_MS);
      await deps.outdatedFiles().saveNow();
      return report;
    });
  }

  /**
   * Returns, for each partition, the ids of the nodes that may hold stray keys of it. A partition is omitted if the
   * unreachable member may hold such keys, so that its tombstones are kept.
   * @param nodes The ids of all reachable nodes, including this node.
   * @param absent The id of the unreachable member, or '' if there is none.
   */
  async take(nodes: readonly string[], absent: string, partitions: readonly number[]): Promise<Map<number, string[]>> {
    const { peers, ring } = this.deps;
    const holders = new Map(partitions.map((p) => [p, [] as string[]]));
    const count = async (id: string) => {
      const foreign = partitions.filter((p) => !ring.homes(p).includes(id));
      if (foreign.length === 0 && absent === '') return;
      const asked = id === peers.self ? this.report(partitions, absent) : this.ask(peers.get(id), partitions, absent);
      const report = await asked.catch((error) => {
        // The node refused because it has keys in flight. Assume stray keys in every partition that it does not serve.
        if (error instanceof CallError && error.isRefused && absent === '') return { own: foreign, absent: [] };
        throw error;
      });
      for (const p of report.own) holders.get(p)?.push(id);
      for (const p of report.absent) holders.delete(p);
    };
    await Promise.all(nodes.map(count));
    return holders;
  }

  /**
   * Requests a peer's report on its stray keys.
   * @param partitions The partitions to report on. An empty list means all partitions.
   */
  private ask(peer: Peer, partitions: readonly number[], absent: string): Promise<Report> {
    return this.deps.rpc.call(peer, ASK_STRAYS, { layout: this.deps.ring.name, absent, partitions }, CALL_MS);
  }

  /**
   * Builds this node's report on its stray keys. The journal is fsynced before the report is returned, so that a crash
   * cannot bring back a stray key that was reported as gone.
   */
  private async report(partitions: readonly number[], absent: string): Promise<Report> {
    const { store, isBusy } = this.deps;
    if (isBusy()) throw new CallError('this node has keys in flight', true);
    const report = {
      own: partitions.filter((p) => this.hasStrays(p)),
      absent: absent === '' ? [] : this.ledger.mayHold(absent, partitions),
    };
    await store.syncJournal();
    return report;
  }

  private hasStrays(p: number): boolean {
    const { ring, peers, trees, store } = this.deps;
    if (ring.isMoving(p)) return true;
    if (ring.homes(p).includes(peers.self)) return false;
    if (this.deps.groups().keepsKeysOf(p)) return true;
    // The Merkle tree counts all keys on disk but may lag behind recent writes, so check memory too.
    return !trees.isReady(p) || trees.tree(p).count() > 0 || store.keys.databases.some((db) => db.shards[p].size > 0);
  }
}

/** Throws if the sender of a request uses another layout than this node. */
export function expectSameLayout({ version, hash }: Output<typeof layoutName>, { ring }: RepairDeps): void {
  if (version !== ring.name.version || hash !== ring.name.hash) throw new Error('the two nodes use different layouts');
}
