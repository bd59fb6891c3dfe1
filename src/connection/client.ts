/**
 * The state of one client connection: everything that it carries from one command to the next.
 *
 * `Client` groups that state by its users in `server/`: its phase, unread input, queued output, a suspended command, routing, and
 * the commands that are in flight in the cluster.
 */

import type { ReplyError } from '../base/errors.ts';
import { OUTPUT_PAUSE_BYTES } from '../base/limits.ts';
import type { Connection } from '../ports/transport.ts';
import type { Argv } from '../resp/argv.ts';
import { RequestParser } from '../resp/parser.ts';
import type { ReplyWriter } from '../resp/reply.ts';
import type { SlicedWork, Waiter } from '../store/keyspace/sliced-work.ts';
import type { Arrivals } from './arrivals.ts';
import type { CommandStat } from './command-stat.ts';
import { ConnectionState, type Presence } from './connection-state.ts';
import type { KeyListing } from './key-listing.ts';
import type { OutputGate } from './output-gate.ts';
import type { RequestTrace } from './request-trace.ts';
import type { Session, Stamp } from './stamp.ts';
import type { Subscriptions } from './subscriptions.ts';
import type { TrackingState } from './tracking-state.ts';
import { ANY_KEY, type Reach, type Transaction, type Watched } from './transaction.ts';
import type { User } from './user.ts';
import type { WaitReason } from './wait-reasons.ts';
import type { WaitingCommand } from './waiting-command.ts';
import { WrittenPartitions } from './written-partitions.ts';

/** The modes of `CLIENT REPLY`: send all replies, send none, skip the current reply, or skip the next reply. */
export const REPLY_ON = 0;
export const REPLY_OFF = 1;
export const REPLY_SKIP = 2;
export const REPLY_SKIP_NEXT = 3;

/** Reserves the place of a reply in a client's output until the reply is available, so that replies stay in order. */
export class ReplyPlaceholder {
  readonly client: Client;
  bytes: Buffer | null = null;
  /** The time at which the tick of the command began. */
  at = 0;
  /** The statistics of the command that another node runs for this client, and of its commands if it is an `EXEC`. */
  stat: CommandStat | null = null;
  parts: readonly CommandStat[] | null = null;
  /**
   * The kind of the command, if the placeholder replaces the reply of a command that ran on this node. If the new reply
   * is an error, the statistics have not counted that error yet.
   */
  replaces: 'read' | 'write' | null = null;
  /** True if the client has turned this reply off with `CLIENT REPLY`. */
  isMuted = false;
  /** True if `bytes` is a buffer that other clients may get too. */
  isShared = false;
  /** Callbacks that run when this reply and all earlier replies are available (`Output.runInTurn`). */
  inTurn: (() => void)[] | null = null;
  /** A gate that holds this reply and all later output, or null. */
  gate: OutputGate | null = null;
  /** The stamp of the command, if it belongs to a session. `isWithheld` is true while its error waits. */
  stamp: Stamp | null = null;
  isWithheld = false;
  /** The number of replies in the tick's output that it stands for (`Output.enclose`). It is 0 if it is filled later. */
  enclosed = 0;
  /** True if each of its replies leaves as `INDOUBT`, because no second node has a message of its command. */
  isInDoubt = false;
  trace: RequestTrace | null = null;

  constructor(client: Client) {
    this.client = client;
  }
}

/** Something that a reply waits for, such as a quorum batch (`cluster/quorum/quorum-batch`). */
interface Decision {
  readonly isDone: boolean;
}

/** The value of `UnderWay.lane` when a connection's commands are in flight at more than one node. */
export const SEVERAL = Symbol('several');

/** How a command in flight uses its keys: in order at one coordinator, beside other commands, or as a split read. */
export type KeyUse = 'in-order' | 'beside' | 'split';

/**
 * Tracks the commands that one connection has in flight in the cluster. `server/routing/connection-order` uses it to
 * decide whether the next command must wait for them.
 */
