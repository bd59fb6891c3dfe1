/**
 * Generates docs/reference/LIMITS.md. Its tables take their figures from the constants that enforce the limits. The
 * modules are imported whole, because many of them use the same names.
 */

import * as base from '../../src/base/limits.ts';
import * as toolConnection from '../../src/cli/client/connection.ts';
import * as local from '../../src/cli/local.ts';
import * as capacity from '../../src/cli/proxy/capacity.ts';
import { UNASKED_BYTES, UNASKED_KEYS } from '../../src/cluster/colocation/colocator.ts';
import * as receipts from '../../src/cluster/consensus/receipt-table.ts';
import * as groupRequests from '../../src/cluster/consensus/requests.ts';
import * as voterDisks from '../../src/cluster/consensus/voter-disks.ts';
import * as seeds from '../../src/cluster/discovery/seeds.ts';
import * as leases from '../../src/cluster/leases/protocol.ts';
import * as listChanges from '../../src/cluster/list/list-changes.ts';
import * as handoff from '../../src/cluster/repair/hinted-handoff.ts';
import * as fences from '../../src/cluster/replication/fences.ts';
import * as replyCache from '../../src/cluster/replication/reply-cache.ts';
import * as unacked from '../../src/cluster/replication/unacked-frames.ts';
import * as bloomFilter from '../../src/commands/bloom/filter.ts';
import * as bloomSettings from '../../src/commands/bloom/settings.ts';
import * as editor from '../../src/commands/json/editor.ts';
import * as places from '../../src/commands/json/places.ts';
import * as readParts from '../../src/commands/keys/read-parts.ts';
import * as scan from '../../src/commands/keys/scan.ts';
import * as scriptRun from '../../src/commands/scripting/script-run.ts';
import * as definitions from '../../src/commands/search/definitions.ts';
import * as queries from '../../src/commands/search/queries.ts';
import * as lcs from '../../src/commands/strings/lcs.ts';
import { Config } from '../../src/config/config.ts';
import * as idlePool from '../../src/connect/core/idle-pool.ts';
import * as requestReader from '../../src/connect/core/request-reader.ts';
import * as resolution from '../../src/connect/core/resolution.ts';
import * as clientScripts from '../../src/connect/core/scripts.ts';
import * as dials from '../../src/connect/health/dials.ts';
import * as bloomShape from '../../src/crdt/collections/bloom-shape.ts';
import * as shape from '../../src/embed/shape.ts';
import * as jsonPath from '../../src/json/path.ts';
import * as jsonText from '../../src/json/scanner.ts';
import * as select from '../../src/json/select.ts';
import * as cjson from '../../src/lua/cjson.ts';
import * as cmsgpack from '../../src/lua/cmsgpack.ts';
import * as luaReplies from '../../src/lua/replies.ts';
import * as http from '../../src/platform/net/http.ts';
import * as tls from '../../src/platform/net/tls.ts';
import { MAX_COLOCATED_PREFIXES } from '../../src/ring/colocation.ts';
import * as keyGroups from '../../src/ring/key-groups.ts';
import * as layout from '../../src/ring/layout.ts';
import * as columns from '../../src/search/aggregation/columns.ts';
import * as pages from '../../src/search/aggregation/pages.ts';
import * as aggregation from '../../src/search/aggregation/plan.ts';
import * as reducers from '../../src/search/aggregation/reducers.ts';
import * as meter from '../../src/search/core/meter.ts';
import * as expression from '../../src/search/expressions/expression.ts';
import * as doc from '../../src/search/index/doc.ts';
import * as schema from '../../src/search/index/schema.ts';
import * as attributes from '../../src/search/query/attributes.ts';
import * as options from '../../src/search/query/options.ts';
import * as query from '../../src/search/query/query.ts';
import * as queryText from '../../src/search/query/query-text.ts';
import * as request from '../../src/search/query/request.ts';
import { MAX_OVERTAKEN_BYTES } from '../../src/server/commit/overtaken-reads.ts';
import * as retries from '../../src/server/forwarding/retry-policy.ts';
import * as plan from '../../src/server/memory-plan.ts';
import * as groupCommands from '../../src/server/routing/group-commands.ts';
import * as scatter from '../../src/server/routing/scatter.ts';
import * as splitReads from '../../src/server/routing/split-reads.ts';
import * as openCursors from '../../src/services/keyspace/open-cursors.ts';
import { KEEP_MS, MAX_KEPT_BYTES } from '../../src/services/pubsub/kept-messages.ts';
import * as answers from '../../src/services/search/answers.ts';
import * as cursors from '../../src/services/search/cursors.ts';
import * as indexes from '../../src/services/search/indexes.ts';
import * as siteList from '../../src/sites/site-list.ts';
import * as keyCache from '../../src/store/disk/key-cache.ts';
import * as groupList from '../../src/store/group-list.ts';
import * as absences from '../../src/store/keyspace/absences.ts';
import * as keySize from '../../src/store/write/key-size-limit.ts';
import { code, list, pageOf, paragraph, table } from './markdown.ts';

