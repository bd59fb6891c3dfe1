/** Implements the list commands (https://redis.io/docs/latest/commands/?group=list). */

import { NO_SUCH_KEY, ReplyError, SYNTAX_ERROR, wrongArity } from '../../base/errors.ts';
import type { MemberSource } from '../../crdt/batch/set-algebra.ts';
import { isTooDeep, placeBetween, placesAtEnd } from '../../crdt/collections/list.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { LIST } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { integer, integerFrom, isFirstOf, readPops, signedCount, waiterOf } from '../core/args.ts';
import {
  type CommandContext,
  FROM_TO,
  family,
  type Handler,
  RO_ACCESS,
  RW_ACCESS_DELETE,
  RW_DELETE,
  RW_INSERT,
  RW_UPDATE,
} from '../core/command.ts';
import { INDEXED_ELEMENTS, ListSearches, scanList } from '../core/list-searches.ts';
import { isLong, isLongRange, replyLong } from '../core/long-replies.ts';
import { replyValue } from '../core/reply-values.ts';
import { replyChecker } from '../core/size-limits.ts';
import { byLeaves, sizeCommand } from './by-leaves.ts';
import { tellDeadline } from './undelivered-pops.ts';

const OUT_OF_RANGE = new ReplyError('ERR index out of range');
const RANK_ZERO = new ReplyError(
  "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
);

// ---------------------------------------------------------------------- both ends

/** Adds elements at one end, one after the other, so that the last one is outermost. */
function pushTo(c: CommandContext, list: CollectionChange, left: boolean, values: readonly string[]): void {
  const places = placesAtEnd(list.endBytes(left), left, values.length, c.keys.actor, list.drawTimestamp());
  for (let i = 0; i < values.length; i++) list.insert(places[left ? values.length - 1 - i : i], values[i]);
}

/** Removes and returns up to `count` elements at one end, the outermost first. `list` must have no changes yet. */
export function popFrom(c: CommandContext, list: CollectionChange, left: boolean, count: number): string[] {
  if (count === 1 && list.size > 0) return [list.pop(left)];
  const taken: Item[] = [];
  const { items } = list;
  const check = replyChecker(c);
  if (count > 0)
    items?.walk(left ? 0 : items.size - 1, left ? 1 : -1, (item) => {
      check(item);
      taken.push(item);
      return taken.length < count;
    });
  list.removeAll(taken);
  return taken.map((item) => item.data);
}

/** @param only true if the list must already exist, as for LPUSHX and RPUSHX */
function pushHandler(left: boolean, only: boolean): Handler {
  return (c) => {
    const list = c.change(1, LIST);
    if (!only || list.size > 0) {
      list.push(2, left);
      list.done(left ? 'lpush' : 'rpush');
    }
    c.out.int(list.size);
  };
}

function popHandler(left: boolean): Handler {
  return (c) => {
    const { argv, out } = c;
    const name = left ? 'lpop' : 'rpop';
    if (argv.argc > 3) throw wrongArity(name);
    const many = argv.argc === 3;
    const count = many ? integerFrom(argv, 2, 0, 'value is out of range, must be positive') : 1;
    const list = c.change(1, LIST);
    const exists = list.size > 0;
    const values = popFrom(c, list, left, count);
    list.done(name);
    if (many && !exists) out.nilArray();
    else replyValue(out, many ? values : (values[0] ?? null));
  };
}

/** Moves an element from one end of a list to one end of another list, or of the same list. */
function moveElement(c: CommandContext, fromLeft: boolean, toLeft: boolean): void {
  const { argv, out } = c;
  const popped = fromLeft ? 'lpop' : 'rpop';
  const pushed = toLeft ? 'lpush' : 'rpush';
  const from = c.change(1, LIST);
  if (from.size === 0) {
    out.nil();
    return;
  }
  const same = argv.str(1) === argv.str(2);
  const to = same ? from : c.change(2, LIST);
  const values = popFrom(c, from, fromLeft, 1);
  pushTo(c, to, toLeft, values);
  if (same) from.done(pushed, popped);
  else {
    to.done(pushed);
    from.done(popped);
  }
  out.bulk(values[0]);
}

export function rpoplpush(c: CommandContext): void {
  moveElement(c, false, true);
}

/** @param checkTimeout validates the timeout of the blocking form, after the other arguments have proved valid */
export function lmove(c: CommandContext, checkTimeout?: (argv: Argv) => unknown): void {
  const fromLeft = isFirstOf(c.argv, 3, 'LEFT', 'RIGHT');
  const toLeft = isFirstOf(c.argv, 4, 'LEFT', 'RIGHT');
  checkTimeout?.(c.argv);
  moveElement(c, fromLeft, toLeft);
}

