/**
 * Where a command runs in a cluster.
 *
 * - Here, if this node coordinates its keys: at once if it has tenure of them (it can't have missed anything),
 *   otherwise after reading them from R replicas.
 * - Here, if it only reads and this node is a home: R - 1 others compare what they have.
 * - Otherwise at the coordinator: the command is forwarded (`server/forwarding/sender`), and its reply is a hole in the
 *   client's output until it arrives.
 * - In parts, if it is one of the plain commands over many keys (`scatter`).
 * - At one node that borrows the keys of the others, if it is another command over keys of several coordinators
 *   (`multi-key-leases`). A command on a lent key waits for its return.
 *
 * A connection's commands keep their order wherever they run (`connection-order`).
 *
 * `enter` is called before a command runs, `leave` after it. Then its writes go to the other replicas and its reads are
 * compared (`cluster/replication/replicator`), and the reply waits for as many replicas as necessary.
 * `server/rollback/replica-acks` handles their answers. Both functions are on the path of every command of a node in a
 * cluster: for a read or a plain write that may run at once they allocate nothing.
 */

import type { ByteReader } from '../../base/bytes.ts';
import { NO_HOMES_TO_READ, NO_HOMES_TO_WRITE, ReplyError } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { type Peer, PUSH_BYTES } from '../../cluster/bus/peers.ts';
import type { Cluster, ClusterServer } from '../../cluster/cluster.ts';
import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { ReadOptions } from '../../cluster/replication/read-coordinator.ts';
import { type RequestName, replyBytes } from '../../cluster/replication/reply-cache.ts';
import { lacksHomes, type Route } from '../../cluster/replication/routes.ts';
import { emptyGroup, type Group, type Ticket } from '../../cluster/replication/ticket.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import { type Client, SEVERAL } from '../../session/client.ts';
import { ANYWHERE } from '../../session/written-partitions.ts';
import type { KeyPlace } from '../../store/memory/keyspace.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { Backpressure, weightOf } from '../execution/backpressure.ts';
import { InternalClient, isPinned, isRerun } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import { ForwardReceiver } from '../forwarding/receiver.ts';
import { ReceiverOrder } from '../forwarding/receiver-order.ts';
import { ForwardSender } from '../forwarding/sender.ts';
import { CurrentCommand } from '../rollback/current-command.ts';
import { Operations } from '../rollback/operations.ts';
import { ReplicaAcks } from '../rollback/replica-acks.ts';
import { CommandUndo } from '../rollback/undo-commands.ts';
import { ConnectionOrder } from './connection-order.ts';
import { MultiKeyLeases } from './multi-key-leases.ts';
import * as placement from './placement.ts';
import { placementOf } from './placement.ts';
import { isWhole, scatter } from './scatter.ts';
import { WaitForReplicas } from './wait-for-replicas.ts';

const EXPELLED =
  '-CLUSTERDOWN this node was expelled from its cluster while it was away; what it holds is kept and not merged. Start it with an empty dir to join again\r\n';
const TWIN =
  '-CLUSTERDOWN another server runs with the identity of this node: one has a copy of the data directory. Start this one with an empty dir\r\n';
/** The keys of a command that has only one. */
const ONE = [0];
const NOTHING: readonly KeyPlace[] = [];

/** Bytes of a forwarded command's number, which precedes its reply. */
const ID_BYTES = 7;
const UNKNOWN = Buffer.from('-ERR unknown ');
const OLDER_RELEASE = Buffer.from(
  '-ERR the node that coordinates this key runs an older release, which does not know the command: nothing was changed; upgrade that node\r\n',
);

/** A command that was forwarded is known here. Does the other node not know it? */
function isUnknownThere(buf: Buffer, start: number, end: number): boolean {
  const at = start + ID_BYTES;
  return (
    buf[at] === UNKNOWN[0] &&
    end - at > UNKNOWN.length &&
    buf.compare(UNKNOWN, 0, UNKNOWN.length, at, at + UNKNOWN.length) === 0
  );
}

