/**
 * Emulates Redis's approximate trimming of streams. Redis stores entries in blocks called *nodes*, and `MAXLEN ~`
 * removes only whole nodes. Gramme has no such blocks. To keep the same number of entries, this file computes where
 * Redis would begin each node.
 */
import { decodeParts, firstRank, idIn, lengthOf, removedCountOf } from '../../crdt/collections/stream.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { NodeSize } from '../../rdb/stream-nodes.ts';
import type { CommandContext } from '../core/command.ts';

/** The most nodes that are cached. Each XADD that trims would otherwise compute its stream's first node again. */
const KNOWN_NODES = 1024;

/** One of Redis's nodes, with the entries that have been examined so far. */
class Node {
  entries = 0;
  /** True if the next entry does not fit into the node. */
  isFull = false;
  readonly firstField: string;
  readonly maxBytes: number;
  private size: NodeSize | null = null;

  constructor(firstField: string, maxBytes: number) {
    this.firstField = firstField;
    this.maxBytes = maxBytes;
  }

  offer({ field, data }: Item): void {
    const parts = decodeParts(data);
    const own = parts.reduce((sum, part) => sum + part.length, 0);
    if (this.size === null || this.size.bytes + own < this.maxBytes) {
      (this.size ??= new NodeSize(idIn(field), parts)).add(idIn(field), parts);
      this.entries++;
      if (this.size.bytes < this.maxBytes) return;
    }
    this.isFull = true;
    this.size = null;
  }
}

/** The nodes computed so far for each keyspace, by the timestamp of a node's first entry. */
const KNOWN = new WeakMap<object, Map<number, Node>>();

/**
 * Returns how many entries from `rank` on fit into the byte limit of a node. Returns Infinity if `most` entries fit, or
 * if all remaining entries do.
 */
function entriesThatFit(c: CommandContext, items: Items, rank: number, most: number): number {
  const maxBytes = c.server.config.num('stream-node-max-bytes');
  const first = items.at(rank);
  if (first === null || maxBytes === 0) return Infinity;
  if (!KNOWN.has(c.keys)) KNOWN.set(c.keys, new Map());
  const known = KNOWN.get(c.keys)!;
  let node = known.get(first.hlc);
  if (node?.firstField !== first.field || node.maxBytes !== maxBytes) {
    if (known.size === KNOWN_NODES) known.clear();
    node = new Node(first.field, maxBytes);
    known.set(first.hlc, node);
  }
  const wantsMore = () => !node.isFull && node.entries < most;
  if (wantsMore())
    items.walk(rank + node.entries, 1, (entry) => {
      node.offer(entry);
      return wantsMore();
    });
  return node.isFull && node.entries < most ? node.entries : Infinity;
}

function maxEntries(c: CommandContext): number {
  return c.server.config.num('stream-node-max-entries') || Infinity;
}

/**
 * Returns how many of the first `most` entries lie in whole nodes.
 * @param total the stream's length, including an entry that is being added
 */
export function entriesInWholeNodes(c: CommandContext, items: Items | null, total: number, most: number): number {
  if (items === null || most >= total) return most;
  const size = maxEntries(c);
  const start = firstRank(items);
  for (let n = 0; ;) {
    const fit = entriesThatFit(c, items, start + n, size);
    // Exact trimming may have removed a part of the first node.
    const entries = fit < size ? fit : n === 0 ? size - (removedCountOf(items) % size) : size;
    if (n + entries > most) return n;
    n += entries;
  }
}

/** Estimates the number of a stream's nodes, by assuming that all are as large as the first. */
export function nodeCountOf(c: CommandContext, items: Items): number {
  const length = lengthOf(items);
  const size = Math.min(maxEntries(c), entriesThatFit(c, items, firstRank(items), maxEntries(c)));
  return length === 0 ? 0 : Math.ceil(((removedCountOf(items) % size) + length) / size) || 1;
}
