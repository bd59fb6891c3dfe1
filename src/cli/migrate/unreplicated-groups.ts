/**
 * Copies what Redis changes in a consumer group without telling its replicas:
 *
 * - An `XREADGROUP` of a consumer's pending entries counts as a delivery.
 * - An `XCLAIM` or `XAUTOCLAIM` that claims nothing creates its consumer.
 * - Older releases do not pass on how many entries a group has read.
 * - A trim by `MINID ~` with `DELREF` or `ACKED` is passed on with too low an id.
 *
 * This happens once, after the last replicated change. It adds to the target's groups only where they agree with the
 * source's otherwise. So it undoes nothing that a moved program has done, as a new copy of the stream would.
 */
import { idText, type StreamId } from '../../crdt/collections/stream.ts';
import type { GroupFacts } from '../../rdb/streams.ts';
import { kindOf, STREAMS } from '../../rdb/values.ts';
import type { ToolConnection } from '../client/connection.ts';
import { pairs } from '../client/node-options.ts';
import { KeyReader } from '../copy/key-reader.ts';
import { deliveriesOf, hasMessage, isAboutMissingGroup, readGroups } from '../copy/stream-groups.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { mayBeShortTrim } from '../redis-files/command-rewrites.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';

/** The groups of this many streams are read at once. */
const STREAMS_AT_ONCE = 100;
const PAGE_ENTRIES = '100';

/** Returns the target's group with what only the source knows, unless it has late entries, which `SETID` drops. */
async function completed(
  own: GroupFacts,
  source: GroupFacts | undefined,
  isThere: (id: StreamId) => Promise<boolean>,
): Promise<GroupFacts> {
  if (source === undefined || own.isRewound) return own;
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

/** Removes as many entries as the target has removed fewer than the source: the oldest ones that the source lacks. */
async function completeTrims(source: ToolConnection, target: ToolConnection, key: string): Promise<void> {
  const [theirs, own] = (await Promise.all([source, target].map((one) => one.call('XINFO', 'STREAM', key)))).map(pairs);
  const [wanted, done] = [theirs, own].map((info) => Number(info['entries-added']) - Number(info['length']));
  for (let from = '-', left = wanted - done; left > 0;) {
    const page = await target.call('XRANGE', key, from, String(theirs['last-generated-id']), 'COUNT', PAGE_ENTRIES);
    const ids = (page as string[][]).map(([id]) => id);
    if (ids.length === 0) return;
    const areThere = await Promise.all(ids.map((id) => hasMessage((...args) => source.call(...args), key, id)));
    const trimmed = ids.filter((_, i) => !areThere[i]).slice(0, left);
    if (trimmed.length > 0) await target.call('XDELEX', key, 'DELREF', 'IDS', String(trimmed.length), trimmed);
    left -= trimmed.length;
    from = `(${ids.at(-1)}`;
  }
}

export class UnreplicatedGroups {
  /** The names of the keys that may be streams with groups, in any database. */
  private readonly names = new Set<string>();
  /** The same for streams that may have been trimmed with `DELREF` or `ACKED`. */
  readonly trimmed = new Set<string>();

  noteKey({ key, value, version }: SnapshotKey): void {
    if (value !== null && STREAMS.includes(kindOf(value[0], version))) this.names.add(key);
  }

  noteCommand(args: readonly string[]): void {
    const [name, first, second] = args;
    if (/^xgroup$/i.test(name)) this.names.add(second);
    else if (/^xclaim$/i.test(name)) this.names.add(first);
    else if (mayBeShortTrim(args)) this.trimmed.add(first);
    else if (/^(rename|copy)/i.test(name))
      for (const set of [this.names, this.trimmed]) if (set.has(first)) set.add(second);
  }

  /** @param target a connection to the target that nothing else uses */
  async copy(source: ToolConnection, target: ToolConnection, targetWriter: TargetWriter): Promise<void> {
    const ifMissing = (error: Error) => (isAboutMissingGroup(error.message) ? [] : Promise.reject(error));
    const read = (server: ToolConnection, key: string) => readGroups(server.call.bind(server), key).catch(ifMissing);
    const readBoth = async (key: string) => {
      const theirs = await read(source, key);
      return { key, theirs, own: theirs.length === 0 ? [] : await read(target, key) };
    };
    const names = [...this.names];
    for (const db of await new KeyReader(source).databases()) {
      await Promise.all([source, target].map((server) => server.call('SELECT', String(db))));
      for (const key of this.trimmed) await completeTrims(source, target, key).catch(ifMissing);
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
    return this.names.size + this.trimmed.size === 0;
  }
}