export class Router implements ClusterServer {
  readonly cluster: Cluster;
  private readonly runner: Runner;
  private readonly call: CurrentCommand;
  readonly backpressure: Backpressure;
  readonly waitForReplicas: WaitForReplicas;
  private readonly operations: Operations;
  readonly forwardSender: ForwardSender;
  readonly forwardReceiver: ForwardReceiver;
  private readonly commandUndo: CommandUndo;
  readonly replicaAcks: ReplicaAcks;
  private readonly multiKeyLeases: MultiKeyLeases;
  private readonly order: ConnectionOrder;
  private readonly nobody = emptyGroup();
  /** Commands that ran here as coordinator, read here as a replica, were read from R replicas first. */
  private readonly counts = { local: 0, replicaReads: 0, freshened: 0 };
  /** Clients whose commands arrived before this node serves. */
  private readonly early: Client[] = [];

  constructor(runner: Runner, cluster: Cluster) {
    this.runner = runner;
    this.cluster = cluster;
    const { store } = runner;
    this.call = new CurrentCommand(cluster.routes);
    this.operations = new Operations(store, runner.table, this.call);
    const receiverOrder = new ReceiverOrder();
    this.forwardSender = new ForwardSender(runner, cluster, receiverOrder);
    this.forwardReceiver = new ForwardReceiver(runner, cluster, receiverOrder);
    this.backpressure = new Backpressure(
      () => this.forwardSender.pending.count + weightOf(this.forwardSender.pending.bytes),
    );
    this.commandUndo = new CommandUndo(runner, cluster);
    this.replicaAcks = new ReplicaAcks(runner, cluster, this.operations, this.commandUndo, receiverOrder);
    this.multiKeyLeases = new MultiKeyLeases(runner, cluster);
    this.order = new ConnectionOrder(runner, cluster.routes);
    this.waitForReplicas = new WaitForReplicas(runner, cluster);
  }

  /** Number of replicas of each key. */
  get replicas(): number {
    const { ring, options } = this.cluster;
    return Math.max(1, Math.min(options.n, ring.members.length));
  }

  /** Counted since the start, for INFO and `/metrics`. */
  get stats() {
    return {
      ...this.counts,
      followed: this.order.waited,
      ...this.forwardSender.stats,
      ...this.forwardReceiver.stats,
      ...this.replicaAcks.stats,
      inDoubt: this.forwardSender.stats.inDoubt + this.replicaAcks.stats.inDoubt,
      ...this.commandUndo.stats,
      ...this.multiKeyLeases.stats,
    };
  }

  // ------------------------------------------------------------------ before a command

  /** May the command run here and now? If not, it has been taken care of. */
  enter(client: Client, command: Command, argv: Argv): boolean {
    this.call.begin();
    this.runner.keys.firm = false;
    this.runner.keys.undoLog.isOn = false;
    const { cluster } = this;
    if (!cluster.isAlone && !(client instanceof InternalClient) && !this.order.mayBegin(client, command, argv))
      return false;
    if (command.write && (cluster.isAlone || !command.keyed)) this.writes(client, command, ANYWHERE);
    if (!command.keyed || command.local) return true;
    if (cluster.ring.layout === null) {
      this.runner.replyNow(client, '-LOADING Gramme is waiting to join its cluster\r\n');
      return false;
    }
    if (client instanceof InternalClient && client.tag !== 0 && !this.forwardReceiver.mayBegin(client)) return false;
    if (cluster.isExpelled) {
      this.runner.replyNow(client, cluster.membership.hasGivenWay ? TWIN : EXPELLED);
      return false;
    }
    if (cluster.isWaiting) {
      // what was read before the stall says nothing about later writes
      client.fresh = false;
      this.runner.suspend(client, argv);
      this.early.push(client);
      return false;
    }
    if (cluster.isAlone) return true;
    const fresh = client.fresh;
    client.fresh = false;
    if (command.onlyKey > 0) return this.enterOne(client, command, argv, command.onlyKey, fresh);
    const positions = this.runner.table.keyPositions(command.spec, argv);
    if (positions === null) return true;
    // it may find keys while it runs
    if (positions.length === 0 && command.write) this.writes(client, command, ANYWHERE);
    if (positions.length === 0) return this.go(client, command, argv, false);
    if (positions.length === 1) return this.enterOne(client, command, argv, positions[0], fresh);
    return this.enterMany(client, command, argv, positions, fresh);
  }

  /** Notes for WAIT where a connection writes. */
  private writes({ written }: Client, command: Command, partition: number): void {
    written?.add(partition, this.runner.keys.partitions, this.runner.clock);
    if (written !== null && command.internal) written.isScripted = true;
  }