const MB = 2 ** 20;
const DEFAULTS = new Config();
/** The sizes of memory for which the page works out the limits. */
const MEMORIES = [512 * MB, 4096 * MB];

const count = (n: number) => n.toLocaleString('en-US', { maximumFractionDigits: 0 });
const time = (ms: number) => (ms < 1000 ? `${ms} ms` : `${count(ms / 1000)} s`);
const share = (part: number) => `1/${Math.round(1 / part)}`;
const size = (bytes: number) => (bytes < MB ? `${count(bytes / 1024)} KB` : `${count(bytes / MB)} MB`);
/** Returns a directive's default, followed by its name. */
const setting = (name: string, show = count) => `${show(DEFAULTS.num(name))} (${code(name)})`;
const limitTable = (rows: string[][]) => table(['what', 'limit', 'beyond it'].slice(0, rows[0].length), rows);

function memoryTable(): string {
  const plans = MEMORIES.map((bytes) =>
    plan.planMemory(DEFAULTS, { totalMemoryBytes: () => bytes, heapLimitBytes: () => bytes }),
  );
  const row = (name: string, rule: string, bytesOf: (budgets: plan.MemoryPlan) => number) => [
    name,
    rule,
    ...plans.map((budgets) => size(bytesOf(budgets))),
  ];
  const spare = `of the memory above ${size(plan.OWN_BYTES)}`;
  const { full, split, sent } = keySize.COPIES;
  return table(
    ['limit', 'rule', ...MEMORIES.map((bytes) => `with ${size(bytes)}`)],
    [
      row(
        '*key budget*',
        `${share(plan.KEYS_SHARE)} ${spare}; at most ${share(plan.HEAP_SHARE)} of the heap`,
        (p) => p.objects,
      ),
      row(
        '*command limit*',
        `${share(base.COMMAND_SHARE)} ${spare}; ${size(base.MIN_COMMAND_BYTES)} to ${size(base.MAX_COMMAND_BYTES)}`,
        (p) => p.command,
      ),
      row(
        '*reply limit*',
        `${share(plan.REPLY_SHARE)} of the memory; ${size(plan.MIN_REPLY_BYTES)} to ${size(plan.MAX_REPLY_BYTES)}`,
        (p) => p.reply,
      ),
      row(
        '*load limit*',
        `${keyCache.LOAD_FACTOR} times the key budget; at least \`maxmemory\``,
        (p) => keyCache.LOAD_FACTOR * p.objects,
      ),
      row(
        '*copy limit*, at best',
        `1/${full} ${spare}; at most ${size(base.MAX_COMMAND_BYTES)}`,
        (p) => p.spare / full,
      ),
      row('*copy limit*, at worst', `1/${split + sent} ${spare}`, (p) => p.spare / (split + sent)),
      row(
        '*table limit*',
        `${share(plan.TABLE_SHARE)} of the memory; at most ${share(plan.TABLE_HEAP_SHARE)} of the heap`,
        (p) => p.table,
      ),
      row(
        "a script's own memory",
        `${share(base.LUA_SHARE)} of the memory; at most ${size(base.LUA_MEMORY_BYTES)}`,
        (p) => p.script,
      ),
      row(
        '`maxmemory-clients`',
        `${share(plan.CLIENTS_SHARE)} of the memory; at least ${size(plan.MIN_CLIENTS_BYTES)}`,
        (p) => p.clients,
      ),
    ],
  );
}

