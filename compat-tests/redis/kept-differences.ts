// The deliberate differences from Redis, each with its reason. A difference listed here does not fail the suite. An
// entry that no longer matches any difference is reported, so that the list stays true. docs/reference/COMMANDS.md
// prints the reasons of `KEPT_DIFFERENCES`, so each must be a sentence that can stand alone.

import type { Protocol } from '../harness/sequences/play.ts';

export interface KeptDifference {
  /** The family's name; `random` for the random sequences. */
  family: string | RegExp;
  /** The sequence's name; left out, every sequence of the family. */
  sequence?: string | RegExp;
  /** The step's label as the report prints it; left out, every step of the sequence. */
  step?: string | RegExp;
  /** Left out, both protocols. */
  protocol?: Protocol;
  /** The parts in which the two texts may differ, as a global pattern. Left out, they may differ in any way. */
  onlyIn?: RegExp;
  /** Why Gramme answers something else on purpose. */
  reason: string;
}

const ENCODING =
  '`OBJECT ENCODING` returns the encoding that Redis would most likely use, and does not follow every conversion. Gramme stores values in its own formats.';
const CURSORS =
  '`SCAN` and `HSCAN` read cursors as Redis 7.0 does: an empty cursor means 0, and a negative one is accepted.';
const VALKEY = '`COMMAND` also lists the options and subcommands that come from Valkey.';
const IN_SCRIPTS = 'scripts may call commands that wait, as in Redis 7.2; there they do not wait';

/** The families of side effects. `effects/observe.ts` explains the items of their texts. */
const EFFECTS = /^effects/;
const RARE = 'effects-on-rare-keys';
/** The items that report a change to caches and to `WATCH`. */
const CHANGE = /(invalidates \w|breaks WATCH);/g;
const EARLY_EXPIRY =
  'A command on several keys may remove an expired one, and publish `expired`, earlier or later than in Redis. So may `MEMORY USAGE`. A command that stores an empty result publishes `expired` for an expired destination, where Redis publishes `del`.';
const TRACKED_FIRST =
  'A key is tracked from the start of a read, so that no change during the read is missed. If the read removes an expired key, or is an `XREAD` that waits, an invalidation therefore follows the reply, and the client does not keep that reply. Redis tracks the key from the end of the read.';
const FIELD_EXPIRY =
  '`hexpired` is published once for each field, by the next write to the hash or by background work. A read publishes it only if no other field is left. Redis publishes it when a command reads the field, and not at all when a command overwrites or deletes the field first.';

