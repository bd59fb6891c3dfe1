/**
 * Implements EVAL and its variants (https://redis.io/docs/latest/develop/interact/programmability/eval-intro/).
 *
 * A script is a single command over all keys that it names. It is routed, waits for its keys, and is replicated,
 * refused and undone as a unit. As with EXEC, an internal command runs in its place, the *body* (`script-body.ts`). Its
 * arguments contain the random seed, which is the same wherever and however often the script runs. The time is that of
 * each run (`commands/core/run-clock`).
 *
 * `script-run.ts` handles the commands that a running script calls.
 */

import { NOT_AN_INTEGER, ReplyError } from '../../base/errors.ts';
import { parseInt64 } from '../../base/integer.ts';
import { ANY_KEY, widerOf } from '../../connection/transaction.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KnownScript } from '../../services/scripting/script-store.ts';
import { MISS } from '../../store/keyspace/command-scope.ts';
import { NO_LEAVES } from '../../store/keyspace/database.ts';
import { type CommandContext, type CommandSpec, RunAgain } from '../core/command.ts';
import { needConfirmedLibraries } from './confirmed-libraries.ts';
import { reachOfScript } from './reach.ts';
import {
  asSent,
  BODY,
  calledText,
  DB,
  FIRST_KEY,
  fixedAt,
  KEYS,
  keysOfBody,
  nameAt,
  SEED,
  scriptOf,
  withKeys,
  withRights,
  writeBody,
} from './script-body.ts';
import { COMMON, NO_SCRIPT, SHA1, scriptCommand } from './script-cache.ts';
import { ERROR, Run } from './script-run.ts';
import { isTentative, noted } from './transactions.ts';

const NO_FUNCTION = new ReplyError('ERR Function not found');
/** A body holds the user's rights behind the function's name, so no other text may pass for a name. */
const FUNCTION_NAME = /^\w+$/;
const KILLED = new ReplyError('ERR Script killed by user with SCRIPT KILL...');
/**
 * The start of the reply for an error that a script raises without a code. Clients take the first word for the code.
 */
const NAMELESS = '-ERR unknown error';

// ---------------------------------------------------------------------- rewriting

/** Throws if the number of keys that the command names is invalid. */
function checkKeyCount(argv: Argv, how: By): void {
  const n = argv.int(2) || parseInt64(argv.str(2));
  if (n === null) throw how === 'function' ? new ReplyError('ERR Bad number of keys provided') : NOT_AN_INTEGER;
  if (n > argv.argc - 3) throw new ReplyError("ERR Number of keys can't be greater than number of args");
  if (n < 0) throw new ReplyError("ERR Number of keys can't be negative");
}

function hasValidKeyCount(argv: Argv): boolean {
  const n = parseInt64(argv.str(2));
  return n !== null && n >= 0 && n <= argv.argc - 3;
}

/** The meaning of a command's first argument: a script, the SHA1 of one, or a function's name. */
export type By = 'source' | 'sha' | 'function';

/**
 * Returns the body, the internal command that runs the script or function. The body names a script by its SHA1, so a
 * script that is given as source is compiled and cached first.
 */
function bodyOf(c: CommandContext, how: By): Argv {
  const { argv, client, server } = c;
  const given = how === 'source' ? '' : nameAt(argv, 1);
  let sha = given;
  if (how === 'function' && server.functions.find(sha) === undefined) {
    // An earlier command of a transaction may load the function, or this node may have missed its library.
    const mayStillCome =
      client.transaction !== null || (server.definitionQuorum.hasReadMinimum && hasValidKeyCount(argv));
    if (!mayStillCome || !FUNCTION_NAME.test(sha)) throw NO_FUNCTION;
  }
  checkKeyCount(argv, how);
  let script: KnownScript | undefined;
  if (how === 'sha') {
    script = server.scripts.cache.get(sha) ?? server.scripts.cache.get((sha = sha.toLowerCase()));
    if (script === undefined && !SHA1.test(sha)) throw NO_SCRIPT;
  } else if (how === 'source') {
    const { buf, offsets } = argv;
    if (!client.transaction?.hasScript) client.scriptSince = server.clock.monotonic();
    if (client.transaction !== null) client.transaction.hasScript = true;
    const added = server.scripts.addedCount;
    script = server.scripts.add(buf.subarray(offsets[2], offsets[3]), false);
    sha = script.sha;
    if (server.scripts.addedCount > added && client.transaction !== null)
      (client.transaction.newScripts ??= new Set()).add(sha);
  }
  const known = how === 'function' ? server.functions.find(sha)?.library : script;
  if (known?.seesAllKeys !== false) (client.transaction ?? client.routing).seesMore = true;
  const seed = server.scripts.nextSeed();
  const db = client.transaction?.db ?? client.db;
  // `rename-command` applies only to scripts from connections. The server's own scripts use the usual names.
  const names = client.origin !== 'connection' ? null : (c.table.names?.text ?? null);
  const reach =
    script === undefined || names !== null || server.routing === null ? ANY_KEY : reachOfScript(script, c.table);
  if (client.transaction === null) client.routing.reach = reach;
  else client.transaction.reach = widerOf(client.transaction.reach, reach);
  const called = sha === given && names === null ? null : calledText({ name: sha, rights: null, names });
  return writeBody(c, db, called, seed, server.clock.now());
}