const memory = () => [
  '## Limits that depend on memory',
  paragraph(`**Give a node 64 times as much memory as its largest value, or 170 times if it evicts keys.** Values
    near the command limit and copies near the copy limit can exhaust a node, because each peer may send it one at
    the same moment.`),
  paragraph(`The memory is that of the machine, or the lower limit of a container or service. The examples assume
    that the [JavaScript heap](../CLUSTER.md#the-heap) has its default size.`),
  memoryTable(),
  list([
    `The key budget is the default of \`maxmemory\`, beyond which keys stay only on disk. The keys of one
      transaction, and those of a read of more than 64 keys from disk, must fit into \`maxmemory\`.`,
    `The command limit applies to one command, to a transaction's queued commands, and to a string that grows.`,
    `The reply limit applies to one reply, but a single value is always returned.`,
    `The load limit applies to the keys that one command needs at once, if some of them are on disk.`,
    `The copy limit applies to a collection that a command stores whole, as \`RENAME\`, \`RESTORE\` and
      \`SUNIONSTORE\` do. It is best for lists and streams on a single node, and worst for other types in a cluster.
      Large copies run one at a time,
      and one can delay the next for about 40 s.`,
  ]),
  paragraph(`A collection may be larger than the load limit, but commands that need all of it then get \`-OOM\`, such
    as \`HGETALL\`, \`HEXPIRE\` and \`SORT\`. So does a trim that removes that much, and \`DEL\` in a script or
    transaction, so shrink it in steps. A cluster also refuses \`DEL\`, \`SET\`, \`PERSIST\` and \`WATCH\` of it, and
    all writes between its expiry and its removal. Under an \`allkeys-*\` policy, a collection on disk is always read
    whole, because eviction must know its size.`),
  paragraph(`Most keys are packed outside of the heap, up to 31 GiB. Keys in use and large collections live on the
    heap, and may fill half of it, whatever \`maxmemory\` is. A value above ${share(plan.HUGE_SHARE)} of the memory
    counts four times, unless a policy evicts keys. The memory of deleted large collections is reused, but mostly
    stays with the process.`),
];

const residentMemory = () => [
  "## Memory that can't move to disk",
  'A command that would exceed one of these limits gets `-OOM`:',
  list([
    `Subscriptions of all nodes, watched and blocked keys, queued commands, tracked prefixes and names of clients may
      together take twice the table limit. Each counts up to 600 bytes beside its text. A connection may always hold
      8 KB.`,
    `Loaded scripts, libraries of functions, and users may each take the table limit.`,
    `A key that must be wholly in memory may grow to ${share(keySize.GROWING_SHARE)} of the key budget. Such keys are
      strings with siblings, streams with consumer groups, JSON documents, hashes with TTLs of fields, and, except on a single server, the keys
      of groups. So are collections with recently removed counters, or whose members or field names average more than
      1 KB. Reads and removals go on, and consumers receive entries until a stream takes
      ${100 * keySize.DELIVERING_SHARE} % of the key budget.`,
    `The index of any other collection may take two thirds of the key budget. With 512 MB, that allows a list of 1
      GB, or a set of 200 MB whose members have 800 bytes. Several such keys in use at once can exhaust the memory.`,
  ]),
  'These tables drop their oldest entries instead:',
  limitTable([
    ['scripts that only `EVAL` has cached', `${base.MAX_EVAL_SCRIPTS}, and half of the table limit`],
    ['keys tracked for client-side caching', `${setting('tracking-table-max-keys')}, and the table limit`],
    ['missing keys under `WATCH`, whose `EXEC` may then fail', size(absences.IDLE_BYTES.usual)],
  ]),
  paragraph(`A node accepts all scripts, libraries and users from its peers and its files, whatever its limit is. A
    change to a library rewrites all of them on disk, and so does a change to a user in a cluster, so both get slow
    with many thousands.`),
  paragraph(`Each partition of each database takes ${base.SHARD_BYTES} bytes, even if it is empty. A node of a cluster
    does not start if these exceed its memory or its heap. A single node with many \`databases\` uses fewer partitions
    instead, and one call of \`SCAN\` in a large database then takes longer.`),
];

