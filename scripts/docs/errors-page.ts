/**
 * Generates docs/reference/ERRORS.md. Each entry pairs errors of the server with their effect and with advice.
 * `compat-tests/server/docs.test.ts` fails if an error that Redis lacks has no entry.
 */
import { forClients } from '../../src/base/error-codes.ts';
import * as errors from '../../src/base/errors.ts';
import { list, pageOf, paragraph } from './markdown.ts';

/**
 * An error of `src/base/errors.ts`, or the text of one that is built elsewhere. In a text, `<...>` marks a part that
 * varies, and a test looks for the other parts in the source.
 */
type Quote = errors.ReplyError | string;

export interface ErrorEntry {
  readonly title: string;
  readonly quotes: readonly Quote[];
  /** Whether the command has changed anything. The default is that it has not. */
  readonly effect?: string;
  readonly advice: string;
  /** The cases in which the errors occur, if they need a list. */
  readonly cases?: readonly string[];
}

const UNKNOWN = 'The outcome is unknown.';
/** Stands for the limit in an error about memory, and is shown as `<n>`. */
const SOME_MB = 987_654;
const SOME_BYTES = SOME_MB * 2 ** 20;
/** Stands for the name of such a limit. */
const SOME_LIMIT = '<limit>' as errors.MemoryLimit;