  /**
   * Nothing may build on something that will probably be undone: commands wait until that is decided and has run again.
   * So do plain writes, or the second run would come after them.
   */
  private mustWait(client: Client, argv: Argv, slot: number): boolean {
    const { undecided } = this.cluster;
    const { reruns } = this.replicaAcks;
    if (reruns.isBusy(slot) && !isRerun(client)) {
      this.runner.suspend(client, argv);
      reruns.wait(slot, () => this.runner.retry(client));
      return true;
    }
    if (!undecided.isDoubtful(slot) || breaks.takesStale) return false;
    this.runner.suspend(client, argv);
    undecided.decided(slot).then(() => this.runner.retry(client));
    return true;
  }

  /** What is known of a command's client, for `placementOf`. */
  private knownOf(client: Client, fresh: boolean): number {
    return (
      (isPinned(client) ? placement.PINNED : 0) |
      (fresh ? placement.FRESH : 0) |
      (client.mustRead ? placement.DOUBTED : 0)
    );
  }

  private hasTenure(partition: number): boolean {
    return this.cluster.repair.tenure[partition] === 1 || breaks.assumesTenure;
  }

  private enterOne(client: Client, command: Command, argv: Argv, i: number, fresh: boolean): boolean {
    const slot = argv.slot(i);
    const partition = this.runner.keys.partitionOf(slot);
    this.call.routes = this.cluster.majority.routesFor(argv, i);
    const route = this.call.routes.of(partition);
    this.call.route = route;
    this.call.slot = slot;
    if (command.write) this.order.goes(client, route.coordinator);
    if (command.write) this.writes(client, command, partition);
    this.call.partition = partition;
    let known = this.knownOf(client, fresh) | placement.TOGETHER;
    if (route.coordinator === null && !route.nobody) known |= placement.OWN;
    if (this.hasTenure(partition)) known |= placement.TENURE;
    if (!route.home) {
      if (command.isTakenAnywhere(argv)) known |= placement.TAKEN_ANYWHERE;
    } else if (command.anyReplica && this.mayReadHere(client, slot)) known |= placement.REPLICA;
    const where = placementOf(known);
    if (route.doubtful !== null && where <= placement.ANSWER_AS_REPLICA && this.refuses(client, command, route))
      return false;
    if (where <= placement.READ_FIRST) {
      if (!this.cluster.locks.isFree(slot) && this.multiKeyLeases.waits(client, argv, i)) return false;
      if (this.mustWait(client, argv, slot)) return false;
      const { quorumAt } = command.spec;
      if (quorumAt !== undefined && argv.argc > quorumAt && !this.asksQuorum(client, argv, quorumAt, fresh))
        return false;
    }
    switch (where) {
      case placement.RUN:
        return this.go(client, command, argv, command.write && this.isUndecided(slot));
      case placement.READ_FIRST:
        this.freshen(client, argv, [i]);
        return false;
      case placement.ANSWER_AS_REPLICA:
        return this.answersAsReplica();
      default:
        this.forwardSender.send(client, command, argv, route);
        return false;
    }
  }

  /** A command that can't get its minimum of copies does not run at all. */
  private refuses(client: Client, { write }: Command, route: Route): boolean {
    if (!lacksHomes(route, write ? route.write : route.read)) return false;
    this.runner.replyNow(client, `-${(write ? NO_HOMES_TO_WRITE : NO_HOMES_TO_READ).message}\r\n`);
    return true;
  }

  private answersAsReplica(): boolean {
    this.call.foreign = true;
    this.counts.replicaReads++;
    return true;
  }

  /**
   * A replica may lack what the connection has just written, and one that was away lacks more. One that has coordinated
   * until now may have writes that will be taken back.
   */
  private mayReadHere(client: Client, slot: number): boolean {
    const { laggingPeers, self, undecided } = this.cluster;
    if (this.runner.store.damage.file !== null) return false;
    return !client.noReplica && client.holes === 0 && !laggingPeers.has(self) && !undecided.isOpen(slot);
  }

  /** The command runs here. @param isBehind it writes, after something that may have to run again */
  private go(client: Client, command: Command, argv: Argv, isBehind: boolean): boolean {
    this.counts.local++;
    if (command.write) this.beginWrite(client, command, argv, isBehind);
    return true;
  }

