/**
 * Keeps a cluster that comes back from serving a past that one of its members will contradict. A member may have writes
 * that no other node has, which would be merged into the keys after clients have acted on their absence. That happens in
 * two cases, in which a node keeps its startup gate closed:
 *
 * - All nodes have crashed, and one of them has stored a write that its client saw as in doubt. Under a minimum of two
 *   copies, the nodes wait up to `ABSENT_MS` for the members that are absent.
 * - The nodes were restored from backups, which show different moments. They wait for all members, without a limit.
 *
 * Nobody waits for an absent member once it finds a *settled* one, which has been serving or was stopped cleanly.
 *
 * Nodes that have waited serve only when each of them has taken in the writes of the others that are present
 * (`comeback-intake`). So a node counts as settled only when its peers lack nothing either.
 */
import { AWAITING_MEMBERS, AWAITING_RESTORED, type ReplyError } from '../base/errors.ts';
import type { Link } from './bus/link.ts';
import type { Peer } from './bus/peers.ts';
import { CRASHED, NEW, RESTORED, SETTLED } from './bus/rpc-types.ts';
import type { ClusterDeps } from './cluster-deps.ts';
import { ComebackIntake, type IntakeView } from './comeback-intake.ts';

/** Members that have all crashed wait this many ms for an absent member, from the moment at which they are a majority. */
export const ABSENT_MS = 60_000;
/**
 * After that wait, the comparison with the members that are present may take this many more ms. The limit only keeps a
 * member whose disk hangs from stopping the others for ever.
 */
const COMPARING_MS = 600_000;
/** The log names at most this many of the absent members. */
const MAX_NAMED = 5;

export class Comeback {
  /** True while this node serves nothing because of its past. It is false while the node waits for its first links. */
  isWaiting = false;
  /** What this node knows about its past: `SETTLED`, `NEW`, `CRASHED` or `RESTORED`. */
  private past: number;
  /** The monotonic time in ms at which this node stops waiting for absent members. */
  private deadline = 0;
  /** True if a majority of the members has been present since `deadline` was set. */
  private hadMajority = false;
  /**
   * If the wait has ended without a majority: the version of the layout, and the links to the members that were
   * present. The wait begins again when another link comes up, or the members change.
   */
  private lapse: { version: number; links: ReadonlySet<Link | null> } | null = null;
  /** True if this node has waited together with a member that was not settled either. */
  private hasWaitedWithOthers = false;
  private loggedReason = '';
  private readonly intake: ComebackIntake;
  private readonly cluster: IntakeView;
  private readonly deps: ClusterDeps;

  constructor(cluster: IntakeView, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
    const { isUncompared, isRunning } = deps.store.identity;
    this.past = isUncompared ? RESTORED : isRunning ? CRASHED : SETTLED;
    this.intake = new ComebackIntake(cluster, deps.store, () => this.past);
  }

  /** Records on disk that this node runs, so that its next start can tell a crash from a clean stop. */
  start(): void {
    const { isRunning } = this.deps.store.identity;
    this.deadline = this.deps.clock.monotonic() + ABSENT_MS;
    if (!isRunning) this.save({ isRunning: true });
    if (this.past === CRASHED && !this.caresAboutCrashes) this.past = SETTLED;
  }

  /** Records a clean stop, unless this node still lacks the writes that a crash may have left at other members. */
  stop(): void {
    if (this.past === SETTLED || this.past === NEW) this.save({ isRunning: false });
  }

  /** Forgets the past of a node that belongs to no cluster. The node shares that of the cluster which it joins. */
  onNoCluster(): void {
    this.past = NEW;
    this.lapse = null;
    this.isWaiting = this.hadMajority = this.hasWaitedWithOthers = false;
  }

  /** True if this node may lack writes that a member has kept through a crash or a restore, and is looking for them. */
  get isPending(): boolean {
    return (this.past === CRASHED || this.past === RESTORED) && this.lapse === null;
  }

  /** True if this node was restored, and the members have not compared their keys yet. */
  get isRestoring(): boolean {
    return this.past === RESTORED;
  }