export class UnderWay {
  /** The quorum batch for which the connection's latest locally computed reply waits. */
  quorumBatch: Decision | null = null;
  /**
   * What the latest read that this node served as a replica waits for. `multiKeyReplicaRead` is the same for the latest
   * such read of several keys, some of which this node may coordinate.
   */
  replicaRead: Decision | null = null;
  multiKeyReplicaRead: Decision | null = null;
  /**
   * The coordinator of the commands in flight: undefined if there are none, null for this node, another node, or
   * `SEVERAL`. `writeLane` is the same for the writes alone.
   */
  lane: unknown = undefined;
  writeLane: unknown = undefined;
  /** True if a script or transaction that may use any key is in flight. */
  hasScript = false;
  /** True if a command whose reply the client has turned off is in flight. */
  hasMuted = false;
  /** True if one of the connection's writes was answered with `it may have run`. */
  hasDoubt = false;
  /** True if a command is in flight whose keys are not listed in `keys`. */
  hasUnlisted = false;
  /**
   * The hashes of the keys in flight, recorded from the first command that may run beside others (see
   * `ClientRouting.runsBeside`). Each has the way in which its latest command runs.
   */
  keys: Map<number, KeyUse> | null = null;
  /** True if a command that runs beside others is in flight. */
  hasBeside = false;
  /** The gate that opens when the other nodes know of the connection's latest subscription, or null. */
  subscription: OutputGate | null = null;
  /** True if the next command must wait until all earlier commands are answered. */
  hasBarrier = false;
  /** The epoch of the routing table when the first of the commands in flight began. */
  epoch = 0;
  /** Number of the connection's commands that are in flight at other nodes. */
  forwardedCount = 0;
  /** For each other node, the id of the latest write that it has run for this connection; null before the first. */
  private lastWriteByNode: Map<unknown, number> | null = null;
  /** A counter that increases whenever the connection's commands have to be sent again. */
  turn = 0;
  /** When another node last answered one of the connection's commands, on the clock of `Peers.commandTime`. */
  answeredAt = 0;
  /** The `PendingCommand.order` of the latest command that another node has run for this connection. */
  lastRun = 0;
  /** The `PendingCommand.order` of the latest write that was forwarded to a key group. */
  lastGroupWrite = 0;
  /** The number of the connection's unanswered commands that a coordinator's CLIENT PAUSE has returned. */
  pausedCount = 0;
  /** True if the client left or was dismissed during such a pause. None of its commands is sent again. */
  isAbandoned = false;

  /** Resets the state when a command begins and all earlier commands have been answered. */
  reset(epoch: number, hasBarrier: boolean): void {
    this.quorumBatch = null;
    this.lane = this.writeLane = undefined;
    this.hasScript = this.hasMuted = this.hasDoubt = this.hasUnlisted = this.hasBeside = false;
    this.keys = null;
    this.hasBarrier = hasBarrier;
    this.epoch = epoch;
  }

  /** Records that a command is in flight at the coordinator `lane`. */
  noteLane(lane: unknown, writes: boolean): void {
    this.lane = this.lane === undefined || this.lane === lane ? lane : SEVERAL;
    if (writes) this.writeLane = this.writeLane === undefined || this.writeLane === lane ? lane : SEVERAL;
  }

  /**
   * Records that another node has run a command.
   * @param node the node that ran the command if it is a write, otherwise null
   * @param id the command's id at that node
   */
  noteRun(order: number, node: unknown, id: number): void {
    this.lastRun = Math.max(this.lastRun, order);
    if (node === null) return;
    this.lastWriteByNode ??= new Map();
    if ((this.lastWriteByNode.get(node) ?? 0) < id) this.lastWriteByNode.set(node, id);
  }

  /** Returns true if `node` has run a write of this connection that was sent after the command `id`. */
  hasRunAfter(node: unknown, id: number): boolean {
    return (this.lastWriteByNode?.get(node) ?? 0) > id;
  }
}

/** This many bytes behind the end of a client's input count as used, because the buffer may have been used before. */
const TOUCHED_BYTES = 1024 * 1024;

