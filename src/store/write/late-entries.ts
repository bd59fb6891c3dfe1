/**
 * Keeps the late entries of a stream (`crdt/collections/stream-groups.ts`) late in a copied or restored stream.
 *
 * A consumer group knows its late entries by their dots, but a copy gives all entries one new dot. Its groups therefore
 * begin before their first late entry, and would get all later entries again. So the late entries are written once more
 * with dots of their own, and each group then gets a position that lacks the dots of the entries it still waits for.
 */
import { keyTooLarge } from '../../base/errors.ts';
import { Context } from '../../causality/context.ts';
import { lastIdOf, type StreamId } from '../../crdt/collections/stream.ts';
import { encodePositions, positionAt } from '../../crdt/collections/stream-groups.ts';
import { type Group, groupIn, indexOfStream } from '../../crdt/collections/stream-index.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import type { Database } from '../keyspace/database.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { KeysWithEvents } from './general-path.ts';

/** The memory in bytes that rewriting an entry takes beside its data, until the write is replicated. */
const REWRITE_BYTES = 512;

/** The fields of the entries that are late for the same groups, by the JSON array of those groups' indexes. */
type LateSets = Map<string, string[]>;

/** A group's name, its highest delivered id, and the fields of its late entries. */
export type GroupProgress = { name: string; last: StreamId; late: string[] };

/** Returns the progress of a stream's groups. A list of late entries is cut only where `lateSetsOf` refuses it. */
export function progressOf({ wholeKeyBytes }: KeysWithEvents, stream: Items): GroupProgress[] {
  const lateOf = (group: Group) => group.lateEntries(wholeKeyBytes / REWRITE_BYTES + 1).map(({ field }) => field);
  const groups = indexOfStream(stream).all();
  return groups.map((group) => ({ name: group.name, last: group.last, late: lateOf(group) }));
}

/** Returns the late entries of all groups. Throws if there is not enough memory to rewrite them. */
export function lateSetsOf({ wholeKeyBytes }: KeysWithEvents, groups: readonly GroupProgress[]): LateSets {
  const waiting = new Map<string, number[]>();
  for (const [i, { late }] of groups.entries()) {
    for (const field of late) if (!waiting.get(field)?.push(i)) waiting.set(field, [i]);
    if (waiting.size * REWRITE_BYTES > wholeKeyBytes) throw keyTooLarge(wholeKeyBytes);
  }
  return Map.groupBy(waiting.keys(), (field) => JSON.stringify(waiting.get(field)));
}

/** Corrects the groups of `copy`, which the write with the timestamp `copiedAt` has just made. */
export function keepLate(
  keys: KeysWithEvents,
  db: Database,
  copy: StoredKey,
  groups: readonly GroupProgress[],
  sets: LateSets,
  copiedAt: number,
): void {
  const { actor } = keys;
  const stream = copy.state!.itemsOf(STREAM)!;
  const rewrite = (items: Item[]) => {
    const removes = items.map(({ field }) => ({ field, actor, hlc: copiedAt }));
    const adds = items.map(({ field, data, num }) => ({ field, data, num, aux: '' }));
    const to = keys.clock.next();
    keys.writer.commit(db, copy, { removes, adds }, to);
    return to;
  };
  const copied = Context.of(actor, copiedAt - 1, copiedAt);
  const seen = groups.map(() => copied.clone());
  let from = copiedAt;
  for (const [name, fields] of sets) {
    const waiting = new Set(JSON.parse(name));
    const to = rewrite(fields.map((field) => stream.get(field)!));
    for (const [i, context] of seen.entries()) if (!waiting.has(i)) context.add(actor, from, to);
    from = to;
  }
  const top = lastIdOf(stream);
  const progress = groups.flatMap(({ name, last }, i) => {
    const group = groupIn(stream, name)!;
    const positions = [positionAt(last, seen[i], top)];
    // With a single position, `Group.findLateEntries` would take this node's later writes for appends, and skip them.
    if (group.last < last) positions.push(positionAt(group.last, copied, top));
    return group.fields().map((field) => ({ ...stream.get(field)!, data: encodePositions(positions, group.lineage) }));
  });
  rewrite(progress);
}