/**
 * @param at the position of the number of keys
 * @param checkTimeout validates the timeout of the blocking form, after the other arguments have proved valid
 */
export function lmpop(c: CommandContext, at = 1, checkTimeout?: (argv: Argv) => unknown): void {
  const { argv, out } = c;
  const { where, end: left, count } = readPops(argv, at, 'LEFT', 'RIGHT');
  checkTimeout?.(argv);
  for (let i = at + 1; i < where; i++) {
    const list = c.change(i, LIST);
    if (list.size === 0) continue;
    if (checkTimeout !== undefined) tellDeadline(c, list);
    const values = popFrom(c, list, left, count);
    list.done(left ? 'lpop' : 'rpop');
    replyValue(out, [argv.str(i), values]);
    return;
  }
  out.nilArray();
}

// ---------------------------------------------------------------------- reading

/** Converts an index to a rank. A negative index counts from the end of the list. */
function rankOf(items: Items, index: number): number {
  return index < 0 ? items.size + index : index;
}

function lindex(c: CommandContext): void {
  const items = c.read(1, LIST);
  replyValue(c.out, items?.at(rankOf(items, integer(c.argv, 2)))?.data ?? null);
}

/** Converts an inclusive range of indexes to a half-open range of ranks. Both ranks are equal for an empty range. */
function rangeOf(items: Items, start: number, end: number): [from: number, to: number] {
  const from = Math.max(0, rankOf(items, start));
  const to = Math.min(items.size, rankOf(items, end) + 1);
  return from < to ? [from, to] : [0, 0];
}

function lrange(c: CommandContext): void {
  const { argv, out } = c;
  const start = integer(argv, 2);
  const end = integer(argv, 3);
  const items = c.read(1, LIST);
  const [from, to] = items === null ? [0, 0] : rangeOf(items, start, end);
  if (isLongRange(c, 1, to - from)) {
    items!.requireAllLeaves();
    replyLong(c, 1, items!, (w) => {
      w.array(to - from);
      return items!.each(({ data }) => w.bulk(data), false, from, to);
    });
    return;
  }
  out.array(to - from);
  let left = to - from;
  if (left > 0)
    items!.walkData(from, 1, (buf, start, end) => {
      out.bulkFrom(buf, start, end);
      return --left > 0;
    });
}

function lpos(c: CommandContext): void {
  const { argv, out } = c;
  const element = argv.str(2);
  let rank = 1;
  let count = -1;
  let most = 0;
  for (let i = 3; i < argv.argc; i += 2) {
    if (i + 1 >= argv.argc) throw SYNTAX_ERROR;
    if (argv.is(i, 'RANK')) {
      rank = Number(signedCount(argv, i + 1));
      if (rank === 0) throw RANK_ZERO;
    } else if (argv.is(i, 'COUNT')) count = integerFrom(argv, i + 1, 0, "COUNT can't be negative");
    else if (argv.is(i, 'MAXLEN')) most = integerFrom(argv, i + 1, 0, "MAXLEN can't be negative");
    else throw SYNTAX_ERROR;
  }
  const items = c.read(1, LIST);
  const found: number[] = [];
  if (items !== null) {
    const left = rank > 0;
    const wanted = count < 0 ? 1 : count || items.size;
    let at = left ? 0 : items.size - 1;
    let seen = 0;
    let matches = 0;
    items.walk(at, left ? 1 : -1, (item) => {
      if (item.data === element && ++matches >= Math.abs(rank)) found.push(at);
      at += left ? 1 : -1;
      return found.length < wanted && ++seen !== most;
    });
  }
  replyValue(out, count >= 0 ? found : (found[0] ?? null));
}

// ---------------------------------------------------------------------- writing in the middle

function lset(c: CommandContext): void {
  const { argv } = c;
  const list = c.change(1, LIST);
  const { items } = list;
  if (items === null) throw NO_SUCH_KEY;
  const item = items.at(rankOf(items, integer(argv, 2)));
  if (item === null) throw OUT_OF_RANGE;
  list.put(item.field, argv.str(3));
  list.done('lset');
  c.out.ok();
}

function linsert(c: CommandContext): void {
  const { argv, out } = c;
  const after = isFirstOf(argv, 2, 'AFTER', 'BEFORE');
  const list = c.change(1, LIST);
  const { items } = list;
  if (items === null) {
    out.int(0);
    return;
  }
  const pivot = argv.str(3);
  let rank = -1;
  let found = false;
  items.walk(0, 1, (item) => {
    rank++;
    found = item.data === pivot;
    return !found;
  });
  if (!found) {
    out.int(-1);
    return;
  }
  insertAt(c, list, items, after ? rank + 1 : rank, argv.str(4));
  list.done('linsert');
  out.int(list.size);
}

