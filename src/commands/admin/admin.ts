/**
 * Implements server administration: TIME, SHUTDOWN, and Redis's commands for persistence, replication and modules. The
 * last three kinds work only as far as they make sense in Gramme, which saves data continuously and has no
 * master-replica replication.
 */

import { IN_MEMORY, OwnError, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { REDIS_VERSION, VERSION } from '../../base/version.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { notAllowed } from '../core/acl-check.ts';
import { integer, timeoutArgument } from '../core/args.ts';
import { type CommandContext, type CommandSpec, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { replyModules } from '../core/modules.ts';
import { deferOk, replyValue } from '../core/reply-values.ts';
import { lastSave } from './info.ts';
import { leftoverNames } from './info-node.ts';

const NO_SHUTDOWN = new ReplyError('ERR No shutdown in progress.');
const NO_JOURNAL = new ReplyError('ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.');
const NO_MASTER = new ReplyError(
  'ERR Gramme has no masters and replicas, and every node accepts writes; join nodes into a cluster with cluster-seeds',
);

// ------------------------------------------------------------------ TIME, LOLWUT, SHUTDOWN

function time(c: CommandContext): void {
  const now = c.whole === c.argv ? c.server.clock.now() : c.runClock.read(c.client);
  replyValue(c.out, [String(Math.floor(now / 1000)), String(Math.floor((now % 1000) * 1000))]);
}

/** The Gramme ring: coils wound around an iron ring, between two poles. */
const RING = [
  '              .-=#=#=#=-.              ',
  '          .=#=`         `=#=.          ',
  '  +---+ .#=                 =#. +---+  ',
  '  |   | #=        ___        =# |   |  ',
  '  | N | #|       /   \\       |# | S |  ',
  '  |   | #|       \\___/       |# |   |  ',
  '  |   | #=                   =# |   |  ',
  '  +---+ `#=                 =#` +---+  ',
  '          `=#=.         .=#=`          ',
  '              `-=#=#=#=-`              ',
];

function lolwut(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc > 2 && argv.is(1, 'VERSION')) integer(argv, 2);
  const text = `${RING.map((line) => line.trimEnd()).join('\n')}\n\nGramme ver. ${VERSION}, as Redis ver. ${REDIS_VERSION}\n`;
  c.out.verbatim(text);
}

function shutdown(c: CommandContext): void {
  const { argv, server } = c;
  const options = new Set<string>();
  for (let i = 1; i < argv.argc; i++) {
    const option = argv.lower(i);
    if (!['nosave', 'save', 'now', 'force', 'abort'].includes(option)) throw SYNTAX_ERROR;
    options.add(option);
  }
  if ((options.has('save') && options.has('nosave')) || (options.has('abort') && options.size > 1)) throw SYNTAX_ERROR;
  if (options.has('abort')) throw NO_SHUTDOWN;
  // As in Redis, a save that was asked for and fails keeps the server running, unless FORCE is given.
  if (options.has('save') && !options.has('force')) mustLast(c);
  server
    .shutdown({ requester: c.client, isUrgent: options.has('now') })
    .catch((error: unknown) => server.log.error({ error: String(error) }, 'SHUTDOWN failed'));
  // There is no reply, and the client's later commands never run. The connection ends with the server.
  c.defer(new Promise(() => {}));
}

// ------------------------------------------------------------------ persistence

/** Makes everything acknowledged so far survive a power cut. */
async function makeDurable(c: Pick<CommandContext, 'keys' | 'server'>): Promise<void> {
  const { stats } = c.keys;
  const { events } = stats;
  await c.server.store.syncJournal();
  stats.noteSaved(events);
}

/** Throws while Redis's files lie in `dir`, because the caller would take them for what it has just saved. */
function refuseBesideLeftovers(c: CommandContext): void {
  const names = leftoverNames(c.server);
  if (names !== '')
    throw new OwnError(
      `ERR Gramme does not update Redis's files (${names}), so a copy of them has old data. Make backups with 'gramme backup', and move these files out of the data directory`,
    );
}

/** Throws if the caller would rely on a save that does not happen. `engine memory` saves nothing. */
function mustLast(c: CommandContext): void {
  if (c.server.config.get('engine') === 'memory') throw IN_MEMORY;
  refuseBesideLeftovers(c);
}

function save(c: CommandContext): void {
  mustLast(c);
  deferOk(c, makeDurable(c));
}

function bgsave(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc > 2 || (argv.argc === 2 && !argv.is(1, 'SCHEDULE'))) throw SYNTAX_ERROR;
  mustLast(c);
  makeDurable(c).catch((error: unknown) => server.log.error({ error: String(error) }, 'BGSAVE failed'));
  c.out.simple('Background saving started');
}