const connections = () => [
  '## Connections and the protocol',
  'Beyond each of these limits, the server closes the connection:',
  limitTable([
    ['connected clients', `${setting('maxclients')}, or fewer if \`ulimit -n\` is low`],
    [
      'connected clients with TLS, unless `maxclients` is set',
      `one for each ${size(plan.TLS_CLIENT_BYTES / plan.TLS_CLIENTS_SHARE)} of the memory`,
    ],
    ['a TLS handshake, and the wait for its first bytes', `${tls.TLS_HANDSHAKE_MS / 1000} s each`],
    ['one argument', `${count(base.MAX_STRING_BYTES)} bytes, or \`proto-max-bulk-len\``],
    ['arguments of one command', count(base.MAX_COMMAND_ARGS)],
    ['an inline command', size(base.MAX_INLINE_BYTES)],
    [
      'a command before authentication',
      `${base.MAX_UNAUTHENTICATED_ARGS} arguments of ${size(base.MAX_UNAUTHENTICATED_BULK_BYTES)}`,
    ],
    ["a client's input that has not run yet", setting('client-query-buffer-limit', size)],
    ["a subscriber's unread output", '`client-output-buffer-limit`'],
    [
      "all clients' buffers, in which a long message to many subscribers counts once; the largest go first",
      '`maxmemory-clients`',
    ],
    ['what `MONITOR` shows of one script or transaction', 'the reply limit'],
    ['connections to the metrics port', count(http.MAX_CONNECTIONS)],
  ]),
  paragraph(`A client's next commands wait while ${size(base.OUTPUT_PAUSE_BYTES.usual)} of its replies are unread.
    All clients wait while the disk is far behind, or while the queue for a healthy peer takes
    ${share(plan.QUEUE_SHARE)} of the memory.`),
];

const keys = () => [
  '## Keys and commands',
  limitTable([
    ["a key's name, or a string", 'the [command limit](#limits-that-depend-on-memory), and that of one argument'],
    ['one stream entry', size(base.MAX_STREAM_ENTRY_BYTES)],
    ['siblings that clients make of one key', setting('max-siblings')],
    ['a context from `DGET`', size(base.MAX_TOKEN_CHARS)],
    ['the expiry time of a hash field', `below 2^${Math.log2(base.MAX_TIMED_MS + 1)} ms after 1970`],
    ['random picks with a negative count', count(base.MAX_RANDOM_PICKS)],
    ['one key named again, as in `SUNION`', `${base.FREE_REPEATS} times, and then ${size(base.MAX_REPEATED_BYTES)}`],
    ["the values of `SORT`'s patterns", 'the key budget'],
    ['`LCS`: 4 bytes times the product of both lengths', `the key budget; at most ${size(4 * lcs.MAX_CELLS)}`],
    ['databases', `${count(base.MAX_DATABASES)}, or ${base.BYTE_DATABASES} in a cluster`],
  ]),
  list([
    `A key's expiry time is lowered to 2^53 ms after 1970, and the \`COUNT\` of \`SCAN\` to
      ${count(scan.MAX_STEP_KEYS)}.`,
    `\`MSET\` takes one key for every 300 bytes of the key budget. \`DUMP\` takes a collection of up to half the key
      budget, or 32 MB if that is more.`,
    `One \`XREADGROUP\` delivers at most one entry of each stream for every 512 bytes of the command limit.`,
    `A string may have ${count(base.MAX_EDITS)} edits, such as \`SETBIT\` or \`APPEND\`, that some member or site has
      not received. They may take about a quarter of the key budget. Further edits get \`-TRYAGAIN\` until these are
      received, or you \`SET\` the string. With 512 MB, a healthy cluster accepts about 6 MB of edits a second on one
      string.`,
  ]),
  paragraph(`A full disk also limits how many items
    [one command may remove](RARE-CASES.md#shrinking-a-key-on-a-full-disk).`),
];