/** Inserts an element before the one at this rank. */
function insertAt(c: CommandContext, list: CollectionChange, items: Items, rank: number, value: string): void {
  if (rank === 0 || rank === items.size) {
    pushTo(c, list, rank === 0, [value]);
    return;
  }
  const place = placeBetween(items.at(rank - 1)!.field, items.at(rank)!.field, c.keys.actor);
  if (!isTooDeep(place)) {
    list.put(place, value);
    return;
  }
  const values: string[] = [];
  items.walk(0, 1, (item) => {
    values.push(item.data);
    list.remove(item.field);
  });
  values.splice(rank, 0, value);
  pushTo(c, list, false, values);
}

function lrem(c: CommandContext): void {
  const { argv } = c;
  const count = Number(signedCount(argv, 2));
  const list = c.change(1, LIST);
  const before = list.size;
  const { items } = list;
  const value = argv.buf.subarray(argv.offsets[6], argv.offsets[7]);
  const remove = (fields: readonly string[]) => {
    for (const field of fields) list.remove(field);
    list.done('lrem');
  };
  if (items !== null && c.isScripted && items.size >= INDEXED_ELEMENTS) {
    const [shard, key] = [c.keys.shard(c.db, c.slot(1)), argv.str(1)];
    c.listSearches ??= new ListSearches(c.server.memory.objects);
    c.listSearches.remove(items, value, count, () => shard.peek(key)?.contextHash() ?? 0, remove);
  } else remove(items === null ? [] : scanList(items, value, count));
  c.out.int(before - list.size);
}

/** Returns a source of the elements before rank `from`, and of those from rank `to` on. */
function visitOutside(items: Items, from: number, to: number): MemberSource {
  const count = from + items.size - to;
  let next = 0;
  return (add) => {
    for (let goesOn = true; goesOn && next < count;) {
      const end = next < from ? from : count;
      items.leaves.visit(next < from ? next : to + next - from, 1, (leaf) => {
        goesOn = add(leaf, 0) !== false;
        return ++next < end && goesOn;
      });
    }
  };
}

function ltrim(c: CommandContext): void {
  const start = integer(c.argv, 2);
  const end = integer(c.argv, 3);
  const list = c.change(1, LIST);
  const { items } = list;
  if (items !== null) {
    const [from, to] = rangeOf(items, start, end);
    const rest = Math.max(from, to);
    const count = from + items.size - rest;
    const waiter = isLong(c, count) ? waiterOf(c) : null;
    if (count > 0) list.removeEach(count, [], visitOutside(items, from, rest), waiter);
    // As in Redis, the keyspace event is sent even if nothing was removed.
    if (list.size === items.size) c.keys.listener.notify?.(c.db, 'ltrim', c.argv.str(1), 'l');
    list.done('ltrim');
  }
  c.out.ok();
}

// ---------------------------------------------------------------------- the table's part

const SEVERAL_ELEMENTS = (since: string) => [[since, 'Accepts multiple `element` arguments.']] as const;

/** The fields that LPUSH and its variants share. */
const PUSHES = {
  arity: -3,
  signal: true,
  flags: ['write', 'denyoom', 'fast'],
  keys: RW_INSERT,
  complexity:
    'O(1) for each element added, so O(N) to add N elements when the command is called with multiple arguments.',
  syntax: 'key element [element ...]',
} as const;
/** The fields that LPOP and RPOP share. */
const POPS = {
  arity: -2,
  flags: ['write', 'fast'],
  keys: RW_ACCESS_DELETE,
  complexity: 'O(N) where N is the number of elements returned',
  syntax: 'key [count]',
  history: [['6.2.0', 'Added the `count` argument.']],
} as const;

