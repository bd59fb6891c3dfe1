/**
 * The numeric codes of the messages on the cluster bus, and of the operations and flags inside REPLICATE and ACK
 * frames. They are part of the wire protocol (docs/internals/BUS.md). This file also defines which kinds of messages
 * must not overtake one another. A kind that is declared with `message` has its format here. The others are *hot*,
 * because their number grows with that of commands or keys, or are the envelopes of RPCs. These files encode them:
 *
 *     cluster/replication/replicate-frame     REPLICATE, REPLICATE_UNAWAITED
 *     cluster/replication/ack-sender          ACK
 *     server/forwarding/forward-frame         FORWARD, FORWARD_IN_ORDER, FORWARD_TO_GROUP
 *     server/forwarding/receiver              FORWARDED, FORWARDED_EARLY, PUBLISHES
 *     cluster/replication/key-fetcher         FETCH, FETCHED
 *     cluster/replication/state-transfer      STATES, STATES_TAKEN
 *     cluster/bus/rpc                         CALL, ANSWER
 *     cluster/leases/protocol                 ASK_LEASE, LEASE_GRANTED, PIN, PINNED, RETURN
 *     services/pubsub/outbox                  PUBLISHED
 *     services/pubsub/invalidation            CHANGED
 *     cluster/consensus/encoding              GROUP
 *     services/pubsub/message-relay           MESSAGES
 *
 * `sites/messages` has the kinds 56 to 58. These numbers have no meaning today, but some had one earlier:
 * - The kinds 26, 29, 30 and 37 to 40.
 * - The RPCs 4, 9, 10, 22, 28, 32 and 35.
 * - The flags 2 and 4 of FORWARD, and the flag 1 of FETCH.
 */

import { ByteWriter } from '../../base/bytes.ts';
import {
  bool,
  type Codec,
  f64,
  type Input,
  json,
  list,
  nothing,
  type Output,
  optional,
  pair,
  rest,
  str,
  struct,
  tail,
  u8,
  u32,
  u53,
  varint,
} from '../../base/codec.ts';
import { gossipMessage } from './gossip-format.ts';
import type { Haste, Link } from './link.ts';
import { wholeRing } from './ring-format.ts';

/** A kind of message with the format of its payload. `MessageHandlers.on` decodes it, and `sendMessage` encodes it. */
export interface MessageType<P extends Codec> {
  readonly kind: number;
  readonly payload: P;
}

export function message<P extends Codec>(kind: number, payload: P): MessageType<P> {
  return { kind, payload };
}

const scratch = ByteWriter.scratch();

/** Sends a message as `Link.send` does. Returns false if there is no link, or if the link is down. */
export function sendMessage<P extends Codec>(
  link: Link | null,
  type: MessageType<P>,
  payload: Input<P>,
  haste?: Haste,
): boolean {
  if (link === null) return false;
  scratch.reset();
  type.payload.write(scratch, payload);
  return link.send(type.kind, scratch.buf, 0, scratch.pos, haste);
}

/** A database, which travels and is read as its index. */
export const database: Codec<number, { index: number }> = { write: (w, db) => w.u8(db.index), read: (r) => r.u8() };
export const layoutName = struct({ version: varint, hash: u53 });
export const partitionList = list(varint);
/**
 * What the lead asks a member to repeat in its grant: the lead's term, and when the grant ends on both of its clocks.
 */
const leaseTicket = struct({ term: u53, until: f64, wallUntil: f64 });
const oldBatch = struct({ ageMs: u32, batch: tail });
const oldBatchesEnd = struct({ latest: u53 });
const U53_BYTES = 7;
/**
 * A kept batch of MESSAGES with its age, or else the number of the origin's latest message. Only the length tells
 * which.
 */
const batchOrEnd: Codec<Output<typeof oldBatch | typeof oldBatchesEnd>> = {
  write: (w, part) => ('batch' in part ? oldBatch.write(w, part) : oldBatchesEnd.write(w, part)),
  read: (r) => (r.end - r.pos > U53_BYTES ? oldBatch : oldBatchesEnd).read(r),
};

/** Carries a coordinator's writes and key comparisons of one tick (one turn of the event loop) to a replica. */
export const REPLICATE = 16;
/**
 * Acknowledges all REPLICATE frames up to a sequence number, and lists the operations for which the replica's state
 * differed from the coordinator's.
 */
