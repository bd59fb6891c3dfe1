/**
 * The commit step that follows each command's handler in a cluster. It sends the command's writes to the other
 * replicas, or asks the replicas to compare the keys that the command has read with their own copies.
 *
 * The command is recorded as an operation in the current quorum batch, which collects the replicated work of one tick
 * (one turn of the event loop). Its reply is held back until enough replicas have acknowledged that batch.
 * `replica-acks.ts` handles their responses.
 *
 * This is a hot path: nothing is allocated for a read or an unconditional write.
 */

import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { PUSH_BYTES } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Group as KeyGroup } from '../../cluster/consensus/group.ts';
import { emptyReplicaSet, type QuorumBatch, type ReplicaSet } from '../../cluster/quorum/quorum-batch.ts';
import type { SentOperation } from '../../cluster/replication/fan-out.ts';
import { BEGUN, type RequestName, replyBytes, UNSURE } from '../../cluster/replication/reply-cache.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client, ReplyPlaceholder } from '../../connection/client.ts';
import { recordedStamp, type Stamp } from '../../connection/stamp.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { type InternalClient, isForwarded, isInternal, isRerun } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import {
  type EarlierReads,
  encodeBackupReply,
  NO_READS,
  recordedReply,
  withReads,
} from '../forwarding/backup-reply.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { CurrentCommand } from './current-command.ts';
import { LateReply } from './late-reply.ts';
import type { LaterCommands } from './later-commands.ts';
import type { Operation, Operations } from './operations.ts';
import { hashesOf, overtakenReads } from './overtaken-reads.ts';

type RunnerView = Pick<
  Runner,
  'keys' | 'store' | 'table' | 'output' | 'deferred' | 'hasFlushed' | 'dbOf' | 'effects' | 'publisher'
>;

type ClusterView = Pick<
  Cluster,
  | 'status'
  | 'peers'
  | 'ring'
  | 'replicator'
  | 'fanOut'
  | 'uncommitted'
  | 'replyCache'
  | 'readLease'
  | 'majorityKeys'
  | 'coldKeys'
>;

/** A list of length one, so that the loop over a single-key command's keys needs no allocation. */
const SINGLE_KEY = [0];
const NO_KEYS: readonly KeyPlace[] = [];
/** In place of an operation's number while no operation has been started. */
const NO_OPERATION = -1;

interface Deps {
  current: CurrentCommand;
  operations: Operations;
  laterCommands: LaterCommands;
  forwardReceiver: ForwardReceiver;
  /** Records which quorum batch a connection's latest reply waits for (`server/routing/connection-order`). */
  order: { onRanHere(client: Client, quorumBatch: QuorumBatch, asReplica: boolean, many: boolean): void };
  /** Commits a command on a key group through the group's replicated log (`server/routing/group-commands`). */
  groupCommands: { leave(client: Client, command: Command, group: KeyGroup, start: number): void };
  /** Releases a command's key leases once its writes are committed (`server/routing/multi-key-leases`). */
  leases: { hasKeys(client: Client): boolean; onCommandRan(client: Client, quorumBatch: QuorumBatch | null): void };
}

export class Commit {
  /** Counts the reads that a read lease has covered, and those that another replica had to confirm. */
  readonly stats = { leasedReads: 0, confirmedReads: 0 };
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private readonly current: CurrentCommand;
  private readonly operations: Operations;
  private readonly laterCommands: LaterCommands;
  private readonly forwardReceiver: ForwardReceiver;
  private readonly order: Deps['order'];
  private readonly leases: Deps['leases'];
  private readonly groupCommands: Deps['groupCommands'];
  /** True if a write command or a command with keys has run in this tick. */
  private hasUsedStore = false;
  private readonly emptyReplicaSet = emptyReplicaSet();
  private readonly sentRead: SentOperation = { n: 0, replicaSet: this.emptyReplicaSet, moreSets: null };
  /**
   * A command that writes and publishes announces its messages to other nodes in advance. For each quorum batch, this
   * map holds the functions that cancel the announcements whose messages have not been sent yet.
   */
  private readonly announced = new Map<QuorumBatch, Set<() => void>>();

  constructor(runner: RunnerView, cluster: ClusterView, deps: Deps) {
    this.runner = runner;
    this.cluster = cluster;
    this.current = deps.current;
    this.operations = deps.operations;
    this.laterCommands = deps.laterCommands;
    this.forwardReceiver = deps.forwardReceiver;
    this.order = deps.order;
    this.leases = deps.leases;
    this.groupCommands = deps.groupCommands;
  }