export const ERROR_TOPICS: Readonly<Record<string, readonly ErrorEntry[]>> = {
  'The command may have taken effect': [
    {
      title: 'A node failed with the command',
      quotes: [errors.MAY_HAVE_RUN],
      effect: UNKNOWN,
      advice: `The command takes effect once or not at all, perhaps later. Treat this error like a broken connection: read
        the key to find out, or repeat the command if that is safe. A second \`SET\` is usually harmless, but a second
        \`INCR\` may count twice. Reading the key settles no doubt while a member is away, because that member may have
        the only copy of the write, which then takes effect when it is back. A write whose coordinator stops answering
        normally runs on another node, and gets this error only in these cases:`,
      cases: [
        'Your node cannot reach a second node either.',
        'Only two replicas of the key are up, and one of them pauses.',
        'Two nodes pause within half a second.',
        'Replicas refuse a command on keys of several nodes.',
        'The coordinator has dropped the write, for example after a pause, and a replica has accepted it all the same.',
        'The coordinator has failed or dropped the write, and another node has restarted since the write was sent.',
        'A link has just failed. This case is rare.',
        "The write was in flight during a [group's failover](../GROUPS.md#failover), and its outcome can't be learned.",
      ],
    },
    {
      title: 'Only some keys were reached',
      quotes: [errors.PARTLY_RUN],
      effect: UNKNOWN,
      advice: `A command such as \`DEL\` runs in parts when its keys cross a group's
        border or are [too large to lease](LIMITS.md#clusters-and-sites), and one part has failed. It may have taken effect for only some of its keys. Repeat the command if that is safe. \`FT.DROPINDEX\` with \`DD\` gives this code, or \`ERR\`, if it fails after it has
        deleted some keys.`,
    },
    {
      title: 'One command of a script or transaction failed',
      quotes: ['ERR the script or transaction may have written, but one of its commands failed: <reason>'],
      effect: 'The other writes are kept.',
      advice: `The command got an error such as \`TRYAGAIN\` or \`READONLY\`, whose text follows. That happens after a
        flush, which can't be undone, and in a script that catches such an error and then writes. The code is replaced,
        because clients would run the whole script or transaction again. Repeat it only if that is safe.`,
    },
    {
      title: 'The write has too few copies',
      quotes: [errors.TOO_FEW_COPIES],
      effect: 'The command has run.',
      advice: `Fewer nodes hold the write than you asked for. Start or reconnect the missing replicas. Repeat the command
        only if running it twice is safe.`,
    },
    {
      title: 'No other node has the message',
      quotes: [errors.LONE_MESSAGE],
      effect: 'The outcome is unknown.',
      advice: `Under a \`write-min-nodes\` of 2 or more, \`PUBLISH\` waits for a second node. Publish the message again if
        your subscribers can bear to hear it twice.`,
    },
    {
      title: 'A flush is not confirmed everywhere',
      quotes: [errors.FLUSH_UNCONFIRMED, errors.FLUSH_IN_DOUBT],
      effect: 'The flush takes effect.',
      advice: 'Some nodes apply it later. You need not do anything.',
    },
    {
      title: 'A setting has not reached every node',
      quotes: [
        'ERR set, but not at <address>: the change is sent there <when>',
        'ERR set, but not kept on the disk of this node: <reason>',
      ],
      effect: 'The setting has changed.',
      advice: `A member that does not answer may still be running with the old value, so reconnect it or stop it
        ([SETTINGS.md](../SETTINGS.md)). After the last of these errors, repair this node's disk and set the value again.
        A change to a library of functions, a search index or the list of sites can get that error too.`,
    },
  ],
  'Try again': [
    {
      title: 'A node is failing or joining',
      quotes: [errors.OTHERS_SILENT, errors.REPLY_OVERTAKEN, errors.CHANGING_CLUSTER],
      advice: `Send the command again after a short pause. A command whose reply was lost has written nothing. Its node
        can't run it again, because its connection has sent a write after it.`,
    },
    {
      title: 'A session is not available',
      quotes: [errors.SESSION_OVER, 'TRYAGAIN this node can not fence the session at the moment; ask another node'],
      advice: `Use another node, as after \`NOSESSION\`. \`connect\` and the proxy do that by themselves.`,
    },
    {
      title: 'Many commands compete for the same keys',
      quotes: [errors.TOO_MANY_RERUNS, errors.KEYS_CONTENDED],
      advice: `Send the command again. If this happens often, [colocate](../GROWING.md#colocated-keys) the keys, or give
        them one \`{hash tag}\`.`,
    },
    {
      title: 'A node is overloaded',
      quotes: [errors.NODE_OVERLOADED],
      advice: `Send the command again after a short pause. The command has keys of several coordinators, and has tried
        for about 5 s to run. In that time a coordinator had granted or queued 4,096
        [leases](../OVERVIEW.md#coordinators), or the command's node had too many writes that a replica had not
        acknowledged. Keys with one \`{hash tag}\` need no leases.`,
    },
    {
      title: 'The node keeps stalling',
      quotes: [errors.STARVED],
      advice:
        'The node gets too little processor time, or its machine swaps. Use other nodes until you have fixed that.',
    },
    {
      title: 'The node fetches its partitions again',
      quotes: [errors.REFETCHING],
      advice: `Both sides of a network partition have [committed a layout](../MEMBERS.md#add-nodes), and this node needs
        keys back that it had given away. If the nodes that have them are down, its log names them. Start one of them.
        If they are lost for good, [remove](../MEMBERS.md#remove-a-node-that-is-lost-for-good) those that are members,
        and run \`CLUSTER FORGET\` for the others. The node then serves without those keys.`,
    },
    {
      title: 'A scan met a change of nodes',
      quotes: [errors.PARTS_UNSETTLED, errors.OLD_MAP, errors.PARTS_CHANGED],
      advice: `A cluster client scans each node for its part of the keys, and the nodes can tell that
        [the parts would not add up](OTHER-CLIENTS.md#which-node-lists-which-keys).`,
      cases: [
        '`TRYAGAIN` means that the nodes have disagreed for 3 s about which of them are healthy. Send the command again.',
        '`CLUSTERDOWN` means that every master which the client knows has restarted since it fetched its map. The client must fetch a new map. redis-py does that by itself.',
        '`ERR` means that a listing node has come or gone, or that the ring has changed. Start the scan again from cursor 0, at all masters.',
      ],
    },
    {
      title: 'A search cannot be complete',
      quotes: [
        'TRYAGAIN the index is being built',
        'TRYAGAIN the keys of the index change faster than they can be read',
        'TRYAGAIN nodes are unreachable or catching up, so the search might not find all keys',
      ],
      advice: `Gramme refuses a [search](../SEARCH.md#what-a-search-sees) that might miss keys. Send it again later. A search
        first waits up to 60 s for a node that builds its index or catches up. If fewer than \`cluster-r\` replicas of some
        keys can be reached, it waits 5 s.`,
    },
  ],
  'Nodes are missing': [
    {
      title: 'Too few replicas answer',
      quotes: [
        errors.NO_COORDINATOR,
        errors.NO_HOMES_TO_READ,
        errors.NO_HOMES_TO_WRITE,
        errors.NO_SECOND_NODE,
        errors.KEYS_INCOMPLETE,
      ],
      advice: `Run \`gramme status\` to see which nodes are unreachable, and start or reconnect them. A command looks for
        a coordinator for 5 s before it gets \`CLUSTERDOWN\`.`,
    },
    {
      title: 'A key group has no coordinator',
      quotes: [errors.NO_GROUP_COORDINATOR, errors.FLUSH_NO_MAJORITY],
      advice: `The [group](../GROUPS.md) is electing a coordinator, which takes a second or two, or it lacks a majority of its
        voters. Your node looks for a coordinator for about two seconds, and refuses later commands sooner. Time in which the
        group waits for a busy voter does not count. If the majority is lost for good,
        [an operator must act](../TROUBLE.md#a-group-whose-majority-is-lost-for-good).`,
    },
    {
      title: 'Keys are moving into or out of a group',
      quotes: [errors.KEYS_MOVING],
      advice: `An operator is [changing the list of groups](../GROUPS.md#changing-the-list), or keys are
        [being colocated](../GROWING.md#while-keys-move), and the command needs a key that moves,
        or all keys. Try again. If it lasts, \`gramme status\` names the member that the change waits for.`,
    },
    {
      title: 'The list of key groups is changing',
      quotes: [errors.GROUPS_CHANGING],
      advice: `A member is down, or has another value of \`linearizable-keys\`. No key is served until all members run with
        the same list ([GROUPS.md](../GROUPS.md#the-list-and-the-configuration)).`,
    },
    {
      title: 'A node is adopting the list of key groups',
      quotes: [errors.ADOPTING_GROUPS],
      advice: `The node is new, or has missed a change of the list. It serves as soon as it has moved its keys and reaches all
        members. Try again, or use another node.`,
    },
    {
      title: 'A string has too many pending edits',
      quotes: [errors.TOO_MANY_EDITS],
      advice: `Gramme keeps the edits of a string, such as those of \`APPEND\`, until every member and site has received
        them, and for at least four seconds. Reconnect the one that is unreachable, or replace the value with \`SET\`. If
        all are reachable, megabytes of \`SETRANGE\` have come too fast, so send the command again in a moment.`,
    },
  ],
  'This node cannot serve': [
    {
      title: 'The node has not joined yet',
      quotes: [errors.WAITING_TO_JOIN, errors.NO_MEMBER],
      advice: `A node answers \`LOADING\` until it has found its cluster and has the layout of the ring. A new cluster needs all
        of its seeds, or as many nodes as \`cluster-founders\` says. The node's log says what it is waiting for. From then on it forwards commands to the members, but refuses flushes and changes of functions with
        \`CLUSTERDOWN\` until it is a member itself. Without \`cluster-auto-join\`, run \`gramme plan\` and \`gramme commit\` to
        make it one.`,
    },
    {
      title: 'The node waits for the other members',
      quotes: [errors.AWAITING_MEMBERS, errors.AWAITING_RESTORED],
      advice: `Another member may have writes that this node lacks, so start the members that \`gramme status\` names. After
        [a crash of all nodes](../CLUSTER.md#after-a-crash-of-all-nodes), the others wait up to 60 s for them. After
        [a restore](../BACKUP.md#restore-one-nodes-files), they wait until you start or remove them.`,
    },
    {
      title: 'The node is replacing a member',
      quotes: [errors.REBUILDING],
      advice:
        'The node serves once it has [fetched the data](../MEMBERS.md#replace-a-disk). Use other nodes meanwhile.',
    },
    {
      title: 'The node knows no master',
      quotes: [
        'MASTERDOWN This node knows no master at the moment. Ask another Sentinel',
        'IDONTKNOW This node knows no master at the moment. Ask another Sentinel',
      ],
      advice: `[The Sentinel port](OTHER-CLIENTS.md#the-sentinel-port) replies so while its node starts, or reaches no
        majority of the members. Give the client the Sentinel ports of all nodes.`,
    },
    {
      title: 'The node was expelled',
      quotes: [errors.EXPELLED],
      advice: `The node was [unreachable for too long](../MEMBERS.md#a-node-that-was-away-too-long), or has started on
        [outdated files](../MEMBERS.md#a-node-on-outdated-files). A member that has taken
        [a flush of a forgotten site](RARE-CASES.md#a-flush-in-a-forgotten-site) gives this error too. Keep its directory for
        \`gramme recover\`, and start the node with an empty one.`,
    },
    {
      title: 'Two servers have one identity',
      quotes: [errors.DUPLICATE_NODE],
      advice:
        'A data directory [was copied](RARE-CASES.md#two-servers-with-one-identity). Give this server an empty one.',
    },
  ],
  'The disk has a problem': [
    {
      title: 'The disk refuses writes',
      quotes: [errors.READ_ONLY_DISK],
      advice: `The disk is full or failing, and the log says which. Make room: \`DEL\` and \`FLUSHALL\` still work on a full
        disk ([When a disk fails](../TROUBLE.md#when-a-disk-fails)). In the last 512 KB of the disk, only a flush works.
        A write to a key group gets this error if no majority of the voters has room for it.`,
    },
    {
      title: 'A removal is too large for the disk',
      quotes: [errors.REMOVAL_TOO_LARGE],
      advice: `The journal names each removed item, and the disk is too full for that list. Remove
        fewer items with each command ([Shrinking a key on a full disk](RARE-CASES.md#shrinking-a-key-on-a-full-disk)).`,
    },
    {
      title: 'Data is damaged',
      quotes: [
        'IOERR the key <key> is damaged on disk<reason>',
        errors.UNREADABLE,
        'IOERR <what is wrong with the data file>',
      ],
      advice: `A node replaces a [damaged key](../TROUBLE.md#damage) with the copy of another replica. If no replica has one,
        set the key, delete it, or restore it from a [backup](../BACKUP.md).`,
    },
    {
      title: 'The node has lost data',
      quotes: ['DATALOSS <what is missing>'],
      advice: `The node has [lost data](../TROUBLE.md#lost-data), and no replica has supplied it. Start the other replicas, or
        restore a backup. To continue with what is left, run \`DYNAMO ACCEPT-LOSS\`.`,
    },
    {
      title: 'There is no disk',
      quotes: [errors.IN_MEMORY],
      advice: 'A node with `engine memory` refuses commands such as `SAVE`, so that nobody relies on them.',
    },
  ],
  'The command must change': [
    {
      title: 'The channel is reserved',
      quotes: [errors.RESERVED_CHANNEL],
      advice: 'The nodes use `__gramme__:writes` to tell a following import which keys your programs write.',
    },
    {
      title: "The command crosses a key group's border",
      quotes: [
        'CROSSSLOT the command mixes keys of a group with other keys: <one key>, and <another>. Split the command, or put both keys in one group (linearizable-keys); nothing was changed',
        errors.CONNECTION_IN_GROUP,
      ],
      advice: `A command, script or transaction on a [group](../GROUPS.md) must stay within that group, also on a single
        node. Watched keys count too. Split the command, or add the other key's prefix to the group.`,
    },
    {
      title: 'Another site owns the key',
      quotes: [
        'READONLY this key is written in site <name> only (site-owner)',
        'READONLY another site owns the group <name>: flush there (site-owner)',
      ],
      advice: 'Send the write to the [site that owns the key](../SITES.md#keys-that-one-site-owns).',
    },
    {
      title: 'No site owns the key group',
      quotes: [
        "ERR linked sites need a site-owner for the group <name>: set site-owner to the same site for each of the group's prefixes, written as PREFIX*",
      ],
      advice:
        'With linked [sites](../SITES.md), exactly one site must own each key group. Set `site-owner` in every site.',
    },
    {
      title: 'A cluster cannot run the command',
      quotes: [
        'ERR a cluster with groups of keys can not flush in a transaction or script; send FLUSHDB or FLUSHALL as a command of its own',
        'ERR SWAPDB works only on a single node, because the nodes of a cluster or of linked sites can not all swap two databases at the same moment. Have clients SELECT the other database, or MOVE the keys',
      ],
      advice: 'In a cluster without key groups, a transaction may flush, but a script still may not.',
    },
    {
      title: 'The context is not valid',
      quotes: [errors.TOKEN_BAD, errors.TOKEN_FOREIGN, errors.TOKEN_OTHER_KEY],
      advice: 'Pass the context to `DSET` or `DDEL` exactly as `DGET` returned it for that key.',
    },
    {
      title: 'The key has too many siblings',
      quotes: [errors.TOO_MANY_SIBLINGS],
      advice: `Each \`DSET\` without a context adds a [sibling](../MERGING.md), which is a concurrent version of the value. A
        write with the context from \`DGET\` replaces all the siblings that it has read.`,
    },
    {
      title: 'The key is too large for memory',
      quotes: [errors.KEY_IS_FULL],
      advice: `Some keys can only be used while they are wholly in memory, such as a stream with consumer groups, a hash
        with TTLs of fields, and a JSON document. Their size is [limited](LIMITS.md#memory-that-cant-move-to-disk), and
        so is the index that any other collection keeps in memory. Reads and removals still work.
        \`XGROUP DELCONSUMER\` removes a consumer that is no longer used.`,
    },
    {
      title: 'The command needs too much of a key',
      quotes: [errors.keyTooLarge(SOME_BYTES)],
      advice: `The collection is larger than the [load limit](LIMITS.md#limits-that-depend-on-memory), and the command
        needs all or too much of it at once. Commands such as \`HSCAN\`, \`HDEL\` and \`LTRIM\` work on a part at a time.
        A command that copies or stores a whole collection gets this error beyond the copy limit, on the same page.`,
    },
    {
      title: 'The quorum is larger than the cluster',
      quotes: ['NOREPLICAS <option> <n> asks for more replicas than the <number that there are>'],
      advice: 'An option of `DGET`, `DSET` or `DDEL` asks for more replicas than a key has. Use a smaller number.',
    },
  ],
  'A limit is exceeded': [
    {
      title: 'The command is too large',
      quotes: [
        errors.longCommand(SOME_BYTES),
        errors.valueTooLarge(SOME_BYTES),
        errors.sortsTooMuch(SOME_BYTES),
        errors.TOO_LONG_TO_FORWARD,
        errors.REPEATED_KEYS,
        errors.keysTooLarge(SOME_BYTES),
        'ERR the transaction is larger than client-query-buffer-limit; split it, or raise that limit',
      ],
      advice:
        'Split the work into smaller commands. The [limits](LIMITS.md) on memory grow with the memory of the node.',
    },
    {
      title: 'The reply is too large',
      quotes: [errors.longReply(SOME_BYTES), errors.REPLY_TOO_LONG],
      effect: 'A write may have run.',
      advice:
        'That is so only for a reply that nodes cannot send each other. Ask for less at a time, for example with `HSCAN` instead of `HGETALL`.',
    },
    {
      title: 'A script or transaction does too much',
      quotes: [
        errors.writesTooMuch(SOME_BYTES, SOME_LIMIT),
        errors.entryTooLarge(SOME_BYTES),
        errors.scriptKeysTooLarge(SOME_BYTES, SOME_LIMIT),
        errors.tooManyUnnamedKeys(SOME_BYTES),
        errors.SCRIPT_TOO_LONG,
        'ERR <not enough memory> script: <name>',
      ],
      effect: 'Its writes are undone.',
      advice:
        'Split the work ([LIMITS.md](LIMITS.md#scripts-and-transactions)). The node that has run the script logs a limit on its keys, writes or time too.',
    },
    {
      title: 'A script or transaction lists keys too often',
      quotes: [errors.WAITS_TOO_OFTEN],
      effect: 'Its writes are undone.',
      advice: 'Each pattern of `KEYS` or `SCAN` needs a list from other nodes or from disk. Use fewer patterns.',
    },
    {
      title: 'Connections or tables take too much',
      quotes: [errors.outOfMemory('<what>', '<advice>')(SOME_BYTES)],
      advice: `Subscriptions, watched keys, scripts, libraries and users
        [can't move to disk](LIMITS.md#memory-that-cant-move-to-disk). Remove some, or give the server more memory.`,
    },
    {
      title: 'A search index is too large',
      quotes: ['OOM the index does not fit into the memory of a node: index fewer keys or fields'],
      advice: `Queries of the largest [index](LIMITS.md#json-bloom-filters-and-search) fail while the indexes do not fit. Shrink them, or add
        memory.`,
    },
    {
      title: 'Searches, aggregations or cursors take too much',
      quotes: [
        errors.NO_ROOM_FOR_ROWS,
        errors.NO_ROOM_FOR_QUERIES,
        'ERR too many cursors: an index has at most <n> on each node',
      ],
      advice: `A [cursor](../SEARCH.md#cursors) keeps its rows in memory. Read each cursor to its end, or delete it with
        \`FT.CURSOR DEL\`.`,
    },
  ],
  'Connect and the proxy': [
    {
      title: 'The outcome of a command could not be learned',
      quotes: ['INDOUBT the connection to the node was lost before the reply; the command may have run'],
      effect: UNKNOWN,
      advice: `The command takes effect once or not at all, so repeat it only if that is harmless. \`connect\` gives this
        error the code \`INDOUBT\` and the text \`Connection is closed.\` The failure of one node causes it only for
        [a few kinds of commands](../CONSISTENCY.md#exactly-once). If every failover causes it, check that the cluster has
        three nodes, and that sessions are not turned off.`,
    },
    {
      title: 'A command was given up',
      quotes: [
        'ABORTED the connection was lost before the reply, and the command was not sent again; it has changed nothing',
        'ABORTED the connection was closed while the command waited for a node; it has changed nothing',
        'ABORTED the connection was lost during the transaction, which has changed nothing',
      ],
      advice: `Send the command, or the whole transaction, again. A read is not repeated for you if a later write of its
        connection may have run, because the read could then show that write.`,
    },
    {
      title: 'WAIT has lost its node',
      quotes: ['ABORTED earlier writes have used a connection that was lost or moved, so they cannot be confirmed'],
      effect: 'The earlier writes are kept.',
      advice: `The new node can't count their copies. They have the copies that your
        [profile](../CONSISTENCY.md#three-profiles) promises, so repeat them only if you need more and that is harmless.`,
    },
    {
      title: 'Tracking has lost its receiver',
      quotes: [
        'ABORTED tracking has ended, because its REDIRECT names no connection of this process; turn it on again',
      ],
      advice: `Drop the cached values, and give \`REDIRECT\` a connection that
        [moves together with this one](../CLIENTS.md#client-side-caching).`,
    },
    {
      title: 'The proxy refuses a client',
      quotes: [
        'DENIED The proxy serves a client on another machine only after a login, and the default user of the nodes has no password',
        'ERR max number of clients reached',
      ],
      advice: `After \`DENIED\`, log in as a user with a password, or run the proxy on the program's machine. Otherwise
        raise the proxy's \`--max-clients\`, or the limit that [its log](../PROXY.md#when-something-is-wrong) names.`,
    },
  ],
};

