/**
 * Brings a node's store up to date with entries that have already left a key group's log. It runs anti-entropy on the
 * group's partition against other nodes, which takes the place of Raft's snapshots. Replicas exchange only decided
 * (committed) writes, so merging two stores always gives a valid state.
 */
import { breaks } from '../../base/planted-bugs.ts';
import type { Peer } from '../bus/peers.ts';
import type { GroupDeps } from './deps.ts';
import type { GroupLog } from './log.ts';
import { askGroup, REPORT, type Report, readReport } from './questions.ts';

/** The default timeout of the RPC that requests another node's report, in ms. */
const REPORT_MS = 1000;

export function reportOf({ store, ring, repair }: GroupDeps, log: GroupLog): Report {
  const { disk, configuration, ballot, isWhole } = log.head;
  const floors = store.keys.databases.map((db) => db.floor);
  const { last, applied } = log;
  return {
    disk,
    configurationNumber: configuration.n,
    ballot,
    last,
    applied,
    isWhole,
    floors,
    layout: ring.name.hash,
    hasHandedOver: repair.strays.hasHandedOver(),
  };
}

export class Copies {
  private readonly deps: GroupDeps;
  private readonly log: GroupLog;
  private readonly name: string;
  private readonly partition: number;

  constructor(deps: GroupDeps, log: GroupLog, name: string, partition: number) {
    this.deps = deps;
    this.log = log;
    this.name = name;
    this.partition = partition;
  }

  async reportFrom(id: string, timeoutMs = REPORT_MS): Promise<Report> {
    const { rpc, peers } = this.deps;
    if (id === peers.self) return reportOf(this.deps, this.log);
    return readReport(await askGroup(rpc, peers.get(id), this.name, REPORT, timeoutMs));
  }

  /**
   * Resolves with the reports of all members if the cluster is at rest, and with null otherwise. At rest, every member
   * is reachable, has this node's ring layout, and has handed over the keys of which it is not a home replica. The
   * partition's home replicas then have all keys of the group, wherever the keys were before it was declared.
   */
  async survey(): Promise<Report[] | null> {
    const { ring, peers } = this.deps;
    const { hash } = ring.name;
    if (ring.layout === null || ![...ring.owners].every((id) => peers.isHealthy(id))) return null;
    const reports = await Promise.all([...ring.owners].map((id) => this.reportFrom(id))).catch(() => null);
    const isSettled = hash === ring.name.hash && !ring.isMoving(this.partition);
    return isSettled && reports?.every((x) => x.layout === hash && x.hasHandedOver) ? reports : null;
  }

  /**
   * Merges the peer's copy of the group's partition into this node's store. Resolves with the report that the peer gave
   * before the merge. Rejects if the merge is incomplete.
   */
  async takeFrom(peer: Peer): Promise<Report> {
    const { link } = peer;
    const report = await this.reportFrom(peer.id);
    await this.deps.adoptFloors(report.floors);
    const isAll = await this.deps.repair.compareWith(peer, this.partition);
    // A new link may mean that the peer has restarted, and has lost writes that its report included.
    if (!isAll || peer.link !== link) throw new Error('anti-entropy with the peer was interrupted');
    return report;
  }

  /**
   * Brings the store up to date with all settled entries, which are those that have left the log. It is enough to merge
   * with one voter that is up to date, or with a majority, since a majority has stored each settled entry. Resolves on
   * success and on failure; `log.head.isWhole` tells which.
   * @param ids the voters to merge with
   */
  async catchUp(ids: readonly string[]): Promise<void> {
    const { log, deps } = this;
    const { gaps, head } = log;
    const configurationNumber = head.configuration.n;
    const settled = head.first - 1;
    const isEnough = await new Promise<boolean>((resolve) => {
      // This node counts towards the majority, unless its store is damaged and may have lost settled entries.
      let compared = deps.store.trouble === null ? 1 : 0;
      if (log.majority === 1 || breaks.leadsUncompared) return resolve(true);
      const take = async (id: string) => {
        const report = await this.takeFrom(deps.peers.get(id));
        if (!log.hasVote(id, report.disk) || report.configurationNumber > configurationNumber) return;
        const hasAll =
          report.configurationNumber === configurationNumber && report.isWhole && report.applied >= settled;
        if (hasAll || ++compared >= log.majority) resolve(true);
      };
      void Promise.allSettled(ids.map(take)).then(() => resolve(false));
    });
    if (isEnough)
      await deps.store.syncJournal().then(
        () => log.onWhole(gaps),
        () => {},
      );
  }
}
