/**
 * Implements the commands that report this node's keys by slot: `CLUSTER COUNTKEYSINSLOT`, `GETKEYSINSLOT` and
 * `SLOT-STATS`.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { firstPositionOfSlot } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import type { SlotRange } from '../../services/keyspace/slot-map.ts';
import type { Database } from '../../store/keyspace/database.ts';
import { integer, integerWithin, wrongArguments } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { arrayOf, pairs, replyValue } from '../core/reply-values.ts';
import { measure } from './measurements.ts';

/** The number of keys that one step of a scan examines. */
const SLOT_STEP_KEYS = 1000;
/** The number of slots that ORDERBY returns without a LIMIT. */
const DEFAULT_LIMIT = 16;

async function keysInSlot(server: Server, db: Database, slot: number, limit: number): Promise<string[]> {
  // A node that is cut off from the slot's other replicas may still have keys that they have deleted.
  await server.definitionQuorum.confirmRead(server.keys.partitionOf(slot));
  return server.store.regrouper.walk(() => scanSlot(server, db, slot, limit));
}

async function scanSlot(server: Server, db: Database, slot: number, limit: number): Promise<string[]> {
  const { scanner } = server.store;
  const end = firstPositionOfSlot(slot + 1);
  const found: string[] = [];
  let cursor = firstPositionOfSlot(slot);
  do {
    const step = await scanner.step(db, cursor, Math.min(SLOT_STEP_KEYS, limit));
    for (const key of step.keys) if (server.keys.groups.slotOf(key) === slot) found.push(key);
    cursor = step.cursor;
  } while (cursor !== 0 && cursor < end && found.length < limit);
  return found.length > limit ? found.slice(0, limit) : found;
}

export function countKeysInSlot(c: CommandContext): void {
  const slot = integer(c.argv, 2);
  if (slot < 0 || slot >= SLOTS) throw new ReplyError('ERR Invalid slot');
  const found = keysInSlot(c.server, c.db, slot, Number.MAX_SAFE_INTEGER);
  c.defer(found.then((list) => (out: ReplyWriter) => out.int(list.length)));
}

export function getKeysInSlot(c: CommandContext): void {
  const slot = integer(c.argv, 2);
  const count = integer(c.argv, 3);
  if (slot < 0 || slot >= SLOTS || count < 0) throw new ReplyError('ERR Invalid slot or number of keys');
  const found = count === 0 ? Promise.resolve([]) : keysInSlot(c.server, c.db, slot, count);
  c.defer(found.then((list) => (out) => replyValue(out, list)));
}

// ---------------------------------------------------------------------- SLOT-STATS

/** Maps each metric's name to its values, which are indexed by slot. */
type Metrics = Map<string, Float64Array>;

interface Selection {
  first: number;
  last: number;
  arrange: (slots: number[]) => number[];
}

function metricsOf({ config, hotKeys: { slots } }: Server, keyCounts: Float64Array): Metrics {
  const metrics: Metrics = new Map([['key-count', keyCounts]]);
  if (slots === null) return metrics;
  const counted = config.get('cluster-slot-stats-enabled');
  if (/yes|cpu/.test(counted)) metrics.set('cpu-usec', slots.microseconds);
  if (/yes|net/.test(counted)) metrics.set('network-bytes-in', slots.bytesIn).set('network-bytes-out', slots.bytesOut);
  return metrics;
}

function readRange(argv: Argv): Selection {
  if (argv.argc !== 5 || !argv.is(2, 'SLOTSRANGE')) throw wrongArguments({ argv });
  const [first, last] = [3, 4].map((i) => integerWithin(argv, i, 0, SLOTS - 1, 'ERR Invalid or out of range slot'));
  if (first > last) throw new ReplyError(`ERR Start slot number ${first} is greater than end slot number ${last}`);
  return { first, last, arrange: (slots) => slots };
}

function readOrder(argv: Argv, metrics: Metrics): Selection {
  const by = metrics.get(argv.lower(3));
  if (by === undefined) throw new ReplyError('ERR Unrecognized sort metric for ORDERBY.');
  const limits: number[] = [];
  const signs: number[] = [];
  for (let i = 4; i < argv.argc; i++) {
    if (argv.is(i, 'LIMIT') && i + 1 < argv.argc)
      limits.push(
        integerWithin(argv, ++i, 1, SLOTS, `ERR Limit has to lie in between 1 and ${SLOTS} (maximum number of slots).`),
      );
    else if (argv.is(i, 'ASC') || argv.is(i, 'DESC')) signs.push(argv.is(i, 'ASC') ? 1 : -1);
    else throw SYNTAX_ERROR;
    if (limits.length > 1 || signs.length > 1)
      throw new ReplyError('ERR Multiple filters of the same type are disallowed.');
  }
  const [limit, sign] = [limits[0] ?? DEFAULT_LIMIT, signs[0] ?? -1];
  return {
    first: 0,
    last: SLOTS - 1,
    arrange: (slots) => slots.sort((a, b) => sign * (by[a] - by[b])).slice(0, limit),
  };
}

/** Counts the keys of the selected slots into `counts`. The counts of later slots may be partial. */
async function countKeys(
  { server, db, client }: Pick<CommandContext, 'server' | 'db' | 'client'>,
  { first, last }: Selection,
  counts: Float64Array,
): Promise<void> {
  let cursor = firstPositionOfSlot(first);
  counts.fill(0);
  do {
    const step = await server.store.scanner.step(db, cursor, SLOT_STEP_KEYS);
    for (const key of step.keys) counts[server.keys.groups.slotOf(key)]++;
    cursor = step.cursor;
    await new Promise<void>((done) => server.timers.endOfTick(done));
  } while (cursor !== 0 && cursor < firstPositionOfSlot(last + 1) && client.presence !== 'gone');
}

/** Replies with statistics for the slots that `map` assigns to this node as master. */
export function slotStats(c: CommandContext, map: readonly SlotRange[]): void {
  const { argv, server } = c;
  const keyCounts = new Float64Array(SLOTS);
  const metrics = metricsOf(server, keyCounts);
  const selection = argv.is(2, 'ORDERBY') ? readOrder(argv, metrics) : readRange(argv);
  const own: number[] = [];
  for (const { start, end } of map.filter(({ nodes }) => nodes[0] === server.nodeId))
    for (let slot = Math.max(start, selection.first); slot <= Math.min(end, selection.last); slot++) own.push(slot);
  const { db, client } = c;
  const count = () => server.store.regrouper.walk(() => countKeys({ server, db, client }, selection, keyCounts));
  const counted = measure(server, 'CLUSTER SLOT-STATS and the like', count);
  const valuesOf = (slot: number) => pairs([...metrics].flatMap(([name, values]) => [name, Math.round(values[slot])]));
  c.defer(counted.then(() => (out) => arrayOf(selection.arrange(own), (slot) => [slot, valuesOf(slot)])(out)));
}