/** The input that a client has sent and that has not been executed yet. */
export class ClientInput {
  readonly parser = new RequestParser();
  /** Bytes [start, end) could not be executed yet. */
  buffer: Buffer | null = null;
  start = 0;
  end = 0;
  /** The bytes that the client had taken from its socket at the last periodic check under `HOLD.backlog`, or -1. */
  takenBytes = -1;
  /** True if the client's commands wait for something without a time limit, so that its socket must still be read. */
  isStuck = false;
  /** The wall-clock time at which the client was last seen to wait for the server, in ms. */
  waitedMs = 0;
  /** The wall-clock time at which input last arrived, in ms. */
  lastMs = 0;
  /** When the input in `buffer` arrived. It is not null while there is any. */
  arrivals: Arrivals | null = null;

  /** The memory that the buffer takes, in bytes. The end of a large buffer takes none until it is written to. */
  get bytes(): number {
    return Math.min(this.buffer?.length ?? 0, this.end + TOUCHED_BYTES);
  }

  get unreadBytes(): number {
    return this.buffer === null ? 0 : this.end - this.start;
  }
}

/** The replies of a client that can't be sent at the end of their own tick (`server/execution/output`). */
export class ClientOutput {
  /** Reply placeholders, and the replies that wait behind them, in order. */
  queue: (Buffer | ReplyPlaceholder)[] | null = null;
  /** The bytes of the complete replies that wait in the queue, without those that clients share. */
  queuedBytes = 0;
  /** The final output that has left the queue, and the gates that hold it, in order. Null if there is no gate. */
  gated: (Buffer | ReplyPlaceholder | OutputGate)[] | null = null;
  /** The gate that was last put before this output, or null. */
  lastGate: OutputGate | null = null;
  /** The messages that must follow the reply of a suspended transaction, because it has subscribed. */
  afterReply: Buffer[] | null = null;
  /** The long buffers that other clients may share and that the socket may still write from, each with `netOut` behind it. */
  sharedWrites: { readonly buf: Buffer; readonly end: number }[] | null = null;
  /** The bytes in `gated` and `afterReply`. */
  withheldBytes = 0;
  /** Number of reply placeholders that are not filled yet. */
  placeholders = 0;
  /** Number of reply placeholders that have `inTurn` callbacks waiting. */
  turns = 0;
  /** True from the start of a command that may write until its reply has been given to the output. */
  mayHaveWritten = false;
  /** True if the connection is to be closed once the queue has been sent. */
  endsWithQueue = false;
  /** True if the queue may have replies that can be sent now. */
  hasRepliesReady = false;
  /** The time since which the unsent output has exceeded the soft limit; 0 while it is within the limit. */
  slowSince = 0;
  /** The output buffers that the socket may still be writing from (`server/execution/lent-buffers`). */
  loans: { buf: Buffer; users: number }[] | null = null;

  /** True if earlier output waits, so that further output must join the queue. */
  get isWaiting(): boolean {
    return this.queue !== null || this.gated !== null;
  }
}

/** The state of a client's suspended command (`server/execution/suspension`). Later input waits behind it. */
export class ClientSuspension implements Waiter {
  /** The ticket of the command's present wait, or null if no command waits. */
  wait: { readonly reason: WaitReason } | null = null;
  /** True if any command of the client has ever waited. */
  hasWaited = false;
  /** The record of the client's current command, if that command has waited. Otherwise null. */
  command: WaitingCommand | null = null;
  /** The trace of the command's request, unless the client has asked for the wait. */
  trace: RequestTrace | null = null;
  /** A copy of the command's arguments. */
  argv: Argv | null = null;
  /** Long work that is done in time slices before the command runs again. */
  ahead: SlicedWork<unknown> | null = null;
  /** Called once, when the command stops waiting. */
  onResume: (() => void) | null = null;
  /** Identifies the wait of a blocking command (`server/execution/blocking`); 0 for none. */
  blockId = 0;
  /** True if a blocking command has found nothing and waits for its keys to change. */
  isBlocked = false;
  /** True if the blocking command's wait has a timeout. */
  hasTimeout = false;
  /** True if the blocking command's latest attempt was refused before it ran, and so counts as a rejected call. */
  isRefused = false;

