/**
 * Shared parts of the blocking commands, which wait for new items in a key. The handlers never wait themselves:
 * `server/execution/blocking` runs a command again when an item has arrived. As in Redis, commands do not block inside
 * a transaction or script.
 */

import { INFINITY, parseDouble } from '../../base/double.ts';
import { ReplyError, TIMEOUT_NEGATIVE } from '../../base/errors.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { LIST, ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { readPops } from '../core/args.ts';
import { type Blocks, type CommandContext, type CommandSpec, FROM_TO, family } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { byLeaves } from './by-leaves.ts';
import { lmove, lmpop, popFrom, rpoplpush } from './lists.ts';
import { scoreText } from './score-text.ts';
import { PUT_BACK, tellDeadline } from './undelivered-pops.ts';
import { popScored, zmpop } from './zsets.ts';

const NOT_A_FLOAT = new ReplyError('ERR timeout is not a float or out of range');
const OUT_OF_RANGE = new ReplyError('ERR timeout is out of range');
const TOO_MANY_MS = 2 ** 63;

/** Parses argument i as a timeout in seconds. Returns the timeout in ms, or 0 for none. */
export function timeoutOf(argv: Argv, i: number): number {
  const text = argv.str(i);
  if (!INFINITY.test(text) && parseLongDouble(text) === null) throw NOT_A_FLOAT;
  const ms = Math.ceil(parseDouble(text) * 1000);
  if (ms < 0) throw TIMEOUT_NEGATIVE;
  if (ms >= TOO_MANY_MS) throw OUT_OF_RANGE;
  return ms;
}

const timeoutInLastArgument = (argv: Argv) => timeoutOf(argv, argv.argc - 1);
const timeoutInFirstArgument = (argv: Argv) => timeoutOf(argv, 1);

const pop = (left: boolean) => (c: CommandContext) => {
  const { argv, out } = c;
  timeoutInLastArgument(argv);
  for (let i = 1; i < argv.argc - 1; i++) {
    const list = c.change(i, LIST);
    if (list.size === 0) continue;
    tellDeadline(c, list);
    const [value] = popFrom(c, list, left, 1);
    list.done(left ? 'lpop' : 'rpop');
    replyValue(out, [argv.str(i), value]);
    return;
  }
  out.nilArray();
};

/** Builds the command that pushes back the elements that were popped for a client that has disconnected. */
const pushBack =
  (left: boolean) =>
  ([key, ...values]: string[]) => [left ? 'LPUSH' : 'RPUSH', key, ...values.reverse()];

const pushBackMany: Blocks['giveBack'] = (reply, argv) => pushBack(readPops(argv, 2, 'LEFT', 'RIGHT').end)(reply);

const popScore = (max: boolean) => (c: CommandContext) => {
  const { argv, out } = c;
  timeoutInLastArgument(argv);
  for (let i = 1; i < argv.argc - 1; i++) {
    const set = c.change(i, ZSET);
    if (set.size === 0) continue;
    tellDeadline(c, set);
    const [member] = popScored(c, set, max, 1);
    out.array(3);
    out.bulk(argv.str(i));
    out.bulk(nameIn(member.field));
    out.double(scoreText(c, member.num));
    return;
  }
  out.nilArray();
};

/** Reversing the popped pairs puts each score first. A member that another client has added again keeps its score. */
const restoreScores: Blocks['giveBack'] = ([key, ...pairs]) => ['ZADD', key, 'NX', ...pairs.reverse()];

const commonSpec = {
  flags: ['write', 'blocking'],
  categories: ['list'],
  group: 'list',
  follows: true,
} as const;
const ALL_BUT_LAST = [{ flags: ['RW', 'access', 'delete'], begin: 1, range: { last: -2, step: 1 } }] as const;

