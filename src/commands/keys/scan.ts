/**
 * Implements SCAN, KEYS and RANDOMKEY, and the parts that HSCAN, SSCAN and ZSCAN share with them.
 *
 * A cursor is a position on the ring (`store/scan`), so it stays valid after restarts and on any node.
 */

import { globMatch } from '../../base/glob.ts';
import { TYPE_NAMES } from '../../crdt/core/kinds.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { slotOf } from '../../ring/slots.ts';
import type { Portion } from '../../services/keyspace/all-keys.ts';
import { isMasterOf } from '../../services/keyspace/slot-map.ts';
import type { ScanStep } from '../../store/scan.ts';
import { readCursor, readScanOptions } from '../collections/scan-items.ts';
import { type CommandContext, family } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { isListed, LUA_ROUNDING, listAll, listRandom, listStep } from './listed-keys.ts';

/**
 * Returns a function that extends this node's portion of the keys by the slot of the pattern's hash tag, if this node
 * is that slot's master. Programs look for the keys of a hash tag only there.
 */
function withTag({ server }: CommandContext, pattern: string | null): (portion: Portion) => Portion {
  const tag = /^[^{]*(\{[^}*?[\\]+\})/.exec(pattern ?? '')?.[1];
  if (tag === undefined || !isMasterOf(server.routing!.cluster, slotOf(tag))) return (portion) => portion;
  // The keys of a key group use the group's slot, regardless of their hash tag, and the tag itself may be colocated.
  const { list, colocation, commonSlot } = server.keys.groups;
  const slots = [slotOf(tag), ...list.map((group) => group.slot), ...(colocation.isEmpty ? [] : [commonSlot])];
  const partitions = slots.map((slot) => server.keys.partitionOf(slot));
  return (portion) => ({ ...portion, has: (p) => partitions.includes(p) || portion.has(p) });
}

/**
 * Returns a function that asks which partitions this node lists for the client, where null means all. That function may
 * be called after the handler has returned.
 */
function portionFor(c: CommandContext, pattern: string | null): () => Promise<Portion> | null {
  const { client, server } = c;
  return () => (server.allKeys.addsUp(client) ? server.allKeys.portion(client).then(withTag(c, pattern)) : null);
}

/** A larger COUNT is reduced to this many keys. */
export const MAX_STEP_KEYS = 100_000;

/**
 * Replies with a step's cursor and with the keys that `choose` selects. The reply is deferred if `step` is a promise.
 * @param used the cursor that the client has sent
 */
export function replyStep<Step extends ScanStep>(
  c: CommandContext,
  used: number,
  step: Step | Promise<Step>,
  pattern: string | null,
  choose: (step: Step) => string[] = ({ keys }) => keys,
): void {
  const { openCursors } = c.server.allKeys;
  const [stride, isNested] = [c.isScripted ? LUA_ROUNDING : 1, c.whole !== c.argv];
  const reply = (out: ReplyWriter, made: Step) => {
    const list = pattern === null ? choose(made) : choose(made).filter((key) => globMatch(pattern, key));
    replyValue(out, [String(openCursors.advance(used, made.cursor, stride, isNested)), list]);
  };
  if (step instanceof Promise) c.defer(step.then((made) => (out) => reply(out, made)));
  else reply(c.out, step);
}

/**
 * Rounds a cursor down for a script. Scripts keep cursors with `tostring`, and if Lua rounded up, a key would be
 * skipped.
 */
function cursorForLua(from: number, next: number): number {
  const rounded = next - (next % LUA_ROUNDING);
  return rounded > from ? rounded : next;
}

function scan(c: CommandContext): void {
  const { argv, client, db } = c;
  const { allKeys } = c.server;
  const used = readCursor(argv, 1);
  const cursor = allKeys.openCursors.positionOf(used);
  const options = readScanOptions(argv, 2);
  const { pattern, type } = options;
  const count = Math.min(options.count, MAX_STEP_KEYS);
  if (isListed(c)) {
    const { keys, cursor: next } = listStep(c, { db, pattern, type }, cursor, count, portionFor(c, pattern));
    replyStep(c, used, { keys, cursor: c.isScripted ? cursorForLua(cursor, next) : next }, null);
    return;
  }
  let step: ScanStep | Promise<ScanStep>;
  if (allKeys.addsUp(client)) step = allKeys.scan(client, db, cursor, count, withTag(c, pattern));
  else step = type === null ? allKeys.step(db, cursor, count) : allKeys.typed(db, cursor, count);
  replyStep(c, used, step, pattern, ({ keys, types }: ScanStep & { types?: number[] }) =>
    type === null ? keys : keys.filter((_, i) => TYPE_NAMES[types![i]] === type),
  );
}

function keysCommand(c: CommandContext): void {
  const pattern = c.argv.str(1);
  const { allKeys } = c.server;
  const { db } = c;
  if (isListed(c)) {
    replyValue(c.out, listAll(c, { db, pattern, type: null }, portionFor(c, pattern)));
    return;
  }
  const portion = portionFor(c, pattern)();
  const collect = async () => {
    const found: string[] = [];
    // Without a portion nothing is awaited first, so the walk begins before the next command of a transaction runs.
    for await (const page of allKeys.all(db, portion === null ? null : await portion))
      for (const key of page) if (pattern === '*' || globMatch(pattern, key)) found.push(key);
    return (out: ReplyWriter) => replyValue(out, found);
  };
  c.defer(collect());
}

function randomkey(c: CommandContext): void {
  c.keys.requireAllKeys();
  const { client, db, server } = c;
  const reply = (key: string | null) => (out: ReplyWriter) => replyValue(out, key);
  if (isListed(c)) reply(listRandom(c, () => server.allKeys.randomPortion(client)))(c.out);
  else c.defer(server.allKeys.random(db, c.random.next(), client).then(reply));
}

const LISTS_KEYS = { flags: ['readonly'], follows: true, listsKeys: true } as const;

export const scanCommands = family({ group: 'generic', categories: ['keyspace'], since: '1.0.0', ...LISTS_KEYS }, [
  {
    name: 'keys',
    arity: 2,
    categories: ['keyspace', 'dangerous'],
    tips: ['request_policy:all_shards', 'nondeterministic_output_order'],
    summary: 'Gives all keys that match a pattern.',
    complexity: 'O(N) with N being the number of keys in the database.',
    syntax: 'pattern',
    handler: keysCommand,
  },
  {
    name: 'randomkey',
    arity: 1,
    tips: ['request_policy:all_shards', 'response_policy:special', 'nondeterministic_output'],
    summary: 'Gives the name of some key.',
    handler: randomkey,
  },
  {
    name: 'scan',
    arity: -2,
    tips: ['nondeterministic_output', 'request_policy:special', 'response_policy:special'],
    summary: 'Walks over the keys of the database.',
    since: '2.8.0',
    complexity: 'O(1) for every call. O(N) for a complete walk, where N is the number of keys.',
    syntax: 'cursor [MATCH pattern] [COUNT count] [TYPE type]',
    history: [['6.0.0', 'Added the `TYPE` subcommand.']],
    handler: scan,
  },
]);