const scripts = () => [
  '## Scripts and transactions',
  paragraph(`If a command in a script or transaction gets [an error of Gramme's own](ERRORS.md), all writes and
    messages are undone. \`pcall\` can't catch that error, and \`EXEC\` replies with \`-EXECABORT\`. The error is an
    ordinary one only before a script's first write or message, or if no other command of the transaction can write
    or publish. A script or transaction is also undone in these cases:`),
  list([
    `The keys that it has not named outgrow the key budget. Each counts ${base.ADDED_KEY_BYTES} bytes and four times
      its name. A single node and a group count only the keys on disk.`,
    `Some of its keys are on disk, and their values together exceed the key budget, or in a group the load limit.`,
    `It writes and publishes more than the command limit, or its writes and their values outgrow the key budget. That
      allows a script about 220,000 writes with 512 MB, and the deletion of a key counts as two.`,
    `It fetches more than ${count(base.MAX_SCRIPT_WAITS)} lists of keys, as for \`KEYS\`, from other nodes or from
      disk.`,
    `It crosses a [group's](../GROUPS.md) border, or is a transaction on a group and contains \`SELECT\`.`,
    `A script that has written or published runs for ${time(base.SCRIPT_OVERRUN_MS)} beyond \`busy-reply-threshold\`,
      unless that is 0.`,
    `A script exceeds its own memory or the reply limit, or writes to a key that another site owns.`,
    `A script calls a search command, or a command of Redis that Gramme lacks.`,
    `In a cluster, it calls \`SWAPDB\`, or a script flushes. If groups are configured, a transaction can't flush
      either.`,
  ]),
  paragraph(`**Some steps can't be undone.** After a flush or \`SWAPDB\`, a command that fails only gets its error,
    and all other writes are kept. A command can then also fail because it needs a list of keys, or a key of another
    database, from other nodes or from disk. Commands such as \`CONFIG SET\`, \`ACL SETUSER\`, \`SCRIPT LOAD\` and
    \`SUBSCRIBE\` stay in effect too.`),
  paragraph(`A script that only reads may run for any time. Beyond \`busy-reply-threshold\`, it starts again when its
    node gets a write. After ${scriptRun.MAX_LOST_PAUSES} restarts, or within a transaction, it has the time limit of
    a script that has written.`),
  table(
    ['Lua', 'limit'],
    [
      ['one call of a library function, such as a pattern match', time(base.LUA_CALL_MS)],
      ['registering the functions of a library', time(base.LIBRARY_LOAD_MS)],
      ['a logged line, which is then truncated', size(base.LUA_LOG_BYTES)],
      ['levels of a reply', count(luaReplies.MAX_NESTING)],
      ['levels in `cjson`', count(cjson.MAX_DEPTH)],
      [
        'levels in `cmsgpack`',
        `${count(cmsgpack.MAX_READ_NESTING)}; \`pack\` writes nil beyond ${cmsgpack.MAX_NESTING}`,
      ],
    ],
  ),
];

