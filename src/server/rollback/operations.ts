/**
 * The operations of a ticket: what is known of each command of a tick while replicas may still refuse it or have news.
 *
 * The replicator counts operations and knows nothing of commands. This file keeps what is needed to patch a command's
 * reply, to undo its writes and to run it again, in a table by the operation's number, until nobody asks any more.
 * There is an entry for each command of a node in a cluster, so entries and tables are pooled, and a command's
 * arguments are only copied if it may run again.
 */

import { assert } from '../../base/assert.ts';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Group, Ticket } from '../../cluster/quorum/ticket.ts';
import type { CommandTable } from '../../commands/core/table.ts';
import { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import type { Store } from '../../store/store.ts';
import { type InternalClient, isInternal, isRerun } from '../execution/internal-client.ts';
import type { CurrentCommand, Effects } from './current-command.ts';

const SPARE_OPERATIONS = 65_536;
const SPARE_TABLES = 4096;
/** Tables whose arguments took more bytes than this are not reused. */
const MAX_SPARE_BYTES = 32 * 1024;

/** One operation of a ticket: what is needed to run its command again. */
export interface Operation {
  /** Its number in the ticket. */
  n: number;
  /** The place of its command's first run among all operations of this node. */
  order: number;
  client: Client;
  /** Its reply is bytes [start, end) of the tick's output. */
  start: number;
  end: number;
  /** Position of its arguments in the table's bytes; negative if nobody will ask for them. */
  argsAt: number;
  /** Its reply depends on the old value: it runs again if there was news. */
  mayRerun: boolean;
  group: Group;
  /** The groups of its other keys, if it has several. */
  groups: readonly Group[] | null;
  db: number;
  resp: 2 | 3;
  /** What it did, the latest first; null for a plain write in its first run. */
  changes: UndoRecord | null;
  /** What others may notice of it, when its reply goes out. */
  effects: Effects | null;
  /** The partition of its only key, negative if it has several. */
  partition: number;
  /** How much news of other nodes the keyspace had seen when it ran (`RemoteEvents.newsCount`). */
  newsSeen: number;
  wrote: boolean;
  /** As `CurrentCommand.needsCopy`. */
  needsCopy: boolean;
  /** It only reads, and another node coordinates. */
  isReplicaRead: boolean;
  /** Something else is sent in place of its reply. */
  isReplaced: boolean;
  /** How often its command had run before, because of news. */
  reruns: number;
  /** The command's name in the cluster if it was forwarded; `tag` is 0 for others. */
  tag: number;
  number: number;
}

/** A ticket's operations by number, and the arguments of those that may run again. */
interface Table {
  ops: Operation[];
  args: ByteWriter;
}

const NO_OPERATIONS: Operation[] = [];

/** A ticket's operations by number; some may be missing. */
export function operationsOf(ticket: Ticket): Operation[] {
  return ticket.table === null ? NO_OPERATIONS : (ticket.table as Table).ops;
}

export function groupsOf({ group, groups }: Operation): Group[] {
  return groups === null ? [group] : [group, ...groups];
}

/** An operation's arguments, in bytes of their own. Only for one that has kept them (`Operation.argsAt`). */
export function argumentsOf(ticket: Ticket, op: Operation): Argv {
  assert(op.argsAt >= 0, 'an operation that may run again has kept its arguments');
  const { args } = ticket.table as Table;
  const argv = new Argv();
  argv.read(new ByteReader(args.buf, op.argsAt, args.pos));
  return argv.copy();
}

export class Operations {
  private readonly store: Store;
  private readonly commands: CommandTable;
  private readonly current: CurrentCommand;
  private readonly spareOps: Operation[] = [];
  private readonly spareTables: Table[] = [];
  private lastOrder = 0;

  constructor(store: Store, commands: CommandTable, call: CurrentCommand) {
    this.store = store;
    this.commands = commands;
    this.current = call;
  }

  /**
   * Enters the present command into the ticket's table, as operation `n`.
   * @param start its reply is bytes [start, end) of the tick's output
   * @param groups the groups of its other keys, if it has several
   * @param changes what it did, as far as that was recorded
   */
  record(
    ticket: Ticket,
    n: number,
    client: Client,
    argv: Argv,
    start: number,
    end: number,
    wrote: boolean,
    group: Group,
    groups: readonly Group[] | null,
    changes: UndoRecord | null,
  ): void {
    const { current, store } = this;
    let table = ticket.table as Table | null;
    if (table === null) {
      table = this.spareTables.pop() ?? { ops: [], args: new ByteWriter(1024) };
      ticket.table = table;
    }
    const op = this.spareOps.pop() ?? blankOperation();
    const internal = isInternal(client);
    op.n = n;
    op.order = isRerun(client) ? (client as InternalClient).order : ++this.lastOrder;
    op.client = client;
    op.start = start;
    op.end = end;
    op.argsAt = -1;
    op.mayRerun = !wrote || current.firm;
    op.tag = internal ? client.tag : 0;
    op.number = internal ? client.number : 0;
    if (op.mayRerun) {
      op.argsAt = table.args.pos;
      argv.write(table.args);
    }
    op.group = group;
    op.groups = groups;
    op.db = client.db;
    op.resp = client.resp;
    op.changes = changes;
    op.effects = current.effects;
    if (op.effects !== null) {
      ticket.hasEffects = true;
      current.effects = null;
    }
    op.partition = current.partition;
    op.newsSeen = store.keys.remoteEvents.newsCount;
    op.wrote = wrote;
    op.needsCopy = wrote && current.needsCopy && group.quotas[0].need > 0;
    if (op.needsCopy) ticket.mayDrop = true;
    op.isReplicaRead = current.isReplicaRead;
    op.isReplaced = false;
    op.reruns = internal ? client.reruns : 0;
    table.ops[n] = op;
  }

  /** Nobody asks for the ticket's operations any more. */
  recycle(ticket: Ticket): void {
    const table = ticket.table as Table | null;
    if (table === null) return;
    ticket.table = null;
    for (const op of table.ops) {
      if (op === undefined) continue;
      if (op.changes !== null) this.store.keys.undoLog.forget(op.changes);
      op.changes = null;
      if (!op.isReplaced && this.spareOps.length < SPARE_OPERATIONS) this.spareOps.push(op);
    }
    table.ops.length = 0;
    table.args.reset();
    if (this.spareTables.length < SPARE_TABLES && table.args.buf.length <= MAX_SPARE_BYTES)
      this.spareTables.push(table);
  }

  /** The keys of an operation. */
  placesOf({ db }: { db: number }, argv: Argv): KeyPlace[] {
    const { commands, store } = this;
    const command = commands.resolve(argv);
    if (command === null) return [];
    const positions = command.onlyKey > 0 ? [command.onlyKey] : (commands.keyPositions(command.spec, argv) ?? []);
    const { databasesByNumber } = store.keys;
    return positions.map((i) => store.placeOf(databasesByNumber[argv.databaseOf(i, db)], argv.str(i)));
  }
}

function blankOperation(): Operation {
  return {
    n: 0,
    order: 0,
    client: null as unknown as Client,
    start: 0,
    end: 0,
    argsAt: -1,
    mayRerun: false,
    group: null as unknown as Group,
    groups: null,
    db: 0,
    resp: 2,
    changes: null,
    effects: null,
    partition: -1,
    newsSeen: 0,
    wrote: false,
    needsCopy: false,
    isReplicaRead: false,
    isReplaced: false,
    reruns: 0,
    tag: 0,
    number: 0,
  };
}
