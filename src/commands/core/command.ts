/**
 * Defines a command's entry in the command table (`CommandSpec`) and the context that its handler receives. The entry
 * holds all facts about the command, and `COMMAND` prints them.
 *
 * Handlers are synchronous, and work in this order: look up the keys, validate, write, reply. A lookup throws MISS if
 * the key is on disk. The handler then runs again from its start once the key is in memory. To reply with an error, a
 * handler throws a `ReplyError` before it has changed anything.
 */

import type { ReplyError } from '../../base/errors.ts';
import type { MessageName } from '../../base/repeats.ts';
import type { Client } from '../../connection/client.ts';
import type { OutputGate } from '../../connection/output-gate.ts';
import type { Kind } from '../../connection/subscriptions.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { Random } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { Server } from '../../services/context.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import type { ItemLookup } from '../../store/write/collections.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import type { ListSearches } from './list-searches.ts';
import type { Lookahead } from './lookahead.ts';
import type { NamedKeys } from './named-keys.ts';
import type { RunClock } from './run-clock.ts';
import type { Command, CommandTable } from './table.ts';

/** The flags of a command, as `COMMAND INFO` names them. */
export type CommandFlag =
  | 'write'
  | 'readonly'
  | 'denyoom'
  | 'admin'
  | 'pubsub'
  | 'noscript'
  | 'blocking'
  | 'loading'
  | 'stale'
  | 'skip_monitor'
  | 'skip_slowlog'
  | 'asking'
  | 'fast'
  | 'no_auth'
  | 'may_replicate'
  | 'no_mandatory_keys'
  | 'allow_busy'
  | 'no_async_loading'
  | 'no_multi'
  | 'movablekeys';

/** Flags of a key specification (Redis docs, "Command key specifications"). */
export type KeyFlag =
  'RO' | 'RW' | 'OW' | 'RM' | 'access' | 'update' | 'insert' | 'delete' | 'not_key' | 'variable_flags';

/**
 * Describes where a command's keys are among its arguments, like a key specification of Redis. `begin` finds the start,
 * and either `range` or `keynum` finds the keys from there.
 */
export interface KeySpec {
  flags: readonly KeyFlag[];
  /** The position of the first key, or a keyword before the keys; null if neither applies. */
  begin: number | { keyword: string; from: number } | null;
  /** A range relative to `begin`: the last key, the step, and a limit as in Redis (0 for none). */
  range?: { last: number; step: number; limit?: number };
  /** Relative to `begin`: the positions of the count and of the first key, and the step. */
  keynum?: { at: number; first: number; step: number };
  notes?: string;
}

/** Returns the spec of the one key that argument `begin` names. */
export const keyAt = (begin: number, ...flags: KeyFlag[]): KeySpec => ({ flags, begin, range: { last: 0, step: 1 } });

const firstArgument = (...flags: KeyFlag[]): readonly KeySpec[] => [keyAt(1, ...flags)];
/** Key specifications for commands whose only key is the first argument. Each is named after its flags. */
export const RO = firstArgument('RO');
export const RO_ACCESS = firstArgument('RO', 'access');
export const RW_ACCESS_DELETE = firstArgument('RW', 'access', 'delete');
export const RW_ACCESS_UPDATE = firstArgument('RW', 'access', 'update');
export const RW_DELETE = firstArgument('RW', 'delete');
export const RW_INSERT = firstArgument('RW', 'insert');
export const RW_UPDATE = firstArgument('RW', 'update');

/** The keys of a command that moves an item from its first key to its second. */
export const FROM_TO = [keyAt(1, 'RW', 'access', 'delete'), keyAt(2, 'RW', 'insert')];