/** The differences in keyspace events, in invalidations of client-side caches, and in what breaks a `WATCH`. */
export const KEPT_EFFECTS: readonly KeptDifference[] = [
  {
    family: EFFECTS,
    sequence: 'a missing key',
    onlyIn: /event keymiss k;/g,
    reason: '`keymiss` is never published.',
  },
  {
    family: EFFECTS,
    step: /^SET k 1 (EXAT|PXAT) 1\b/,
    reason:
      'A `SET` with an expiry time in the past is a write like any other, and publishes `set`, `expire` and `expired`. Redis deletes the key and publishes `del`.',
  },
  {
    family: EFFECTS,
    step: /^(APPEND k ""|LTRIM k 0 -1|HSETEX k (FNX )?EXAT 1 .* k (missing|expired))/,
    onlyIn: CHANGE,
    reason:
      'Three writes that leave a key as it was publish their events, but invalidate no cache and break no `WATCH`: an `APPEND` of nothing, an `LTRIM` that removes nothing, and an `HSETEX` of expired fields to a missing key.',
  },
  {
    family: EFFECTS,
    sequence: /^(sets|sorted sets|places|corners)$/,
    step: /STORE|^SREM k a; SADD k a/,
    onlyIn: /breaks WATCH;/g,
    reason:
      '`WATCH` compares a set or sorted set of up to 512 members by its members, scores and TTL. Writes that leave all of these as they were do not break it.',
  },
  {
    family: EFFECTS,
    step: /^(XGROUP|XREADGROUP|XN?ACK |X(AUTO)?CLAIM|XSETID|XCFGSET|XIDMPRECORD|XADD k IDMP .*, after|X(DELEX|ACKDEL) .*, after)/,
    onlyIn: CHANGE,
    reason:
      'Every change to a stream invalidates caches and breaks `WATCH`, because its groups, pending entries and producers are part of its value. Redis does so only when entries change, so that a cached `XPENDING` or `XINFO` goes stale there. An `XREADGROUP` between `WATCH` and `EXEC` can therefore make the transaction fail.',
  },
  {
    family: EFFECTS,
    step: /^(PFDEBUG (GETREG|TODENSE)|BITFIELD k OVERFLOW FAIL .* k (missing|expired))/,
    onlyIn: /(event setbit k|invalidates k|breaks WATCH);/g,
    reason:
      'A `BITFIELD` that creates a key although it overflows, and a `PFDEBUG` that converts a key, count as writes for events, caches and `WATCH`. Redis changes the key unnoticed.',
  },
  {
    family: RARE,
    step: /^(RENAME|COPY|MSET[NE]X|SMOVE).* d expired$/,
    onlyIn: /(event expired|invalidates) d;/g,
    reason: EARLY_EXPIRY,
  },
  // A command on several keys that fails is undone, and so is its removal of an expired key.
  { family: RARE, step: /^RENAME(NX)? k .* k expired/, onlyIn: /event expired k;/g, reason: EARLY_EXPIRY },
  { family: RARE, step: /(STORE|BITOP).* d expired$/, onlyIn: /event (del|expired) d;/g, reason: EARLY_EXPIRY },
  {
    family: RARE,
    step: /^MEMORY USAGE .* expired$/,
    onlyIn: /(event expired|invalidates|drops|tracks) k;/g,
    reason: EARLY_EXPIRY,
  },
  { family: RARE, step: /k expired/, onlyIn: /(drops|tracks) k;/g, reason: TRACKED_FIRST },
  { family: EFFECTS, step: /^XREAD BLOCK 0/, onlyIn: /tracks k;/g, reason: TRACKED_FIRST },
  {
    family: RARE,
    step: /expired field$/,
    onlyIn: /(event (hexpired k|\(hexpired\|1:a\)|del k|new k)|(invalidates|drops|tracks|leaves) k|breaks WATCH);/g,
    reason: FIELD_EXPIRY,
  },
  { family: RARE, step: /^H(DEL|P?EXPIRE(AT)?) .*expired field$/, reason: FIELD_EXPIRY },
];

export const KEPT_REPLIES: readonly KeptDifference[] = [
  { family: 'strings', step: /^OBJECT ENCODING/, reason: ENCODING },
  {
    family: 'strings',
    step: /^PEXPIRETIME/,
    reason: 'An expiry time beyond 2^53 ms, which is 285,000 years after 1970, is reduced to that value.',
  },
  {
    family: 'keys',
    sequence: 'DUMP of a compressible string',
    reason: '`DUMP` does not compress strings. `RESTORE` also reads compressed ones.',
  },
  { family: 'sets', step: 'OBJECT ENCODING m', reason: ENCODING },
  { family: 'keys', step: /^SCAN (-1|""|" 0")$/, reason: CURSORS },
  { family: 'hashes', step: /^HSCAN k (-1|"")$/, reason: CURSORS },
  {
    family: 'sorting',
    step: 'SORT f',
    reason: '`SORT` reads an empty string as 0 and allows spaces before a number, as Redis 7.0 does.',
  },
  {
    family: 'keys',
    step: /^RESTORE unchecked/,
    reason: '`RESTORE` verifies every checksum. Redis skips a checksum of zero.',
  },
  {
    family: 'lists',
    step: /^LSET k 9223372036854775807/,
    reason:
      '`LSET` refuses an index beyond 32 bits as out of range. Redis truncates it, and may change another element.',
  },
  {
    family: 'users',
    sequence: 'a key that is forbidden between MULTI and EXEC',
    step: /EXEC|GET/,
    reason:
      '`EXEC` checks the permissions for the keys of each command again. Redis 8.8 may write a key that was forbidden after the command was queued.',
  },
  {
    family: 'server',
    step: 'COMMAND INFO wait',
    reason: 'As in Redis 7.0, `WAIT` is not in the category `@blocking`, so users with `-@blocking` can still run it.',
  },
  { family: 'hashes', step: 'COMMAND DOCS hsetex', reason: VALKEY },
  { family: 'zsets', step: 'COMMAND DOCS zscan', reason: VALKEY },
  { family: 'server', step: 'COMMAND INFO client', reason: VALKEY },
  {
    family: 'protocol',
    sequence: 'bulk length never ends',
    reason:
      'A request whose length field has more than 64 KB of digits closes the connection, as in Redis 7.0. Redis 8.8 waits for more input.',
  },
  { family: 'scripts', step: 'COMMAND INFO script', reason: VALKEY },
  {
    family: 'streams',
    step: /^COMMAND DOCS x(info|read|readgroup|trim)$/,
    reason:
      '`COMMAND DOCS` has its own descriptions and history, and groups some arguments of stream commands differently.',
  },
  {
    family: 'server',
    step: 'MODULE LIST',
    reason: '`MODULE LIST` shows JSON, Bloom filters and search, but not vector sets.',
  },
  {
    family: 'server',
    step: 'CONFIG GET appendonly',
    reason: '`appendonly` is `yes` on a server with data on disk, because every write goes to the journal.',
  },
  {
    family: 'server',
    step: 'CONFIG SET port x',
    reason: '`CONFIG SET` cannot change the addresses on which the server listens.',
  },
  {
    family: 'protocol',
    sequence: 'inline: unknown and wrong',
    step: /silence/,
    reason: 'Gramme finds the end of an inline command that contains a zero byte. Redis does not, and keeps waiting.',
  },
];