  get isWaiting(): boolean {
    return this.wait !== null;
  }
}

/**
 * The state that a script or transaction keeps between runs. It can't wait while it runs, so it is rolled back and
 * restarted whenever it needs something from the disk or from another node.
 */
export class Progress {
  /** Number of restarts so far. */
  runs = 0;
  /** The scripts that have been requested from other nodes. */
  readonly soughtScripts = new Set<string>();
  /** True if a read quorum has confirmed this node's libraries for the command, and null if none was asked. */
  areLibrariesConfirmed: boolean | null = null;
  /** The replies that earlier runs have waited for, keyed by the call's number within the script and its arguments. */
  readonly replies = new Map<string, Buffer | ReplyError>();
  /** The replies of a transaction's commands that can't be undone, by position. Such a command runs only once. */
  readonly lastingReplies = new Map<number, Buffer | Promise<(out: ReplyWriter) => void>>();
  /** The number of runs that have read the time and asked for more data (`commands/core/run-clock`). */
  timedRequests = 0;
  /** The time that all further runs see, in ms since 1970. Null if each run reads the clock. */
  keptTimeMs: number | null = null;
  /** The monotonic time, in ms, at which the first run that was paused or waited for a reply began. */
  began: number | null = null;
  /** The number of times that the script was paused and could not continue. */
  lostPauses = 0;
  /** When a wait last counted as a lost pause, in monotonic ms. */
  waitedAt = Number.NEGATIVE_INFINITY;
  /** True if `SCRIPT KILL` or `FUNCTION KILL` has asked the script to end. */
  isKilled = false;
  listing: KeyListing | null = null;
  /** True if the transaction has subscribed its client, so that its reply has a confirmation. */
  hasSubscribed = false;
  /**
   * True if a dry run has found the keys that are needed after a step without undo (`commands/scripting/rehearsal`).
   */
  isRehearsed = false;
  /** True if the command keeps other commands from its keys between its runs, so that it is sure to finish. */
  keepsKeys = false;
  /** Lets other commands use the keys that the command has kept last. A second call does nothing. */
  release: (() => void) | null = null;
  fetched: FetchedValues | null = null;

  /** Makes the rerun of a transaction repeat its confirmations, because an internal client must not subscribe. */
  inheritSubscriptions(earlier: Progress): void {
    this.hasSubscribed = true;
    for (const [position, reply] of earlier.lastingReplies) this.lastingReplies.set(position, reply);
  }
}

/** The values that a `SORT` has fetched from keys that it can't use itself (`commands/keys/sort-patterns`). */
export class FetchedValues {
  /** True if the command has had too many keys to lease. It then fetches all further keys too. */
  isTooWide = false;
  /** The reason why a value could not be fetched, or null. */
  error: unknown = null;
  /** The values by a hash's field, or by null for strings, and then by key. */
  private readonly byField = new Map<string | null, Map<string, string | null>>();

  has(key: string, field: string | null): boolean {
    return this.byField.get(field)?.has(key) ?? false;
  }

  get(key: string, field: string | null): string | null {
    return this.byField.get(field)?.get(key) ?? null;
  }

  set(key: string, field: string | null, value: string | null): void {
    this.byField.getOrInsertComputed(field, () => new Map()).set(key, value);
  }
}

/** The facts that `server/routing/router` needs to decide where the client's current command runs. */
export class ClientRouting {
  /** True if the command's keys have just been read from a quorum of replicas. */
  hasQuorumRead = false;
  /** True if the command's keys must be read from a quorum, even if this node believes that it is in sync. */
  needsQuorumRead = false;
  /** True if a read must go to the coordinator, even if this node is a replica. */
  readsAtCoordinator = false;
  /** When the connection last sent a command that may wake a blocked client, in ms since 1970. */
  pushedAt = Number.NEGATIVE_INFINITY;
  /** True if the command must not be forwarded, and so acquires leases on the keys of other nodes. */
  mustRunHere = false;
  /** True for an `EXEC` that must run here because it has a command about its connection or its node. */
  concernsConnection = false;
  /** True for a script or `EXEC` with a command that may see more than its own keys (`CommandSpec.follows`). */
  seesMore = false;
  /** The most that the current script or `EXEC` may touch. */
  reach: Reach = ANY_KEY;
  /** True if the command's keys have several coordinators, and later commands on other keys need not wait for it. */
  runsBeside = false;
  /** True if the command runs as a split read (`server/routing/split-reads`). */
  isSplit = false;
  /** The partitions written since the last `WAIT`; null if the command does not come from a connection of this node. */
  written: WrittenPartitions | null = new WrittenPartitions();
}

