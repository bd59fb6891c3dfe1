/**
 * Reads a large collection from a running server page by page, and produces what `DUMP` would return. `DUMP` itself
 * makes the server hold the key three times in memory, and the server may then close the connection
 * (`maxmemory-clients`).
 *
 * `WATCH` verifies that the key did not change between the pages.
 */

import { ByteReader, encode } from '../../base/bytes.ts';
import { parseDouble } from '../../base/double.ts';
import { atOnce } from '../../base/time-slices.ts';
import { bytesOf } from '../../crdt/collections/bloom.ts';
import { encodeParts, entryField } from '../../crdt/collections/stream.ts';
import { BLOOM, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import type { Element } from '../../rdb/elements.ts';
import { PRODUCERS_RDB_VERSION, RDB_VERSION, TIMED_RDB_VERSION, writeLength } from '../../rdb/encoding.ts';
import { readHeader, writeLayers } from '../../rdb/filters.ts';
import { nodesOf, writeNode } from '../../rdb/stream-nodes.ts';
import { type ProducerFacts, unlessUnused, writeStreamEnd, writeTime } from '../../rdb/streams.ts';
import { RDB } from '../../rdb/values.ts';
import type { Call } from '../client/connection.ts';
import { isUnknownCommand, type Reply } from '../client/connection.ts';
import { pairs } from '../client/node-options.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';
import { writeElement } from './key-parts.ts';
import { PageSize } from './page-size.ts';
import { idOf, readGroups } from './stream-groups.ts';

/** A key that changes while it is read is tried this many times. */
const TRIES = 2;

export const LENGTHS: Readonly<Record<string, string>> = {
  list: 'LLEN',
  set: 'SCARD',
  zset: 'ZCARD',
  hash: 'HLEN',
  stream: 'XLEN',
};

export type DumpedValue = Pick<SnapshotKey, 'version' | 'whyNoProducers' | 'rewound'> & { value: Buffer };

/**
 * Reads a collection or a Bloom filter in pages. Returns null if the key has another type, or keeps changing.
 * @param bytes the key's approximate size
 */
export async function readLargeValue(call: Call, key: string, bytes: number): Promise<DumpedValue | null> {
  for (let tries = 0; tries < TRIES; tries++) {
    await call('WATCH', key);
    let found: DumpedValue | null;
    try {
      const type = String(await call('TYPE', key));
      if (type === TYPE_NAMES[BLOOM]) found = await readChunks(call, key);
      else {
        if (LENGTHS[type] === undefined) return null;
        const length = Number(await call(LENGTHS[type], key));
        if (length === 0 && type !== 'stream') return null;
        const size = new PageSize(bytes / Math.max(1, length));
        found = await (type === 'stream'
          ? readStream(call, key, length, size)
          : readCollection(call, key, type, length, size));
      }
      await call('MULTI');
      if ((await call('EXEC')) !== null && found !== null) return found;
    } finally {
      await call('UNWATCH');
    }
  }
  return null;
}

/** Reads a Bloom filter with `BF.SCANDUMP`. Returns null if the chunks do not fit together. */
async function readChunks(call: Call, key: string): Promise<DumpedValue | null> {
  const chunkAt = (cursor: number) => call('BF.SCANDUMP', key, String(cursor)) as Promise<[number, string]>;
  const layers = readHeader((await chunkAt(0))[1]);
  const bits = Buffer.alloc(bytesOf(layers));
  for (let at = 0; at < bits.length;) {
    const [next, chunk] = await chunkAt(at + 1);
    at += bits.write(chunk, at, 'latin1');
    if (chunk === '' || next !== at + 1) return null;
  }
  const r = new ByteReader(bits);
  const value = encode((w) => atOnce(writeLayers(w, layers, (_, from, to) => bits.subarray(r.skip(to - from), r.pos))));
  return { value, version: RDB_VERSION };
}

/** Returns what `XINFO STREAM` reports about idempotent producers. Their messages are available only through `DUMP`. */
function producersIn(info: Record<string, Reply>): ProducerFacts | null {
  if (info['idmp-duration'] === undefined) return null;
  return unlessUnused({
    limits: { seconds: Number(info['idmp-duration']), most: Number(info['idmp-maxsize']) },
    counts: { added: Number(info['iids-added']), duplicates: Number(info['iids-duplicates']) },
    messages: [],
  });
}

/** Returns the elements of a list, set, sorted set or hash, given the words of a reply that lists them. */
export function elementsIn(type: string, words: readonly string[]): Element[] {
  if (type === 'list' || type === 'set') return words.map((name) => ({ name }));
  return Array.from({ length: words.length / 2 }, (_, i) => {
    const [name, other] = [words[2 * i], words[2 * i + 1]];
    return type === 'hash' ? { name, value: other } : { name, score: parseDouble(other) };
  });
}

/**
 * Encodes the elements of one page.
 * @param deadlines the deadlines of a hash's fields; null if none of the hash's fields has one
 */
export function encodePage(page: readonly Element[], deadlines: readonly number[] | null): Buffer {
  return encode((w) => {
    for (const [i, element] of page.entries()) {
      if (deadlines !== null) writeLength(w, deadlines[i]);
      writeElement(w, element);
    }
  });
}

/** Joins the results of `encodePage`, which have `count` elements in all. */
export function joinPages(type: string, count: number, pages: readonly Buffer[], isTimed: boolean): DumpedValue {
  const head = encode((w) => {
    w.u8(isTimed ? RDB.timedFields : RDB[type as 'list' | 'set' | 'zset' | 'hash']);
    // Each deadline is stored as its distance from this base time, plus one. With base 1, that is the deadline itself.
    if (isTimed) writeTime(w, 1);
    writeLength(w, count);
  });
  return { value: Buffer.concat([head, ...pages]), version: isTimed ? TIMED_RDB_VERSION : RDB_VERSION };
}

/**
 * Returns the deadlines of fields, 0 for none. A field that has expired since it was read gets a time long ago. The
 * list is empty for a server before Redis 7.4.
 */
export async function deadlinesOf(call: Call, key: string, page: readonly Element[]): Promise<number[]> {
  if (page.length === 0) return [];
  const names = page.map(({ name }) => name);
  const none = (error: Error) => (isUnknownCommand(error) ? [] : Promise.reject(error));
  const times = (await call('HPEXPIRETIME', key, 'FIELDS', String(names.length), names).catch(none)) as number[];
  return times.map((at) => (at === -1 ? 0 : Math.max(1, at)));
}

/** Yields the elements of a set, sorted set or hash in pages. */
export async function* scanPages(call: Call, key: string, type: string, size: PageSize): AsyncGenerator<Element[]> {
  const scan = `${type[0].toUpperCase()}SCAN`;
  let cursor = '0';
  do {
    const [[next, words]] = await size.read<[string, string[]]>((n) => call(scan, key, cursor, 'COUNT', String(n)));
    cursor = next;
    yield elementsIn(type, words);
  } while (cursor !== '0');
}

/** Yields the elements of a list or sorted set in pages, in their order. */
export async function* rankedPages(call: Call, key: string, type: string, size: PageSize): AsyncGenerator<Element[]> {
  const [name, ...options] = type === 'list' ? ['LRANGE'] : ['ZRANGE', 'WITHSCORES'];
  for (let at = 0, isFull = true; isFull;) {
    const [words, count] = await size.read<string[]>((n) => call(name, key, String(at), String(at + n - 1), options));
    const page = elementsIn(type, words);
    [at, isFull] = [at + count, page.length === count];
    yield page;
  }
}

/** Yields the entries of a stream in pages, up to the id `last`. */
export async function* streamPages(call: Call, key: string, last: string, size: PageSize) {
  for (let from = '-'; from !== `(${last}`;) {
    const [page, count] = await size.read<[string, string[]][]>((n) =>
      call('XRANGE', key, from, last, 'COUNT', `${n}`),
    );
    yield page;
    from = `(${page.length < count ? last : page.at(-1)![0]}`;
  }
}

/** Reads a list, set, sorted set or hash. Returns null if the pages do not add up to the collection's length. */
async function readCollection(
  call: Call,
  key: string,
  type: string,
  length: number,
  size: PageSize,
  isTimed = false,
): Promise<DumpedValue | null> {
  const parts: Buffer[] = [];
  let count = 0;
  for await (const page of (type === 'list' ? rankedPages : scanPages)(call, key, type, size)) {
    const deadlines = type === 'hash' ? await deadlinesOf(call, key, page) : [];
    // A hash with any deadline has another encoding, so its reading begins again.
    if (!isTimed && deadlines.some(Boolean)) return readCollection(call, key, type, length, size, true);
    if ((count += page.length) > length) return null;
    parts.push(encodePage(page, isTimed ? deadlines : null));
  }
  return count === length ? joinPages(type, count, parts, isTimed) : null;
}

async function readStream(call: Call, key: string, total: number, size: PageSize): Promise<DumpedValue | null> {
  const nodes: Buffer[] = [];
  let length = 0;
  const info = pairs(await call('XINFO', 'STREAM', key));
  for await (const page of streamPages(call, key, String(info['last-generated-id']), size)) {
    // Only `DUMP` can give other ids to the entries that share one.
    if (page.some(([id], i) => id === page[i + 1]?.[0])) return null;
    const entries = page.map(([id, parts]) => ({ field: entryField(idOf(id)), data: encodeParts(parts), num: 0 }));
    for (const node of nodesOf((add) => entries.forEach(add))) nodes.push(encode((w) => writeNode(w, node)));
    length += page.length;
  }
  if (length !== total) return null;
  const groups = await readGroups(call, key);
  const end = {
    length,
    last: idOf(info['last-generated-id']),
    first: idOf((info['first-entry'] as Reply[] | null)?.[0] ?? '0-0'),
    deleted: idOf(info['max-deleted-entry-id'] ?? '0-0'),
    added: BigInt(String(info['entries-added'] ?? length)),
    groups,
    producers: producersIn(info),
  };
  const head = encode((w) => {
    w.u8(end.producers === null ? RDB.stream2 : RDB.stream5);
    writeLength(w, nodes.length);
  });
  return {
    value: Buffer.concat([head, ...nodes, encode((w) => writeStreamEnd(w, end))]),
    version: end.producers === null ? RDB_VERSION : PRODUCERS_RDB_VERSION,
    rewound: groups.filter(({ isRewound }) => isRewound).map(({ name }) => name),
    ...(Number(info['iids-tracked']) > 0 && { whyNoProducers: 'it is read in pages, which lack their messages' }),
  };
}
