/**
 * Keeps the TTL of a key whose items were popped for a blocked client, and are put back because that client has left.
 *
 * A pop that empties its key also removes the TTL, and only the node that runs the pop knows that TTL for certain. So
 * that node writes the expiry time as an integer in front of the reply. `server/execution/blocking` takes it off again.
 */
import { Argv } from '../../resp/argv.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { type CommandContext, type CommandSpec, RW_INSERT } from '../core/command.ts';
import { findForExpire, setDeadline } from '../core/deadlines.ts';
import { byLeaves } from './by-leaves.ts';

/** The first character of an integer reply: ':'. No blocking command has such a reply. */
const INTEGER = 58;

/** Begins the reply of a blocking pop with the expiry time of the collection, if that has one. */
export function tellDeadline(c: CommandContext, { deadline }: CollectionChange): void {
  if (deadline !== 0 && c.whole === c.argv) c.out.int(deadline);
}

/** Separates what `tellDeadline` has written, or 0, from the reply for the client. */
export function splitDeadline(bytes: Buffer): [deadline: number, reply: Buffer] {
  if (bytes[0] !== INTEGER) return [0, bytes];
  const end = bytes.indexOf('\r');
  return [Number(bytes.latin1Slice(1, end)), bytes.subarray(end + 2)];
}

/** Returns a command that runs the command in `words`, and gives the key the expiry time if that has created it. */
export function withDeadline(words: string[], deadline: number): Argv {
  return Argv.from(deadline === 0 ? words : [PUT_BACK.name, words[1], String(deadline), ...words]);
}

function putBack(c: CommandContext): void {
  const { argv } = c;
  const deadline = Number(argv.str(2));
  const { address, o } = findForExpire(c);
  const isNew = address === NOT_PACKED && o === null;
  if (isNew && deadline <= c.now) {
    c.out.int(0);
    return;
  }
  c.argv = Argv.from(Array.from({ length: argv.argc - 3 }, (_, i) => argv.str(3 + i)));
  try {
    c.table.resolve(c.argv)!.spec.handler(c);
  } finally {
    c.argv = argv;
  }
  if (isNew) setDeadline(c, findForExpire(c).address, deadline);
}

export const PUT_BACK: CommandSpec = {
  name: 'blpop|back',
  internal: 'blpop',
  uncounted: true,
  arity: -6,
  flags: ['write', 'skip_monitor', 'skip_slowlog'],
  categories: [],
  group: 'list',
  keys: RW_INSERT,
  summary: 'Puts back what was popped for a client that has left.',
  since: '2.0.0',
  complexity: 'O(N), where N is the number of items.',
  syntax: 'key unix-time-milliseconds command arg [arg ...]',
  handler: byLeaves(putBack),
};
