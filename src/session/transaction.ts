/**
 * What a connection has queued since MULTI, and the keys that it watches.
 */
import type { Argv } from '../resp/argv.ts';

/** A script or transaction uses the keys that it names, and no more; it also tells of earlier writes; it may do anything. */
export const NAMED_KEYS = 0;
export const SIGNALS = 1;
export const ANY_KEY = 2;
export type Reach = typeof NAMED_KEYS | typeof SIGNALS | typeof ANY_KEY;

export function widerOf(a: Reach, b: Reach): Reach {
  return a > b ? a : b;
}

/** A command that waits for EXEC. */
export interface QueuedCommand {
  /** The client's number of its database. */
  readonly db: number;
  readonly argv: Argv;
}

export class Transaction {
  readonly commands: QueuedCommand[] = [];
  /** Something could not be queued: EXEC does nothing. */
  hasFailed = false;
  /** Database of the next command. */
  db: number;
  /** Some of it concerns the connection itself, so everything runs at the connection's node. */
  concernsConnection = false;
  /** Some of it may see more than its keys. */
  seesMore = false;
  reach: Reach = NAMED_KEYS;
  /** Bytes of what is queued. */
  bytes = 0;

  constructor(db: number) {
    this.db = db;
  }
}

/** A key as it was at the time of WATCH. */
export interface Watched {
  readonly db: number;
  readonly key: string;
  /** See `commands/scripting/transactions`. */
  readonly mark: string;
}
