/**
 * Copies what Redis changes in a consumer group without telling its replicas:
 *
 * - An `XREADGROUP` of a consumer's pending entries counts as a delivery.
 * - An `XCLAIM` or `XAUTOCLAIM` that claims nothing creates its consumer.
 * - Older releases do not pass on how many entries a group has read.
 *
 * This happens once, after the last replicated change. It only adds to the target's groups, and only where they agree
 * with the source's otherwise, so it undoes nothing that a moved program has done.
 */
import { idText, type StreamId } from '../../crdt/collections/stream.ts';
import type { GroupFacts } from '../../rdb/streams.ts';
import { kindOf, STREAMS } from '../../rdb/values.ts';
import type { ToolConnection } from '../client/connection.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';
import { KeyReader } from './key-reader.ts';
import { deliveriesOf, hasMessage, isAboutMissingGroup, readGroups } from './stream-groups.ts';
import type { TargetWriter } from './target-writer.ts';

/** The groups of this many streams are read at once. */
const STREAMS_AT_ONCE = 100;

/** Returns the target's group with what only the source knows. */
async function completed(
  own: GroupFacts,
  source: GroupFacts | undefined,
  isThere: (id: StreamId) => Promise<boolean>,
): Promise<GroupFacts> {
  if (source === undefined) return own;
  const deliveries = deliveriesOf(source);
  for (const { id, consumer, count } of deliveriesOf(own).values()) {
    const theirs = deliveries.get(id);
    if (theirs?.consumer !== consumer || theirs.count <= count || !(await isThere(id))) deliveries.delete(id);
  }
  const consumers = own.consumers.map((consumer) => ({
    ...consumer,
    pending: consumer.pending.map((one) => deliveries.get(one.id) ?? one),
  }));
  const known = new Set(consumers.map(({ name }) => name));
  const idle = source.consumers.filter(({ name, pending }) => !known.has(name) && pending.length === 0);
  return { ...own, read: own.last === source.last ? source.read : own.read, consumers: [...consumers, ...idle] };
}

export class UnreplicatedGroups {
  /** The names of the keys that may be streams with groups, in any database. */
  private readonly names = new Set<string>();

  noteKey({ key, value, version }: SnapshotKey): void {
    if (value !== null && STREAMS.includes(kindOf(value[0], version))) this.names.add(key);
  }

  noteCommand([name, first, second]: readonly string[]): void {
    if (/^xgroup$/i.test(name) || (/^(rename|copy)/i.test(name) && this.names.has(first))) this.names.add(second);
    else if (/^xclaim$/i.test(name)) this.names.add(first);
  }

  /** @param target a connection to the target that nothing else uses */
  async copy(source: ToolConnection, target: ToolConnection, targetWriter: TargetWriter): Promise<void> {
    const read = (server: ToolConnection, key: string) =>
      readGroups((...args) => server.call(...args), key).catch((error: Error) => {
        if (!isAboutMissingGroup(error.message)) throw error;
        return [];
      });
    const readBoth = async (key: string) => {
      const theirs = await read(source, key);
      return { key, theirs, own: theirs.length === 0 ? [] : await read(target, key) };
    };
    const names = [...this.names];
    for (const db of await new KeyReader(source).databases()) {
      await Promise.all([source, target].map((server) => server.call('SELECT', String(db))));
      for (let at = 0; at < names.length; at += STREAMS_AT_ONCE)
        for (const { key, theirs, own } of await Promise.all(names.slice(at, at + STREAMS_AT_ONCE).map(readBoth))) {
          const after: GroupFacts[] = [];
          const isThere = (id: StreamId) => hasMessage((...args) => target.call(...args), key, idText(id));
          const sources = new Map(theirs.map((group) => [group.name, group]));
          for (const group of own) after.push(await completed(group, sources.get(group.name), isThere));
          await targetWriter.changeGroups(db, key, own, after);
        }
    }
  }

  get isEmpty(): boolean {
    return this.names.size === 0;
  }
}
