/**
 * The prose of docs/reference/COMMANDS.md about differences from Redis. Differences that the comparison with Redis
 * finds are in `compat-tests/redis/kept-differences.ts` instead. Each topic becomes a heading with a list.
 */

export type Topics = Readonly<Record<string, readonly string[]>>;

/** Differences that apply to any node. */
export const DIFFERENCES: Topics = {
  Numbers: [
    'Scores, coordinates and numbers that leave a script have the fewest digits that give the same double. Redis 8 occasionally prints another last digit, or one more. With `shortest-doubles no`, they have 17 digits, as in Redis 7.0.',
    'Distances that `STOREDIST` stores have up to 17 digits. The last two may differ from those of Redis, because Gramme uses the sine function of V8.',
    '`INCRBYFLOAT` calculates with a 64-bit mantissa, as Redis does on x86. Redis on other processors prints other digits.',
  ],
  'Keys and collections': [
    'As in Redis, a small hash returns its fields in the order in which they were added. A hash is small up to 512 fields, or up to `hash-max-listpack-entries` if that is more.',
    'As in Redis, a set of up to `set-max-intset-entries` integers is sorted.',
    'All other hashes and sets, including small sets of words, are ordered by a hash of the names. That order is the same on all nodes.',
    'A field of a hash is gone for every command as soon as its TTL ends. Redis shows such a field to `HEXPIRE`, `HDEL`, `HSET` and `HLEN` until it has removed it, and its `EXISTS` still finds a hash that has no other field.',
    '`RANDOMKEY` picks a key near a random place on the ring, so its choice is nearly uniform, but not exactly.',
    '`DUMP` writes the oldest format that can hold the value, starting with that of Redis 7.0. Redis refuses the dump of a stream with [late entries](COPYING.md#late-entries-of-streams).',
  ],
  Streams: [
    'An `XREADGROUP` that finds nothing new renews the `seen-time` of its consumer at most every 100 ms.',
    'One `XREADGROUP` delivers a [limited number of entries](LIMITS.md#keys-and-commands), even without `COUNT`.',
    'A stream takes the values of `stream-idmp-*` when it gets its first idempotent message.',
    "`DUMP` and exports lack a consumer's `active-time`. After a restore it equals `seen-time`.",
  ],
  Memory: [
    '`maxmemory` counts keys, and not clients or their output.',
    'Keys that do not fit, and that no `maxmemory-policy` deletes, stay on disk. A write is refused with `OOM` only if it would enlarge a [key that must be wholly in memory](LIMITS.md#memory-that-cant-move-to-disk) beyond its limit. The script flag `allow-oom` has no effect.',
    '`RENAME`, `RENAMENX` and `MOVE` copy the value, because the new name may belong to other nodes. They take time in proportion to its size, as `COPY` does. Other clients are served while most of a large collection is copied, except in a script or transaction.',
    'Eviction happens soon after the write that exceeded the limit (20 ms), and not before it. In a cluster, the coordinator of a key evicts it when that node is short of memory.',
    '`used_memory` includes deleted values until the garbage collector has run.',
  ],
  Scripts: [
    '`SCRIPT KILL` ends a script that has written and published nothing, and is not inside `pcall` or a transaction. Any other script is ended automatically five seconds after `busy-reply-threshold`, and its writes are rolled back.',
    '`SCRIPT KILL` and `FUNCTION KILL` end the script that keeps their own node busy. If there is none, they end those of all other nodes of the site, because a script runs where its keys are.',
    '`TIME` gives the time of the node that runs the script, [with one exception](RARE-CASES.md#the-time-in-a-script).',
    '`math.randomseed` and the settings of `cjson` affect only the script that calls them.',
    "A library's local variables are only a cache. Each node has its own, and loads the library anew after a run that is undone, and after a script that has used much memory. Keep counters and other state in keys.",
    "A transaction's keyspace events go to those who are subscribed when it has ended.",
    'The script of an `EVAL` is cached when the command is queued, so `SCRIPT EXISTS` finds it before `EXEC`, and after `DISCARD`.',
    'If a watched key is missing and parts of the data are only on disk, a flush or `SWAPDB` may make `EXEC` return nil although the key has never existed. So may a flood of other `WATCH` commands while `EXEC` waits for the disk.',
    '`os.clock` measures elapsed time, and not processor time.',
  ],
  'Connections and statistics': [
    '`CLIENT PAUSE` holds back no `CLIENT` command except another `CLIENT PAUSE`. So `CLIENT UNPAUSE` can end even a pause of all commands.',
    'In a cluster, `CLIENT PAUSE` also holds the commands that other nodes forward to the paused one. As in Redis, they wait for as long as the pause lasts, and do not run if their client has closed. If the paused node stops or fails, they run at its successor, unless their client has closed at least 0.2 s before. If the node of their client stops, they fail with `CLUSTERDOWN`. A client that is blocked at the paused node keeps its turn, and can delay the clients that wait at other nodes by several seconds.',
    'In a cluster, a client id has up to 53 bits, so that it names no other client at another node or after a restart.',
    '`CLIENT LIST` shows no query buffer for a connection, because all connections share one.',
    'When a client with `CLIENT TRACKING` sends tens of commands in one write, it gets their invalidations after all the replies.',
    '`total_commands_processed` counts the commands that a node receives, including refused and queued ones. It leaves out those that a script calls.',
    'Gramme does not time every quick command of a pipeline. An untimed command is given the time of the next timed one.',
    '`DEBUG SLEEP` pauses only the client that sends it, and a script may call it only before it writes. `DEBUG HELP` lists the other subcommands that exist.',
  ],
  Replication: [
    'There is no `SYNC` or `PSYNC`, and `REPLICAOF` cannot make a node a replica. No node is the master of another, and nodes speak a protocol of their own. To let a Redis follow a cluster, use `gramme import --follow`.',
    'There is no `FAILOVER`, because there is no leader to replace.',
    'There is no `MIGRATE`. `gramme import` copies keys from one server to another, in either direction.',
    '`min-replicas-to-write` raises `write-min-nodes`.',
  ],
};

