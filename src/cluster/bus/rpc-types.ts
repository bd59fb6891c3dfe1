/**
 * Declares the RPCs of the cluster bus. A declaration has the request's number, and the formats of its question and of
 * its answer (`base/codec`). All three are part of the wire protocol (docs/internals/BUS.md). The comments name the
 * files that use each RPC, and that encode its formats if they are `byHand`.
 */
import {
  blob,
  bool,
  byHand,
  type Codec,
  f64,
  json,
  list,
  nothing,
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
import { database, FLOORS, layoutName, partitionList } from './messages.ts';

export interface RpcType<Q extends Codec = Codec, A extends Codec = Codec> {
  readonly kind: number;
  readonly question: Q;
  readonly answer: A;
}

/** An RPC that a third node may relay. Its `envelope` has the id of the final receiver in front of the question. */
export interface RelayedRpcType<Q extends Codec, A extends Codec> extends Omit<RpcType<Q, A>, 'kind'> {
  readonly envelope: RpcType<typeof byHand, typeof byHand>;
}

export function rpc<Q extends Codec, A extends Codec>(kind: number, question: Q, answer: A): RpcType<Q, A> {
  return { kind, question, answer };
}

function relayedRpc<Q extends Codec, A extends Codec>(kind: number, question: Q, answer: A): RelayedRpcType<Q, A> {
  return { envelope: rpc(kind, byHand, byHand), question, answer };
}

/** The loads of a script (`services/scripting/load-history`). The floors of flushes are stored in this form too. */
export const loadIdList = list(pair(u53, u53), { count: u53 });
export const tombstones = rest(struct({ db: database, key: str, hash: u53 }));
const script = struct({ source: blob, loadIds: loadIdList });
const subscriberCounts = list(pair(str, varint));
const sentinelState = struct({ port: varint, isFit: bool, choice: struct({ epoch: varint, master: str }) });
/** The position that a scan has reached, or null at the end of the keys. */
const scanPosition: Codec<number | null> = {
  write(w, position) {
    bool.write(w, position === null);
    if (position !== null) w.u53(position);
  },
  read: (r) => (bool.read(r) ? null : r.u53()),
};

/** Asks a member to admit the sender to its cluster (`cluster/membership/join-acceptor`). */
export const ASK_JOIN = rpc(
  1,
  struct({
    wantsMembership: bool,
    member: struct({ id: str, host: str, zone: str, bus: str, client: str, weight: varint }),
    partitions: varint,
    name: str,
    since: u53,
    databases: list(varint),
  }),
  byHand,
);
/** Compares the Merkle tree roots of partitions, for anti-entropy (`cluster/repair/merkle-exchange`). */
export const ASK_ROOTS = rpc(2, byHand, partitionList);
/** Asks for the keys of a partition that moves (`cluster/repair/partition-transfer`). */
export const ASK_TRANSFER = rpc(3, byHand, varint);
/** Asks for numbers of keys (`services/keyspace/all-keys`). */
export const ASK_COUNT = rpc(5, database, varint);
/** Passes a flush on to the receiver (`services/keyspace/flushes`). */
export const ASK_FLUSH = rpc(6, FLOORS.payload, nothing);
/** Asks for a node's copy of one key (`cluster/admin-rpc`). */
export const ASK_HOLDING = rpc(
  7,
  struct({ db: database, key: str }),
  struct({
    context: str,
    contextHash: u53,
    checksum: u53,
    type: u8,
    siblings: varint,
    entries: varint,
    deadline: f64,
    bytes: varint,
    hintedFor: list(str),
  }),
);
/** Asks a node to leave the cluster (`cluster/admin-rpc`). */
export const ASK_LEAVE = rpc(8, nothing, nothing);
/** Asks for the receiver's `cluster-n`, and for the N that it uses (`cluster/membership/replica-count`). */
export const ASK_REPLICA_COUNT = rpc(64, nothing, struct({ requested: varint, used: varint }));

/** Asks which of the listed parts of partitions the receiver has on disk (`cluster/repair/stray-handoff`). */
export const ASK_PARTS_HELD = rpc(20, byHand, byHand);
/** Asks which of the listed keys the receiver has on disk (`cluster/repair/stray-handoff`). */
export const ASK_KEYS_HELD = rpc(21, byHand, byHand);
/** Reports the sender's numbers of Pub/Sub subscribers (`services/pubsub/count-exchange`). */
export const TELL_SUBSCRIBERS = rpc(
  23,
  struct({ isWhole: bool, channels: subscriberCounts, patterns: subscriberCounts, shards: subscriberCounts }),
  nothing,
);
/**
 * Asks for the counts that a third node has reported to the receiver. `version` says how many reports these reflect, and
 * the lists are empty if the sender has that version.
 */
export const ASK_SUBSCRIBERS_OF = rpc(
  101,
  struct({ id: str, version: u53 }),
  struct({ version: u53, channels: subscriberCounts, patterns: subscriberCounts, shards: subscriberCounts }),
);
/** Sends a script that the receiver may need later (`services/scripting/script-exchange`). */
export const TELL_SCRIPT = rpc(24, struct({ isLoaded: bool, script }), nothing);
/** Asks for the source of a script by its SHA-1. */
export const ASK_SCRIPT = rpc(
  25,
  struct({ sha: str, isEval: optional(bool) }),
  struct({ how: u8, script: optional(script) }),
);
/** Begins a `SCRIPT FLUSH`, and asks which loads the receiver has seen. */
export const FORGET_SCRIPTS = rpc(26, nothing, loadIdList);
/** Lists loaded scripts and flushes that the receiver may lack (`services/scripting/script-offers`). */
export const OFFER_SCRIPTS = rpc(
  62,
  struct({
    isComplete: bool,
    floors: loadIdList,
    scripts: list(struct({ sha: str, loadIds: loadIdList }), { count: u53 }),
  }),
  nothing,
);
/** Sends libraries of Redis functions to the receiver (`services/scripting/functions`). */
export const TELL_FUNCTIONS = rpc(27, byHand, nothing);
/** Announces which key changes the sender wants to receive for client-side caching (`services/pubsub/invalidation`). */
export const TELL_FOLLOWING = rpc(29, u8, nothing);
/** Asks for the time on the receiver's clock (`cluster/health/clock-vote`). */
export const ASK_TIME = rpc(30, nothing, struct({ time: f64, wall: f64, isConfirmed: bool }));
/** Announces how many partitions a warming node has taken over so far (`cluster/readiness/takeover`). */
export const TELL_TAKEOVER = rpc(55, struct({ upTo: varint, toRelease: rest(varint) }), u8);
/** Asks for the next batch of keys in the listed partitions, for a cluster-wide scan (`services/keyspace/all-keys`). */
export const ASK_SCAN_OF = rpc(
  31,
  struct({ asked: blob, db: database, cursor: u53, count: varint }),
  struct({ upTo: scanPosition, found: rest(struct({ key: str, type: u8 })) }),
);
/** Asks which of the listed tombstones the receiver agrees can be dropped (`cluster/repair/tombstone-gc`). */
export const ASK_TOMBSTONES = rpc(33, struct({ p: varint, layout: layoutName, tombstones }), rest(bool));
/** Makes the receiver drop the listed tombstones. */
export const DROP_TOMBSTONES = rpc(34, ASK_TOMBSTONES.question, nothing);
/**
 * Fences commands that were forwarded to an unreachable coordinator. The receiver refuses their writes from now on, and
 * reports which of them it has already applied (`server/forwarding/fencing`).
 */
export const ASK_FENCE = relayedRpc(
  36,
  struct({ lost: str, tag: u32, ids: rest(u53) }),
  struct({ completeForMs: f64, found: rest(struct({ id: u53, reply: blob })) }),
);
/** Announces the sender's TLS port and host name (`services/keyspace/endpoints`). */
export const TELL_ENDPOINT = rpc(37, struct({ tlsPort: varint, hostname: str }), nothing);
/**
 * Exchanges which slot maps cluster clients were given, and which nodes list keys when such a client scans
 * (`services/keyspace/scan-owners`).
 */
export const ASK_LISTERS = rpc(
  38,
  optional(
    struct({
      firstMapAt: u53,
      missedAt: list(pair(str, u53)),
      maps: list(struct({ host: str, at: u53, masters: str })),
    }),
  ),
  struct({ name: str, isCalm: bool }),
);
/**
 * Asks a third node to relay a request to a peer that the sender cannot reach. If that succeeds, only the link between
 * the two has failed, and both give up coordinating (`cluster/readiness/dead-links`).
 */
export const ASK_DETOUR = rpc(39, struct({ asker: str, lost: str }), nothing);
/**
 * Asks the receiver to make sure that a given home replica has all of the receiver's data in the listed partitions
 * (`server/routing/wait-for-replicas`).
 */
export const ASK_COPIES = rpc(40, byHand, byHand);
/** Asks for the next batch of keys as `ASK_SCAN_OF` does, but only for keys that have siblings. */
export const ASK_SIBLINGS_OF = rpc(41, ASK_SCAN_OF.question, ASK_SCAN_OF.answer);
/** Asks a replica to prefetch keys from disk, because operations on them follow (`cluster/replication/cold-keys`). */
export const ASK_LOAD = rpc(42, rest(struct({ db: database, key: str, isWhole: bool })), nothing);
/**
 * Asks in which of the listed partitions the receiver holds stray keys, which are keys of which it is not a home
 * replica (`cluster/repair/stray-census`).
 */
export const ASK_STRAYS = rpc(
  43,
  struct({ layout: layoutName, absent: str, partitions: partitionList }),
  struct({ own: partitionList, absent: partitionList }),
);
/** Asks for the number of keys in the listed partitions (`services/keyspace/all-keys`). */
export const ASK_COUNT_OF = rpc(44, struct({ asked: blob, db: database }), optional(varint));
/** Carries all requests that concern a key group and its replicated log (`cluster/consensus/questions`). */
export const ASK_GROUP = rpc(45, byHand, byHand);
/** Asks for all cluster-wide settings that the receiver has (`services/metadata/settings-exchange`). */
export const ASK_SETTINGS = rpc(46, nothing, byHand);
/** Sends cluster-wide settings that have changed. */
export const TELL_SETTINGS = rpc(47, byHand, nothing);
/** Sends a site's value of `site-owner` to another site (`services/keyspace/site-owner-check`). */
export const TELL_SITE_OWNERS = rpc(48, str, nothing);
/** Asks whether the receiver has lost data that it has not recovered yet (`cluster/healing`). */
export const ASK_LOSS = rpc(49, nothing, bool);
/**
 * Announces that a command has written the listed keys, and that its Pub/Sub messages will follow
 * (`services/pubsub/announcer`).
 */
export const TELL_PUBLISHING = rpc(50, struct({ timestamp: u53, origin: str, keys: rest(u53) }), nothing);
/** Sends the definitions of search indexes (`services/metadata/index-definitions`). */
export const TELL_INDEXES = rpc(51, byHand, nothing);
/** Is answered when the sender has all of the receiver's libraries and indexes (`services/keyspace/definition-quorum`). */
export const ASK_DEFINITIONS_SENT = rpc(91, nothing, nothing);
/** Runs a query on the receiver's share of a search index (`services/search/scatter`). */
export const ASK_SEARCH = rpc(52, byHand, byHand);
/** Announces that the sender has begun a clean stop (`cluster/readiness/stopping-nodes`). */
export const TELL_STOPPING = rpc(53, nothing, nothing);
/**
 * Asks whether the receiver has just answered a given change of a definition (`services/metadata/repeated-changes`).
 */
export const ASK_REPEAT = rpc(54, u53, optional(struct({ subjects: list(str), reply: optional(str) })));
/** Asks the receiver to end the script or function that it has paused (`services/scripting/scripts`). */
export const ASK_KILL = rpc(56, bool, optional(str));
/** Asks what a change of the list of key groups would move (`cluster/list/list-plan`). */
export const ASK_SURVEY = rpc(57, json, json);
/** Asks how the receiver's commands use the prefixes of keys (`cluster/colocation/prefix-counts`). */
export const ASK_PREFIX_COUNTS = rpc(100, nothing, json);
/** Exchanges the choice of the master that Sentinel ports name (`server/failover/master-election`). */
export const TELL_MASTER = rpc(58, sentinelState, sentinelState);
/** Asks which clients of StackExchange.Redis are in Sentinel mode (`server/failover/sentinel-multiplexers`). */
export const ASK_MULTIPLEXERS = rpc(63, list(struct({ id: str, host: str, flags: u8 })), rest(u8));
/** Fences a client's session, and asks what has become of its commands (`server/sessions/reporter`). */
export const ASK_OUTCOMES = relayedRpc(
  80,
  struct({ group: str, tag: u32, serial: u32, from: u53, spanMs: f64 }),
  struct({
    completeForMs: f64,
    signature: u32,
    stableForMs: f64,
    records: list(struct({ id: u53, kind: u8, ageMs: f64, reply: blob })),
  }),
);
/** Asks which of the sender's sessions the receiver has fenced (`server/sessions/validation`). */
export const ASK_VALIDATION = rpc(81, u32, struct({ owners: u32, completeForMs: f64, fenced: rest(u32) }));
/**
 * Records that a session's command is about to have an effect that no write shows (`server/sessions/notes`). 0.11.0
 * ignores the reply.
 */
export const TELL_BEGUN = rpc(82, struct({ tag: u32, serial: u32, sequence: u53, reply: tail }), nothing);
/** Asks a replica to complete the writes that it has from a lost coordinator (`server/forwarding/completion`). */
export const ASK_COMPLETION = relayedRpc(
  83,
  struct({ writes: struct({ lost: str, tag: u32, serial: u32 }), ids: list(u53) }),
  list(struct({ id: u53, key: str, isConfirmed: bool })),
);

/**
 * What a node knows about its past (`cluster/comeback`). A node is settled if it has been serving, or was
 * stopped cleanly. A new node has just joined, and shares the past of the members.
 */
export const SETTLED = 0;
export const NEW = 1;
export const CRASHED = 2;
export const RESTORED = 3;
/**
 * Asks for the receiver's past, and from how many members it has taken in all writes since its start
 * (`cluster/comeback-intake`).
 */
export const ASK_COMEBACK = rpc(
  90,
  nothing,
  struct({ past: u8, hasTrees: bool, strays: partitionList, taken: varint, isStuck: bool }),
);

/** The request types that remove or replace data. They are refused unless the sender is a member of the cluster. */
export const MEMBERS_ONLY: ReadonlySet<number> = new Set(
  [ASK_FLUSH, ASK_LEAVE, TELL_FUNCTIONS, TELL_INDEXES, TELL_SETTINGS, ASK_TOMBSTONES, DROP_TOMBSTONES].map(
    ({ kind }) => kind,
  ),
);