  /** Records what a write does, if it may have to be undone. */
  private beginWrite(client: Client, command: Command, argv: Argv, isBehind: boolean): void {
    const { keys } = this.runner;
    const { call } = this;
    call.needsCopy = call.routes.writeMin() > 1 || (client instanceof InternalClient && client.tag !== 0);
    const firm = isBehind || call.needsCopy || command.restsOnState(argv);
    call.firm = keys.firm = firm;
    if (firm) keys.undoLog.begin();
  }

  /** May something that was done with a key of the slot have to be done again? */
  private isUndecided(slot: number): boolean {
    const { undecided } = this.cluster;
    return undecided.isOpen(slot) || undecided.isRead(slot);
  }

  /**
   * Reads `R n`, `W n` and `TIMEOUT ms`, from argument `from` on.
   * @returns false if its key must first be read from that many replicas
   */
  private asksQuorum(client: Client, argv: Argv, from: number, fresh: boolean): boolean {
    let r = 0;
    let w = 0;
    let timeoutMs = 0;
    for (let k = from; k + 1 < argv.argc; k += 2) {
      if (argv.is(k, 'R')) r = argv.int(k + 1);
      else if (argv.is(k, 'W')) w = argv.int(k + 1);
      else if (argv.is(k, 'TIMEOUT')) timeoutMs = argv.int(k + 1);
    }
    if (w > 0) {
      const { partition } = this.call;
      const asked = Math.min(w, this.cluster.ring.homes(partition).length);
      const { routes } = this.call;
      const wanted = client instanceof InternalClient && client.tag !== 0 ? Math.max(2, asked) : asked;
      // a client's own number may be met by stand-ins, and does not lower a minimum
      this.call.group = routes.writeGroup(
        partition,
        wanted,
        Math.max(asked, routes.writeMin()),
        false,
        routes.writeMin() === 1,
      );
    }
    this.call.timeoutMs = timeoutMs;
    if (r > 0) {
      this.call.compares = false;
      if (!fresh) {
        this.freshen(client, argv, [1], { r, min: Math.max(r, this.call.routes.readMin()), timeoutMs });
        return false;
      }
    }
    return true;
  }

  private enterMany(client: Client, command: Command, argv: Argv, positions: number[], fresh: boolean): boolean {
    const { keys } = this.runner;
    const slots = positions.map((i) => argv.slot(i));
    this.call.routes = this.cluster.majority.routesFor(argv, positions);
    const routes = slots.map((slot) => this.call.routes.of(keys.partitionOf(slot)));
    const [first] = routes;
    const own = routes.every((r) => r.coordinator === null && !r.nobody);
    const together = routes.every((r) => r.coordinator === first.coordinator && r.nobody === first.nobody);
    const inParts = command.parts !== null;
    const hasKeys = this.multiKeyLeases.hasKeys(client);
    if (command.write) this.order.goes(client, own ? null : SEVERAL);
    if (command.write) for (const slot of slots) this.writes(client, command, keys.partitionOf(slot));
    let known = this.knownOf(client, fresh);
    if (own) known |= placement.OWN;
    if (together) known |= placement.TOGETHER;
    if (inParts) known |= placement.PARTS;
    if (!own && !inParts && !hasKeys) known |= placement.LACKS_KEYS;
    if (slots.every((slot) => this.hasTenure(keys.partitionOf(slot)))) known |= placement.TENURE;
    // a command that needs several coordinators' keys at one moment can't get that from any replica
    const sees = command.anyReplica && (together || inParts) && routes.every((r) => r.home);
    if (sees && slots.every((slot) => this.mayReadHere(client, slot))) known |= placement.REPLICA;
    let where = placementOf(known);
    if (where <= placement.ANSWER_AS_REPLICA && routes.some((route) => this.refuses(client, command, route)))
      return false;
    if (where === placement.BORROW) {
      if (this.borrows(client, argv, positions, routes)) return false;
      // no node can lend: what the others have is read
      where = placementOf(known & ~placement.LACKS_KEYS);
    }
    if (where <= placement.READ_FIRST) {
      const { locks } = this.cluster;
      if (!hasKeys && positions.some((i, k) => !locks.isFree(slots[k]) && this.multiKeyLeases.waits(client, argv, i)))
        return false;
      // if its keys have different homes it must not be dropped with another write: a part would come back alone
      if (command.write && routes.some((route) => route.firmWrite !== first.firmWrite))
        for (const slot of slots) this.cluster.undecided.holdsUp(slot);
      if (slots.some((slot) => this.mustWait(client, argv, slot))) return false;
    }
    switch (where) {
      case placement.RUN:
        return this.go(client, command, argv, command.write && slots.some((slot) => this.isUndecided(slot)));
      case placement.READ_FIRST:
        this.freshen(client, argv, positions);
        return false;
      case placement.ANSWER_AS_REPLICA:
        return this.answersAsReplica();
      case placement.SPLIT:
        // arguments that make no sense as a whole make none in parts; the handler says so
        if (!isWhole(command, argv, positions)) return true;
        scatter(this.forwardSender, this.runner, client, command, argv, positions, routes);
        return false;
      default:
        // several coordinators: one of them borrows the others' keys and writes to all their replicas
        if (!together) client.underWay.barrier = true;
        this.forwardSender.send(
          client,
          command,
          argv,
          routes.find((r) => r.coordinator === null && !r.nobody) ?? first,
        );
        return false;
    }
  }

