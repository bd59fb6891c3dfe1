/** Implements `SCRIPT`, which manages the server's script cache (`services/scripting/scripts`). */
import { ReplyError } from '../../base/errors.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { type CommandContext, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { deferOk, replyValue } from '../core/reply-values.ts';

export const SHA1 = /^[0-9a-f]{40}$/;
export const NO_SCRIPT = new ReplyError('NOSCRIPT No matching script. Please use EVAL.');
export const COMMON = { categories: ['scripting'], group: 'scripting' } as const;

function load(c: CommandContext): void {
  const { buf, offsets } = c.argv;
  c.out.bulk(c.server.scripts.add(buf.subarray(offsets[4], offsets[5]), true).sha);
}

function exists(c: CommandContext): void {
  const { argv, out, server } = c;
  const { scripts } = server;
  const isKnown = (sha: string) =>
    scripts.cache.get(sha) !== undefined || (!scripts.isAlone && scripts.fetchFromPeers(sha));
  const known = argv.strings(2).map(isKnown);
  const writerOf = (answers: readonly unknown[]) => (w: ReplyWriter) => replyValue(w, answers.map(Number));
  if (known.some((answer) => answer instanceof Promise)) c.defer(Promise.all(known).then(writerOf));
  else writerOf(known)(out);
}

function show(c: CommandContext): void {
  const { scripts } = c.server;
  const sha = c.argv.lower(2);
  const reply = (out: ReplyWriter) => {
    const known = scripts.cache.get(sha);
    if (known === undefined) out.error('NOSCRIPT No matching script.');
    else out.bulk(known.source.latin1Slice());
  };
  if (scripts.isAlone || scripts.cache.get(sha) !== undefined || !SHA1.test(sha)) reply(c.out);
  else c.defer(scripts.fetchFromPeers(sha).then(() => reply));
}

function flush(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc > 3 || (argv.argc === 3 && !argv.is(2, 'SYNC') && !argv.is(2, 'ASYNC')))
    throw new ReplyError('ERR SCRIPT FLUSH only support SYNC|ASYNC option');
  deferOk(c, server.scripts.forgetAll());
}

function debug(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.is(2, 'NO')) out.ok();
  else if (argv.is(2, 'YES') || argv.is(2, 'SYNC')) throw new ReplyError('ERR there is no debugger for scripts');
  else throw new ReplyError('ERR Use SCRIPT DEBUG YES/SYNC/NO');
}

/** Implements SCRIPT KILL and FUNCTION KILL. They end this node's script or, if there is none, those of other nodes. */
export function kill(c: CommandContext, isFunction: boolean): void {
  const { scripts, config } = c.server;
  if (scripts.killable === null && !scripts.isAlone) {
    deferOk(c, scripts.killAtPeers(isFunction, config.num('busy-reply-threshold')));
    return;
  }
  scripts.kill(isFunction);
  c.out.ok();
}

const subcommands = family({ ...COMMON, flags: ['noscript'], since: '2.6.0' }, [
  {
    name: 'load',
    arity: 3,
    flags: ['noscript', 'stale'],
    summary: 'Keeps a script, and gives its SHA1.',
    complexity: 'O(N) with N being the length in bytes of the script body.',
    syntax: 'script',
    tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
    handler: load,
  },
  {
    name: 'exists',
    arity: -3,
    summary: 'Tells which scripts are known.',
    complexity: 'O(N) with N being the number of scripts to check (so checking a single script is an O(1) operation).',
    syntax: 'sha1 [sha1 ...]',
    tips: ['request_policy:all_shards', 'response_policy:agg_logical_and'],
    handler: exists,
  },
  {
    name: 'show',
    arity: 3,
    summary: 'Gives the source of a known script.',
    since: '8.0.0',
    syntax: 'sha1',
    handler: show,
  },
  {
    name: 'flush',
    arity: -2,
    summary: 'Forgets all scripts.',
    complexity: 'O(N) with N being the number of scripts in cache',
    syntax: '[ASYNC | SYNC]',
    tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
    history: [['6.2.0', 'Added the `ASYNC` and `SYNC` flushing mode modifiers.']],
    handler: flush,
  },
  {
    name: 'kill',
    arity: 2,
    flags: ['noscript', 'allow_busy'],
    summary: 'Ends the script that runs.',
    tips: ['request_policy:all_shards', 'response_policy:one_succeeded'],
    handler: (c) => kill(c, false),
  },
  {
    name: 'debug',
    arity: 3,
    summary: 'There is no debugger: NO is all that it takes.',
    since: '3.2.0',
    syntax: '<YES | SYNC | NO>',
    handler: debug,
  },
  helpCommand('scripting', '5.0.0', ['scripting']),
]);

export const scriptCommand = container('script', 'scripting', '2.6.0', 'Scripts that the server knows.', subcommands);