  /**
   * Replicates the writes of a command whose handler has just run, or asks replicas to compare what the command has
   * read. The command's reply is bytes [start, end) of the tick's output.
   */
  leave(client: Client, command: Command, argv: Argv, start: number, end: number, failed: boolean): void {
    const { cluster, runner } = this;
    if (isForwarded(client)) this.forwardReceiver.noteReply(client, end - start);
    if (this.current.keyGroup !== null) {
      this.groupCommands.leave(client, command, this.current.keyGroup, start);
      return;
    }
    this.hasUsedStore ||= command.keyed || command.write;
    const changes = runner.keys.undoLog.endCommand();
    const isAlone = cluster.status.isAlone || cluster.ring.layout === null;
    if (command.usesAnyKey) {
      const { attachments } = runner.keys.journal;
      // A command without writes may run again, and nothing would then mark its attachment as undone.
      if (!isAlone && runner.keys.outbox!.count === 0) attachments.current = null;
      this.current.attachment = attachments.take(changes);
    }
    if (isAlone) {
      cluster.fanOut.flush();
      return;
    }
    // A script or transaction that has flushed a database can't be rerun, and replicas that are still flushing would
    // refuse its writes. So the writes are sent as unconditional.
    if (command.usesAnyKey && runner.hasFlushed) this.current.conditional = false;
    if (runner.publisher.hasPublished) runner.publisher.encloseReply(start, !command.usesAnyKey);
    const cancelAnnouncement = runner.publisher.announce(changes);
    this.collectEffects(client);
    const hasWritten = runner.keys.outbox!.count > 0;
    const stamp = hasWritten && client.stamp !== null ? this.stampOfWrite(client, command, start) : null;
    const isNamed = hasWritten && (stamp !== null || isForwarded(client));
    const reply = isNamed ? replyBytes(runner.output.w.buf, start, end) : UNSURE;
    let keysRead =
      this.current.conditional && command.onlyKey === 0 ? this.keysOnlyRead(command, argv, changes) : NO_KEYS;
    const overtakes = stamp !== null && this.mayOvertake(stamp, changes);
    // A rerun must not fail again for a key that it does not use.
    const checked = overtakes && this.current.conditional && !isRerun(client) ? [...keysRead] : null;
    const reads = overtakes
      ? overtakenReads(
          runner,
          { replicator: cluster.replicator, routes: this.current.routes },
          this.operations,
          stamp,
          changes!,
          checked,
        )
      : NO_READS.reads;
    keysRead = checked ?? keysRead;
    const listsKeys = stamp !== null && command.usesAnyKey && !runner.hasFlushed;
    const earlier = listsKeys || overtakes ? { reads, written: listsKeys ? hashesOf(changes) : [] } : NO_READS;
    const recorded = stamp === null ? null : this.recordOf(stamp, reply, earlier);
    let request: RequestName | null = null;
    if (isNamed && isForwarded(client)) {
      request = this.requestOf(client, command, argv, reply, earlier);
      if (client.peer !== null) client.peer.holdsReplies = true;
      // The replicas know the write only by the name of its forwarding, and it may reach no other node than the
      // gateway.
      if (stamp !== null) cluster.replyCache.record(stamp.tag, stamp.serial, stamp.sequence, BEGUN, UNSURE);
    } else if (stamp !== null)
      request = { tag: stamp.tag, serial: stamp.serial, id: stamp.sequence, reply: recorded!, piggyback: null };
    const sent = cluster.fanOut.replicate(this.current, request, keysRead);
    runner.keys.scope.isConditional = false;
    if (sent !== null) {
      const quorumBatch = cluster.replicator.quorumBatch();
      if (this.leases.hasKeys(client)) this.leases.onCommandRan(client, quorumBatch);
      assert(!quorumBatch.isDone, 'a write joins a quorum batch that is not done yet');
      if (cancelAnnouncement !== null) this.watchAnnounced(quorumBatch, cancelAnnouncement);
      const op = this.operations.record(quorumBatch, sent, 'write', client, argv, start, end);
      op.changes = changes;
      op.recordedReply = recorded;
      if (runner.deferred !== null) this.holdDeferred(op);
      this.order.onRanHere(client, quorumBatch, false, false);
      if (command.usesAnyKey) this.laterCommands.onScriptRan(quorumBatch);
      if (this.current.timeoutMs > 0) cluster.replicator.limitWait(quorumBatch, op.replicaSet, this.current.timeoutMs);
      runner.output.wake();
      return;
    }
    runner.keys.undoLog.forget(changes);
    const hasReply = end > start;
    // A deferred reply (no bytes yet) is assembled from other commands, whose reads are compared separately.
    const hasRead = (hasReply || client.stamp?.note === 'with reply') && command.keyed && !command.local;
    const comparedIn = hasRead ? this.compare(client, command, argv, start, end, failed) : null;
    // A read keeps its leases until it has been compared. Otherwise a grantor's next write could reach a replica first,
    // and the read would have to run again behind commands that its connection has already sent to other nodes.
    if (this.leases.hasKeys(client)) this.leases.onCommandRan(client, comparedIn);
    // Send a forwarded command's reply before the replicas have compared it (see `forwarding/sender.ts`). This is
    // skipped if the reply is deferred, or if a minimum number of replicas must confirm the read first.
    if (isInternal(client) && client.connectionId > 0 && hasReply && this.current.routes.readMin() === 1)
      this.forwardReceiver.replyEarly(client, runner.output.w.buf, start, end);
    // Effects are left here only if the command recorded no operation, so they have no quorum to wait for.
    if (this.current.effects !== null) for (const run of this.current.effects) run();
  }

