/**
 * Records each command that has run on this node while its reply waits for other replicas, which may still refuse the
 * write or report newer state.
 *
 * The replicator collects the commands of one tick (one turn of the event loop) in a quorum batch, and knows each only
 * as a numbered *operation*. This file keeps a table for each batch with what is needed to replace a command's reply,
 * undo its writes and run it again. This is a hot path, so entries and tables are pooled, and a command's arguments are
 * copied only if it may run again.
 *
 *     from       to         when
 *     ANSWERED   WAITING    a pooled entry is reused for a command that has just run
 *     WAITING    ANSWERED   the quorum batch is done, and the reply has been sent
 *                FAILED     too few replicas are reachable: the client gets an error, and the write is kept
 *                RETRACTED  the reply is cancelled, because it rests on stale data or the write must be undone
 *     RETRACTED  RERUN      the write is rolled back (`way-back.ts`), and the command runs again
 *                IN_DOUBT   the write is dropped on this node, but another node may have it
 *                FAILED     the command has run too often, or a later write of its connection may have taken effect
 *
 * Invariant: a command runs again only by way of RETRACTED, and never after its write was dropped.
 */

import { assert } from '../../base/assert.ts';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { Pool, spoilBytes } from '../../base/pool.ts';
import { tunable } from '../../base/tunable.ts';
import type { QuorumBatch, ReplicaSet } from '../../cluster/quorum/quorum-batch.ts';
import type { SentOperation } from '../../cluster/replication/fan-out.ts';
import { FINAL, type ReplyCache } from '../../cluster/replication/reply-cache.ts';
import type { CommandTable } from '../../commands/core/table.ts';
import type { Client, Progress } from '../../connection/client.ts';
import type { Stamp } from '../../connection/stamp.ts';
import { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import type { Store } from '../../store/store.ts';
import { type InternalClient, isInternal, isRerun } from '../execution/internal-client.ts';
import { type CurrentCommand, type Effects, NO_PARTITION } from './current-command.ts';
import type { LateReply } from './late-reply.ts';

/** The largest numbers of unused operations and tables that the pools keep. */
const SPARE_OPERATIONS = tunable('spare-operations', 65_536, 1);
const SPARE_TABLES = tunable('spare-operation-tables', 4096, 1);
/** A spare table keeps at most this many bytes for arguments. */
const MAX_SPARE_BYTES = 32 * 1024;
/** The value of `Operation.argsAt` if the command's arguments were not kept. */
const NO_ARGUMENTS = -1;

/** A read from this node's copy of a key that another node coordinates. Any other read has the kind `READ`. */
export const REPLICA_READ = 0;
export const READ = 1;
/** A write whose reply depends on the old value, so that replicas with newer state may refuse it. */
export const CONDITIONAL_WRITE = 2;
/** A conditional write that is dropped unless another node accepts it (`CurrentCommand.needsCopy`). */
export const COPIED_WRITE = 3;
/**
 * An unconditional write, such as a plain `SET`. Its reply does not depend on the old value, and it is never undone.
 */
export const PLAIN_WRITE = 4;
type Kind = typeof REPLICA_READ | typeof READ | typeof CONDITIONAL_WRITE | typeof COPIED_WRITE | typeof PLAIN_WRITE;

export const ANSWERED = 1;
export const WAITING = 2;
export const RETRACTED = 4;
export const RERUN = 8;
export const IN_DOUBT = 16;
export const FAILED = 32;
type State = typeof ANSWERED | typeof WAITING | typeof RETRACTED | typeof RERUN | typeof IN_DOUBT | typeof FAILED;

/** For each state, the bit mask of the states that may follow it. */
const NEXT_STATES: Record<State, number> = {
  [ANSWERED]: WAITING,
  [WAITING]: ANSWERED | FAILED | RETRACTED,
  [RETRACTED]: RERUN | IN_DOUBT | FAILED,
  [RERUN]: 0,
  [IN_DOUBT]: 0,
  [FAILED]: 0,
};

/** A command whose reply waits for a quorum batch, with everything needed to undo the command and run it again. */
export interface Operation {
  /** The operation's number within its quorum batch. */
  n: number;
  kind: Kind;
  state: State;
  /** A sequence number that orders all commands on this node. A rerun keeps the number of its first run. */
  order: number;
  client: Client;
  /** The command's reply is bytes [start, end) of the tick's output. */
  start: number;
  end: number;
  /** The deferred reply of a transaction, which has no bytes in the tick's output. Null for an ordinary reply. */
  lateReply: LateReply | null;
  /**
   * The offset of the command's arguments in `Table.args`, or `NO_ARGUMENTS` for an unconditional write.
   */
  argsAt: number;
  replicaSet: ReplicaSet;
  /** The further replica sets of a command whose keys have different replicas. Null if `replicaSet` is the only one. */
  replicaSets: readonly ReplicaSet[] | null;
  db: number;
  resp: 2 | 3;
  /** The undo records of the command's changes, the latest first. Null for an unconditional write in its first run. */
  changes: UndoRecord | null;
  /** True if the write has an attachment (`store/journal/attachments`). */
  hasAttachment: boolean;
  /** The pub/sub messages and notifications to send just before the reply. */
  effects: Effects | null;
  /** The state of a transaction that has subscribed, which a rerun must not do again. Null for any other command. */
  subscribed: Progress | null;
  /** The partition of the command's only key. Negative if the command has several keys. */
  partition: number;
  /** The value of `RemoteChanges.count` when the command ran, to detect later changes by other nodes. */
  remoteChangesSeen: number;
  /** The number of earlier runs of the command that were retracted. */
  reruns: number;
  /** The tag of the process that forwarded the command, or 0 if it was not forwarded. With `number` it forms an id. */
  tag: number;
  number: number;
  /** The command's name in its client's session. A write's `recordedReply` is recorded under it when it is committed. */
  stamp: Stamp | null;
  recordedReply: Buffer | null;
  /** True for a session's script or read of several keys, until a write has taken its reply along (`overtaken-reads.ts`). */
  awaitsWrite: boolean;
}

export function transition(op: Operation, to: State): void {
  assert((NEXT_STATES[op.state] & to) !== 0, 'an operation makes only the state transitions that NEXT_STATES allows');
  assert(to !== RETRACTED || op.kind !== PLAIN_WRITE, 'an unconditional write is never retracted');
  op.state = to;
}

export function isWrite({ kind }: Operation): boolean {
  return kind >= CONDITIONAL_WRITE;
}

/** Returns true if the operation's reply can still be cancelled, so that its command can be undone and run again. */
export function isRetractable(op: Operation | undefined): op is Operation {
  return op !== undefined && op.state === WAITING && op.kind !== PLAIN_WRITE;
}

/** Returns true if the journal must not store the operation's write until it is accepted or rolled back. */
export function holdsJournal(op: Operation): boolean {
  return op.kind === COPIED_WRITE || op.hasAttachment;
}

function kindOf(
  hasWritten: boolean,
  { conditional, needsCopy, isReplicaRead }: CurrentCommand,
  { quotas }: ReplicaSet,
): Kind {
  if (!hasWritten) return isReplicaRead ? REPLICA_READ : READ;
  if (!conditional) return PLAIN_WRITE;
  return needsCopy && quotas[0].need > 0 ? COPIED_WRITE : CONDITIONAL_WRITE;
}

/** The operations of one quorum batch by number, and the serialized arguments of the commands that may run again. */
interface Table {
  ops: Operation[];
  args: ByteWriter;
}

const NO_OPERATIONS: Operation[] = [];

/** Returns a quorum batch's operations, indexed by their numbers. The array may have gaps. */
export function operationsOf(quorumBatch: QuorumBatch): Operation[] {
  return quorumBatch.table === null ? NO_OPERATIONS : (quorumBatch.table as Table).ops;
}

export function replicaSetsOf({ replicaSet, replicaSets }: Operation): ReplicaSet[] {
  return replicaSets === null ? [replicaSet] : [replicaSet, ...replicaSets];
}

/** Returns a copy of the arguments of an operation's command. Unconditional writes do not keep their arguments. */
export function argumentsOf(quorumBatch: QuorumBatch, op: Operation): Argv {
  assert(op.argsAt !== NO_ARGUMENTS, 'an operation that may run again has kept its arguments');
  const { args } = quorumBatch.table as Table;
  const argv = new Argv();
  argv.readWithExtraKeys(new ByteReader(args.buf, op.argsAt, args.pos));
  return argv.copy();
}

export class Operations {
  private readonly store: Store;
  private readonly commands: CommandTable;
  private readonly current: CurrentCommand;
  private readonly replyCache: ReplyCache;
  private readonly spareOps = new Pool<Operation>(SPARE_OPERATIONS, (op) => Object.assign(op, blankOperation()));
  private readonly spareTables = new Pool<Table>(SPARE_TABLES, ({ args }) => spoilBytes(args.buf));
  private lastOrder = 0;

  constructor(store: Store, commands: CommandTable, current: CurrentCommand, replyCache: ReplyCache) {
    this.replyCache = replyCache;
    this.store = store;
    this.commands = commands;
    this.current = current;
  }

  /**
   * Records the command that has just run as an operation of the quorum batch. The caller adds a write's `changes`.
   * @param start The command's reply is bytes [start, end) of the tick's output.
   */
  record(
    quorumBatch: QuorumBatch,
    { n: opNumber, replicaSet, moreSets }: Readonly<SentOperation>,
    access: 'read' | 'write',
    client: Client,
    argv: Argv,
    start: number,
    end: number,
  ): Operation {
    const { current, store } = this;
    let table = quorumBatch.table as Table | null;
    if (table === null) {
      table = this.spareTables.take() ?? { ops: [], args: new ByteWriter(1024) };
      quorumBatch.table = table;
    }
    const op = this.spareOps.take() ?? blankOperation();
    const internal = isInternal(client);
    op.n = opNumber;
    op.kind = kindOf(access === 'write', current, replicaSet);
    transition(op, WAITING);
    op.order = isRerun(client) ? (client as InternalClient).order : ++this.lastOrder;
    op.client = client;
    op.start = start;
    op.end = end;
    op.argsAt = NO_ARGUMENTS;
    op.tag = internal ? client.tag : 0;
    op.number = internal ? client.number : 0;
    op.stamp = client.stamp;
    op.recordedReply = null;
    op.awaitsWrite = false;
    if (op.kind !== PLAIN_WRITE) {
      op.argsAt = table.args.pos;
      argv.writeWithExtraKeys(table.args);
    }
    op.replicaSet = replicaSet;
    op.replicaSets = moreSets;
    op.db = client.db;
    op.resp = client.resp;
    op.hasAttachment = current.attachment !== null;
    op.effects = current.effects;
    if (op.effects !== null) {
      quorumBatch.hasEffects = true;
      current.effects = null;
    }
    op.subscribed = client.progress?.hasSubscribed ? client.progress : null;
    op.partition = current.partition;
    op.remoteChangesSeen = store.keys.remoteChanges.count;
    if (holdsJournal(op)) quorumBatch.mayDrop = true;
    op.reruns = internal ? client.reruns : 0;
    table.ops[opNumber] = op;
    return op;
  }

  /** Returns a finished quorum batch's table and completed operations to the pools, and releases deferred replies. */
  recycle(quorumBatch: QuorumBatch): void {
    const table = quorumBatch.table as Table | null;
    if (table === null) return;
    quorumBatch.table = null;
    for (const op of table.ops) {
      if (op === undefined) continue;
      if (op.changes !== null) this.store.keys.undoLog.forget(op.changes);
      op.changes = null;
      if (op.state !== WAITING) continue;
      transition(op, ANSWERED);
      const { stamp, recordedReply } = op;
      if (recordedReply !== null)
        this.replyCache.record(stamp!.tag, stamp!.serial, stamp!.sequence, FINAL, recordedReply);
      op.stamp = op.recordedReply = null;
      op.lateReply?.confirm();
      op.lateReply = null;
      this.spareOps.recycle(op);
    }
    table.ops.length = 0;
    table.args.clear(MAX_SPARE_BYTES);
    this.spareTables.recycle(table);
  }

  /** Returns the keys that a command names in its arguments, each with its database and slot. */
  placesOf({ db }: { db: number }, argv: Argv): KeyPlace[] {
    const { commands, store } = this;
    const command = commands.resolve(argv);
    if (command === null) return [];
    const positions = command.onlyKey > 0 ? [command.onlyKey] : (commands.keyPositions(command.spec, argv) ?? []);
    const { databasesByNumber } = store.keys;
    return positions.map((position) =>
      store.placeOf(databasesByNumber[argv.databaseOf(position, db)], argv.str(position)),
    );
  }
}

function blankOperation(): Operation {
  return {
    n: 0,
    kind: READ,
    state: ANSWERED,
    order: 0,
    client: null as unknown as Client,
    start: 0,
    end: 0,
    lateReply: null,
    argsAt: NO_ARGUMENTS,
    replicaSet: null as unknown as ReplicaSet,
    replicaSets: null,
    db: 0,
    resp: 2,
    changes: null,
    hasAttachment: false,
    effects: null,
    subscribed: null,
    partition: NO_PARTITION,
    remoteChangesSeen: 0,
    reruns: 0,
    tag: 0,
    number: 0,
    stamp: null,
    recordedReply: null,
    awaitsWrite: false,
  };
}