  /** Borrows those of a command's keys that others coordinate, then runs it again. False if no node can lend. */
  private borrows(client: Client, argv: Argv, positions: number[], routes: readonly Route[]): boolean {
    const options = this.usualRead();
    const read = (places: readonly KeyPlace[]) => this.readFor(places, options);
    return this.multiKeyLeases.begins(client, argv, positions, routes, read, client.mustRead);
  }

  /** Reads keys from R replicas, then runs the command again. */
  private freshen(client: Client, argv: Argv, positions: number[], options = this.usualRead()): void {
    const { runner } = this;
    const places = new Map<string, KeyPlace>();
    for (const i of positions) {
      const db = runner.dbOf(argv, i);
      const key = argv.str(i);
      places.set(`${db.index}:${key}`, runner.store.placeOf(db, key));
    }
    runner.suspend(client, argv);
    this.readFor([...places.values()], options).then(
      () => {
        client.fresh = true;
        runner.retry(client);
      },
      (error) =>
        runner.failWaiting(client, error instanceof ReplyError ? error : new ReplyError(`ERR ${String(error)}`)),
    );
  }

  /** Reads keys from R replicas for a command. */
  private async readFor(places: readonly KeyPlace[], options: ReadOptions): Promise<void> {
    this.counts.freshened++;
    await Promise.all(places.map((p) => this.cluster.reads.read(p, options)));
  }

  private usualRead(): ReadOptions {
    return { r: this.cluster.options.r, min: this.call.routes.readMin(), timeoutMs: 0 };
  }

  /** May the present command use a key that it has not named? Only if no other node has to be asked about it. */
  mayAlsoUse(client: Client, { key, slot }: KeyPlace): boolean {
    const { cluster, replicaAcks } = this;
    this.waitForReplicas.unnamedAt = this.runner.clock.monotonic();
    if (cluster.isAlone) return true;
    const partition = this.runner.keys.partitionOf(slot);
    const { coordinator, nobody } = cluster.routes.of(partition);
    if (coordinator !== null || nobody || client.mustRead) return false;
    // replicas check only the keys that a command names
    if (cluster.majority.routesOf(key).writeMin() > 1) return false;
    if (cluster.repair.tenure[partition] !== 1 || !cluster.locks.isFree(slot)) return false;
    if (cluster.undecided.isDoubtful(slot) || replicaAcks.reruns.isBusy(slot)) return false;
    this.call.partition = -1;
    return true;
  }

  // ------------------------------------------------------------------ after a command