  private holdDeferred(op: Operation): void {
    op.lateReply = new LateReply(this.runner.deferred!);
    this.runner.deferred = op.lateReply.final;
  }

  /** Returns the stamp for a write. Only a write that is dropped unless another node accepts it can be fenced. */
  private stampOfWrite({ stamp }: Client, { blocks }: Command, start: number): Stamp | null {
    const { current, cluster, runner } = this;
    const isFenceable = current.needsCopy && cluster.ring.owners.size > 1;
    return isFenceable ? recordedStamp(stamp, blocks, runner.output.w.buf, start) : null;
  }

  /** Returns true if a read that is still under way may have used a key of this write. */
  private mayOvertake({ session }: Stamp, changes: UndoRecord | null): boolean {
    const { uncommitted } = this.cluster;
    if (changes === null) return false;
    if (session?.hasReadAnyKey) {
      session.hasReadAnyKey = false;
      return true;
    }
    let read: UndoRecord | null = changes;
    while (read !== null && !uncommitted.isRead(read.o.slot)) read = read.next;
    return read !== null;
  }

  /**
   * Returns what the record of a session's write keeps: its reply, its messages and what it means for earlier reads.
   */
  private recordOf(stamp: Stamp, reply: Buffer, earlier: EarlierReads): Buffer {
    const { runner } = this;
    if (!stamp.keeps(reply.length) || runner.deferred !== null) return UNSURE;
    const recorded = runner.publisher.hasPublished ? recordedReply(reply, runner.publisher.published) : reply;
    return withReads(recorded, earlier);
  }

  /** Takes over the messages and notifications that the handler has produced, to send them when the command commits. */
  private collectEffects(client: Client): void {
    const { current, runner } = this;
    current.effects = runner.effects;
    runner.effects = null;
    if (current.effects === null) return;
    if (breaks.tellsAtOnce) {
      for (const run of current.effects) run();
      current.effects = null;
    } else if (runner.publisher.hasPublished && client.stamp?.note !== 'with reply' && !breaks.overtakesWrites)
      this.publishInTurn(client);
  }

  /**
   * Delays the command's pub/sub messages until the connection's earlier replies are final. The earlier commands may
   * have written data that the messages refer to, or may have published messages of their own.
   */
  private publishInTurn(client: Client): void {
    const { output } = this.runner;
    let placeholder: ReplyPlaceholder | null = null;
    if (isInternal(client)) placeholder = client.replyPlaceholder;
    else if (client.isBehind) placeholder = output.addTurn(client);
    const effects = this.current.effects!;
    if (placeholder !== null) this.current.effects = [() => output.runInTurn(placeholder, effects)];
  }

  private watchAnnounced(quorumBatch: QuorumBatch, cancelAnnouncement: () => void): void {
    const unsent = this.announced.getOrInsertComputed(quorumBatch, () => new Set()).add(cancelAnnouncement);
    this.current.effects = [...(this.current.effects ?? []), () => unsent.delete(cancelAnnouncement)];
  }

  /**
   * Cancels the announcements of a finished quorum batch whose messages were never published because their commands
   * were rolled back. Other nodes would otherwise keep waiting for those messages.
   */
  onQuorumBatchDone(quorumBatch: QuorumBatch): void {
    if (this.announced.size === 0) return;
    for (const cancelAnnouncement of this.announced.get(quorumBatch) ?? []) cancelAnnouncement();
    this.announced.delete(quorumBatch);
  }

