/**
 * The data types of a key group's consensus protocol: voters, log entries, the state that a voter keeps on disk, and
 * the messages between voters. `log.ts` has the rules, and `encoding.ts` has the byte formats.
 */

/**
 * A voter is a node together with one particular log on its disk. A node that loses its log has forgotten its promises,
 * so it counts as a different voter afterwards.
 */
export interface Voter {
  readonly id: string;
  /**
   * The random id of the node's log, drawn when the log is created. It is 0 if the id is unknown; such a voter cannot
   * vote.
   */
  readonly disk: number;
}

/** A numbered set of voters. Each configuration has its own log, whose last entry names the next configuration. */
export interface Configuration {
  /** The configuration's number, which rises with each change of voters. It is 0 before the group is founded. */
  readonly n: number;
  /** The voters, in the order in which they start elections. */
  readonly voters: readonly Voter[];
  /**
   * The hash of the `linearizable-keys` list that applied when these voters were given the group's keys. It is 0 in the
   * founding configuration, whose voter has not collected the keys yet.
   */
  readonly list: number;
}

/** Stands for a log index that is not known. It is below every real index, including the 0 of an empty log. */
export const NO_INDEX = -1;

export const NO_CONFIGURATION: Configuration = { n: 0, voters: [], list: 0 };

/** Returns true if two configurations have the same number but other voters, which takes an undetected rollback. */
export function areRivals(a: Configuration, b: Configuration): boolean {
  if (a.n !== b.n) return false;
  const differs = ({ id, disk }: Voter, i: number) => id !== b.voters[i].id || disk !== b.voters[i].disk;
  return a.voters.length !== b.voters.length || a.voters.some(differs);
}

/** Identifies a forwarded command. It stays the same when the command is sent again. */
export interface CommandId {
  /** The number that identifies the process which forwarded the command. */
  readonly tag: number;
  /** The command's sequence number within the forwarding process. */
  readonly sequence: number;
  /** The number of the command's connection in the forwarding process, or 0 if the command needs no ordering. */
  readonly connection: number;
}

/** A Pub/Sub message that a script or transaction has published. */
export interface Published {
  readonly kind: number;
  readonly channel: string;
  readonly message: string;
}

/**
 * The recorded result of a forwarded command. If the command is sent again, a coordinator replies from the receipt and
 * does not run the command twice (`requests.ts`).
 */
export interface Receipt extends CommandId {
  /** The reply as RESP, in latin1. It is null if it was too long, or was not ready when the command had run. */
  readonly reply: string | null;
  readonly published: readonly Published[];
}

/** The estimated memory that a receipt or a published message needs in addition to its text. */
const OVERHEAD_BYTES = 160;

export function bytesOfReceipts(receipts: readonly Receipt[]): number {
  let bytes = 0;
  for (const { reply, published } of receipts) {
    bytes += OVERHEAD_BYTES + (reply?.length ?? 0);
    for (const { channel, message } of published) bytes += OVERHEAD_BYTES + channel.length + message.length;
  }
  return bytes;
}

export type Entry =
  /**
   * The journal records of one command. `receipts` is empty if the command had no id. The field is missing if the
   * receipts are unknown, because the entry was read from disk.
   * `attachment` is the command's change to libraries, if any (`store/journal/attachments`).
   */
  | { readonly kind: 'records'; readonly bytes: Buffer; readonly receipts?: readonly Receipt[]; attachment?: Buffer }
  /** A FLUSHDB or FLUSHALL. It holds each database's flush floor: the timestamp up to which writes are deleted. */
  | { readonly kind: 'floors'; readonly floors: readonly number[] }
  | { readonly kind: 'configuration'; readonly configuration: Configuration };

/** Returns false if two entries are of different kinds, or hold different writes. */
export function areAlike(a: Entry, b: Entry): boolean {
  if (a === b) return true;
  return a.kind === 'records' && b.kind === 'records' ? a.bytes.equals(b.bytes) : a.kind === b.kind;
}

export function bytesOf(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) {
    if (entry.kind !== 'records') continue;
    bytes += entry.bytes.length + (entry.attachment?.length ?? 0);
    if (entry.receipts !== undefined) bytes += bytesOfReceipts(entry.receipts);
  }
  return bytes;
}

