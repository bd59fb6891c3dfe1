/** The state of a connection's transaction: the commands queued since `MULTI`, and the keys under `WATCH`. */
import type { Argv } from '../resp/argv.ts';
import type { Absence } from '../store/keyspace/absences.ts';

/**
 * The *reach* of a script or transaction, which determines what it must wait for. With `NAMED_KEYS` it uses only the
 * keys that it names. With `SIGNALS` it may also announce earlier writes to other clients, as `PUBLISH` does. With
 * `ANY_KEY` it may do anything.
 */
export const NAMED_KEYS = 0;
export const SIGNALS = 1;
export const ANY_KEY = 2;
export type Reach = typeof NAMED_KEYS | typeof SIGNALS | typeof ANY_KEY;

export function widerOf(a: Reach, b: Reach): Reach {
  return a > b ? a : b;
}

/** A command that waits for EXEC. */
export interface QueuedCommand {
  /** The number of the database that is selected when the command runs, as the client sees it. */
  readonly db: number;
  readonly argv: Argv;
}

export class Transaction {
  readonly commands: QueuedCommand[] = [];
  /** True if a command could not be queued, so that `EXEC` aborts. */
  hasFailed = false;
  /** The database of the next command to be queued. */
  db: number;
  /** True if a queued command concerns the connection or administers its node, so that `EXEC` must run there. */
  concernsConnection = false;
  /** True if a queued command reports on the node that runs it. */
  asksNode = false;
  /** True if a queued command may see more than its own keys (`CommandSpec.follows`). */
  seesMore = false;
  reach: Reach = NAMED_KEYS;
  /** The size of the queued commands, in bytes. */
  bytes = 0;
  /** The memory that the queued commands take on the heap, beside `bytes`. */
  heapBytes = 0;
  /** True if an `EVAL` is queued. */
  hasScript = false;
  /** The SHA1s of the scripts that this node has cached only because a queued `EVAL` has brought them. */
  newScripts: Set<string> | null = null;
  /** True if a `SCRIPT` command is queued. */
  hasScriptCommand = false;

  constructor(db: number) {
    this.db = db;
  }
}

/** A watched key, with its version at the time of `WATCH`. */
export interface Watched {
  readonly db: number;
  readonly key: string;
  /** The key's version token, which `EXEC` compares with the current one (`commands/scripting/watch`). */
  readonly token: string;
  /** The record that the connection holds if the key was missing and this node is alone, and otherwise null. */
  readonly absence: Absence | null;
}