/** How single commands behave in a cluster. */
export const CORNERS: Topics = {
  'The order of commands': [
    'A command sees everything that its connection sent before it, and nothing that it sent afterwards, with or without pipelining.',
    'Other clients may see the plain writes of one pipeline to different keys in another order. They never see a later `EXEC`, push or `XADD`, which might announce those writes, before the writes themselves.',
    'The replies of `TOUCH`, `SETEX`, `PSETEX`, `RESTORE`, `DSET`, `DDEL`, `MSET` and a plain `SET` are not corrected when a replica turns out to have seen a later write.',
  ],
  'Commands on several keys': [
    'Commands on several keys, transactions and scripts run on one node, which acquires leases on the keys of other coordinators. That costs one or two more round trips.',
    'Outside of transactions and scripts, `MGET`, `EXISTS` and `TOUCH` are *split reads*, which ask all coordinators at once and are isolated without leases. Such a read is repeated if one of its keys has just changed, and takes leases [if that does not help](LIMITS.md#clusters-and-sites). Each repetition counts in `keyspace_hits` and `keyspace_misses`.',
    "`DEL`, `UNLINK`, `TOUCH`, `MGET`, `MSET` and `EXISTS` run in parts if their keys lie on both sides of a [group](../GROUPS.md)'s border. All but `MSET` also do so if they have several coordinators and [very many or very large keys](LIMITS.md#clusters-and-sites). One part may fail, and a reader may see one key changed and another not yet.",
    'Commands on a leased key wait. If the lease holder is paused, they wait for up to three seconds.',
    'When two commands need the same leases, the older one goes first. A command that has to give way again and again gets `TRYAGAIN`.',
    'Of several `MSETNX` on the same keys, the first wins. While nodes fail, at most one wins on each side of a network partition.',
    '`SORT` always reads its source and writes its target in one step. It leases the keys of its `BY` and `GET` patterns too, and is then atomic. So is a `SORT` whose keys all lie in one [group](../GROUPS.md), however many they are.',
    "Outside of scripts and transactions, `SORT` reads two kinds of pattern keys at slightly earlier moments, so that they are no snapshot: keys across a group's border from the source, and ordinary keys if there are more than 10,000.",
    'Writes to the source of a `SORT` wait while the command reads its pattern keys, for up to 1.5 seconds at a time.',
    '`SWAPDB` is refused.',
  ],
  Reads: [
    'With more nodes than replicas (N), a replica that answers a read does not know that a key is leased. For one network delay after `RENAME a b`, a client may therefore read `b` and then still find `a`. This cannot happen to writes, to `DGET`, or to reads that begin after `RENAME` has replied. Nor can it happen to a command that names both keys, such as `MGET`.',
    'While the ring changes, a former replica may not know of the new replicas yet. For one network delay its reads may miss writes. Its own writes go to both the old and the new replicas.',
    'If a node answers a read in a pipeline and fails just before a later write of that pipeline, the read keeps its answer, although no other replica has confirmed it. The read gets `TRYAGAIN` instead if the outcome of a write in the pipeline is unknown.',
  ],
  'Listing and counting keys': [
    "`SCAN`, `KEYS` and `RANDOMKEY` read the coordinators' copies, and do not compare them with other replicas. As in Redis, a full `SCAN` returns every key that exists from its beginning to its end.",
    'If a coordinator does not answer, another replica lists its keys, and may lack the most recent writes. If no replica can, the reply is `TRYAGAIN`.',
    '`DBSIZE` adds up the counts of the coordinators, and is exact. It is an estimate while a node counts its keys again after a change of `linearizable-keys`, and during and just after [an upgrade](../UPGRADING.md).',
    'With `cluster-enabled yes`, each node lists [only its part of the keys](OTHER-CLIENTS.md#which-node-lists-which-keys).',
  ],
  'Transactions and scripts': [
    '`WATCH` does not notice a write on the other side of a network partition.',
    '`EXEC` sometimes returns nil although nobody has written a watched key, because a write was rolled back. Retry it, as you always do with `WATCH`.',
    "`EXEC` returns nil if a watched key is missing and the node cannot tell whether the key has existed since `WATCH`. The key's coordinator remembers that for five minutes, [within a limit](LIMITS.md#memory-that-cant-move-to-disk). Its record is of no use if `EXEC` runs on another node, as it may with keys of several coordinators, or if the routes have changed, as after a failure or a flush with key groups.",
    "Without that record, a missing key counts as changed if the `WATCH` is more than 15 s old, if the database has been flushed since, or if the key had expired before `WATCH` and has been removed since. This rule relies on the nodes' clocks being within 5 s of each other.",
    'A script or transaction in a pipeline may have to run again after a failure. It gets `TRYAGAIN` if a later command of its connection may already have used one of its keys.',
    'A script may call `KEYS`, `SCAN`, `DBSIZE` or `RANDOMKEY` by a name that does not appear in its source. That call can miss an earlier write of the same connection while the write is being run again.',
  ],
  'Blocking commands and streams': [
    '`BLPOP` and similar commands serve the client that has waited longest, whichever node it is connected to. If that node dies while the client waits, no element has been taken.',
    'If the client of `BLPOP`, `BRPOP`, `BLMPOP`, `BZPOPMIN`, `BZPOPMAX` or `BZMPOP` disconnects after its pop and before its reply is ready, the elements are put back, and the rest of its pipeline does not run. The elements of several such clients may change their order. A key that the pop had emptied then comes back with its TTL. If that write is refused, the elements are lost, as they can be in Redis, and the node logs a warning.',
    'On a single server and in a cluster with a lead, a waiting client is served before the next command on its key, as in Redis. If the client is at another node than the lead, that command waits for a round trip, and for at most 250 ms. A reader of a stream at such a node loses its precedence for a moment after it has found nothing. Without a lead, a command directly behind the write may take the element first.',
    'The sequence numbers that `XADD` generates, for `*` and for an id such as `123-*`, have gaps and need not begin at 0, so that the two sides of a network partition create different ids.',
  ],
  'Pub/sub': [
    'In a healthy cluster, `PUBLISH` reaches the subscribers of all nodes, and the messages of one connection keep their order. A subscriber that is notified of a write can read that write.',
    '`PUBSUB` and `FUNCTION` answer for all nodes. The subscribers of a node that has stopped answering are listed for five more minutes, because the node may only be paused. Once its link has ended, `NUMSUB` and `SHARDNUMSUB` count them only for a channel without other subscribers, because they may have moved.',
  ],
  'Client-side caching': [
    'A client with `CLIENT TRACKING` gets an invalidation one network delay after a change. Its next read returns the new value or a later one. If the client has read the new value during that delay, the invalidation costs it one more read.',
    'If a read races with a write, the invalidation arrives after the old value. The invalidation for a write of the client itself arrives with the reply.',
    'With `BCAST`, a client is told only of the keys that its user may read.',
    'An expiry is announced within half a second, and again when the key is removed. For a key that is only on disk it takes about a second, or longer while many such keys expire, and is repeated during `expire-settle`.',
    'A change may be announced more than once, and a key that moves to another node may be announced without a change. With more nodes than replicas, a client may be notified of its own write despite `NOLOOP`.',
    'For a script that runs on another node, only the keys that it names are tracked. They are invalidated with the reply, unless the script is called with `EVAL_RO`, `EVALSHA_RO` or `FCALL_RO`, or is an `EVAL` script with the flag `no-writes`.',
    '`REDIRECT` accepts only a client of the same node, and none at `sentinel-port`.',
    'When a node or link fails, or partitions move, the nodes that notice tell their clients to drop their whole cache. They do so at once (at the latest after 2 s of silence), a second later, and when the cluster is healthy again.',
    'A node that is cut off does not hear of writes at other nodes, so its clients may keep old values in their caches until it is back.',
  ],
  'WAIT and WAITAOF': [
    '`WAIT` counts the replicas that have all earlier writes of the connection, minus one. It returns 2 if three nodes have them.',
    'For writes to several keys, `WAIT` returns the lowest count. A command counts for all keys that it names. A flush, or a script that may have used other keys, counts for all keys that exist.',
    'On a single node, and inside `MULTI`, `WAIT` returns 0 at once.',
    '`WAITAOF` with a `numlocal` of 1 waits until the node that the client is connected to has everything on disk, regardless of `appendfsync`. It also asks the replicas to sync at once, and counts those that have as `WAIT` does.',
    'Fallback nodes, hints, and replicas that your node cannot reach do not count. The reply may therefore be too low: it is 0 while both nodes that may hold a write are unreachable.',
  ],
  Statistics: [
    '`MONITOR` and `INFO commandstats` show a command on the node that its client is connected to. They leave out what a script calls on another node.',
    '`INFO commandstats` counts a command as a call that has failed, and not as rejected, if another node has refused it. The same holds for a `DEBUG` or `MODULE` command that is not allowed.',
    '`SLOWLOG` records a slow command on the node that ran it. A split read enters the log of the node that its client is connected to, with the time that all coordinators have spent on it.',
    '`INFO` counts an expired or unlinked key on the node that removes it.',
  ],
};