export const listCommands = family({ group: 'list', categories: ['list'], since: '1.0.0' }, [
  {
    name: 'lindex',
    arity: 3,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives the element at an index.',
    complexity:
      'O(N) where N is the number of elements to traverse to get to the element at index. This makes asking for the first or the last element of the list O(1).',
    syntax: 'key index',
    handler: byLeaves(lindex),
  },
  {
    name: 'linsert',
    arity: 5,
    flags: ['write', 'denyoom'],
    keys: RW_INSERT,
    summary: 'Puts an element in before or after another.',
    since: '2.2.0',
    complexity:
      'O(N) where N is the number of elements to traverse before seeing the value pivot. This means that inserting somewhere on the left end on the list (head) can be considered O(1) and inserting somewhere on the right end (tail) is O(N).',
    syntax: 'key <BEFORE | AFTER> pivot element',
    handler: linsert,
  },
  sizeCommand('llen', LIST, 'Gives the length of a list.'),
  {
    name: 'lmove',
    arity: 5,
    flags: ['write', 'denyoom'],
    keys: FROM_TO,
    summary: 'Takes an element from one end of a list and puts it in at an end of another.',
    since: '6.2.0',
    syntax: 'source destination wherefrom:<LEFT | RIGHT> whereto:<LEFT | RIGHT>',
    handler: byLeaves(lmove),
  },
  {
    name: 'lmpop',
    arity: -4,
    flags: ['write'],
    keys: [{ flags: ['RW', 'access', 'delete'], begin: 1, keynum: { at: 0, first: 1, step: 1 } }],
    summary: 'Takes elements from the first of several lists that has any.',
    since: '7.0.0',
    complexity: 'O(N+M) where N is the number of provided keys and M is the number of elements returned.',
    syntax: 'numkeys key [key ...] <LEFT | RIGHT> [COUNT count]',
    handler: byLeaves((c) => lmpop(c)),
  },
  {
    ...POPS,
    name: 'lpop',
    summary: 'Takes the first elements from a list.',
    handler: byLeaves(popHandler(true)),
  },
  {
    name: 'lpos',
    arity: -3,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives the indexes of elements that are equal to one.',
    since: '6.0.6',
    complexity:
      'O(N) where N is the number of elements in the list, for the average case. When searching for elements near the head or the tail of the list, or when the MAXLEN option is provided, the command may run in constant time.',
    syntax: 'key element [RANK rank] [COUNT num-matches] [MAXLEN len]',
    handler: lpos,
  },
  {
    ...PUSHES,
    name: 'lpush',
    summary: 'Puts elements in at the beginning of a list.',
    history: SEVERAL_ELEMENTS('2.4.0'),
    handler: byLeaves(pushHandler(true, false)),
  },
  {
    ...PUSHES,
    name: 'lpushx',
    summary: 'Puts elements in at the beginning of a list that exists.',
    since: '2.2.0',
    history: SEVERAL_ELEMENTS('4.0.0'),
    handler: byLeaves(pushHandler(true, true)),
  },
  {
    name: 'lrange',
    arity: 4,
    flags: ['readonly'],
    keys: RO_ACCESS,
    summary: 'Gives a range of elements.',
    complexity:
      'O(S+N) where S is the distance of start offset from HEAD for small lists, from nearest end (HEAD or TAIL) for large lists; and N is the number of elements in the specified range.',
    syntax: 'key start stop:integer',
    handler: byLeaves(lrange),
  },
  {
    name: 'lrem',
    arity: 4,
    flags: ['write'],
    keys: RW_DELETE,
    summary: 'Deletes elements that are equal to one.',
    complexity: 'O(N+M) where N is the length of the list and M is the number of elements removed.',
    syntax: 'key count element',
    handler: lrem,
  },
  {
    name: 'lset',
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: RW_UPDATE,
    summary: 'Replaces the element at an index.',
    complexity:
      'O(N) where N is the length of the list. Setting either the first or the last element of the list is O(1).',
    syntax: 'key index element',
    handler: byLeaves(lset),
  },
  {
    name: 'ltrim',
    arity: 4,
    flags: ['write'],
    keys: RW_DELETE,
    summary: 'Deletes all elements but those of a range.',
    complexity: 'O(N) where N is the number of elements to be removed by the operation.',
    syntax: 'key start stop:integer',
    handler: byLeaves(ltrim),
  },
  {
    ...POPS,
    name: 'rpop',
    summary: 'Takes the last elements from a list.',
    handler: byLeaves(popHandler(false)),
  },
  {
    name: 'rpoplpush',
    arity: 3,
    flags: ['write', 'denyoom'],
    keys: FROM_TO,
    summary: 'Takes the last element of a list and puts it in at the beginning of another.',
    since: '1.2.0',
    syntax: 'source destination',
    deprecated: { since: '6.2.0', replacedBy: '`LMOVE` with the `RIGHT` and `LEFT` arguments' },
    handler: byLeaves(rpoplpush),
  },
  {
    ...PUSHES,
    name: 'rpush',
    summary: 'Puts elements in at the end of a list.',
    history: SEVERAL_ELEMENTS('2.4.0'),
    handler: byLeaves(pushHandler(false, false)),
  },
  {
    ...PUSHES,
    name: 'rpushx',
    summary: 'Puts elements in at the end of a list that exists.',
    since: '2.2.0',
    history: SEVERAL_ELEMENTS('4.0.0'),
    handler: byLeaves(pushHandler(false, true)),
  },
]);