  /** The handler has run: sends its writes, and has its reads compared. */
  leave(client: Client, command: Command, argv: Argv, start: number, end: number, failed: boolean): void {
    const { cluster, runner } = this;
    const changes = runner.keys.undoLog.endCommand();
    if (cluster.isAlone || cluster.ring.layout === null) {
      runner.keys.outbox!.clear();
      return;
    }
    this.call.effects = runner.effects;
    runner.effects = null;
    if (this.call.effects !== null && breaks.tellsAtOnce) {
      for (const run of this.call.effects) run();
      this.call.effects = null;
    }
    const request =
      client instanceof InternalClient && client.tag !== 0 && runner.keys.outbox!.count > 0
        ? this.requestOf(client, command, argv, replyBytes(runner.output.w.buf, start, end))
        : null;
    const read = this.call.firm && command.onlyKey === 0 ? this.onlyRead(argv, client, changes) : NOTHING;
    const wrote = cluster.fanOut.replicate(this.call, request, read);
    runner.keys.firm = false;
    if (this.multiKeyLeases.hasKeys(client)) this.multiKeyLeases.ran(wrote >= 0 ? cluster.replicator.ticket() : null);
    if (wrote >= 0) {
      const ticket = cluster.replicator.ticket();
      const { lastGroup, moreGroups } = cluster.fanOut;
      const group = lastGroup!;
      this.operations.enter(ticket, wrote, client, argv, start, end, true, group, moreGroups, changes);
      this.order.ran(client, ticket, false, false);
      if (this.call.timeoutMs > 0) cluster.replicator.limit(ticket, group, this.call.timeoutMs);
      runner.output.wake();
      return;
    }
    runner.keys.undoLog.forget(changes);
    // a reply that comes later is made of others, which are compared
    if (end > start && command.keyed && !command.local) this.compare(client, command, argv, start, end, failed);
    // a command without a reply will have one later
    if (client instanceof InternalClient && client.connectionId > 0 && end > start)
      this.forwardReceiver.replyEarly(client, runner.output.w.buf, start, end);
    // it has neither written nor read, so there is nothing to wait for
    for (const run of this.call.effects ?? []) run();
  }

  /** The keys that a write has only read, if they may still change under it: undecided ones, and all for a minimum. */
  private onlyRead(argv: Argv, client: Client, changes: UndoRecord | null): readonly KeyPlace[] {
    if (changes === null) return NOTHING;
    const hasMinimum = this.call.routes.writeMin() > 1;
    const places = this.operations
      .placesOf(client, argv)
      .filter((x) => hasMinimum || this.cluster.undecided.isOpen(x.slot));
    if (places.length === 0) return NOTHING;
    const written = new Set<string>();
    for (let c: UndoRecord | null = changes; c !== null; c = c.next) written.add(`${c.o.db}:${c.o.key}`);
    return places.filter((place) => !written.has(nameOf(place)));
  }

  /** The name of a forwarded command, and whether its only write may answer it at the node that it came from. */
  private requestOf(client: InternalClient, command: Command, argv: Argv, reply: Buffer): RequestName {
    // what it publishes comes before its reply, and under `always` it is answered when it is on disk
    const rides =
      client.mayPiggyback &&
      (this.call.effects === null || !command.restsOnState(argv)) &&
      this.call.group === null &&
      this.runner.keys.outbox!.count === 1 &&
      this.runner.store.journal.policy !== 'always';
    return { tag: client.tag, id: client.number, reply, rider: rides ? client : null };
  }

  /**
   * Has replicas compare what a command has read. If nobody is asked, it is still an operation when it has seen an
   * undecided write: it must run again if that is taken back.
   * @param failed it has replied with an error, which may depend on its keys, or may come from before it looked at them
   */
  private compare(client: Client, command: Command, argv: Argv, start: number, end: number, failed: boolean): void {
    const { cluster, runner } = this;
    const { keys } = runner;
    let op = -1;
    let group: Group | null = null;
    let hasSeenOpen = false;
    const one = command.onlyKey > 0;
    const looks = command.spec.looks === true;
    const positions = one ? ONE : (runner.table.keyPositions(command.spec, argv) ?? []);
    for (let k = 0; k < positions.length; k++) {
      const i = one ? command.onlyKey : positions[k];
      const db = runner.dbOf(argv, i);
      const { buf, offsets } = argv;
      const from = offsets[2 * i];
      const to = offsets[2 * i + 1];
      const slot = one ? this.call.slot : argv.slot(i);
      const { read } = one ? this.call.route! : this.call.routes.of(keys.partitionOf(slot));
      const asks = this.call.compares && read.targets.length > 0 && (!failed || keys.isResident(db, argv.str(i), slot));
      if (!asks && !cluster.undecided.isOpen(slot)) continue;
      if (!this.call.foreign) cluster.undecided.reads(slot, cluster.replicator.ticket().n);
      hasSeenOpen ||= !asks;
      if (!asks) continue;
      group ??= read;
      const hash =
        one && !failed
          ? keys.lastHash()
          : keys.isResident(db, argv.str(i), slot)
            ? keys.hashOf(db, buf, from, to, slot, !looks)
            : 0;
      if (op < 0) op = cluster.replicator.begin(read);
      else cluster.replicator.join(cluster.replicator.ticket(), read);
      cluster.replicator.compare(read, op, db.index, buf, from, to, hash, looks);
    }
    if (op < 0 && !hasSeenOpen) return;
    group ??= this.nobody;
    if (op < 0) op = cluster.replicator.begin(group);
    const ticket = cluster.replicator.ticket();
    this.operations.enter(ticket, op, client, argv, start, end, false, group, null, null);
    this.order.ran(client, ticket, this.call.foreign, !one);
  }