/** The state that a voter keeps on disk in addition to the entries of its log. */
export interface Head {
  /** The random id of this log (`Voter.disk`). */
  disk: number;
  configuration: Configuration;
  /** The highest ballot that the voter has promised. The voter rejects requests with a lower ballot. */
  promised: number;
  /** The ballot under which the voter accepted the entries of its log. */
  ballot: number;
  /** The index of the log's first entry. Earlier entries are *settled*: a majority has them in its stores, on disk. */
  first: number;
  /** True if this node's store is known to have all settled entries. */
  isWhole: boolean;
  /**
   * True if this node was given the group's keys as a proposed voter of the next configuration. The node keeps the keys
   * until it learns of a later configuration.
   */
  keeps: boolean;
}

export function newHead(disk: number, configuration = NO_CONFIGURATION): Head {
  return { disk, configuration, promised: 0, ballot: 0, first: 1, isWhole: false, keeps: false };
}

/** One atomic write to the log's file. It replaces the head, and all entries from index `start` on. */
export interface Save {
  readonly head: Head;
  readonly start: number;
  readonly entries: readonly Entry[];
}

/** All entries that a log still holds, with the index of the first and the ballot under which they were accepted. */
export interface Tail {
  readonly ballot: number;
  readonly first: number;
  readonly entries: readonly Entry[];
}

export type Body =
  /**
   * Tells any node the sender's configuration and whether the sender coordinates the group. `serves` is the ballot
   * under which the sender runs commands, or 0 if it runs none. A serving node adds `decided`, the index of its last
   * decided entry.
   */
  | { readonly kind: 'announcement'; readonly serves: number; readonly decided?: number }
  /**
   * A pre-vote request. It changes no state, so a node that returns from a network partition cannot depose a leader.
   */
  | { readonly kind: 'ask' }
  /** Agrees to a pre-vote, and reports the highest ballot that the sender has promised. */
  | { readonly kind: 'willing'; readonly promised: number }
  /** Requests a promise (Paxos phase 1a). `isInvited` is true if the previous leader has handed over to the sender. */
  | { readonly kind: 'prepare'; readonly ballot: number; readonly isInvited: boolean }
  /** Promises to reject lower ballots, and carries the sender's log (Paxos phase 1b). */
  | { readonly kind: 'promise'; readonly ballot: number; readonly tail: Tail }
  | Append
  /**
   * Acknowledges an `append`. `last` is the index of the last entry in the sender's log on disk, or `NO_INDEX`.
   * `stored` is the index of the last entry that the sender's store has fsynced.
   */
  | {
      readonly kind: 'appended';
      readonly ballot: number;
      readonly round: number;
      readonly last: number;
      readonly stored: number;
    }
  /**
   * Rejects an `append` whose entries do not continue the sender's log, and requests the whole log. `held` is the index
   * of the sender's last entry under this ballot, or 0.
   */
  | { readonly kind: 'gap'; readonly ballot: number; readonly round: number; readonly held: number }
  /** Rejects a `prepare` or an `append`, because the sender has promised a higher ballot. */
  | { readonly kind: 'outvoted'; readonly promised: number }
  /** Tells the receiver that the leader of `ballot` has stepped down, and invites it to start an election at once. */
  | { readonly kind: 'invite'; readonly ballot: number };

/**
 * Replicates the leader's entries from index `start` to the end of its log (Paxos phase 2a). Without entries it is a
 * heartbeat. `first` is the index at which the leader's log begins. `round` counts the leader's rounds, so that a
 * response shows which round it acknowledges. A voter need not get every round (`rounds.ts`).
 */
export interface Append {
  readonly kind: 'append';
  readonly ballot: number;
  readonly round: number;
  readonly first: number;
  readonly start: number;
  readonly decided: number;
  readonly entries: readonly Entry[];
}

export interface Message {
  readonly configuration: Configuration;
  /** The id of the sender's log (`Voter.disk`). */
  readonly disk: number;
  readonly body: Body;
}
