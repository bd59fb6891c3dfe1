/**
 * Manages all key groups of one node. A key group is a set of keys that `linearizable-keys` places behind one
 * replicated log (docs/GROUPS.md). This class opens the logs and dispatches messages and RPCs to the right `Group`. It
 * also runs the operations that span groups: shutdown and a change of the list of groups.
 */

import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { KeyGroup, KeyGroups } from '../../ring/key-groups.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { GROUP } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { CallError } from '../bus/rpc.ts';
import { ASK_GROUP, ASK_TIME } from '../bus/rpc-types.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import type { Route } from '../replication/routes.ts';
import { applyEntry, keysOf } from './applier.ts';
import { Copies, reportOf } from './copies.ts';
import { ANSWER_MS, type GroupDeps, servesList } from './deps.ts';
import { DiskWatch } from './disk-watch.ts';
import { entriesOf, readAttachments, readDiskReport, readFloors, readHang, readMessage } from './encoding.ts';
import { flushGroups } from './flush.ts';
import { forceGroup, forceHere } from './force.ts';
import { Group } from './group.ts';
import { GroupLog } from './log.ts';
import { LogFile } from './log-file.ts';
import { LostWrites } from './lost-writes.ts';
import { type Entry, newHead, type Save } from './protocol.ts';
import * as q from './questions.ts';
import { type CountReport, SaveCounts } from './save-counts.ts';

/** The pause between two polls of the members after `linearizable-keys` has changed, in ms. */
const SURVEY_MS = 100;
/** The longest time that a node which is shutting down waits for other voters to take over its groups, in ms. */
const LEAVE_MS = 2000;
/** The longest time that a scan of all keys waits for a group's latest entries to reach this node's store, in ms. */
const CURRENT_MS = 400;

const emptySave = (disk: number): Save => ({ head: newHead(disk), start: 1, entries: [] });

const undecidedWrites = (name: string) =>
  new Error(
    `the group ${name} has no majority, so its latest writes may be missing. Start its other voters and try again. If they are lost for good, run DYNAMO GROUPS FORCE ${name} first (docs/TROUBLE.md#a-group-whose-majority-is-lost-for-good)`,
  );

const unappliedFormerGroup = (name: string) =>
  new Error(
    `the latest writes of the former group ${name} are still in its log, and would be missing. Start all members with the same linearizable-keys, and try again`,
  );

export class Groups {
  /** The declared groups, in the order of `KeyGroups.list`. */
  all: readonly Group[] = [];
  /**
   * True from a start with a changed `linearizable-keys` list until all members are known to have the new list and to
   * have handed over the keys that moved. This node serves no key meanwhile, because it may be the only node with the
   * new list.
   */
  isWaitingForMembers = false;
  /**
   * Returns true if another site owns the group. The group's writes then arrive through that site's feed and not
   * through the log, and its keys are read like ordinary keys.
   */
  readonly isFed: (group: KeyGroup) => boolean;
  readonly lostWrites: LostWrites;
  /**
   * The save counts of the logs that this node has given up after a rollback, although they had already taken part in a
   * majority. A group whose peers know a higher count may have lost writes.
   */
  private readonly usedLogs = new Map<string, SaveCounts>();
  private readonly deps: GroupDeps;
  private readonly diskWatch: DiskWatch;
  private readonly files = new Map<string, LogFile>();
  /** The id of the cluster that the logs belong to, or null while the logs are being created. */
  private clusterId: string | null = null;
  /** The groups that the next list adds. They are created before the keyspace switches to that list. */
  private coming: Group[] = [];
  /** Resolves when the groups that the latest list has removed have stopped. */
  private leaving: Promise<unknown> = Promise.resolve();
  private isStopped = false;

  constructor(deps: GroupDeps, messages: MessageHandlers) {
    this.deps = deps;
    this.diskWatch = new DiskWatch(deps);
    this.lostWrites = new LostWrites(deps);
    this.isFed = deps.isOwnedElsewhere;
    messages.on(GROUP, (peer, r) => this.onMessage(peer, r));
    deps.rpc.onByHand(ASK_GROUP, (peer, r, w) => this.answer(peer, r, w));
  }

  /** True while this node serves no key, because its list of groups may differ from that of the other members. */
  get isListChanging(): boolean {
    return this.isWaitingForMembers || this.deps.listChanges.isBehind;
  }

  servesList(hash: number): boolean {
    return servesList(this.deps, hash);
  }

  named(name: string): Group | undefined {
    return this.all.find((group) => group.name === name);
  }