export const ACK = 17;
/** Forwards a client's command to the node that coordinates its keys. FORWARDED carries the reply. */
export const FORWARD = 18;
export const FORWARDED = 19;
/** Asks a replica for a key's state, if the hash of its context differs from the sender's. FETCHED is the response. */
export const FETCH = 20;
export const FETCHED = 21;
/**
 * Carries key states for the receiver to merge, for read repair, hinted handoff and partition transfer. STATES_TAKEN
 * acknowledges them.
 */
export const STATES = 22;
export const STATES_TAKEN = 23;
/**
 * Carries one of the up to three messages of a round of gossip: a digest of the sender's entries, an answer with the
 * entries that the sender lacks and the ids that the receiver wants, and then those entries.
 */
export const GOSSIP = message(24, gossipMessage);
/** Carries the ring's layout, and lists the partitions that their former home replicas still serve. */
export const RING = message(25, wholeRing);
/**
 * PING and PONG are the heartbeats. Unlike the control frames of the same names, they measure latency and carry the
 * peer's clock, which the deadlines of forwarded commands need.
 */
export const PING = message(27, f64);
export const PONG = message(28, struct({ sent: f64, clock: f64, isFull: optional(bool) }));
/** Carries one step of the Merkle tree exchange by which two replicas compare a partition (anti-entropy). */
export const EXCHANGE = message(31, struct({ whose: u8, id: varint, p: varint, step: tail }));
/** Carries an RPC request to one node (`rpc`). ANSWER carries the response. */
export const CALL = 32;
export const ANSWER = 33;
/** Announces that a new home replica has received all data of the listed partitions. */
export const CONFIRM = message(34, struct({ layout: layoutName, partitions: partitionList }));
/** Identifies the sender's ring without carrying it, so that the full ring is sent only where two nodes differ. */
export const RING_NAME = message(35, struct({ layout: layoutName, digest: u53, gossipHash: optional(u53) }));

/** A write, as a journal record. This and the following `OP_` codes are the operations of a REPLICATE frame. */
export const OP_WRITE = 1;
/**
 * A write whose record does not include its base, the context that the key had before the write. The hash of the base
 * precedes the record.
 */
export const OP_WRITE_AFTER = 2;
/** Asks the replica to compare a key's context with the given hash, for a quorum read. */
export const OP_COMPARE = 3;
/** A write like `OP_WRITE_AFTER`, but preceded by the key's whole previous context instead of its hash. */
export const OP_WRITE_UPON = 4;
/** A marker that makes the replica write the frame to disk before acknowledging it. */
export const OP_SYNC = 5;
/**
 * A key that the command of a conditional write has only read, with the context that the command saw. The replica
 * checks that context as it checks the previous context of a written key.
 */
export const OP_BASE = 6;
/** A change to libraries, which the replica applies if it has accepted the command's writes. */
export const OP_ATTACHMENT = 7;
/**
 * A marker at the end of a frame whose writes all free memory, so that a full disk takes them. 0.11.0 can't read it.
 */
export const OP_REMOVALS = 0;
/** Flags a conditional write, whose reply depends on the old value. A replica that has newer state refuses it. */
export const OP_CONDITIONAL = 0x20;
/** Flags a comparison that only inspects the key, and must not count as an access to the key. */
export const OP_LOOK = 0x20;
/** Flags a write to a fallback node (hinted handoff). The id of the unreachable home replica follows. */
export const OP_HINT = 0x80;

/**
 * Flags the first write of a forwarded command. The command's id and its reply follow. The reply has a flag if the
 * command's keys have different home replicas. A session's command has its stamp there (`replication/replicate-frame`).
 */
export const OP_REQUEST = 0x40;
/**
 * Flags a write whose command the receiver itself has forwarded. Once the receiver has applied the write, it can reply
 * to its client without waiting for FORWARDED.
 */
export const OP_ANSWERS = 0x10;
/**
 * Flags a write that builds on an uncommitted write. A replica accepts it only if the key has exactly the context on
 * which the write was made.
 */
export const OP_FOLLOWS = 0x08;
/** The mask that separates an operation's code from its flags. */
export const OP_KIND = 0x07;

/** The status of an ACK whose frames are stored as durably as the replica's settings demand. */
export const ACK_STORED = 0;
/** The status of an ACK whose frames the replica could not store, because its journal refuses writes. */
export const ACK_REFUSED = 1;
/** The status of an ACK whose frames are applied but not yet on disk. A second ACK follows when they are. */
export const ACK_TAKEN = 2;
/** Flags the status of an ACK that lists frames of which the replica has applied no write. 0.11.0 can't read it. */
export const ACK_SKIPS = 0x80;