function lastsave(c: CommandContext): void {
  c.out.int(Math.floor(lastSave(c) / 1000));
}

function bgrewriteaof(c: CommandContext): void {
  mustLast(c);
  c.out.simple('Background append only file rewriting started');
}

// ------------------------------------------------------------------ replication

function role(c: CommandContext): void {
  replyValue(
    c.out,
    c.client.isSentinel ? ['sentinel', [c.server.config.get('sentinel-master-name')]] : ['master', 0, []],
  );
}

function replicaof(c: CommandContext): void {
  const { argv } = c;
  if (!argv.is(1, 'NO') || !argv.is(2, 'ONE')) throw NO_MASTER;
  c.out.ok();
}

/**
 * Waits for the replicas, and returns how many copies of the connection's writes exist besides the first. Returns null
 * on a single node, inside a script or transaction, and for a command that does not come from a connection of this
 * node.
 */
function copies(c: CommandContext, wanted: number, timeoutMs: number, onDisk: boolean): Promise<number> | null {
  const { routing } = c.server;
  if (routing === null || routing.cluster.status.isAlone || c.whole !== c.argv || c.client.routing.written === null)
    return null;
  return routing.waitForReplicas.count(c.client, wanted, timeoutMs, onDisk);
}

/** Implements WAIT, which replies how many other nodes have this client's writes. A single node replies 0. */
function wait(c: CommandContext): void {
  const { argv } = c;
  // An invalid number of replicas is reported before a timeout that is no integer.
  if (Number.isNaN(argv.int(2))) integer(argv, 1);
  const timeout = timeoutArgument(argv, 2);
  const counted = copies(c, integer(argv, 1), timeout, false);
  if (counted === null) c.out.int(0);
  else c.defer(counted.then((n) => (out) => out.int(n)));
}

/**
 * Implements WAITAOF, which replies whether this node has the connection's writes on disk, and how many replicas have
 * them. As with WAIT, other nodes count as replicas. Within a transaction the command does not wait.
 */
function waitaof(c: CommandContext): void {
  const { argv, server } = c;
  const local = integer(argv, 1);
  if (local < 0 || local > 1) throw new ReplyError('ERR value is out of range, value must between 0 and 1');
  const wanted = integer(argv, 2);
  if (wanted < 0) throw new ReplyError('ERR value is out of range, must be positive');
  const timeout = timeoutArgument(argv, 3);
  const inMemory = server.config.get('engine') === 'memory';
  if (local === 1 && inMemory) throw NO_JOURNAL;
  const reply = (isOnDisk: boolean, others: number) => (out: ReplyWriter) =>
    replyValue(out, [isOnDisk ? 1 : 0, others]);
  const { journal } = server.store;
  const isSynced = () => !inMemory && journal.isSynced;
  const counted = copies(c, wanted, timeout, true);
  if (counted === null && (local === 0 || c.whole !== argv)) {
    reply(isSynced(), 0)(c.out);
    return;
  }
  const late = new Promise<boolean>((resolve) => {
    if (local === 1 && timeout > 0) server.timers.after(timeout, () => resolve(false));
  });
  const sync = async () => {
    // A voter of a key group may not have been sent the connection's writes yet, or may not have applied them.
    if (!c.keys.groups.isEmpty) await server.routing?.waitForReplicas.whenGroupWritesAreHere(c.client);
    await makeDurable({ keys: server.keys, server });
    return true;
  };
  const synced = local === 0 ? null : Promise.race([sync(), late]);
  c.defer(Promise.all([synced, counted]).then(([isOnDisk, n]) => reply(isOnDisk ?? isSynced(), n ?? 0)));
}

// ------------------------------------------------------------------ modules

function moduleRefused(): void {
  throw notAllowed('MODULE');
}

// ------------------------------------------------------------------ the table's part

const SAVING = ['admin', 'noscript', 'no_async_loading'] as const;
const REPLICATION = ['admin', 'noscript', 'stale', 'no_async_loading'] as const;
const POWERS = ['admin', 'dangerous'];
const LEAST_OF_SHARDS = ['request_policy:all_shards', 'response_policy:agg_min'];
const UNTOLD = { tips: ['nondeterministic_output'] };
const SETS_MASTER = { arity: 3, flags: REPLICATION, syntax: '<host port | NO ONE>', handler: replicaof } as const;