  /** Returns the group whose current route is `route`, or null if there is none. */
  withRoute(route: Route): Group | null {
    return this.all.find((group) => group.route === route) ?? null;
  }

  /** Returns the group whose log the commands on a slot go through, or null if they go through no log. */
  at(slot: number): Group | null {
    const declared = this.deps.store.keys.groups.at(slot);
    return declared === null || this.isFed(declared) ? null : this.named(declared.name)!;
  }

  // ------------------------------------------------------------------ start and stop

  async open(): Promise<void> {
    const { store, ring, peers } = this.deps;
    const { engine, keys, identity, trouble } = store;
    const steps = await engine.readLogs();
    for (const name of new Set([...keys.groups.list.map((x) => x.name), ...steps.map((x) => x.group)]))
      this.files.set(name, new LogFile(engine, name, steps));
    const configurations = [...this.files.values()].flatMap(({ found }) =>
      found?.clusterId === identity.clusterId ? found.head.configuration : [],
    );
    const hasOtherMembers = [...ring.owners].some((id) => id !== peers.self);
    if (identity.hasNewGroups && !hasOtherMembers) await store.changeIdentity({ hasNewGroups: false });
    // Release 0.5.0 does not set `hasNewGroups`. A change of the list that began under that release shows only in the
    // list hash of the saved configurations.
    const isOutdated = configurations.some(({ list }) => list !== 0 && list !== keys.groups.groupsHash);
    this.isWaitingForMembers = identity.hasNewGroups === true || (isOutdated && this.deps.listChanges.move === null);
    if (keys.groups.list.length > 0) await this.lostWrites.open();
    await this.makeGroups(true);
    if (trouble !== null) this.doubtStore();
  }

  start(): void {
    if (this.isWaitingForMembers) void this.finishListChange();
  }

  /** Serves no key until all members have this node's list, and have handed over the keys that it has moved. */
  awaitMembers(): void {
    if (this.isWaitingForMembers) return;
    this.isWaitingForMembers = true;
    for (const peer of this.deps.peers.byId.values()) this.announceTo(peer);
    void this.finishListChange();
  }

  /**
   * Creates a `Group` for each declared group.
   * @param mayResume true to continue a log found on disk, provided that it belongs to this cluster
   */
  private async makeGroups(mayResume: boolean): Promise<void> {
    const { keys, identity } = this.deps.store;
    const { clusterId } = identity;
    const list = keys.groups;
    const groups: Group[] = [];
    for (const declared of list.list) groups.push(await this.makeGroup(declared, clusterId, mayResume));
    if (keys.groups !== list) return this.makeGroups(false);
    this.all = groups;
    this.clusterId = clusterId;
  }

  private async makeGroup(declared: KeyGroup, clusterId: string, mayResume: boolean): Promise<Group> {
    const { peers, random } = this.deps;
    const randomId = () => random.bytes(6).readUIntLE(0, 6) + 1;
    const file = this.files.get(declared.name)!;
    const saved = mayResume && file.found?.clusterId === clusterId ? file.found : null;
    const { head, entries } = saved ?? emptySave(randomId());
    // Save a new log before any peer learns its id. Otherwise a crash could lose a log that peers count as a voter.
    if (saved === null) await file.save(clusterId, { head, start: 1, entries });
    const saveCounts = new SaveCounts(head.disk, randomId(), file.saves, saved === null ? [] : file.foundCounts);
    const log = new GroupLog(peers.self, head, entries);
    return new Group(this.deps, declared, { log, file, saveCounts, clusterId }, this.diskWatch, this.lostWrites);
  }

  /**
   * Replaces all logs with empty ones that have new ids, so that this node has no vote until a new configuration
   * includes it. This is needed when the node has joined another cluster, or its disk was rolled back.
   */
  async beginAnew(): Promise<void> {
    const { peers, log, sleep } = this.deps;
    if (this.clusterId === null || this.all.length === 0) return;
    this.clusterId = null;
    await Promise.all(this.all.map((group) => group.stop()));
    while (this.clusterId === null && !this.isStopped)
      await this.makeGroups(false).catch((error) => {
        log.warn(
          { error: String(error) },
          'the new logs of the key groups can not be written; retrying until they can. Check the disk and its free space',
        );
        return sleep(ANSWER_MS);
      });
    for (const peer of peers.byId.values()) this.announceTo(peer);
  }

  /** The groups that have a log on disk but are no longer declared, each with the entries found at startup. */
  private get formerGroups(): { name: string; file: LogFile; entries: readonly Entry[] }[] {
    const { clusterId } = this.deps.store.identity;
    return [...this.files].flatMap(([name, file]) => {
      if (this.named(name) !== undefined || file.found === null) return [];
      return [{ name, file, entries: file.found.clusterId === clusterId ? file.found.entries : [] }];
    });
  }