  /**
   * Returns the keys that a write command has read but not written, and that its replicas must check as well. These are
   * the keys that may have uncommitted writes, or all such keys if the write requires a minimum number of copies.
   */
  private keysOnlyRead(command: Command, argv: Argv, changes: UndoRecord | null): readonly KeyPlace[] {
    if (changes === null) return NO_KEYS;
    const hasMinimum = this.current.routes.writeMin() > 1;
    const { runner, cluster } = this;
    const places: KeyPlace[] = [];
    for (const i of runner.table.keyPositions(command.spec, argv) ?? []) {
      const slot = argv.slot(i, runner.keys.groups);
      if (hasMinimum || cluster.uncommitted.isOpen(slot))
        places.push({ db: runner.dbOf(argv, i), key: argv.str(i), slot });
    }
    if (places.length === 0) return NO_KEYS;
    const written: Set<string>[] = [];
    for (let change: UndoRecord | null = changes; change !== null; change = change.next)
      (written[change.o.db] ??= new Set()).add(change.o.key);
    return places.filter(({ db, key }) => !written[db.index]?.has(key));
  }

  /**
   * Returns the id and reply of a forwarded command, which travel to the replicas with its write. The result also says
   * whether the forwarding node may take the reply from that write (piggybacking) and need no separate message.
   */
  private requestOf(
    client: InternalClient,
    command: Command,
    argv: Argv,
    reply: Buffer,
    earlier: EarlierReads,
  ): RequestName {
    // Piggybacking is ruled out if the reply is deferred, if published messages must precede the reply, if it must
    // take along the replies of reads, or if `appendfsync always` requires the write to be on disk first.
    const mayPiggyback =
      client.mayPiggyback &&
      reply.length > 0 &&
      (earlier === NO_READS || (earlier.reads.length === 0 && this.current.routes.readMin() === 1)) &&
      (this.current.effects === null || !command.restsOnState(argv)) &&
      this.current.replicaSet === null &&
      this.runner.keys.outbox!.count === 1 &&
      this.runner.store.journal.policy !== 'always';
    const backup = encodeBackupReply(reply, this.runner.publisher.backupMessages(client));
    // A piggybacked reply is passed on as it is, so it must stay plain.
    const kept = mayPiggyback ? backup : withReads(backup, earlier);
    return { tag: client.tag, serial: 0, id: client.number, reply: kept, piggyback: mayPiggyback ? client : null };
  }