export const blockingCommands = family(commonSpec, [
  ...[true, false].map((left) => ({
    name: left ? 'blpop' : 'brpop',
    arity: -3,
    keys: ALL_BUT_LAST,
    blocks: { type: LIST, timeoutMs: timeoutInLastArgument, giveBack: pushBack(left) },
    summary: `Takes the ${left ? 'first' : 'last'} element of a list; waits for one where there is none.`,
    since: '2.0.0',
    complexity: 'O(N) where N is the number of provided keys.',
    syntax: 'key [key ...] timeout',
    history: [['6.0.0', '`timeout` is interpreted as a double instead of an integer.']] as const,
    handler: byLeaves(pop(left)),
  })),
  {
    name: 'blmove',
    arity: 6,
    flags: ['write', 'denyoom', 'blocking'],
    keys: FROM_TO,
    blocks: { type: LIST, timeoutMs: timeoutInLastArgument, moves: true },
    summary: 'Moves an element from one list to another; waits for one where there is none.',
    since: '6.2.0',
    syntax: 'source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout',
    handler: byLeaves((c) => lmove(c, timeoutInLastArgument)),
  },
  {
    name: 'brpoplpush',
    arity: 4,
    flags: ['write', 'denyoom', 'blocking'],
    keys: FROM_TO,
    blocks: { type: LIST, timeoutMs: timeoutInLastArgument, moves: true },
    summary: 'Moves the last element of a list to the front of another; waits for one where there is none.',
    since: '2.2.0',
    syntax: 'source destination timeout',
    history: [['6.0.0', '`timeout` is interpreted as a double instead of an integer.']],
    deprecated: { since: '6.2.0', replacedBy: '`BLMOVE` with the `RIGHT` and `LEFT` arguments' },
    handler: byLeaves((c) => {
      timeoutInLastArgument(c.argv);
      rpoplpush(c);
    }),
  },
  {
    name: 'blmpop',
    arity: -5,
    keys: [{ flags: ['RW', 'access', 'delete'], begin: 2, keynum: { at: 0, first: 1, step: 1 } }],
    blocks: { type: LIST, timeoutMs: timeoutInFirstArgument, giveBack: pushBackMany },
    summary: 'Takes elements of the first list that has any; waits where none has.',
    since: '7.0.0',
    complexity: 'O(N+M) where N is the number of provided keys and M is the number of elements returned.',
    syntax: 'timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]',
    handler: byLeaves((c) => lmpop(c, 2, timeoutInFirstArgument)),
  },
  ...(['min', 'max'] as const).map(
    (end): CommandSpec => ({
      name: `bzpop${end}`,
      arity: -3,
      flags: ['write', 'blocking', 'fast'],
      categories: ['sortedset'],
      group: 'sorted-set',
      keys: ALL_BUT_LAST,
      blocks: { type: ZSET, timeoutMs: timeoutInLastArgument, giveBack: restoreScores },
      summary: `Takes the member with the ${end === 'min' ? 'lowest' : 'highest'} score; waits for one where there is none.`,
      since: '5.0.0',
      complexity: 'O(log(N)) with N being the number of elements in the sorted set.',
      syntax: 'key [key ...] timeout',
      history: [['6.0.0', '`timeout` is interpreted as a double instead of an integer.']],
      handler: byLeaves(popScore(end === 'max')),
    }),
  ),
  {
    name: 'bzmpop',
    arity: -5,
    categories: ['sortedset'],
    group: 'sorted-set',
    keys: [{ flags: ['RW', 'access', 'delete'], begin: 2, keynum: { at: 0, first: 1, step: 1 } }],
    blocks: { type: ZSET, timeoutMs: timeoutInFirstArgument, giveBack: restoreScores },
    summary: 'Takes members of the first sorted set that has any; waits where none has.',
    since: '7.0.0',
    complexity:
      'O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in the sorted set, and M being the number of elements popped.',
    syntax: 'timeout numkeys key [key ...] <MIN | MAX> [COUNT count]',
    handler: byLeaves((c) => zmpop(c, 2, timeoutInFirstArgument)),
  },
  PUT_BACK,
]);