export interface CommandSpec {
  /**
   * The name in lower case. A subcommand has only its own name (`setname`), and is listed in its container's
   * `subcommands`.
   */
  name: string;
  /**
   * Set for an internal command, which clients cannot send. Holds the name of the public command that is rewritten into
   * this one (see `becomes`), and whose statistics count the calls.
   */
  internal?: string;
  /** True for the internal command that runs one part of a split read (`commands/keys/read-parts`). */
  isReadPart?: true;
  /** True if the calls of this internal command count in no statistics. */
  uncounted?: boolean;
  /** True if the command acts on the connection, as WATCH does. It runs at the client's node although it names keys. */
  own?: boolean;
  /** True if every user may run it, because `connect` and the proxy send it for their own needs. */
  needsNoRight?: true;
  /** The number of arguments, including the command's name. A negative number -n means at least n. */
  arity: number;
  flags: readonly CommandFlag[];
  /**
   * ACL categories without '@'. `categoriesOf` in `table.ts` adds those that follow from the flags, such as `write`.
   */
  categories: readonly string[];
  keys?: readonly KeySpec[];
  /**
   * True if the command reads or reveals more than its keys. In a cluster such a command starts only when all earlier
   * commands of its connection have been answered.
   */
  follows?: boolean;
  /** True if the command lists or counts all keys (`commands/keys/listed-keys`). */
  listsKeys?: true;
  /** True if the command only inspects its keys, as TTL does, and so does not reset their idle times. */
  looks?: boolean;
  /**
   * True if other clients may treat the command as a signal that the connection's earlier writes are done, as with a
   * push to a queue. The command must not become visible before those writes.
   */
  signal?: boolean;
  /**
   * True if the command reads something that only the key's coordinator knows for certain. Other reads may be answered
   * by any home replica, which compares the key's causal context with other home replicas.
   */
  coordinated?: boolean;
  /**
   * True for a blind write, whose effect and reply do not depend on the old value. A blind write need not run again if
   * a replica turns out to have newer state.
   */
  blind?: boolean | ((argv: Argv) => boolean);
  /** True if the command deletes keys. Its reply depends on the old value, but any node may accept it. */
  deletes?: boolean;
  /** The position from which the command accepts the quorum options `R n`, `W n` and `TIMEOUT ms`. */
  quorumAt?: number;
  /** True if the command may write although it lacks the flag `write`. */
  alsoWrites?: boolean;
  /** Returns true if the command does not write with these arguments, regardless of its flags. */
  onlyReads?: (c: CommandContext, argv: Argv) => boolean;
  /** Set for a blocking command. Describes how the command waits for data. */
  blocks?: Blocks;
  /**
   * Rewrites the request into an internal command that runs in its place. The new arguments contain what all
   * runs must share, such as a script's random seed. It throws if the arguments are invalid. For a command that
   * is being queued it returns null instead, and the handler reports the error at EXEC.
   */
  becomes?: (c: CommandContext) => Argv | null;
  /** Returns the request that the client sent, for MONITOR. Set only for internal commands. */
  asSent?: (c: CommandContext, argv: Argv) => Argv;
  /** Returns the arguments extended by keys that a run of the command turned out to need. */
  withKeys?: (argv: Argv, keys: readonly NeededKey[]) => Argv;
  /**
   * True if the command may discover keys only while it runs (SORT), or may need a key in another database. An
   * enclosing transaction or script may then have to run again.
   */
  findsKeys?: true;
  /** The position of an argument that names a second database, in which the command also uses its key. */
  databaseAt?: number;
  /** Returns the positions of the keys. Needed if `keys` cannot describe the positions, because options move them. */
  getKeys?: (argv: Argv, table: CommandTable) => readonly number[];
  /** Which arguments are pub/sub channels, for the ACL check. */
  channels?: Channels;
  /** Returns the option with which the request reads keys that it does not name, or null if there is no such option. */
  readsByPattern?: (argv: Argv) => string | null;
  /**
   * Returns the arguments with the user's ACL rules added, because the node that runs the command may not know the
   * user.
   */
  withRights?: (argv: Argv, rights: string | null) => Argv;
  /** Returns true if argument i must be hidden from MONITOR and SLOWLOG. */
  secret?: (argv: Argv, i: number) => boolean;
  /** A one-sentence description in our own words. `COMMAND DOCS` prints it, together with the fields below. */
  summary: string;
  since: string;
  group:
    | 'generic'
    | 'string'
    | 'bitmap'
    | 'connection'
    | 'server'
    | 'cluster'
    | 'transactions'
    | 'pubsub'
    | 'scripting'
    | 'hash'
    | 'list'
    | 'set'
    | 'sorted-set'
    | 'stream'
    | 'geo'
    | 'hyperloglog'
    | 'json'
    | 'bf'
    | 'search'
    | 'sentinel'
    | 'dynamo';
  complexity: string;
  /** The arguments in Redis's notation, e.g. `key value [NX | XX] [GET] [EX seconds | PX milliseconds | KEEPTTL]`. */
  syntax: string;
  /** Tips for `COMMAND INFO`, e.g. `nondeterministic_output`. */
  tips?: readonly string[];
  history?: readonly (readonly [version: string, change: string])[];
  deprecated?: { since: string; replacedBy: string };
  handler: Handler;
  subcommands?: readonly CommandSpec[];
}