  /**
   * Asks other replicas to compare the keys that a command has read with their own copies (the read quorum), unless
   * a read lease covers them. Even if no replica is asked, a command that may have seen an uncommitted write is
   * recorded as an operation, because it must run again if that write is rolled back.
   * @param failed True if the command replied with an error. The error may depend on the keys' values, or may have been
   *   raised before the keys were looked up.
   * @returns The quorum batch that the reply waits for, or null if the reply is final.
   */
  private compare(
    client: Client,
    command: Command,
    argv: Argv,
    start: number,
    end: number,
    failed: boolean,
  ): QuorumBatch | null {
    const { cluster, runner } = this;
    const { keys } = runner;
    let opNumber = NO_OPERATION;
    let replicaSet: ReplicaSet | null = null;
    let mustRecord = false;
    let isLeaseValid: boolean | null = null;
    const hasOneKey = command.onlyKey > 0;
    const onlyInspects = command.looks;
    const positions = hasOneKey ? SINGLE_KEY : (runner.table.keyPositions(command.spec, argv) ?? []);
    for (let index = 0; index < positions.length; index++) {
      const position = hasOneKey ? command.onlyKey : positions[index];
      const db = runner.dbOf(argv, position);
      const { buf, offsets } = argv;
      const from = offsets[2 * position];
      const to = offsets[2 * position + 1];
      const slot = hasOneKey ? this.current.slot : argv.slot(position, keys.groups);
      const partition = keys.partitionOf(slot);
      const { read } = hasOneKey ? this.current.route! : this.current.routes.of(partition);
      const needsSecond =
        this.current.isCompared && read.targets.length > 0 && (!failed || keys.isKnown(db, argv.str(position), slot));
      const mayLease = needsSecond && read.targets.length === 1 && (isLeaseValid ??= this.hasReadLease());
      let isLeased = mayLease && cluster.readLease.vouchesFor(partition);
      if (isLeased && !runner.store.keyCache.isAllResident) {
        // Unnoticed damage to the data file can hide a row, so a replica confirms that a key does not exist.
        isLeased =
          keys.isKnown(db, argv.str(position), slot) && keys.contextHashOf(db, buf, from, to, slot, false) !== 0;
        if (isLeased && !onlyInspects) cluster.coldKeys.sample(db, buf, from, to);
      }
      const asksReplicas = needsSecond && !isLeased;
      // A later write of a session takes the reply along (`overtaken-reads.ts`).
      const isKept = (isLeased && client.stamp !== null) || this.laterCommands.needsAllReads;
      if (!asksReplicas && !isKept && !cluster.uncommitted.isOpen(slot)) continue;
      if (!this.current.isReplicaRead) cluster.uncommitted.noteRead(slot, cluster.replicator.quorumBatch().n);
      mustRecord ||= !asksReplicas;
      if (!asksReplicas) continue;
      replicaSet ??= read;
      let hash = 0;
      // A handler may reply without looking its key up, or may look up others after it, as MOVE does.
      if (hasOneKey && !failed && !keys.hasFoundOtherThan(db, buf, from, to)) hash = keys.lastContextHash();
      else if (keys.isKnown(db, argv.str(position), slot))
        hash = keys.contextHashOf(db, buf, from, to, slot, !onlyInspects);
      if (opNumber === NO_OPERATION) opNumber = cluster.replicator.beginOperation(read);
      else cluster.replicator.addReplicaSet(cluster.replicator.quorumBatch(), read);
      cluster.replicator.compare(read, opNumber, db.index, buf, from, to, hash, onlyInspects);
    }
    if (opNumber !== NO_OPERATION) this.stats.confirmedReads++;
    else if (isLeaseValid === true) this.stats.leasedReads++;
    if (opNumber === NO_OPERATION && !mustRecord) return null;
    replicaSet ??= this.emptyReplicaSet;
    if (opNumber === NO_OPERATION) opNumber = cluster.replicator.beginOperation(replicaSet);
    const quorumBatch = cluster.replicator.quorumBatch();
    this.sentRead.n = opNumber;
    this.sentRead.replicaSet = replicaSet;
    const op = this.operations.record(quorumBatch, this.sentRead, 'read', client, argv, start, end);
    if (end === start) this.holdDeferred(op);
    op.awaitsWrite = !hasOneKey && client.stamp !== null && end > start;
    if (command.usesAnyKey && client.stamp?.session) client.stamp.session.hasReadAnyKey = true;
    this.order.onRanHere(client, quorumBatch, this.current.isReplicaRead, !hasOneKey);
    if (command.usesAnyKey) this.laterCommands.onScriptRan(quorumBatch);
    return quorumBatch;
  }

  /** Returns true if this node has a read lease, and the running command may use it in place of a second replica. */
  private hasReadLease(): boolean {
    const { isReplicaRead, routes } = this.current;
    return !isReplicaRead && !this.cluster.majorityKeys.isStrict(routes) && this.cluster.readLease.isValid();
  }

  /**
   * Returns the number of the journal batch that must be stored before this tick's replies are sent, or 0 for none.
   * While the disk is slow, a tick whose commands have not used the store does not wait for it.
   */
  batchToAwait(hasReplies: boolean): number {
    const { journal } = this.runner.store;
    const batch = !hasReplies && journal.mayWaitForTimer ? 0 : journal.tickEnd();
    const isNeeded = this.hasUsedStore;
    this.hasUsedStore = false;
    return batch > 0 && !isNeeded && journal.isSlow ? 0 : batch;
  }

  /**
   * Closes the tick's quorum batch and sends its writes to the replicas.
   *
   * Early replies to forwarded reads are sent first. Otherwise a crash could leave a write on a replica while the
   * replies to the same connection's earlier reads are lost, and a retry of those reads would see the later write.
   */
  seal(): QuorumBatch | null {
    const { replicator, peers } = this.cluster;
    const hasWrites = replicator.openQuorumBatch !== null && replicator.openQuorumBatch.bytes > 0;
    if (this.forwardReceiver.hasEarlyReplies && hasWrites) peers.flush();
    this.forwardReceiver.hasEarlyReplies = false;
    return replicator.seal();
  }

  /**
   * Sends the queued replication frames in the middle of a long tick once they reach `PUSH_BYTES`, so that the other
   * nodes work while this node continues. Called between commands.
   */
  pushIfLarge(): void {
    if (!PUSH_BYTES.isReachedBy(this.cluster.replicator.frameBytes)) return;
    this.runner.output.flush();
    this.cluster.peers.flush();
  }
}
