// FUNCTION and FCALL: libraries, the arguments of functions, and errors.

import { commandEntry, described } from '../../harness/sequences/described.ts';
import { anyPositive, each, elements, helpText, replaced, valuesOf } from '../../harness/sequences/normalise.ts';
import {
  type Family,
  keep,
  on,
  polled,
  receive,
  sequence,
  silent,
  step,
  using,
} from '../../harness/sequences/sequence.ts';

const library = (name: string, code: string): string => `#!lua name=${name}\n${code}`;
const load = (name: string, code: string, ...options: string[]): string[] => [
  'FUNCTION',
  'LOAD',
  ...options,
  library(name, code),
];
const clean = ['FUNCTION', 'FLUSH'];
/** The error of a function that was killed does not name its place. */
const where = replaced(/ script: .*/, '');

const COUNTER = `
  local function add(keys, args) return redis.call('INCRBY', keys[1], args[1] or 1) end
  redis.register_function('add', add)
  redis.register_function{function_name = 'read', callback = function(keys) return redis.call('GET', keys[1]) end,
    description = 'reads', flags = {'no-writes', 'allow-stale'}}`;

const busy = polled('PING', 'the server is busy', (reply) => reply.startsWith('-BUSY'));

export const functions: Family = {
  name: 'functions',
  sequences: [
    sequence('what there is to say of them', [
      ...described('fcall fcall_ro'),
      step('COMMAND INFO function', each(commandEntry)),
    ]),
    sequence('a library', [
      clean,
      'FCALL add 1 k',
      load('counter', COUNTER),
      'FCALL add 1 k',
      'FCALL add 1 k 5',
      'FCALL read 1 k',
      'FCALL_RO read 1 k',
      'FCALL_RO add 1 k',
      'FCALL nosuch 0',
      'FCALL add x',
      'FCALL add 2 k',
      'FCALL add -1',
      'FCALL add',
      on('other', 'FCALL read 1 k'),
      load('counter', COUNTER),
      // only one name, as Redis would report any one of several
      load('other', "redis.register_function('add', function() end)"),
      load('counter', COUNTER, 'REPLACE'),
      load('counter', COUNTER, 'AGAIN'),
      'FUNCTION DELETE nosuch',
      'FUNCTION DELETE counter',
      'FUNCTION DELETE counter',
      'FCALL read 1 k',
    ]),
    sequence('what there is', [
      clean,
      'FUNCTION LIST',
      'FUNCTION STATS',
      load('one', "redis.register_function('f1', function() end)"),
      'FUNCTION LIST',
      'FUNCTION LIST WITHCODE',
      'FUNCTION LIST LIBRARYNAME o*',
      'FUNCTION LIST LIBRARYNAME x*',
      'FUNCTION LIST LIBRARYNAME',
      'FUNCTION LIST nosuch',
      load(
        'one',
        "redis.register_function{function_name='f1', callback=function() end, flags={'no-writes'}}",
        'REPLACE',
      ),
      'FUNCTION LIST',
      'FUNCTION STATS',
      'FUNCTION KILL',
      ['FUNCTION', 'FLUSH', 'x'],
      ['FUNCTION', 'FLUSH', 'SYNC'],
      ['FUNCTION', 'FLUSH', 'ASYNC'],
    ]),
    sequence('FUNCTION HELP', [step('FUNCTION HELP', helpText)]),
    sequence('what functions find around them', [
      clean,
      load(
        'f',
        `local n = 0
        redis.register_function('all', function(keys, args) return {keys, args, #keys, #args} end)
        redis.register_function('globals', function() return KEYS end)
        redis.register_function('write', function() x = 1 end)
        redis.register_function('remembers', function() n = n + 1 return n end)
        redis.register_function('fails', function() error('why') end)
        redis.register_function('calls', function() return redis.call('NOSUCH') end)
        redis.register_function('json', function(_, args) return cjson.encode(cjson.decode(args[1])) end)
        redis.register_function('registers', function() redis.register_function('x', function() end) end)`,
      ),
      'FCALL all 2 a b c',
      'EVAL "return KEYS" 1 secret',
      'FCALL globals 0',
      'FCALL write 0',
      'FCALL remembers 0',
      'FCALL remembers 0',
      'FCALL fails 0',
      'FCALL calls 0',
      ['FCALL', 'json', '0', '{"a":[1,2]}'],
      'FCALL registers 0',
      clean,
    ]),
    sequence('libraries that are refused', [
      clean,
      ...[
        'return 1',
        '#!lua',
        '#!lua\n',
        '#!lua name=\n',
        '#!lua name=a name=b\n',
        '#!lua name=a x=b\n',
        '#!nosuch name=a\n',
        '#!lua name=a-b\n',
        '#!lua name=a\n',
        '#!lua name=a\nreturn return',
        '#!lua name=a\nx = 1',
        '#!lua name=a\nreturn string',
        '#!lua name=a\nredis.call("GET", "x")',
        '#!lua name=a\nerror("why")',
        ...[
          '()',
          "('f')",
          "('f', 1)",
          '(1, 2, 3)',
          '({}, function() end)',
          "('a b', function() end)",
          "('', function() end)",
          '{}',
          "{function_name='f'}",
          '{callback=function() end}',
          "{function_name='f', callback=1}",
          '{function_name={}, callback=function() end}',
          "{function_name='f', callback=function() end, nosuch=1}",
          "{function_name='f', callback=function() end, flags=1}",
          "{function_name='f', callback=function() end, flags={'nosuch'}}",
          "{function_name='f', callback=function() end, description={}}",
        ].map((args) => `#!lua name=a\nredis.register_function${args}`),
        "#!lua name=a\nredis.register_function('f', function() end)\nredis.register_function('f', function() end)",
      ].map((code) => ['FUNCTION', 'LOAD', code]),
      'FUNCTION LIST',
      'FUNCTION LOAD',
      'FUNCTION NOSUCH',
    ]),
    sequence('a dump comes back', [
      clean,
      load('counter', COUNTER),
      keep('dump', 'FUNCTION DUMP', () => ({ type: '+', text: 'a dump' }) as never),
      using('FUNCTION RESTORE {dump}'),
      using('FUNCTION RESTORE {dump} REPLACE'),
      using('FUNCTION RESTORE {dump} NOSUCH'),
      clean,
      using('FUNCTION RESTORE {dump}'),
      'FCALL add 1 k',
      using('FUNCTION RESTORE {dump} FLUSH'),
      'FUNCTION RESTORE x',
      clean,
    ]),
    sequence('names of functions in either case', [
      clean,
      load('counter', COUNTER),
      'FCALL ADD 1 k',
      load('other', "redis.register_function('Add', function() end)"),
      load('Counter', "redis.register_function('more', function() end)"),
      clean,
    ]),
    sequence('too much, and too little', [
      'FUNCTION FLUSH SYNC x',
      'FUNCTION RESTORE a REPLACE x',
      ['FUNCTION', 'LOAD', '#! name=a\nredis.register_function("f", function() end)'],
    ]),
    sequence('one that takes long', [
      clean,
      'CONFIG SET busy-reply-threshold 50',
      load('long', "redis.register_function('forever', function() while true do end end)"),
      on('busy', silent('FCALL forever 0 x')),
      busy,
      'PING',
      'SCRIPT KILL',
      step('FUNCTION STATS', elements(undefined, valuesOf({ duration_ms: anyPositive }))),
      'FUNCTION KILL',
      on('busy', receive(1, where)),
      'FUNCTION KILL',
      on('busy', silent(['EVAL', 'while true do end', '0'])),
      busy,
      'FUNCTION KILL',
      'FUNCTION STATS',
      'MULTI',
      'SET k 1',
      on('killer', 'SCRIPT KILL'),
      on('busy', receive(1, where)),
      'EXEC',
      'CONFIG SET busy-reply-threshold 5000',
      clean,
    ]),
    sequence('within MULTI, and in scripts', [
      clean,
      load('counter', COUNTER),
      'MULTI',
      'FCALL add 1 k 3',
      'FCALL nosuch 0',
      'FCALL_RO read 1 k',
      'EXEC',
      ['EVAL', "return redis.pcall('FCALL', 'add', 1, 'k')", '0'],
      clean,
    ]),
  ],
};