const modules = () => [
  '## JSON, Bloom filters and search',
  table(
    ['JSON and Bloom filters', 'limit'],
    [
      [
        'a document',
        `${jsonText.MAX_LEVELS} levels, and ${count(jsonText.MAX_NAMES)} members in the text of an object`,
      ],
      [
        'a path',
        `${size(jsonPath.MAX_PATH_BYTES)}, ${jsonPath.MAX_NESTING} levels of filters and ${count(select.MAX_MATCHES)} matches`,
      ],
      ['a regular expression in a path', size(select.MAX_PATTERN_BYTES)],
      [
        "values that a command's paths visit",
        `${count(select.FREE_VISITS)}, and one for each byte of the document; at most ${count(select.MAX_WORK)}`,
      ],
      ['what a write to many matches adds', size(editor.MAX_MULTIPLIED_BYTES)],
      [
        'inserts into an array, each between the two newest',
        `about ${count(places.MAX_PLACE_BYTES)}, until you set it anew`,
      ],
      ['a Bloom filter', `${size(bloomShape.MAX_FILTER_BYTES)} and ${count(bloomShape.MAX_LAYERS)} layers`],
      ['`CAPACITY` and `EXPANSION`', `${count(bloomSettings.MAX_CAPACITY)} and ${count(bloomSettings.MAX_EXPANSION)}`],
      ['bits that one command examines', count(bloomFilter.MAX_PROBES)],
    ],
  ),
  table(
    ['search', 'limit'],
    [
      ['indexes', count(definitions.MAX_INDEXES)],
      ['aliases', count(definitions.MAX_ALIASES)],
      ['`FT.CREATE`, or all that `FT.ALTER` adds', size(definitions.MAX_DEFINITION_BYTES)],
      [
        'one index',
        `${count(schema.MAX_FIELDS)} fields, ${schema.MAX_PREFIXES} prefixes and ${count(schema.MAX_STOP_WORDS)} stop words`,
      ],
      ['dimensions of a vector', count(schema.MAX_DIMENSIONS)],
      ['the indexed fields of one key', size(doc.MAX_INDEXED_BYTES)],
      [
        'the arguments of a search',
        `${size(queries.MAX_REQUEST_BYTES)}, ${count(options.MAX_PARAMETERS)} parameters, ${count(request.MAX_FILTERS)} filters and ${count(request.MAX_NAMED_KEYS)} \`INKEYS\``,
      ],
      [
        'a query',
        `${size(queryText.MAX_QUERY_BYTES)}, ${count(queryText.MAX_CONDITIONS)} terms and ${query.MAX_DEPTH} levels`,
      ],
      ['hits, including the offset', count(attributes.MAX_HITS)],
      [
        'an aggregation',
        `${count(aggregation.MAX_STEPS)} steps, and ${count(columns.MAX_PROPERTIES)} properties in a row`,
      ],
      ['properties of `GROUPBY` or `SORTBY`', count(pages.MAX_KEYS)],
      ['an expression', `${count(expression.MAX_TOKENS)} tokens and ${expression.MAX_DEPTH} levels`],
      ['values of `RANDOM_SAMPLE`', count(reducers.MAX_SAMPLE)],
      ['cursors of one index on one node', `${cursors.MAX_CURSORS}, each idle for ${time(aggregation.MAX_IDLE_MS)}`],
      ['comparisons for one document or row', count(meter.MAX_STEPS_AT_ONCE)],
      ['the time of a search', `${setting('search-timeout', time)}; at most ${time(options.MAX_TIMEOUT_MS)}`],
      [
        'all indexes, outside of `maxmemory`',
        `${share(indexes.HEAP_SHARE)} of the heap; with vectors, ${share(indexes.MEMORY_SHARE)} of the memory`,
      ],
      ['all definitions', `${share(indexes.DEFINITIONS_HEAP_SHARE)} of the heap`],
      [
        'rows of all aggregations and cursors',
        `${share(answers.ROWS_HEAP_SHARE)} of the heap; with running searches, ${share(answers.QUERIES_HEAP_SHARE)}`,
      ],
    ],
  ),
  paragraph(`A key with too much indexed data can be written, but a search then fails and names it. When the indexes
    take too much memory, searches of the largest get \`-OOM\`. Each GB of heap has room for about 10,000 small
    indexes. An index is built anew when the keys that wait for it take ${share(indexes.BACKLOG_HEAP_SHARE)} of the
    heap. HNSW silently keeps \`M\` within 4 to 128, and \`EF_CONSTRUCTION\` within 16 to 1,024. In a cluster,
    the name of a dropped index or alias counts towards the definitions until \`tombstone-grace\` has passed.`),
];