  /** The error for a command that this node refuses while it waits. */
  get refusal(): ReplyError {
    return this.isRestoring ? AWAITING_RESTORED : AWAITING_MEMBERS;
  }

  /** True if this node waits for a member that is absent, so that it can't expect to serve in a moment. */
  get awaitsAbsent(): boolean {
    return this.isWaiting && this.roll().absent.length > 0;
  }

  /** Why this node serves nothing, for the log and the probes, or null if it does not wait. */
  get whyWaiting(): string | null {
    if (!this.isWaiting) return null;
    const { absent } = this.roll();
    const cause = this.isRestoring ? 'it was restored from a backup' : 'it has crashed';
    if (absent.length === 0) return `${cause}, and waits until all members have compared their keys`;
    const names = this.namesOf(absent);
    if (this.isRestoring) return `${cause}, and waits for ${names}, because all members must compare their keys`;
    return `${cause}, and waits up to ${ABSENT_MS / 1000} s for ${names}, which may have writes that it lacks`;
  }

  /** Handles a new link, or a peer that responds again. */
  onPeerBack(peer: Peer): void {
    const { startupGate } = this.cluster;
    if (this.past === SETTLED || !this.isOwner(peer.id) || this.lapse?.links.has(peer.link)) return;
    const now = this.deps.clock.monotonic();
    if (!this.hadMajority) this.beginAnew(now);
    if (this.intake.isDue(peer, now)) startupGate.waitFor(this.intake.ask(peer, now));
  }

  /** Restarts the time of the wait. A minority can't serve all keys, so the time that it has waited does not count. */
  private beginAnew(now: number): void {
    this.deadline = now + ABSENT_MS;
    if (this.lapse !== null) this.cluster.startupGate.close(now);
    this.lapse = null;
  }

  /** Follows the members' reports, compares keys with them, and ends the wait when its reason is gone. */
  sweep(now: number): void {
    const { ring, membership } = this.cluster;
    if (this.past === SETTLED || ring.layout === null || membership.isExpelled) return;
    if (this.lapse?.version === ring.name.version) return;
    if (this.lapse !== null) this.beginAnew(now);
    const { present, absent } = this.roll();
    for (const peer of present) if (this.intake.isDue(peer, now)) void this.intake.ask(peer, now);
    const pasts = present.map((peer) => this.intake.reportOf(peer)?.past);
    const isAnySettled = pasts.includes(SETTLED);
    if (this.past === NEW && !isAnySettled) this.adopt(pasts, now);
    // A member that is past its own restore shows that the cluster has compared its keys before.
    if (this.past === RESTORED && (isAnySettled || pasts.includes(CRASHED))) this.past = CRASHED;
    // A node that finds a running cluster catches up while it serves, unless it has been waiting with others.
    const rejoins = isAnySettled && !this.hasWaitedWithOthers;
    // Nobody can contradict the only member, or a cluster that has just been founded.
    const hasNoPast = absent.length === 0 && pasts.every((past) => past === NEW && this.past === NEW);
    if (rejoins || hasNoPast || (this.past === CRASHED && !this.caresAboutCrashes)) this.settle([]);
    else if (this.isWaiting) this.wait(now, present, absent, isAnySettled);
  }

  private wait(now: number, present: readonly Peer[], absent: readonly string[], isAnySettled: boolean): void {
    const hasMajority = present.length + Number(this.isOwner(this.cluster.self)) > absent.length;
    this.hadMajority ||= hasMajority;
    this.hasWaitedWithOthers ||= present.some((peer) => this.intake.reportOf(peer) !== null);
    const progress = this.intake.advance(present);
    const isOver = this.past === CRASHED && (isAnySettled || now >= this.deadline);
    // A comparison that has failed, for example at a damaged disk, is repeated only for as long as the wait lasts.
    const givesUp = isOver && (progress === 'stuck' || now >= this.deadline + COMPARING_MS);
    if (!givesUp && (progress !== 'done' || (absent.length > 0 && !isOver))) this.logWait();
    else if (hasMajority || isAnySettled) this.settle([...absent, ...this.intake.lacking(present)]);
    else {
      this.logEnd(absent);
      this.lapse = { version: this.cluster.ring.name.version, links: new Set(present.map(({ link }) => link)) };
      this.isWaiting = this.hadMajority = false;
      this.hasWaitedWithOthers = present.length > 0;
    }
  }