  /**
   * Completes a change of `linearizable-keys` once all members have the new list. A group that was removed has no
   * voters left to decide its remaining entries, so they are applied as ordinary writes.
   */
  private async finishListChange(): Promise<void> {
    const { deps } = this;
    const members = new Copies(deps, new GroupLog(deps.peers.self, newHead(0), []), '', 0);
    const hasCurrentConfigurations = () =>
      this.all.length > 0 &&
      this.all.every(({ log }) => log.head.configuration.list === deps.store.keys.groups.groupsHash);
    if (deps.listChanges.isOwnRequest)
      deps.log.warn(
        {},
        'linearizable-keys has changed: no key is served until all members are up with the same list. Restart all other members with this list, or this node with the former one',
      );
    while (!this.isStopped && !hasCurrentConfigurations() && (await members.survey()) === null)
      await deps.sleep(SURVEY_MS);
    try {
      for (const { file, entries } of this.formerGroups) {
        if (this.isStopped) return;
        for (const entry of entries)
          for (let first = applyEntry(deps, entry); first !== null; first = applyEntry(deps, entry)) await first;
        await deps.store.syncJournal();
        await file.save('', emptySave(0));
      }
      if (this.isStopped) return;
      await deps.store.changeIdentity({ hasNewGroups: false });
      this.isWaitingForMembers = false;
    } catch (error) {
      deps.log.error(
        { error: String(error) },
        'the change of linearizable-keys could not be stored, so this node serves no keys. Check the disk, and restart the node',
      );
    }
  }

  /** Hands the groups that this node coordinates to other voters before a shutdown, so that no client gets an error. */
  async handOver(): Promise<void> {
    const { peers, rpc, sleep } = this.deps;
    for (const group of this.all) group.isLeaving = true;
    const hasOthers = ({ log }: Group) => log.holdersOf(0).length >= log.majority;
    const led = this.all.filter((group) => group.coordinator !== null);
    if (led.length === 0) return;
    const isOver = (group: Group) => group.undecided.count === 0 && !hasOthers(group);
    await Promise.race([sleep(LEAVE_MS), Promise.all(led.map((group) => group.until(() => isOver(group))))]);
    // A link delivers messages in order. Once a peer has responded to this RPC, all commands that it forwarded before
    // it learned of the handover have arrived here.
    const healthy = [...peers.byId.values()].filter((peer) => peer.isHealthy);
    await Promise.allSettled(healthy.map((peer) => rpc.call(peer, ASK_TIME, null, CURRENT_MS)));
    await sleep(1);
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    for (const group of this.all) if (group.coordinator === null) group.hurry();
    await Promise.all(this.all.map((group) => group.stop()));
  }

  // ------------------------------------------------------------------ a change of the list while the cluster serves

  /** Returns true if a log at this node has an entry that names a moving key. */
  hasEntriesOn(move: KeyMove): boolean {
    const { store } = this.deps;
    const names = (entry: Entry) => keysOf(store, entry).some(({ key }) => move.moves(key));
    return !move.onlyMakesRoom && this.all.some(({ log }) => log.tail.entries.some(names));
  }

  /** Creates the groups that the next list adds, each with a new log. */
  async prepareFor({ list }: KeyGroups): Promise<void> {
    const { engine, identity } = this.deps.store;
    if (this.all.length === 0) await this.lostWrites.open();
    this.coming = [];
    for (const declared of list.filter(({ name }) => this.named(name) === undefined)) {
      this.files.getOrInsertComputed(declared.name, () => new LogFile(engine, declared.name, []));
      this.coming.push(await this.makeGroup(declared, identity.clusterId, false));
    }
  }

  /** Starts and stops groups in the step in which the keyspace has switched to another list. */
  onListSwitched(): void {
    const { keys, identity } = this.deps.store;
    const known = [...this.all, ...this.coming.splice(0)];
    if (this.all.length === 0 && this.clusterId !== null) this.clusterId = identity.clusterId;
    this.all = keys.groups.list.map(({ name }) => known.find((group) => group.name === name)!);
    this.leaving = Promise.all(known.filter((group) => !this.all.includes(group)).map((group) => group.stop()));
  }