/** Reports in an ACK that the replica's state of a key differed from the coordinator's. That state follows. */
export const DIVERGED_STATE = 1;
/** Reports in an ACK that the replica refused a conditional write, because it has newer state of the key. */
export const REFUSED_WRITE = 3;
/**
 * Reports in an ACK that the replica's state of a key differs and may still be rolled back. No state follows, and a
 * FETCH of the key would have to wait.
 */
export const DIVERGED_OPEN = 4;
/**
 * Reports in an ACK that the replica's state of a key differs and is too large to include. Only its context follows.
 */
export const DIVERGED_SEEN = 5;
/** Carries each database's flush floor: the timestamp of its last flush, at or below which all writes are deleted. */
export const FLOORS = message(36, struct({ databases: list(struct({ index: u8, floor: u53 })), by: str }));
/** Asks a coordinator for a lease on keys, so that a command at the sender can use them exclusively. */
export const ASK_LEASE = 41;
/** Grants or refuses a lease. A grant includes whatever state of the keys the requesting node lacks. */
export const LEASE_GRANTED = 42;
/** Asks the grantor to keep a lease in place until the holder's command has run. PINNED is the response. */
export const PIN = 43;
export const PINNED = 44;
/** Releases a lease, or cancels a request for one. */
export const RETURN = 45;
/** Tells the lease holder that the grantor has ended the lease early. */
export const RECALL = message(46, struct({ number: u53, reason: optional(u8) }));
/** Forwards a command like FORWARD, for a client connection whose commands must keep their order. */
export const FORWARD_IN_ORDER = 47;
/**
 * Carries the provisional reply to a FORWARD_IN_ORDER command that has written nothing, while the coordinator is still
 * comparing its keys with the replicas. FORWARDED confirms the reply later.
 */
export const FORWARDED_EARLY = 48;
/** Carries a Pub/Sub message that is not kept, such as a keyspace event, for the receiver's subscribers. */
export const PUBLISHED = 49;
/** Tells a key's coordinator that a client of the sender is blocked on the key, or is no longer blocked. */
export const AWAIT = message(50, struct({ id: u53, action: u8, type: u8, db: database, key: str }));
/** Tells a blocked client's node that data has arrived in the key on which the client is blocked. */
export const WAKE_WAITER = message(51, u53);
/** Lists the nodes for which the sender holds many hints, and which have therefore missed many writes. */
export const LAGGING = message(52, list(str));
/** Lists changed keys, so that the receiver can send invalidations to its clients that use client-side caching. */
export const CHANGED = 53;
/** Carries a Pub/Sub message that a forwarded command has published back to the node of the command's client. */
export const PUBLISHES = 54;
/**
 * Requests that a single node coordinate all keys, while other sites or search indexes need all nodes to agree
 * (`cluster/replication/single-coordinator`).
 */
export const LEADS = message(55, nothing);
/** Asks the receiver to send a heartbeat to all of its peers, because the sender has lost a peer (`watch-list`). */
export const ROLL_CALL = message(59, nothing);
/** Carries all messages of the consensus protocol of a key group (`cluster/consensus/protocol`). */
export const GROUP = 60;
/** Forwards a command on a key group like FORWARD_IN_ORDER, with an id that makes the command safe to retry. */
export const FORWARD_TO_GROUP = 61;
/** Reports the sender's list of key groups, and its step in a change of that list (`list/list-changes`). */
export const GROUP_LIST = message(62, json);
/**
 * Carries a frame like REPLICATE, for whose ACK no reply waits. That ACK may travel with a later message, and the
 * frame's fsync may wait for the journal's timer. The next REPLICATE, which may be empty, ends both delays.
 */
export const REPLICATE_UNAWAITED = 63;
/** Lists nodes, each with the lowest watermark that its files may have (`cluster/outdated-files`). */
export const WATERMARKS = message(64, rest(pair(str, u53)));
/**
 * Asks the receiver to respond with DELIVERED when its subscribers have the messages that the listed connections have
 * published so far (`services/pubsub/delivery-acks`).
 */