const groups = () => [
  '## Groups',
  limitTable([
    ['groups', `${keyGroups.MAX_GROUPS}, with ${size(keyGroups.MAX_LIST_BYTES)} of names and prefixes`, 'an error'],
    [
      'the writes of one command',
      `${size(groupCommands.MAX_ENTRY_BYTES)}, and ${share(voterDisks.ENTRY_SHARE)} of a majority's free disk`,
      'an error',
    ],
    [
      "a group's log",
      `${share(voterDisks.LOG_MEMORY_SHARE)} of the key budget; at most ${size(voterDisks.MAX_LOG_BYTES.usual)}`,
      'commands wait',
    ],
    [
      'replies kept for a failover',
      `${size(groupRequests.MAX_RECEIPT_BYTES.usual)} each, ${size(receipts.MAX_TABLE_BYTES.usual)} a group, for ${time(receipts.KEEP_RECEIPTS_MS)}`,
      '`it may have run` in a failover',
    ],
    ['the vote on a change of the list', time(listChanges.VOTE_MS), 'the change is abandoned'],
    [
      '`SCAN` cursors across such a change',
      `${count(openCursors.MAX_OPEN_CURSORS)} a node`,
      'a scan may miss moved keys',
    ],
    [
      'former lists that a node recognizes in its configuration',
      count(groupList.MAX_FORMER_LISTS),
      'the list counts as a request',
    ],
    ['[colocated prefixes](../GROWING.md#colocated-keys)', count(MAX_COLOCATED_PREFIXES), 'an error'],
    [
      'keys that are colocated unasked',
      `${count(UNASKED_KEYS)}, with ${size(UNASKED_BYTES)}`,
      'the node that would end the lead waits',
    ],
  ]),
  paragraph(`A group's name has up to 64 letters, digits, \`.\`, \`-\` and \`_\`. A prefix has no spaces, and must
    not match keys of another group. A command gets \`-TRYAGAIN\` or \`it may have run\` after about 2 s
    without a majority. During a change of the list, commands wait for the first 2 s of a move into or out of a group,
    and for the first 10 s if ordinary keys make room for one, or enter or leave the colocated set. They then get \`-TRYAGAIN\`.`),
];

const clusters = () => [
  '## Clusters and sites',
  limitTable([
    ['members; [far fewer were measured](PERFORMANCE.md#more-nodes)', count(layout.MAX_MEMBERS), 'an error'],
    ["characters of a node's host, zone or address", count(layout.MAX_MEMBER_FIELD_CHARS), 'an error'],
    ["addresses of one seed's name", count(seeds.MAX_ADDRESSES), 'the others are not dialled'],
    ['a forwarded command, or its reply', size(base.MAX_MESSAGE_BYTES), 'an error'],
    [
      'an `MGET`, `EXISTS` or `TOUCH` over several coordinators, without leases',
      `${count(splitReads.MAX_FAILED_ROUNDS.usual)} rounds that meet a change, and ${size(readParts.MAX_PART_BYTES.usual)} of values from one node`,
      'it takes leases',
    ],
    [
      'such reads in flight on one connection',
      count(splitReads.MAX_OPEN_READS.usual),
      'the next command waits for them',
    ],
    [
      'a `DEL`, `UNLINK`, `MGET`, `EXISTS` or `TOUCH` over several coordinators',
      `${count(scatter.MAX_LEASED_KEYS.usual)} keys, and ${size(leases.MAX_SMALL_LEASE_BYTES.usual)} to fetch from one node or disk`,
      'it runs in parts',
    ],
    ['hints for one unreachable node', count(handoff.MAX_HINTS.usual), 'it catches up by comparing its keys'],
    ['linked sites', count(siteList.MAX_SITES), 'the link is refused'],
    ['the wait for a coordinator', time(retries.COMMAND_TIMEOUT_MS), '`-CLUSTERDOWN`'],
    ["the wait for a replica's fsync", time(unacked.FSYNC_TIMEOUT_MS), '`-INDOUBT`'],
    [
      'the wait for a busy node',
      `${time(DEFAULTS.num('busy-reply-threshold') + base.SCRIPT_OVERRUN_MS + base.BUSY_MARGIN_MS)} by default; at most ${time(base.MAX_BUSY_MS)}`,
      'its peers fail over',
    ],
  ]),
  paragraph(`A flush that a node has not confirmed within 2 s gets \`-INDOUBT\`, but takes effect. A write above 128 KB,
    or beyond 4 MB in flight on a link, reaches another site only when the sites compare their keys.`),
  paragraph(`A collection above a quarter of the key budget is repaired in parts, which takes long for millions of
    items. A replica whose copy is damaged needs it in one message, which a node refuses to send above three quarters
    of the key budget.`),
];