  /**
   * Resolves when every group has a configuration for the present list on this node's disk, and the logs of removed
   * groups are empty. A removed group has settled all its entries before the move.
   */
  async whenListIsStored(): Promise<void> {
    const { store, sleep } = this.deps;
    const hash = store.keys.groups.groupsHash;
    const isCurrent = ({ log }: Group) => log.head.configuration.list === hash;
    await this.leaving;
    for (const [name, file] of this.files) {
      const clear = () => file.save('', emptySave(0));
      while (!this.isStopped && this.named(name) === undefined && (await clear().catch(() => null)) === null)
        await sleep(ANSWER_MS);
    }
    do {
      await Promise.all(this.all.map((group) => group.until(() => isCurrent(group)).then(() => group.whenSaved())));
      if (!this.all.every(isCurrent)) await sleep(SURVEY_MS);
    } while (!this.isStopped && hash === store.keys.groups.groupsHash && !this.all.every(isCurrent));
  }

  // ------------------------------------------------------------------ calls from the rest of the node

  private onMessage(peer: Peer, r: ByteReader): void {
    const group = this.named(r.str());
    if (group === undefined) return;
    const message = readMessage(r);
    const report = readDiskReport(r);
    const hang = readHang(r);
    readAttachments(r, entriesOf(message.body));
    if (!breaks.votesAfterRollback) this.checkForRollback(peer, group, report);
    if (this.clusterId !== null) group.onMessage(peer, message, report, hang);
  }

  /** Checks a peer's save counts for proof that this node's disk was rolled back. */
  private checkForRollback(peer: Peer, group: Group, report: CountReport): void {
    if (this.clusterId !== null && group.saveCounts.isRolledBack(report)) this.onRollback(peer, group);
    if (!this.usedLogs.get(group.name)?.isRolledBack(report)) return;
    this.usedLogs.delete(group.name);
    this.lostWrites.note(group.name, 'this node has voted with a log that was rolled back');
  }

  private onRollback(peer: Peer, group: Group): void {
    for (const { name, log, saveCounts } of this.all) if (log.hasHadLeader) this.usedLogs.set(name, saveCounts);
    this.deps.log.warn(
      { group: group.name, peer: peer.id.slice(0, 8) },
      "this node's disk was rolled back, since a peer knows of later saves of a key group's log. The node is starting new logs, and has no vote in any group until the other voters add it again, which they do automatically",
    );
    // All logs are in one file, so the logs of the other groups were rolled back too.
    void this.beginAnew();
  }

  announceTo(peer: Peer): void {
    for (const group of this.all) group.announceTo(peer);
  }

  onLinkDown(peer: Peer): void {
    for (const group of this.all) group.onLinkDown(peer);
  }

  sweep(now: number): void {
    const { store, peers, ring } = this.deps;
    if (this.all.length === 0) return;
    // A voter catches up by comparing Merkle trees, with this node or at this node, and a group may have to wait for it.
    for (const { partition } of this.all) this.deps.trees.hurry([partition]);
    this.diskWatch.sweep(peers.listeningTime(now));
    if (this.clusterId !== store.identity.clusterId) void this.beginAnew();
    else if (ring.layout !== null) for (const group of this.all) group.sweep(peers.listeningTime(now));
  }

  onTickEnd(): void {
    for (let i = 0; i < this.all.length; i++) this.all[i].advance();
  }

  /**
   * Makes every group catch up from its other voters. It is called when the store may be incomplete, because it is
   * damaged or because keys have arrived without going through the log.
   */
  doubtStore(): void {
    for (const { log } of this.all) log.doubt();
  }

  /** The number of commands that have run at this node and still wait for a majority of their group. */
  get undecidedCount(): number {
    return this.all.reduce((sum, group) => sum + group.undecided.count, 0);
  }

  /**
   * Resolves when the group writes that have run here so far are decided or dropped, with true if any was dropped.
   * Returns null if no write is undecided. The journal waits for this (`JournalGate.whenDecided`).
   */
  whenDecided(): Promise<boolean> | null {
    const open = this.all.filter((group) => group.undecided.hasWrites);
    if (open.length === 0) return null;
    return Promise.all(open.map((group) => group.undecided.whenDecided())).then((dropped) => dropped.includes(true));
  }

  keepsKeysOf(partition: number): boolean {
    return this.all.some((group) => group.partition === partition && group.keepsKeys);
  }

  /** Returns true if a group's log is about to deliver writes to the partition, at this node or at the peer. */
  isDelivering(partition: number, peer: Peer): boolean {
    return this.all.some((group) => group.partition === partition && group.isDeliveringTo(peer));
  }