/**
 * The source of a client's commands: a connection, this node itself, or another node that has forwarded them. The last
 * two are an `InternalClient`, and have the id 0.
 */
export type Origin = 'connection' | 'internal' | 'forwarded';

export class Client {
  /** The id that commands show and accept. In a cluster it is unique among all nodes, and needs more than 32 bits. */
  id: number;
  /** The connection's number in this process, from 1. Forwarded commands and a group's receipts carry it in 32 bits. */
  readonly serial: number;
  readonly connection: Connection;
  origin: Origin = 'connection';
  state: ConnectionState;
  readonly input = new ClientInput();
  readonly output = new ClientOutput();
  readonly suspension = new ClientSuspension();
  readonly routing = new ClientRouting();
  readonly underWay = new UnderWay();
  /** The database that the client has selected. */
  db = 0;
  resp: 2 | 3 = 2;
  name = '';
  libName = '';
  libVersion = '';
  /** True if `CONFIG GET` has told this connection the number of databases (`services/failover/stackexchange`). */
  hasReadDatabases = false;
  /** The logged-in user; null for a forwarded command whose permissions the sending node has checked. */
  user: User | null = null;
  isAuthenticated = true;
  /** True if the user may do everything, so that ACL checks are skipped. `Users` keeps this up to date. */
  hasAllRights = true;
  /** The wall-clock times, in ms, at which the client connected and at which it last sent or received data. */
  createdMs: number;
  lastMs: number;
  /** Name of the last command, with its subcommand (`client|list`). */
  lastCommand = '';
  isMonitor = false;
  /** True if the client has connected to `sentinel-port`, where the node behaves as a Sentinel and serves no data. */
  isSentinel = false;
  /**
   * True once the client has sent `DYNAMO ALLKEYS`, as the `gramme` tool does. It then gets all keys from this node, is
   * never sent to another one, and does not count as part of the cluster's usual load.
   */
  isTool = false;
  noEvict = false;
  noTouch = false;
  /** True after `CLIENT CAPA goodbye`. Such a client leaves a stopping node by itself, and may get a goodbye push. */
  wantsGoodbye = false;
  /** True after `CLIENT CAPA message-ids`. A push with the id of each Pub/Sub message then precedes that message. */
  wantsMessageIds = false;
  /** True after `CLIENT CAPA resume`. The client is then told its position as a subscriber, and that it is still blocked. */
  wantsResume = false;
  /** True after `CLIENT CAPA whole-cluster`. The node then answers for all nodes, whatever it does for cluster clients. */
  wantsWholeCluster = false;
  /** True if the client has sent `READONLY`. */
  readsReplicas = false;
  replyMode = REPLY_ON;
  /** The session that `DYNAMO SESSION` has opened on the connection, and the name of the current command in a session. */
  session: Session | null = null;
  stamp: Stamp | null = null;
  /** For an internal client, the waiting client on whose behalf it runs a command. */
  onBehalfOf: Client | null = null;
  /**
   * A correction to the measured duration of the current command, in ms. It adds the time that internal clients have
   * worked for the command, and subtracts the time that the command has only waited.
   */
  extraMs = 0;
  subscriptions: Subscriptions | null = null;
  /** The options of `CLIENT TRACKING`; null while tracking is off. */
  tracking: TrackingState | null = null;
  /** The commands queued since `MULTI`, and the keys that the client watches. */
  transaction: Transaction | null = null;
  watched: Map<string, Watched> | null = null;
  /** The heap memory that the client holds between commands, in bytes (`connection-memory.ts`). */
  stateBytes = 0;
  /** True while `EXEC` runs the queued commands. */
  isInExec = false;
  /** When the latest `EVAL` arrived, or the first one of a transaction, in monotonic ms. */
  scriptSince = Number.POSITIVE_INFINITY;
  /** The state that the current script, transaction or `SORT` keeps across restarts; null if it has not needed any. */
  progress: Progress | null = null;
  /** Number of commands that have begun. A command that waits counts once. */
  commands = 0;
  /** Number of completed commands, including those in transactions and scripts (`tot-cmds`). */
  calls = 0;
  /** Number of reads from the socket, and the bytes received and sent. */
  reads = 0;
  netIn = 0;
  netOut = 0;