const textOf = (quote: Quote) =>
  typeof quote === 'string' ? quote : forClients(quote.message).replace(`${SOME_MB}`, '<n>');

function blocksOf({ title, quotes, effect = 'Nothing has changed.', advice, cases }: ErrorEntry): string[] {
  // Quotations wrap in a browser, where a block of code would hide the end of a long error.
  const quoted = quotes.map((quote) => `> \`${textOf(quote)}\``).join('\n>\n');
  return [`### ${title}`, quoted, paragraph(`**${effect}** ${advice}`), ...(cases ? [list(cases)] : [])];
}

export function errorsPage(): string {
  return pageOf('Errors', 'scripts/docs/errors-page.ts', [
    paragraph(`This page lists the errors that Gramme adds to those of Redis. For each one it says whether the command has
      changed anything, and what to do. Errors that Redis also has mean the same here, and errors about the arguments of a
      single command explain themselves.`),
    paragraph(`Two rules tell a client whether it may send a command again. After \`NOREPLICAS\`, \`TRYAGAIN\`, \`CLUSTERDOWN\`, \`LOADING\`, \`READONLY\` or
      \`MOVED\`, nothing has changed, and it is safe to send the command again. Some clients do that by themselves. After
      \`INDOUBT\` or a broken connection, the command [may have taken effect](#the-command-may-have-taken-effect).
      Do not repeat a write after any other error before you have read its entry.`),
    paragraph(`As in Redis, a script or transaction keeps its other writes when one of its commands fails with an error
      such as \`WRONGTYPE\`. An error on this page that says that nothing has changed
      [undoes the whole script or transaction](LIMITS.md#scripts-and-transactions) instead. In the texts, \`<...>\` marks a
      part that varies. If you have a symptom and no error, see [TROUBLE.md](../TROUBLE.md).`),
    ...Object.entries(ERROR_TOPICS).flatMap(([topic, entries]) => [`## ${topic}`, ...entries.flatMap(blocksOf)]),
  ]);
}