export const ASK_DELIVERED = message(65, struct({ id: u53, connections: rest(varint) }));
export const DELIVERED = message(66, u53);
/** Carries Pub/Sub messages that the sender has published, which every node of its site keeps for a while. */
export const MESSAGES = 67;
/** Tells up to which number the sender has the messages of each node: all on a new link, and then those that change. */
export const MESSAGES_HELD = message(68, rest(pair(str, u53)));
/**
 * Asks for the messages of one node beyond a number, also for its future ones. Without the number, the sender wants no
 * more of them. The response is an OLD_MESSAGES for each kept batch, and one for the end.
 */
export const ASK_MESSAGES = message(69, struct({ origin: str, beyond: optional(u53) }));
export const OLD_MESSAGES = message(70, struct({ origin: str, owed: u53, part: batchOrEnd }));
/** Asks a member for a grant of a read lease (`readiness/read-lease`). READ_LEASE is the response, if there is one. */
export const ASK_READ_LEASE = message(71, struct({ terms: str, ticket: leaseTicket }));
export const READ_LEASE = message(72, struct({ serial: u53, ticket: leaseTicket }));
/** Asks the lead to stop relying on the sender's grant. READ_LEASE_REVOKED is the response. */
export const REVOKE_READ_LEASE = message(73, u53);
export const READ_LEASE_REVOKED = message(74, u53);
/** Lists the members that the sender's messages may not reach, so that the receiver passes them on as OLD_MESSAGES. */
export const PASS_ON = message(75, list(str));

/**
 * Returns true if a message of this kind makes its sender depend on the receiver for a while, so that the receiver
 * needs heartbeats (`watch-list`). RPC frames do not count, because `rpc` arranges heartbeats while a call is pending.
 */
export function isWork(kind: number): boolean {
  return IS_UPKEEP[kind] === 0;
}

/**
 * Returns true if a message of this kind ends the doze of both nodes (`background/metronome`). The heartbeats of a key
 * group never stop, so a group decides for itself when its node must be awake.
 */
export function wakes(kind: number): boolean {
  return kind !== GROUP && isWork(kind);
}

const IS_UPKEEP = new Uint8Array(256);
for (const kind of [CALL, ANSWER]) IS_UPKEEP[kind] = 1;
for (const { kind } of [PING, PONG, ROLL_CALL, GOSSIP, RING, RING_NAME, CONFIRM]) IS_UPKEEP[kind] = 1;
for (const { kind } of [LAGGING, LEADS, MESSAGES_HELD, PASS_ON, FLOORS, WATERMARKS]) IS_UPKEEP[kind] = 1;

/**
 * Maps a message kind to its *lane*, a set of kinds that are delivered in order. A lane is identified by one of its
 * kinds, and a kind that is not listed has a lane of its own. A large message can be overtaken only by messages of
 * other lanes (`fragments`).
 */
const LANES: ReadonlyMap<number, number> = new Map([
  [REPLICATE_UNAWAITED, REPLICATE],
  // The grantor of a lease must receive the lease holder's writes before the lease is released.
  [ASK_LEASE, REPLICATE],
  [PIN, REPLICATE],
  [RETURN, REPLICATE],
  [PINNED, LEASE_GRANTED],
  [RECALL.kind, LEASE_GRANTED],
  // A subscriber that is notified of a write must be able to read that write.
  [PUBLISHED, REPLICATE],
  [MESSAGES, REPLICATE],
  [MESSAGES_HELD.kind, REPLICATE],
  [OLD_MESSAGES.kind, REPLICATE],
  [PASS_ON.kind, REPLICATE],
  [ASK_DELIVERED.kind, REPLICATE],
  // A grantor must have the lead's earlier writes, and a revocation must not overtake the grant that it ends.
  [ASK_READ_LEASE.kind, REPLICATE],
  [REVOKE_READ_LEASE.kind, READ_LEASE.kind],
  // A vote for moving keys must arrive after the voter's writes to these keys.
  [GROUP_LIST.kind, REPLICATE],
  // The commands of a client connection must start in order, whichever kind of message forwards them.
  [FORWARD_IN_ORDER, FORWARD],
  [FORWARD_TO_GROUP, FORWARD],
  // A provisional reply must arrive before its confirmation.
  [FORWARDED_EARLY, FORWARDED],
  // The messages that a command publishes must arrive before its reply.
  [PUBLISHES, FORWARDED],
  // The gossip that expels a member must arrive before the layout that results from the expulsion.
  [RING.kind, GOSSIP.kind],
  [RING_NAME.kind, GOSSIP.kind],
  [CONFIRM.kind, GOSSIP.kind],
]);

export function laneOf(kind: number): number {
  return LANES.get(kind) ?? kind;
}