const sessions = () => [
  '## Sessions',
  paragraph(`Beyond these limits, a request that has lost its node is in doubt. Each kind of record, and the kept replies
    of each group, also takes at most ${share(plan.QUEUE_SHARE)} of the memory.`),
  limitTable([
    [
      'records of ordinary writes',
      `${size(replyCache.MAX_RING_BYTES.usual)}, for ${time(replyCache.REMEMBER_MS)}; ${size(replyCache.MAX_LARGE_BYTES.usual)} for replies above ${size(replyCache.SMALL_REPLY_BYTES.usual)}`,
    ],
    ['fences of lost sessions', `${count(fences.MAX_SESSION_FENCES)}, for ${time(fences.SESSION_FENCE_MS)}`],
    ["a connection's unanswered requests", size(resolution.MAX_RESOLVED_BYTES)],
    ['the wait for an answer about them', time(resolution.PATIENCE_MS)],
    ['the replies of earlier reads that travel with a write', size(MAX_OVERTAKEN_BYTES)],
  ]),
  paragraph(`Each node keeps the messages of \`PUBLISH\` for ${time(KEEP_MS)}, up to ${size(MAX_KEPT_BYTES.usual)}. They count
    against the memory for the state of connections, and take at most a quarter of it. A subscriber that has missed an older
    message has [a gap](../CLIENTS.md#gaps).`),
];

const clientCore = () => [
  '## Connect and the proxy',
  limitTable([
    ['a request that they must read, such as `SUBSCRIBE` or `BLPOP`', size(requestReader.MAX_DECODED_BYTES)],
    ['the scripts that they keep for a move', size(clientScripts.MAX_SCRIPT_BYTES)],
    [
      'dials to one node',
      `${dials.MAX_DIALS} at a time; after a failure one, with a pause of up to ${time(dials.MAX_PAUSE_MS)}`,
    ],
    ["the proxy's idle sockets", `${idlePool.MAX_IDLE_SOCKETS}, for ${time(idlePool.IDLE_MS)}`],
    [
      'what an idle client counts towards `--max-memory-bytes`',
      `${size(capacity.CLIENT_BYTES.plain)}, or ${size(capacity.CLIENT_BYTES.secure)} with TLS`,
    ],
  ]),
];

const tools = () => [
  '## Tools',
  list([
    `\`gramme local\` starts at most ${local.MAX_NODES} nodes, and \`startCluster\` at most ${shape.MAX_NODES}.`,
    `Commands that copy or compare data, except \`import --follow\`, exit with 1 if a server owes a reply and is
      silent for ${time(toolConnection.SILENT_MS)}. Those that manage a cluster do so if a node ignores a ping for
      ${time(toolConnection.FROZEN_MS)}.`,
    'A restore or import replaces a key atomically only up to [a certain size](COPYING.md#large-keys).',
  ]),
];

export function limitsPage(): string {
  const sections = [
    memory,
    residentMemory,
    connections,
    keys,
    scripts,
    modules,
    groups,
    clusters,
    sessions,
    clientCore,
    tools,
  ];
  return pageOf('Limits', 'scripts/docs/limits-page.ts', [
    paragraph(`This page lists the limits that a client or an operator can meet. Beyond a limit, a command gets an
      error and changes nothing, unless the page says otherwise. KB and MB are powers of 1,024.
      [DIRECTIVES.md](DIRECTIVES.md) has the ranges of settings.`),
    ...sections.flatMap((blocksOf) => blocksOf()),
  ]);
}