  constructor(id: number, connection: Connection, now: number, serial = 0) {
    this.id = id;
    this.serial = serial;
    this.connection = connection;
    this.state = new ConnectionState(connection);
    this.createdMs = now;
    this.lastMs = now;
  }

  /** Takes a new id, and forgets what `RESET` leaves of the program that has used the connection. */
  renew(id: number, now: number): void {
    this.id = id;
    this.createdMs = now;
    this.calls = this.netIn = this.netOut = 0;
    this.output.sharedWrites = null;
    this.isTool = this.hasReadDatabases = false;
    this.routing.written = new WrittenPartitions();
  }

  /** True once the node has forgotten the client. A command asks `presence` instead. */
  get isClosed(): boolean {
    return this.state.phase === 'closed';
  }

  /** The connection of this node that waits for the client's current command, or null if there is none. */
  get requester(): Client | null {
    return this;
  }

  /** The address of the connection that has sent the current command, on whichever node. The slow logs show it. */
  get callerAddress(): string {
    return this.connection.remote;
  }

  get callerName(): string {
    return this.name;
  }

  /** Says whether somebody still waits for the client's current command. */
  get presence(): Presence {
    const { state, suspension } = this.requester ?? this;
    // A connection closes behind the reply of the command that has closed it, even if that command must wait.
    return state.phase === 'closing' && !suspension.isWaiting ? 'gone' : state.presence;
  }

  /** The memory that the client's input, unsent output, queued or suspended commands and other state take, in bytes. */
  get bytes(): number {
    const commands = (this.transaction?.bytes ?? 0) + (this.suspension.argv?.buf.length ?? 0);
    const output = this.unsentBytes + (this.isSlowReader ? this.output.queuedBytes : 0);
    return this.input.bytes + (this.connection.heldBytes ?? 0) + output + commands + this.stateBytes;
  }

  /** The bytes of output that count against `client-output-buffer-limit`. */
  get unsentBytes(): number {
    return this.connection.pending() + this.output.withheldBytes;
  }

  /** True if so many replies are unread that the client's next commands must wait. */
  get isSlowReader(): boolean {
    return !this.isClosed && OUTPUT_PAUSE_BYTES.isExceededBy(this.connection.pending());
  }

  /** True if the client has turned off the reply to the current command. */
  get isMuted(): boolean {
    return this.replyMode === REPLY_OFF || this.replyMode === REPLY_SKIP;
  }

  /** True if all input that has arrived has begun to run, and no transaction is open. */
  get isBetweenRequests(): boolean {
    return this.input.buffer === null && this.transaction === null;
  }

  /** True if any of the client's commands is still in flight in the cluster. */
  get isBehind(): boolean {
    return this.output.placeholders > 0 || this.output.turns > 0 || this.underWay.quorumBatch?.isDone === false;
  }

  keepProgress(): Progress {
    return (this.progress ??= new Progress());
  }

  /** Resets the state of the current command after it has ended, whether or not it succeeded. */
  endCommand(): void {
    this.isInExec = this.routing.mustRunHere = this.routing.concernsConnection = this.routing.seesMore = false;
    this.routing.reach = ANY_KEY;
    this.progress = null;
    if (this.replyMode === REPLY_SKIP_NEXT) this.replyMode = REPLY_SKIP;
    else if (this.replyMode === REPLY_SKIP) this.replyMode = REPLY_ON;
  }
}