  /**
   * Sends the tick's writes to the replicas. Early replies leave first: if this node dies in between, others must not
   * know of a write while nobody knows what its connection had read before it (`server/forwarding/retry-queue`).
   */
  seal(): Ticket | null {
    const { replicator, peers } = this.cluster;
    if (this.forwardReceiver.hasEarly && replicator.open !== null && replicator.open.bytes > 0) peers.flush();
    this.forwardReceiver.hasEarly = false;
    return replicator.seal();
  }

  /**
   * Called between commands. In the middle of a long tick it sends what there is, so that the other nodes work while
   * this one continues.
   */
  pushIfLarge(): void {
    if (this.cluster.replicator.frameBytes < PUSH_BYTES) return;
    this.runner.output.flush();
    this.cluster.peers.flush();
  }

  // ------------------------------------------------------------------ what the cluster tells its server

  done(ticket: Ticket): void {
    this.replicaAcks.done(ticket);
    this.multiKeyLeases.done(ticket);
  }

  forward(peer: Peer, buf: Buffer, start: number, end: number, inOrder: boolean): void {
    this.forwardReceiver.forward(peer, buf, start, end, inOrder);
    this.pushIfLarge();
  }

  forwarded(peer: Peer, buf: Buffer, start: number, end: number): void {
    if (isUnknownThere(buf, start, end)) {
      const reply = Buffer.concat([buf.subarray(start, start + ID_BYTES), OLDER_RELEASE]);
      this.forwardSender.onReply(peer, reply, 0, reply.length);
    } else this.forwardSender.onReply(peer, buf, start, end);
  }

  lost(peer: Peer): void {
    this.runner.server.tracking.invalidation.lost(peer);
    this.forwardSender.lost(peer);
  }

  routesChanged(): void {
    if (!this.cluster.isWaiting && this.early.length > 0) for (const c of this.early.splice(0)) this.runner.retry(c);
    this.forwardSender.routesChanged();
  }

  sweep(now: number): void {
    this.runner.output.drainLate();
    this.forwardSender.sweep(now);
    this.backpressure.sweep(now);
    this.runner.blocking.sweep(now);
    this.runner.server.tracking.invalidation.sweep(now);
    this.backpressure.onRoom();
  }

  met(peer: Peer): void {
    this.remind(peer);
    this.runner.server.channels.met(peer);
    this.runner.server.tracking.invalidation.met(peer);
  }

  remind(peer: Peer): void {
    if (peer.link === null || !this.cluster.membership.isMember) return;
    this.runner.server.flushes.sayFloors(peer);
    this.runner.server.functions.met(peer);
    this.runner.server.endpoints.met(peer);
    this.runner.server.allKeys.scanOwners?.met(peer);
  }

  /**
   * May the connection's command wait for its keys? If not, it is tried again when everything before it is answered.
   */
  mayBlock(client: Client, command: Command, argv: Argv): boolean {
    return this.cluster.isAlone || this.order.mayBegin(client, command, argv, true);
  }

  onAwait(peer: Peer, r: ByteReader): void {
    this.runner.blocking.onAwait(peer, r);
  }

  onWake(r: ByteReader): void {
    this.runner.blocking.onWake(r);
  }

  published(r: ByteReader): void {
    this.runner.server.channels.published(r);
  }

  /** The client that caches, if the write of this key that is being applied comes from its forwarded command. */
  forwarderOf(key: string): Client | null {
    const { tag, id } = this.cluster.receiver.applying;
    return this.forwardSender.cachingClient(tag, id, key);
  }

  changed(r: ByteReader): void {
    this.runner.server.tracking.invalidation.onChanges(r);
  }

  onFloors(peer: Peer, r: ByteReader): Promise<void> {
    return this.runner.server.flushes.onFloors(peer.id, r);
  }

  /** Called at the end of a tick. */
  goOn(): void {
    this.order.goOn();
  }

  wake(): void {
    this.runner.output.wake();
  }

  flush(): void {
    this.runner.output.flush();
  }
}