/** A table entry that may leave out the fields of the defaults `D`, and those that `withDefaults` fills in. */
type Entry<D> = Omit<CommandSpec, keyof D | 'categories' | 'complexity' | 'syntax'> & Partial<CommandSpec>;

/** Returns a function that completes a table entry. Unless it says otherwise, an entry is O(1) and has no arguments. */
export function withDefaults<D extends Partial<CommandSpec>>(defaults: D) {
  return (entry: Entry<D>) =>
    ({ categories: [], complexity: 'O(1)', syntax: '', ...defaults, ...entry }) as CommandSpec;
}

/** Builds the entries of a family of commands. Each entry gets the `shared` fields unless it sets them itself. */
export function family<D extends Partial<CommandSpec>>(shared: D, entries: Entry<NoInfer<D>>[]): CommandSpec[] {
  return entries.map(withDefaults(shared));
}

/**
 * Which arguments are channels: the first ('one'), all ('all'), or all as patterns ('patterns'). An ACL rule must match
 * a pattern literally.
 */
export type Channels = 'one' | 'all' | 'patterns';

/** Runs a command on behalf of a blocked client, and resolves with its reply in RESP2. */
export type Ask = (...args: string[]) => Promise<Buffer>;

/**
 * Describes how a blocking command waits for data. The handler itself never waits: it replies nil if it finds nothing,
 * and `server/execution/blocking` runs it again later.
 */
export interface Blocks {
  /** The type of the keys on which the command waits for new items. */
  type: number;
  /** True if the command waits only on its first key. The second key is the destination. */
  moves?: boolean;
  /** True if deleting the key ends the wait. */
  needsKey?: boolean;
  /** Returns a predicate that is true if a key's items certainly would not end the wait. */
  nothingTest?: (argv: Argv) => (key: string, items: Items) => boolean;
  /** Returns true if the command blocks with these arguments. Without this function the command always blocks. */
  waits?: (argv: Argv) => boolean;
  /** Resolves arguments that refer to the moment when the wait begins (XREAD's `$`), or gives an error reply. */
  begun?: (argv: Argv, ask: Ask) => Promise<Argv | Buffer>;
  /** Returns the timeout in ms, or 0 for none. Throws the same errors as the handler for invalid arguments. */
  timeoutMs: (argv: Argv) => number;
  /** Returns the time in ms after which the command runs again even if nothing has arrived, or 0 for never. */
  againMs?: (argv: Argv) => number;
  /**
   * Decides what happens if the handler fails for a waiting client, for example because the key has changed its type.
   * Returns the error to send, or null to keep waiting. By default the client gets the handler's error.
   */
  lost?: (error: string, argv: Argv, ask: Ask) => Promise<string | null>;
  /**
   * Returns a command that puts back the items that were popped for a client that has disconnected. `reply` holds the
   * strings of the undelivered reply.
   */
  giveBack?: (reply: string[], argv: Argv) => string[];
}

/** A key and its database, by the number that clients use for the database. */
export type NeededKey = readonly [db: number, key: string];

/** Thrown by a handler to have its writes undone and to run again, either at once or when `after` has settled. */
export class RunAgain {
  readonly after: Promise<unknown> | null;
  /** The arguments of the next run, or null if they stay the same. */
  readonly argv: Argv | null;
  constructor(after: Promise<unknown> | null = null, argv: Argv | null = null) {
    this.after = after;
    this.argv = argv;
  }
}

/** Thrown to end a script or transaction with an error, and to have all of its writes and messages undone. */
export class Abort {
  readonly error: ReplyError;
  constructor(error: ReplyError) {
    this.error = error;
  }
}

export type Handler = (c: CommandContext) => void;

/**
 * The argument of every handler. One instance serves all commands, so that nothing is allocated per command. A handler
 * must therefore read the fields that it needs before it starts asynchronous work.
 */