export const KEPT_DIFFERENCES: readonly KeptDifference[] = [...KEPT_REPLIES, ...KEPT_EFFECTS];

/** Tests of Redis's own suite that only Redis passes (`npm run redis-suite`), and why. */
export interface KeptTests {
  tests: readonly string[];
  /** They pass on a node that is alone. */
  onCluster?: true;
  reason: string;
}

export const KEPT_TESTS: readonly KeptTests[] = [
  {
    tests: [
      'Script - disallow write on OOM',
      'allow-oom shebang flag',
      'FUNCTION - deny oom',
      'FUNCTION - verify OOM on function load and function restore',
      'EXEC fails if there are errors while queueing commands #2',
      'EXEC with at least one use-memory command should fail',
      'DISCARD should not fail during OOM',
      'reject script do not cause a Lua stack leak',
      'Consistent eval error reporting',
    ],
    reason: 'no write is refused for lack of memory: what does not fit is on disk',
  },
  {
    tests: ['Tracking invalidation message of eviction keys should be before response'],
    reason: 'keys are evicted soon after the write that was too much, and not before the next command',
  },
  {
    tests: [
      'SCAN: Lazy-expire should not be wrapped in MULTI/EXEC',
      'RANDOMKEY: Lazy-expire should not be wrapped in MULTI/EXEC',
      'SWAPDB wants to wake blocked client, but the key already expired',
      'MULTI + LPUSH + EXPIRE + DEBUG SLEEP on blocked client, key already expired',
    ],
    reason: 'they read what a master sends to its replicas, and there is no SYNC',
  },
  {
    tests: ['not enough good replicas'],
    reason: '`min-replicas-to-write` raises `write-min-nodes`, which asks for no more copies than a key has replicas',
  },
  {
    tests: ['Timedout read-only scripts can be killed by SCRIPT KILL even when use pcall'],
    reason:
      'within pcall a script can not be paused, so it is ended by itself five seconds after `busy-reply-threshold`',
  },
  {
    tests: ['Script block the time during execution'],
    reason: 'DEBUG SLEEP stops nobody else, so a script can only call it before it writes',
  },
  {
    tests: [
      ...['blpop', 'brpop', 'brpoplpush', 'blmove', 'bzpopmin', 'bzpopmax'].map(
        (name) => `EVAL - Scripts can't run ${name} command`,
      ),
      "EVAL - Scripts can't run XREAD and XREADGROUP with BLOCK option",
    ],
    reason: IN_SCRIPTS,
  },
  {
    tests: ['CLIENT LIST', 'CLIENT INFO'],
    reason: 'a line has the field `watch`, as in Redis 7.4',
  },
  {
    tests: ['MIGRATE command is marked with movablekeys'],
    reason: 'there is no MIGRATE; `gramme import` takes keys from one server to another',
  },
  {
    tests: ['CONFIG SET rollback on apply error'],
    reason: 'it changes the port, and listening addresses are fixed while the server runs',
  },
  {
    tests: ['EXPIRES after AOF reload (without rewrite)'],
    reason: 'it turns the append-only file off and on again, and the journal is always on',
  },
  {
    tests: ['query buffer resized correctly', 'query buffer resized correctly when not idle'],
    reason: 'connections share one buffer for what they read, so CLIENT LIST shows none of their own',
  },
  {
    tests: ['trim on SET with big value'],
    reason: 'it is only played where `mem_allocator` is jemalloc',
  },
  {
    tests: ['UNLINK can reclaim memory in background', 'FLUSHDB ASYNC can reclaim memory in background'],
    reason: 'used_memory counts what is deleted until the JavaScript engine collects it, which may be later',
  },
  {
    tests: [
      'CONFIG GET hidden configs',
      'FUNCTION - test debug reload different options',
      'FUNCTION - test debug reload with nosave and noflush',
      'Regression test for #11715',
      'SRANDMEMBER with a dict containing long chain',
      'verify reply buffer limits',
    ],
    reason: "they need directives and parts of DEBUG that show or change Redis's own inside",
  },
  {
    tests: [
      'SWAPDB is able to touch the watched keys that exist',
      'SWAPDB is able to touch the watched keys that do not exist',
      'SWAPDB does not touch watched stale keys',
      'SWAPDB does not touch non-existing key replaced with stale key',
      'SWAPDB does not touch stale key replaced with another stale key',
      'SWAPDB awakes blocked client',
    ],
    onCluster: true,
    reason: 'SWAPDB works only on a single node: the nodes of a cluster can not all swap at the same moment',
  },
  {
    tests: [
      'MONITOR can log commands issued by the scripting engine',
      'MONITOR can log commands issued by functions',
      'command stats for scripts',
    ],
    onCluster: true,
    reason: 'what a script calls at another node is counted there, and is not shown',
  },
  {
    tests: [
      'SLOWLOG - Rewritten commands are logged as their original command',
      'SLOWLOG - commands with too many arguments are trimmed',
      'SLOWLOG - too long arguments are trimmed',
      'SLOWLOG - get all slow logs',
    ],
    onCluster: true,
    reason: 'a command is in the slow log of the node that has run it',
  },
  {
    tests: ['Keyspace notifications: evicted events'],
    onCluster: true,
    reason: 'each node has a maxmemory of its own, and the test sets that of one',
  },
  {
    tests: [
      'Test both active and passive expires are skipped during client pause',
      'lazy free a stream with all types of metadata',
    ],
    onCluster: true,
    reason: 'expired and unlinked keys are counted by the node that removes them',
  },
  {
    tests: ['LATENCY of expire events are correctly collected'],
    onCluster: true,
    reason: 'its script writes a million times, which on a busy machine takes longer than a script may',
  },
  {
    tests: ['Redis should lazy expire keys'],
    onCluster: true,
    reason: 'DBSIZE leaves out expired keys that are still there',
  },
  {
    tests: ['Tracking only occurs for scripts when a command calls a read-only command'],
    onCluster: true,
    reason: 'a script that runs at another node counts as reading and writing all keys that it names',
  },
  {
    tests: [
      'XADD auto-generated sequence is incremented for last ID',
      'XADD auto-generated sequence is zero for future timestamp ID',
      'XADD 0-* should succeed',
      'XADD streamID edge',
    ],
    onCluster: true,
    reason: 'sequence numbers have gaps, so that two sides of a network partition never make the same id',
  },
  {
    tests: ['Circular BRPOPLPUSH'],
    onCluster: true,
    reason: 'a client that waits is served soon after the write that it waits for, and not before the next command',
  },
];
