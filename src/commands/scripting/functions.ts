/** Implements FUNCTION and FCALL (https://redis.io/docs/latest/develop/interact/programmability/functions-intro/). */

import { ReplyError } from '../../base/errors.ts';
import { globMatch } from '../../base/glob.ts';
import { framePayload, payloadReaderOf, readString, verifyDump, writeString } from '../../rdb/encoding.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { subjectOf } from '../../services/metadata/repeated-changes.ts';
import type { Library } from '../../services/scripting/functions.ts';
import { wrongArguments } from '../core/args.ts';
import { whoIs } from '../core/client-line.ts';
import { type CommandContext, type CommandSpec, family } from '../core/command.ts';
import { deferChange, readyToChange, replyWithDefinitions } from '../core/definition-changes.ts';
import { container, helpCommand } from '../core/help.ts';
import { arrayOf, replyValue, wordSet } from '../core/reply-values.ts';
import { evaluating } from './eval.ts';
import { kill } from './script-cache.ts';

const ENGINE = 'LUA';
/** The RDB opcode that precedes each library in a dump. */
const RDB_FUNCTION = 245;

/** The change that a command makes to the libraries. `reply` is a name that the command returns in place of `OK`. */
interface Plan {
  kept?: readonly Library[];
  gone?: readonly string[];
  reply?: string;
}

/** Changes the libraries, after this node has received its peers' changes. `decide` may throw. */
function change(c: CommandContext, decide: () => Plan): void {
  const { allKeys, routing, functions } = c.server;
  allKeys.mustHaveJoined();
  routing?.cluster.status.mustBeMember();
  const by = whoIs(c.client);
  if (c.whole !== c.argv) {
    allKeys.mustHaveHomesToWrite();
    changeInTransaction(c, decide(), by);
    return;
  }
  deferChange(c, 0, readyToChange(c), () => {
    const { kept = [], gone = [], reply = null } = decide();
    const subjects = [...kept.map(({ name }) => name), ...gone].map((name) => subjectOf('library', name));
    return { subjects, reply, saved: functions.keep(kept, gone, by) };
  });
}

/**
 * Shows a change to the later commands of its transaction at once, and makes it when the transaction's writes are
 * final. Until then the transaction may be undone or run again, also at another node.
 */
function changeInTransaction(c: CommandContext, { kept = [], gone = [], reply }: Plan, by: string): void {
  const trial = c.server.functions.tryOut(kept, gone, by);
  const make = async () => {
    await trial.keep!();
    return (out: ReplyWriter) => (reply === undefined ? out.ok() : out.bulk(reply));
  };
  c.defer(new Promise((resolve) => c.effect(() => resolve(make()))));
}

function load(c: CommandContext): void {
  const { argv, server } = c;
  let replace = false;
  const last = argv.argc - 1;
  for (let i = 2; i < last; i++) {
    if (!argv.is(i, 'REPLACE')) throw new ReplyError(`ERR Unknown option given: ${argv.str(i)}`);
    replace = true;
  }
  const source = Buffer.from(argv.str(last), 'latin1');
  const { functions } = server;
  const library = functions.prepare(source);
  change(c, () => {
    if (!replace && functions.libraries.has(library.name))
      throw new ReplyError(`ERR Library '${library.name}' already exists`);
    return { kept: [library], reply: library.name };
  });
}

function remove(c: CommandContext): void {
  const name = c.argv.str(2);
  const { functions } = c.server;
  change(c, () => {
    if (!functions.libraries.has(name)) throw new ReplyError('ERR Library not found');
    return { gone: [name] };
  });
}

function flush(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc > 3) throw wrongArguments(c);
  if (argv.argc === 3 && !argv.is(2, 'SYNC') && !argv.is(2, 'ASYNC'))
    throw new ReplyError('ERR FUNCTION FLUSH only supports SYNC|ASYNC option');
  const { functions } = server;
  change(c, () => ({ gone: [...functions.libraries.keys()] }));
}

function list(c: CommandContext): void {
  const { argv, server } = c;
  let withCode = false;
  let pattern: string | null = null;
  for (let i = 2; i < argv.argc; i++) {
    if (!withCode && argv.is(i, 'WITHCODE')) withCode = true;
    else if (pattern === null && argv.is(i, 'LIBRARYNAME')) {
      if (i + 1 >= argv.argc) throw new ReplyError('ERR library name argument was not given');
      pattern = argv.str(++i);
    } else throw new ReplyError(`ERR Unknown argument ${argv.str(i)}`);
  }
  const isShown = ({ name }: Library) => pattern === null || globMatch(pattern.toLowerCase(), name.toLowerCase());
  const { functions } = server;
  replyWithDefinitions(c, (out) => writeLibraries(out, [...functions.libraries.values()].filter(isShown), withCode));
}

function writeLibraries(out: ReplyWriter, shown: readonly Library[], withCode: boolean): void {
  arrayOf(shown, ({ name, functions, source }) => ({
    library_name: name,
    engine: ENGINE,
    functions: functions.map((f) => ({ name: f.name, description: f.description, flags: wordSet(f.flags) })),
    ...(withCode && { library_code: () => out.bulkBytes(source) }),
  }))(out);
}