export interface CommandContext {
  argv: Argv;
  out: ReplyWriter;
  client: Client;
  readonly server: Server;
  readonly table: CommandTable;
  /** The client's database. */
  db: Database;
  readonly keys: WritableKeyspace;
  /** The wall-clock time in ms. The value does not change while the command runs, even if a script is paused. */
  now: number;
  /** Returns the slot of the key in argument i. */
  slot(i: number): number;
  /**
   * Returns the items of the collection in argument i for reading, or null if the key does not exist. Throws WRONGTYPE
   * unless the key has the type `type` or `other`.
   */
  read(i: number, type: number, other?: number): Items | null;
  /** Like `read`, but returns an object that only looks up single items. */
  look(i: number, type: number): ItemLookup | null;
  /**
   * Begins a change of the collection in argument i. The key need not exist yet. The object is valid only until the
   * handler returns.
   * @param anew true to replace whatever the key holds
   */
  change(i: number, type: number, anew?: boolean): CollectionChange;
  /** The source of the command's random numbers. Within a script it gives the same numbers in every run. */
  readonly random: Random;
  /**
   * Runs `parts` as nested commands of this one, each in the given database, and appends their replies in order. Throws
   * `Abort` if the parts have written more than `maxBytes` and all their writes can still be undone.
   */
  inOne(parts: readonly Part[], maxBytes: number): void;
  /**
   * Runs one nested command and appends its reply. If the reply is asynchronous, returns a promise of the function that
   * writes the reply.
   * @param random the source of random numbers for the nested command
   */
  partOf(db: number, command: Command, argv: Argv, random: Random): Promise<(out: ReplyWriter) => void> | null;
  /** The arguments of the enclosing script or transaction. Equal to `argv` for a command that is not nested. */
  readonly whole: Argv;
  /** The keys of the enclosing command. Valid only inside a script or transaction. */
  readonly namedKeys: NamedKeys;
  /** Sends a long reply that is already encoded. The buffer is not copied, so the caller must not change it later. */
  give(reply: Buffer): void;
  /**
   * Throws `Abort` if this is one of Gramme's own errors, and would leave the enclosing script or transaction half
   * done. Otherwise the error is an ordinary reply.
   */
  abortOn(error: unknown): void;
  /** The time within a script or transaction. */
  readonly runClock: RunClock;
  /** True if all writes of the enclosing command can still be undone. False after a flush or SWAPDB. */
  readonly mayRunAgain: boolean;
  /** True if a nested command has flushed. The script or transaction can then never be restarted. */
  readonly hasFlushed: boolean;
  /** True during a dry run that skips flushes and is undone afterwards (`commands/scripting/rehearsal`). */
  isRehearsal: boolean;
  /** True if the disk is full, so that a script or transaction must not run commands that add data. */
  readonly refusesNewData: boolean;
  /** True if a script has called the command. */
  readonly isScripted: boolean;
  /** True if the command has run before, and was rolled back because a replica had newer state. */
  readonly isRerun: boolean;
  /**
   * Delays other clients' writes to the key in argument i until the command's next run. The handler must then throw
   * `MISS` or `RunAgain`.
   */
  holdWrites(i: number): void;
  /** Returns true if the current command may use, on this node and in this run, a key that it has not named. */
  mayAlsoUse(db: Database, key: string, slot: number): boolean;
  /**
   * True if replicas check the keys that the current command names, and may make it run again. That is so for ordinary
   * keys in a cluster, but neither in a key group nor on a single node.
   */
  readonly isCheckedByReplicas: boolean;
  /**
   * Set once the command has met a key that it may not use yet. The command then runs again, however its handler ends.
   */
  lookahead: Lookahead | null;
  /** What the running script has searched in long lists. It is null until the first such search of a run. */
  listSearches: ListSearches | null;
  /**
   * Runs a side effect that others can observe, once the command's writes are final. If the writes are undone, the
   * effect never runs.
   */
  effect(run: () => void): void;
  /**
   * Publishes a message once the command's writes are final. The message goes through the client's own node, after the
   * earlier messages of the same connection.
   */
  publish(kind: Kind, channel: string, message: string, firstName?: MessageName): void;
  /**
   * Holds the reply that the handler is about to write, and the connection's later output, until the gate opens. Unlike
   * `defer`, it lets the connection's next commands run.
   */
  holdReply(gate: OutputGate): void;
  /**
   * Makes the reply asynchronous. The client receives nothing else until `work` settles. `work` resolves to a function
   * that writes the reply, or rejects with a ReplyError that is sent as the reply.
   */
  defer(work: Promise<(out: ReplyWriter) => void>): void;
}

/** A command of a transaction. `db` is the client's number of the database that is selected when it runs. */
export interface Part {
  readonly db: number;
  readonly command: Command;
  readonly argv: Argv;
}