  /**
   * Returns true if the startup gate may open. Otherwise this node waits from now on. It is called when the node has
   * waited for its first links.
   */
  mayServe(): boolean {
    const isReported = (peer: Peer) => this.cluster.membership.isExpelled || this.intake.reportOf(peer) !== null;
    if (this.past === NEW) return this.roll().present.every(isReported);
    this.isWaiting = this.isPending && !this.cluster.membership.isExpelled;
    return !this.isWaiting;
  }

  /** Makes a node that has just joined wait like the members, since it would serve their keys. */
  private adopt(pasts: readonly (number | undefined)[], now: number): void {
    if (pasts.includes(CRASHED)) this.past = CRASHED;
    else if (pasts.includes(RESTORED)) {
      this.past = RESTORED;
      this.save({ isUncompared: true });
    }
    if (this.past !== NEW && !this.cluster.startupGate.isClosed) this.cluster.startupGate.close(now);
  }

  private settle(lacking: readonly string[]): void {
    const { store } = this.deps;
    if (this.isWaiting) this.logEnd(lacking);
    this.past = SETTLED;
    this.isWaiting = false;
    if (!store.identity.isUncompared) return;
    // If the disk fails, the flag stays, and the next start asks the members again.
    store
      .syncJournal()
      .then(() => this.save({ isUncompared: false }))
      .catch(() => {});
  }

  /** False if clients may see stale keys in any case, or if the logs of key groups decide about all keys. */
  private get caresAboutCrashes(): boolean {
    const { options, store } = this.deps;
    const minimum = Math.min(this.cluster.ring.n, Math.max(options.writeMin(), options.readMin()));
    const hasOnlyGroups = store.keys.groups.list.some(({ prefixes }) => prefixes.includes(''));
    return minimum >= 2 && !hasOnlyGroups;
  }

  private isOwner(id: string): boolean {
    return this.cluster.ring.isOwner(id) && !this.cluster.membership.isGone(id);
  }

  /** Divides the other members, and the former members that still serve a partition, by whether they respond. */
  private roll(): { present: Peer[]; absent: string[] } {
    const { ring, peers, self } = this.cluster;
    const others = [...ring.owners].filter((id) => id !== self && this.isOwner(id));
    const isPresent = (id: string) => peers.byId.get(id)?.mayAnswer === true;
    return {
      present: others.filter(isPresent).map((id) => peers.get(id)),
      absent: others.filter((id) => !isPresent(id)),
    };
  }

  private namesOf(ids: readonly string[]): string {
    const name = (id: string) => `node ${id.slice(0, 8)} at ${this.cluster.membership.memberOf(id)?.bus ?? '?'}`;
    const more = ids.length > MAX_NAMED ? ` and ${ids.length - MAX_NAMED} more` : '';
    return ids.slice(0, MAX_NAMED).map(name).join(', ') + more;
  }

  private logWait(): void {
    const why = this.whyWaiting!;
    if (why === this.loggedReason) return;
    this.loggedReason = why;
    const advice = this.isRestoring
      ? 'Start all members, or remove one that is lost (docs/BACKUP.md)'
      : 'Start all members';
    if (this.awaitsAbsent) this.deps.log.warn({}, `this node does not serve yet: ${why}. ${advice}`);
    else this.deps.log.info({}, `this node does not serve yet: ${why}`);
  }

  private logEnd(lacking: readonly string[]): void {
    const { log } = this.deps;
    this.loggedReason = '';
    if (lacking.length === 0) log.info({}, 'this node waits for no member any more');
    else
      log.warn(
        {},
        `this node serves without ${this.namesOf(lacking)}. Writes that were in doubt may still take effect when a missing member is back, so start it soon`,
      );
  }

  private save(changes: { isRunning?: boolean; isUncompared?: boolean }): void {
    this.cluster.membership.storage.queue('the identity', () => this.deps.store.changeIdentity(changes));
  }
}