function stats(c: CommandContext): void {
  const { out, server } = c;
  const { busy } = server.scripts;
  if (busy !== null && busy.call === null) throw server.scripts.busyFor(c.client)!;
  replyValue(out, {
    running_script: busy && {
      name: busy.call![1],
      command: busy.call,
      duration_ms: Math.floor(server.clock.monotonic() - busy.beganAt),
    },
    engines: {
      [ENGINE]: { libraries_count: server.functions.libraries.size, functions_count: server.functions.count },
    },
  });
}

function dump(c: CommandContext): void {
  const { libraries } = c.server.functions;
  replyWithDefinitions(c, (out) => {
    const payload = framePayload((w) => {
      for (const { source } of libraries.values()) {
        w.u8(RDB_FUNCTION);
        writeString(w, source.latin1Slice());
      }
    });
    out.bulkBytes(payload);
  });
}

function restore(c: CommandContext): void {
  const { argv, server } = c;
  const { functions } = server;
  if (argv.argc > 4) throw wrongArguments(c);
  const how = argv.argc > 3 ? argv.lower(3) : 'append';
  if (!['append', 'replace', 'flush'].includes(how))
    throw new ReplyError('ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.');
  const payload = Buffer.from(argv.str(2), 'latin1');
  if (!verifyDump(payload)) throw new ReplyError('ERR DUMP payload version or checksum are wrong');
  const r = payloadReaderOf(payload);
  const libraries: Library[] = [];
  while (!r.done) {
    if (r.u8() !== RDB_FUNCTION) throw new ReplyError('ERR given type is not a function');
    libraries.push(functions.prepare(Buffer.from(readString(r), 'latin1')));
  }
  change(c, () => {
    const there = libraries.find((l) => functions.libraries.has(l.name));
    if (how === 'append' && there !== undefined) throw new ReplyError(`ERR Library ${there.name} already exists`);
    return { kept: libraries, gone: how === 'flush' ? [...functions.libraries.keys()] : [] };
  });
}

const COMMON = { categories: ['scripting'], group: 'scripting', since: '7.0.0' } as const;
const ALL = ['request_policy:all_shards', 'response_policy:all_succeeded'];

const subcommands = family(COMMON, [
  {
    name: 'load',
    arity: -3,
    flags: ['write', 'denyoom', 'noscript'],
    follows: true,
    summary: 'Keeps a library, and gives its name.',
    complexity: 'O(1) (considering compilation time is redundant)',
    syntax: '[REPLACE] function-code',
    tips: ALL,
    handler: load,
  },
  {
    name: 'delete',
    arity: 3,
    flags: ['write', 'noscript'],
    summary: 'Deletes a library.',
    syntax: 'library-name',
    tips: ALL,
    handler: remove,
  },
  {
    name: 'flush',
    arity: -2,
    flags: ['write', 'noscript'],
    summary: 'Deletes all libraries.',
    complexity: 'O(N) where N is the number of functions deleted',
    syntax: '[ASYNC | SYNC]',
    tips: ALL,
    handler: flush,
  },
  {
    name: 'list',
    arity: -2,
    flags: ['noscript'],
    summary: 'Lists the libraries with their functions.',
    complexity: 'O(N) where N is the number of functions',
    syntax: '[LIBRARYNAME library-name-pattern] [WITHCODE]',
    tips: ['nondeterministic_output_order'],
    handler: list,
  },
  {
    name: 'stats',
    arity: 2,
    flags: ['noscript', 'allow_busy'],
    summary: 'Tells how many libraries and functions there are.',
    tips: ['nondeterministic_output', 'request_policy:all_shards', 'response_policy:special'],
    handler: stats,
  },
  {
    name: 'kill',
    arity: 2,
    flags: ['noscript', 'allow_busy'],
    summary: 'Ends the function that runs.',
    tips: ['request_policy:all_shards', 'response_policy:one_succeeded'],
    handler: (c) => kill(c, true),
  },
  {
    name: 'dump',
    arity: 2,
    flags: ['noscript'],
    summary: 'Gives all libraries in a form that RESTORE takes.',
    complexity: 'O(N) where N is the number of functions',
    handler: dump,
  },
  {
    name: 'restore',
    arity: -3,
    flags: ['write', 'denyoom', 'noscript'],
    follows: true,
    summary: 'Brings back the libraries of a dump.',
    complexity: 'O(N) where N is the number of functions on the payload',
    syntax: 'serialized-value [FLUSH | APPEND | REPLACE]',
    tips: ALL,
    handler: restore,
  },
  helpCommand('scripting', '7.0.0', ['scripting']),
]);

export const functionCommands: CommandSpec[] = [
  ...evaluating('fcall', 'function', false),
  ...evaluating('fcall_ro', 'function', true),
  container('function', 'scripting', '7.0.0', 'Libraries of functions.', subcommands),
];