  /**
   * Resolves with a flag for each key: true if a log entry could still resurrect the key, so that its tombstone must
   * stay. The logs are saved first, so the result also holds after a crash.
   */
  async mayBringBack(places: readonly KeyPlace[]): Promise<boolean[]> {
    const groups = this.all.filter(({ slot }) => places.some((x) => x.slot === slot));
    const tests = new Map(groups.map((group) => [group.slot, group.testOfOldEntries()]));
    const may = places.map((place) => tests.get(place.slot)?.(place) ?? false);
    await Promise.all(groups.map((group) => group.whenSaved()));
    return may;
  }

  /**
   * Resolves when this node's store has all acknowledged writes of the groups in the wanted partitions, or after
   * `limitMs`. Groups in which this node has no vote are not waited for.
   */
  whenCurrent(isWanted: (partition: number) => boolean, limitMs = CURRENT_MS): Promise<unknown> {
    const follow = async (group: Group, holder: Peer) => {
      const { configurationNumber, applied } = await group.copies.reportFrom(holder.id, CURRENT_MS);
      const { log } = group;
      await group.until(
        () => log.head.configuration.n !== configurationNumber || (log.applied >= applied && log.head.isWhole),
      );
    };
    const behind = this.all.filter(
      (group) => isWanted(group.partition) && group.log.isVoter && group.route.coordinator !== null,
    );
    if (behind.length === 0) return Promise.resolve();
    return Promise.race([
      this.deps.sleep(limitMs),
      Promise.allSettled(behind.map((group) => follow(group, group.route.coordinator!))),
    ]);
  }

  /**
   * Resolves when the store has all entries that this node's logs hold now, and those that the coordinators have kept
   * for a batch. A backup needs this, because it copies only the store. Rejects with advice for the operator if the
   * entries of the logs are not applied in time.
   */
  async whenApplied(): Promise<void> {
    const apply = async (group: Group): Promise<void> => {
      const { log, name } = group;
      const configurationNumber = log.head.configuration.n;
      const { last } = log;
      const isApplied = () => log.applied >= Math.min(last, log.last);
      await Promise.race([
        group.until(() => log.head.configuration.n !== configurationNumber || isApplied()),
        this.deps.sleep(ANSWER_MS),
      ]);
      // A forced configuration keeps the log's entries, so they may still have to be applied.
      if (log.head.configuration.n !== configurationNumber) return apply(group);
      if (!isApplied()) throw undecidedWrites(name);
    };
    const former = this.isListChanging ? this.formerGroups.find(({ entries }) => entries.length > 0) : undefined;
    if (former !== undefined) throw unappliedFormerGroup(former.name);
    for (const { log } of this.all) log.hurry();
    await Promise.all([this.whenCurrent(() => true), ...this.all.map(apply)]);
  }

  // ------------------------------------------------------------------ requests of clients and peers

  /** Runs a FLUSHDB or FLUSHALL, and records it in every group's log (`flushGroups`). */
  flush(flush: () => Promise<void> | null): Promise<void> {
    return flushGroups(this.deps, this.all, flush);
  }

  /** Forces a new configuration of a group that has lost its majority, and resolves with its only voter's id. */
  force(group: Group): Promise<string> {
    return forceGroup(this.deps, group);
  }

  /** Handles an `ASK_GROUP` RPC (`questions.ts`). */
  private async answer(peer: Peer, r: ByteReader, w: ByteWriter): Promise<void> {
    const { deps } = this;
    const [name, what] = [r.str(), r.u8()];
    const group = this.named(name);
    if (what === q.REPORT && name === '') return q.writeReport(w, reportOf(deps, new GroupLog('', newHead(0), [])));
    if (group === undefined || this.clusterId === null) throw new CallError('this node has no log of the group', true);
    if (what === q.REPORT) {
      // The caller is about to wait for this node's entries, or to compare its store with this node's.
      group.hurry();
      return q.writeReport(w, reportOf(deps, group.log));
    }
    if (what === q.TAKE_KEYS) return q.writeReport(w, await group.keepKeys(peer));
    if (what !== q.RENEW_CONFIGURATION && !deps.rpc.isMember(peer.id))
      throw new CallError('only a member may ask that', true);
    if (what === q.FORCE) return forceHere(deps, group);
    const { coordinator } = group;
    if (coordinator === null) throw new CallError('this node does not coordinate the group', true);
    if (what === q.RENEW_CONFIGURATION) coordinator.wantsNewConfiguration = true;
    else if (what === q.FLUSH) await coordinator.flush(readFloors(r).slice(0, deps.store.keys.databases.length));
    else if (what === q.HOLD) w.u53(await coordinator.hold().then(() => deps.store.keys.clock.current()));
    else throw new TruncatedError();
  }
}
