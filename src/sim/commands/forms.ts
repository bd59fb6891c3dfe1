/**
 * Whole argument lists, for the commands whose syntax string does not say enough to make a useful one. The generator
 * picks one form of such a command.
 */
import { ALL_EVENTS } from './listening.ts';
import { CODE_BY_COMMAND, scriptWords } from './scripts.ts';
import type { Scope } from './vocabulary.ts';

type Form = (scope: Scope) => string[];

/** Returns forms whose words are separated by blanks. An underscore between two blanks joins two words. */
function forms(...texts: string[]): Form[] {
  return texts.map(
    (text) => (scope) =>
      text
        .replaceAll('PREFIXED', scope.prefix)
        .split(/(?<! _) (?!_ )/)
        .map((word) => word.replaceAll(' _ ', ' ')),
  );
}

function scriptForms(command: string): Form[] {
  const calls = (key: string) => [['incr', key], ['get', key], ['publish', 'chat', key], ['dbsize'], ['keys', 'w*']];
  const form: Form = ({ random, keys }) => {
    const key = random.pick(keys);
    const commands = [random.pick(calls(key)), random.pick(calls(random.pick(keys)))];
    return scriptWords({ command, keys: [key], token: 'chatter', commands }).slice(1);
  };
  return [form];
}

export const FORMS: Readonly<Record<string, readonly Form[]>> = {
  ...Object.fromEntries(Object.keys(CODE_BY_COMMAND).map((command) => [command, scriptForms(command)])),
  // These directives change nothing that a checker relies on.
  'config|set': forms(
    'slowlog-log-slower-than 0',
    'latency-monitor-threshold 1',
    ALL_EVENTS.join(' '),
    'slowlog-max-len 2 acllog-max-len 2',
    'nothing 1',
  ),
  'client|kill': forms('ID 999999', '10.9.9.9:1', 'USER guest SKIPME yes', 'TYPE master', 'ADDR 10.9.9.9:1 MAXAGE 5'),
  'command|getkeys': forms('mset a 1 b 2', 'sort a STORE b', 'eval x 1 a', 'ping'),
  'command|getkeysandflags': forms('set a 1 GET', 'lmove a b LEFT LEFT', 'bitfield a GET u8 0'),
  'acl|dryrun': forms('guest get w:1', 'guest publish sport x', 'default flushall'),
  'hotkeys|start': forms('METRICS 2 CPU NET COUNT 2', 'METRICS 1 NET DURATION 1 SAMPLE 2'),
  'dynamo|top': forms('HOT 20 3', 'SIZES 20 3 : 1'),
  'dynamo|sites': [() => [], ...forms('UNREACHED', 'WAIT 1 20', 'SYNC 20')],
  'ft.create': forms(
    'hashes ON HASH PREFIX 1 PREFIXED SCHEMA 1 TEXT SORTABLE 2 NUMERIC 3 TAG',
    'documents ON JSON PREFIX 1 PREFIXED SCHEMA $.a AS a NUMERIC $.s AS s TEXT $.c.a AS c NUMERIC',
  ),
  'ft.alter': forms('hashes SCHEMA ADD x TAG', 'documents SCHEMA ADD $.t AS t TAG'),
  'ft.search': forms(
    'hashes *',
    'hashes @2:[1 _ 3] SORTBY 1 DESC LIMIT 0 2',
    'hashes x|y WITHSCORES RETURN 1 1',
    'alias @3:{$tag} PARAMS 2 tag x NOCONTENT DIALECT 2',
    'documents @a:[-inf _ +inf]',
  ),
  'ft.aggregate': forms(
    'hashes * GROUPBY 1 @3 REDUCE COUNT 0 AS n SORTBY 2 @n DESC',
    'hashes * LOAD 1 @2 APPLY @2*2 AS twice WITHCURSOR COUNT 1 MAXIDLE 500',
    'documents * LOAD 1 @a FILTER @a>0',
  ),
  'ft.cursor|read': forms('hashes 1 COUNT 1'),
  'ft.cursor|del': forms('hashes 1'),
  'ft.tagvals': forms('hashes 3'),
  'ft.info': forms('hashes', 'documents'),
  'ft.dropindex': forms('hashes', 'documents DD'),
  'ft.aliasadd': forms('alias hashes'),
  'ft.aliasupdate': forms('alias hashes', 'alias documents'),
  'ft.aliasdel': forms('alias'),
  'ft.aliaslist': forms('hashes'),
};
