/**
 * Lets a command load only the B-tree leaves that it needs of a large collection on disk
 * (`store/keyspace/partial-keys`). All other commands wait until the whole key is in memory.
 *
 * A handler may be wrapped in `byLeaves` if it does the same when it runs again, reads no item after its first `done`,
 * and calls `requireAllLeaves` before any work in time slices.
 */
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { fieldNamedBy } from '../../crdt/collections/argv-fields.ts';
import { HASH, SET, ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { LEAVES_ON_DEMAND, WHOLE_KEYS } from '../../store/keyspace/command-scope.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { ItemLookup } from '../../store/write/collections.ts';
import { type CommandContext, type CommandSpec, type Handler, RO } from '../core/command.ts';

/**
 * These functions return the positions of the arguments that name items, so that the items' leaves are read together:
 * no argument, argument 2, or all arguments from 2 on.
 */
const NO_NAMES = () => [];
export const ONE_NAME = () => [2];
export const ALL_NAMES = ({ argc }: Argv) => Array.from({ length: argc - 2 }, (_, i) => 2 + i);
/** These functions serve commands that end in pairs of arguments, where one argument of each pair names an item. */
export const FIRST_OF_PAIRS = (argv: Argv) => ALL_NAMES(argv).filter((i) => (argv.argc - i) % 2 === 0);
export const SECOND_OF_PAIRS = (argv: Argv) => ALL_NAMES(argv).filter((i) => (argv.argc - i) % 2 === 1);

type Names = (argv: Argv) => number[];

const NAMES = new WeakMap<Handler, Names>();

export function byLeaves(handler: Handler, names: Names = NO_NAMES): Handler {
  const run: Handler = (c) => {
    const { scope, undoLog } = c.keys;
    // A nested command may stop for a missing leaf only if the commands before it can be undone.
    if (undoLog.isRecording || c.whole === c.argv) scope.leafUse = LEAVES_ON_DEMAND;
    try {
      handler(c);
    } finally {
      scope.leafUse = WHOLE_KEYS;
    }
  };
  NAMES.set(run, names);
  return run;
}

/** Returns the table entry of a command that gives the number of items in a collection of this type. */
export function sizeCommand(name: string, type: number, summary: string) {
  const handler = byLeaves((c) => c.out.int(c.look(1, type)?.size ?? 0));
  return { name, arity: 2, flags: ['readonly', 'fast'], keys: RO, summary, syntax: 'key', handler } as const;
}

/** Returns the handler of a command that replies with one element for each item that it names, such as HMGET. */
export function eachNamed(type: number, reply: (c: CommandContext, items: ItemLookup | null, i: number) => void) {
  return byLeaves((c) => {
    const items = c.look(1, type);
    c.out.array(c.argv.argc - 2);
    for (let i = 2; i < c.argv.argc; i++) reply(c, items, i);
  }, ALL_NAMES);
}

export function usesLeaves({ handler }: CommandSpec): boolean {
  return NAMES.has(handler);
}

/** Returns the leaves of a partial key that hold the items which the command names. */
export function leavesNamedBy({ handler }: CommandSpec, argv: Argv, { type, state }: StoredKey): Leaf[] {
  const items = type === HASH || type === SET || type === ZSET ? state!.itemsOf(type) : null;
  const names = items === null ? [] : (NAMES.get(handler)?.(argv) ?? []);
  return names.filter((i) => i < argv.argc).map((i) => items!.leaves.leafFor(fieldNamedBy(type, argv, i)));
}
