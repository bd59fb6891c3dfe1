/**
 * Implements `DYNAMO TOP`, which measures one node's keys for `gramme top` (docs/MONITORING.md). The command keeps no
 * state after it has replied.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { NONE, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { sleep } from '../../ports/clock.ts';
import type { Server } from '../../services/context.ts';
import { SizeWalk } from '../../services/stats/key-sizes.ts';
import { MAX_DEPTH, MAX_HOT_MS, MAX_ROWS, MAX_SIZES_MS } from '../../services/stats/top-limits.ts';
import { integerWithin } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { type Reply, replyValue } from '../core/reply-values.ts';
import { measure } from './measurements.ts';
import { dynamoCommand } from './ring.ts';

const NOT_IN_TRANSACTION = new ReplyError('ERR DYNAMO TOP is not allowed in a transaction');

const within = ({ argv }: CommandContext, i: number, what: string, least: number, most: number) =>
  integerWithin(argv, i, least, most, `ERR ${what} must be between ${least} and ${most}`);

function hot(c: CommandContext): Promise<Reply> {
  const { hotKeys, timers } = c.server;
  const [ms, rows] = [within(c, 3, 'milliseconds', 0, MAX_HOT_MS), within(c, 4, 'count', 1, MAX_ROWS)];
  const count = hotKeys.start({ durationMs: 0, sample: 1, slots: null, byDatabase: true });
  return sleep(timers, ms).then(() => {
    hotKeys.stop(count);
    const keys = count.keys.leaders(rows).map(([name, sums]) => {
      const colon = name.indexOf(':');
      return [Number(name.slice(0, colon)), name.slice(colon + 1), ...sums.map(Math.round)];
    });
    return { ms: Math.round(count.elapsed.ms), totals: count.keys.totals.map(Math.round), keys };
  });
}

/**
 * Returns the partitions that this node measures. All nodes in `ids` choose the same replica of each partition from
 * among themselves, so no partition is measured twice.
 */
function shareOf({ routing, keys, nodeId }: Server, ids: readonly string[]): number[] {
  const all = Array.from({ length: keys.partitions }, (_, p) => p);
  if (routing === null) return all;
  const { ring } = routing.cluster;
  const among = new Set([nodeId, ...ids]);
  return all.filter((p) => {
    const holders = ring.homes(p).filter((id) => among.has(id));
    return holders.sort()[p % holders.length] === nodeId;
  });
}

function sizes(c: CommandContext): Promise<Reply> {
  const { argv, client, server } = c;
  const [timeMs, count] = [within(c, 3, 'milliseconds', 1, MAX_SIZES_MS), within(c, 4, 'count', 1, MAX_ROWS)];
  const [separator, depth] = [argv.str(5), within(c, 6, 'depth', 1, MAX_DEPTH)];
  if (separator === '') throw new ReplyError('ERR the separator is empty');
  const partitions = shareOf(server, argv.strings(7));
  const walk = new SizeWalk(server, {
    timeMs,
    count,
    separator,
    depth,
    partitions,
    isWanted: () => client.presence !== 'gone',
  });
  return walk.run().then(({ prefixes, largest, unmeasured }) => ({
    partitions: partitions.length,
    totals: prefixes.totals,
    unmeasured,
    largest: largest.map((x) => [x.db, x.key, x.type === NONE ? '' : TYPE_NAMES[x.type], x.bytes, x.memory]),
    prefixes: prefixes.leaders(count).map(([prefix, sums]) => [prefix, ...sums]),
  }));
}

function top(c: CommandContext): void {
  const { argv, server } = c;
  const run = argv.argc === 5 && argv.is(2, 'HOT') ? hot : argv.argc >= 7 && argv.is(2, 'SIZES') ? sizes : null;
  if (run === null) throw SYNTAX_ERROR;
  if (c.whole !== argv) throw NOT_IN_TRANSACTION;
  c.defer(measure(server, 'DYNAMO TOP', () => run(c)).then((value) => (out) => replyValue(out, value)));
}

export const topSubcommand = dynamoCommand({
  name: 'top',
  arity: -5,
  // The command reveals the names of all keys, and runs for as long as the caller requests.
  flags: ['admin', 'noscript', 'skip_slowlog'],
  tips: ['nondeterministic_output'],
  summary:
    "This node's part of `gramme top`. HOT counts the commands on each key for a while. SIZES measures its share of the keys that it holds with these other nodes.",
  since: '0.5.0',
  complexity: 'O(N) where N is the number of keys, within the given time.',
  syntax: '<HOT milliseconds count | SIZES milliseconds count separator depth:integer [node [node ...]]>',
  handler: top,
});