export const adminCommands: CommandSpec[] = [
  ...family({ group: 'server', since: '1.0.0' }, [
    {
      name: 'time',
      arity: 1,
      flags: ['loading', 'stale', 'fast'],
      since: '2.6.0',
      summary: "Gives the server's time: seconds, and microseconds within the second.",
      handler: time,
      ...UNTOLD,
    },
    {
      name: 'lolwut',
      arity: -1,
      flags: ['readonly', 'fast'],
      since: '5.0.0',
      complexity: 'undefined',
      syntax: '[VERSION version]',
      summary: 'Draws the Gramme ring, and tells the version.',
      handler: lolwut,
    },
    {
      name: 'shutdown',
      arity: -1,
      flags: ['admin', 'noscript', 'loading', 'stale', 'no_multi', 'allow_busy'],
      complexity:
        'O(N) when saving, where N is the total number of keys in all databases when saving data, otherwise O(1)',
      syntax: '[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]',
      summary: 'Stops the server, with everything on disk.',
      handler: shutdown,
      history: [['7.0.0', 'Has `NOW`, `FORCE` and `ABORT`.']],
    },
    {
      name: 'save',
      arity: 1,
      flags: ['admin', 'noscript', 'no_async_loading', 'no_multi'],
      complexity: 'O(N) where N is the total number of keys in all databases',
      summary: 'Answers once everything written so far is safe on disk.',
      handler: save,
    },
    {
      name: 'bgsave',
      arity: -1,
      flags: SAVING,
      syntax: '[SCHEDULE]',
      summary: 'Makes everything written so far safe on disk, in the background.',
      handler: bgsave,
      history: [['3.2.2', 'Has `SCHEDULE`.']],
    },
    {
      name: 'lastsave',
      arity: 1,
      flags: ['loading', 'stale', 'fast'],
      categories: POWERS,
      summary: 'Gives the time of the last save: now, for every write is saved.',
      handler: lastsave,
      ...UNTOLD,
    },
    {
      name: 'bgrewriteaof',
      arity: 1,
      flags: SAVING,
      summary: 'Does nothing: the journal is checkpointed into data.db all the time.',
      handler: bgrewriteaof,
    },
    {
      name: 'role',
      arity: 1,
      flags: ['noscript', 'loading', 'stale', 'fast'],
      categories: POWERS,
      since: '2.8.12',
      summary: 'Tells the role in replication: always a master without replicas.',
      handler: role,
    },
    {
      ...SETS_MASTER,
      name: 'replicaof',
      since: '5.0.0',
      summary: 'Refuses to make this server a replica; nodes join with cluster-seeds.',
    },
    {
      ...SETS_MASTER,
      name: 'slaveof',
      summary: 'An old name of REPLICAOF.',
      deprecated: { since: '5.0.0', replacedBy: '`REPLICAOF`' },
    },
  ]),
  ...family({ group: 'generic', categories: ['connection'], follows: true, tips: LEAST_OF_SHARDS }, [
    {
      name: 'wait',
      arity: 3,
      flags: [],
      since: '3.0.0',
      syntax: 'numreplicas timeout',
      summary: 'Waits until other nodes hold the writes of this connection, and tells how many do.',
      handler: wait,
    },
    {
      name: 'waitaof',
      arity: 4,
      flags: ['blocking'],
      since: '7.2.0',
      syntax: 'numlocal numreplicas timeout',
      summary: 'Waits until this node and others have on disk what the connection has written.',
      handler: waitaof,
    },
  ]),
  container('module', 'server', '4.0.0', 'Modules. Three are built in, and no other can be loaded.', [
    helpCommand('server', '5.0.0'),
    ...family({ group: 'server', since: '4.0.0', flags: SAVING }, [
      {
        name: 'list',
        arity: 2,
        flags: ['admin', 'noscript'],
        complexity: 'O(N) where N is the number of loaded modules.',
        summary: 'Lists the modules that are built in.',
        handler: (c) => replyModules(c.out),
        tips: ['nondeterministic_output_order'],
      },
      {
        name: 'load',
        arity: -3,
        syntax: 'path [arg [arg ...]]',
        summary: 'Is refused: modules can not be loaded.',
        handler: moduleRefused,
      },
      {
        name: 'loadex',
        arity: -3,
        since: '7.0.0',
        syntax: 'path [CONFIG name value [CONFIG name value ...]] [ARGS arg [arg ...]]',
        summary: 'Is refused: modules can not be loaded.',
        handler: moduleRefused,
      },
      {
        name: 'unload',
        arity: 3,
        syntax: 'name',
        summary: 'Is refused: the modules are built in.',
        handler: moduleRefused,
      },
    ]),
  ]),
];