/**
 * Returns the function for `CommandSpec.becomes`. Inside MULTI it returns null instead of throwing, because EXEC
 * reports the error.
 */
function becomes(how: By): (c: CommandContext) => Argv | null {
  return (c) => {
    if (c.client.transaction === null) return bodyOf(c, how);
    try {
      return bodyOf(c, how);
    } catch (error) {
      if (error instanceof ReplyError) return null;
      throw error;
    }
  };
}

// ---------------------------------------------------------------------- running

/** Returns true if the script or function is read-only by its own flags. */
function onlyReads({ server }: CommandContext, argv: Argv, how: By): boolean {
  const which = scriptOf(argv).name;
  if (how === 'function') return server.functions.find(which)?.f.flags.includes('no-writes') ?? false;
  return server.scripts.cache.get(which)?.flags.noWrites ?? false;
}

function functionNamed(c: CommandContext, name: string): Pick<KnownScript, 'script' | 'flags'> {
  const found = c.server.functions.find(name)?.f;
  if (found === undefined) throw NO_FUNCTION;
  const { script, flags } = found;
  return {
    script,
    flags: { none: false, noWrites: flags.includes('no-writes'), noCluster: flags.includes('no-cluster') },
  };
}

/** Looks up the unnamed keys that earlier runs have found, so that they are read from disk before any write. */
function needUnnamed({ argv, keys }: CommandContext): void {
  for (let i = 2, end = fixedAt(argv); i < end; i += 2) {
    const [db, key, slot] = [keys.databasesByNumber[argv.int(i)], argv.str(i + 1), argv.slot(i + 1, keys.groups)];
    if (!keys.isKnown(db, key, slot)) keys.scope.miss({ db, key, slot, leaves: NO_LEAVES });
  }
}

const nextTick = ({ server }: CommandContext) => new Promise<void>((resolve) => server.timers.endOfTick(resolve));

/**
 * Runs a script's body, or resumes a paused run.
 * @param asReader true for the commands whose names end in `_RO`
 */
function body(c: CommandContext, by: By, asReader: boolean): void {
  const { argv, keys, out, server } = c;
  const { scripts } = server;
  const fixed = fixedAt(argv);
  const called = scriptOf(argv);
  const sha = called.name;
  const isFunction = by === 'function';
  const isEval = by === 'source';
  if (isFunction && c.whole === argv)
    needConfirmedLibraries(c, keysOfBody(argv).length > 0 && server.functions.find(sha) !== undefined);
  const known = isFunction ? functionNamed(c, sha) : scripts.cache.use(sha, isEval);
  if (known === undefined) {
    const { client } = c;
    if (scripts.isAlone || client.progress?.soughtScripts.has(sha)) throw NO_SCRIPT;
    client.keepProgress().soughtScripts.add(sha);
    throw new RunAgain(scripts.fetchFromPeers(sha, isEval));
  }
  const { flags } = known;
  if (flags.noCluster && server.config.bool('cluster-enabled'))
    throw new ReplyError("ERR Can not run script on cluster, 'no-cluster' flag is set.");
  if (asReader && !flags.none && !flags.noWrites)
    throw new ReplyError('ERR Can not execute a script with write flag using *_ro command.');
  const firstKey = fixed + FIRST_KEY;
  const seed = argv.int(fixed + SEED);
  // A script that another node has forwarded waits until the paused script has ended.
  if (scripts.busy !== null && scripts.busy.client !== c.client) throw new RunAgain(nextTick(c));
  if (scripts.busy === null) needUnnamed(c);
  const paused = scripts.resume(c.client, keys.stats.events);
  if (paused !== null) c.client.extraMs += server.clock.monotonic() - paused.beganAt;
  if (c.client.progress?.isKilled) throw KILLED;
  const before = paused?.run as Run | undefined;
  const run =
    paused?.isFresh && before !== undefined
      ? before
      : new Run(c, argv.int(fixed + DB), seed, asReader || flags.noWrites, called);
  const { now } = c;
  try {
    const firstArg = firstKey + argv.int(fixed + KEYS);
    const shortestDoubles = server.config.bool('shortest-doubles');
    const how = { name: sha, args: argv, firstKey, firstArg, seed, resp3: out.resp3, shortestDoubles };
    if (run === before) run.goesOn();
    if (isFunction) scripts.calledFunctions.add(known.script);
    const reply = paused?.isFresh ? scripts.vm.resume() : scripts.vm.run(known.script, how, run);
    if (reply === null) {
      const call = isFunction ? [argv.str(0).slice(0, -BODY.length), sha, ...argv.strings(fixed + KEYS)] : null;
      scripts.pause(c.client, run, call, run.began, run.hasCalled ? keys.stats.events : null);
      throw new RunAgain(nextTick(c));
    }
    if (isTentative(c)) return;
    if (reply.buf[reply.start] === ERROR) {
      let text = reply.buf.latin1Slice(reply.start, reply.end);
      if (text[1] === ' ') text = NAMELESS + text.slice(1);
      run.replied(text.trimEnd());
      out.raw(run.forClient(text));
    } else out.rawBytes(reply.buf, reply.start, reply.end);
  } catch (error) {
    if (error === MISS) run.unnamedKeys.onMiss(keys.scope.missing!);
    c.abortOn(error);
    throw error;
  } finally {
    c.now = keys.scope.now = now;
    c.listSearches = null;
  }
}

// ---------------------------------------------------------------------- the table

const WHAT = { source: 'a script', sha: 'a script that is known by its SHA1', function: 'a function' };
const FLAGS = ['noscript', 'stale', 'skip_monitor', 'no_mandatory_keys', 'movablekeys'] as const;
const FIRST = { source: 'script', sha: 'sha1', function: 'function' };

export function evaluating(name: string, how: By, readOnly: boolean): CommandSpec[] {
  const spec: CommandSpec = {
    ...COMMON,
    name,
    arity: -3,
    flags: readOnly ? ['readonly', ...FLAGS] : FLAGS,
    keys: [
      {
        flags: readOnly ? ['RO', 'access'] : ['RW', 'access', 'update'],
        notes:
          how === 'sha'
            ? undefined
            : `We cannot tell how the keys will be used so we assume the worst, ${readOnly ? 'RO and ACCESS' : 'RW and UPDATE'}`,
        begin: 2,
        keynum: { at: 0, first: 1, step: 1 },
      },
    ],
    summary: `Runs ${WHAT[how]}${readOnly ? ' that only reads' : ''}.`,
    since: readOnly || how === 'function' ? '7.0.0' : '2.6.0',
    complexity: `Depends on the ${how === 'function' ? 'function' : 'script'} that is executed.`,
    syntax: `${FIRST[how]} numkeys [key [key ...]] [arg [arg ...]]`,
    becomes: becomes(how),
    handler: (c) => {
      // This handler runs only if `becomes` has suppressed an error inside MULTI. Building the body again throws it.
      bodyOf(c, how);
    },
  };
  const run = (c: CommandContext) => body(c, how, readOnly);
  return [
    spec,
    {
      ...COMMON,
      name: `${name}${BODY}`,
      internal: name,
      arity: -7,
      flags: ['write', 'skip_monitor'],
      asSent,
      getKeys: keysOfBody,
      withKeys,
      withRights,
      onlyReads: (c, argv) => readOnly || onlyReads(c, argv, how),
      summary: `What ${name.toUpperCase()} becomes.`,
      since: '2.6.0',
      complexity: '',
      syntax: '',
      handler: (c) => noted(c, run),
    },
  ];
}

export const scriptingCommands: CommandSpec[] = [
  ...evaluating('eval', 'source', false),
  ...evaluating('evalsha', 'sha', false),
  ...evaluating('eval_ro', 'source', true),
  ...evaluating('evalsha_ro', 'sha', true),
  scriptCommand,
];
