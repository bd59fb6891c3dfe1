/**
 * Reads what clients can see of a key, and reduces it to a few short *facts*, such as a digest of its value.
 *
 * A value is read in pages with the ordinary commands of its type, and no page is kept. A digest does not depend on how
 * the server stores or prints the value, nor on the order in which it lists the members of a set or hash.
 */

import { createHash, type Hash } from 'node:crypto';
import { BLOOM, DOCUMENT, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { DamagedHllError, HyperLogLog, MAX_HLL_BYTES } from '../../crdt/strings/hyperloglog.ts';
import { FRAME_BYTES } from '../../rdb/encoding.ts';
import { headerOf, readHeader } from '../../rdb/filters.ts';
import type { Call, Reply } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { deadlinesOf, LENGTHS, rankedPages, scanPages, streamPages } from '../copy/large-values.ts';
import { PageSize } from '../copy/page-size.ts';
import { hasMessage, pendingPages } from '../copy/stream-groups.ts';

/** The size of a page of a string, in bytes. A smaller collection is read in pages of the most elements. */
const PAGE_BYTES = 1024 * 1024;
/**
 * Matches a string or a number of a JSON text, together with the character before it if that begins an array's element.
 */
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|([[,]?)(-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?)/g;

/** The differences between two servers that an import is known to make. */
export interface Allowances {
  /** True if both servers have TTLs on hash fields. */
  hasFieldTtls: boolean;
  /** True if a server may keep the floats of a JSON array with 32 bits, and print them with fewer digits. */
  packsFloats: boolean;
}

/** The facts by their names, which complete the sentence "it differs in ...". */
export type Facts = Record<string, string>;

const add = (hash: Hash, ...words: readonly unknown[]) => {
  for (const word of words) hash.update(`${String(word).length} `).update(String(word), 'latin1');
};

/** A digest of elements that does not depend on their order. */
class Sum {
  private sum = 0n;

  add(name: string, value: unknown): void {
    const hash = createHash('sha1');
    add(hash, name, value);
    this.sum += hash.digest().readBigUInt64LE(0);
  }

  toString(): string {
    return String(this.sum);
  }
}

/** @param bytes the key's approximate size, or 0 if it is unknown */
export async function readFacts(
  call: Call,
  key: string,
  type: string,
  bytes: number,
  allowances: Allowances,
): Promise<Facts> {
  const hash = createHash('sha1');

  async function pageSize(): Promise<PageSize> {
    if (bytes <= PAGE_BYTES) return new PageSize(1);
    return new PageSize(bytes / Math.max(1, Number(await call(LENGTHS[type], key))));
  }

  async function string(): Promise<void> {
    for (let at = 0; ; at += PAGE_BYTES) {
      const page = String(await call('GETRANGE', key, String(at), String(at + PAGE_BYTES - 1)));
      hash.update((at === 0 && registersOf(page)) || Buffer.from(page, 'latin1'));
      if (page.length < PAGE_BYTES) return;
    }
  }

  async function ranked(): Promise<void> {
    for await (const page of rankedPages(call, key, type, await pageSize()))
      for (const { name, score } of page) add(hash, name, score);
  }

  async function unordered(): Promise<Facts> {
    const isHash = type === 'hash';
    const size = await pageSize();
    const [values, deadlines] = [new Sum(), new Sum()];
    for await (const page of scanPages(call, key, type, size)) {
      const times = isHash && allowances.hasFieldTtls ? await deadlinesOf(call, key, page) : [];
      for (const [i, { name, value }] of page.entries()) {
        // A server may list a field that has expired.
        if (times[i] === 1) continue;
        values.add(name, value);
        if (times[i]) deadlines.add(name, times[i]);
      }
    }
    return { 'its value': String(values), 'the TTLs of its fields': String(deadlines) };
  }

  /** Consumers without pending entries are left out, because a file of Redis may lack them. */
  async function stream(): Promise<Facts> {
    const { 'last-generated-id': last } = pairs(await call('XINFO', 'STREAM', key));
    for await (const page of streamPages(call, key, String(last), await pageSize()))
      for (const [id, parts] of page) for (const word of [id, parts.length, ...parts]) add(hash, word);
    const groups = new Sum();
    for (const { name, 'last-delivered-id': position, ...group } of listOf(await call('XINFO', 'GROUPS', key))) {
      const pending = createHash('sha1');
      for await (const page of pendingPages(call, key, String(name)))
        for (const [id, consumer, , deliveries] of page) {
          // An import can't correct the count of an entry whose message is gone.
          const counts = deliveries === 1 || (await hasMessage(call, key, String(id)));
          add(pending, id, consumer, counts ? deliveries : 1);
        }
      groups.add(String(name), `${position} ${group['rewound-id']} ${pending.digest('base64')}`);
    }
    return { 'its last id': String(last), 'its consumer groups': String(groups) };
  }

  async function document(): Promise<void> {
    const text = String(await call('JSON.GET', key));
    const normalised = (token: string, before?: string, number?: string) => {
      if (number === undefined || !/[.eE]/.test(number)) return token;
      return `${before}${before && allowances.packsFloats ? Math.fround(Number(number)) : Number(number)}f`;
    };
    add(hash, text.replace(JSON_TOKEN, normalised));
  }

  async function filter(): Promise<void> {
    const chunkAt = (cursor: Reply) => call('BF.SCANDUMP', key, String(cursor)) as Promise<[number, string]>;
    let [cursor, chunk] = await chunkAt(0);
    add(hash, headerOf(readHeader(chunk)));
    for (;;) {
      [cursor, chunk] = await chunkAt(cursor);
      if (cursor === 0) return;
      hash.update(chunk, 'latin1');
    }
  }

  if (type === 'set' || type === 'hash') return unordered();
  let more: Facts = {};
  if (type === 'string') await string();
  else if (type === 'list' || type === 'zset') await ranked();
  else if (type === 'stream') more = await stream();
  else if (type === TYPE_NAMES[DOCUMENT]) await document();
  else if (type === TYPE_NAMES[BLOOM]) await filter();
  else add(hash, String(await call('DUMP', key)).slice(0, -FRAME_BYTES));
  return { 'its value': hash.digest('base64'), ...more };
}

/** Returns the registers of a HyperLogLog, which has two encodings and a cached count, or null for any other string. */
function registersOf(text: string): Uint8Array | null {
  if (text.length > MAX_HLL_BYTES || !text.startsWith('HYLL')) return null;
  const bytes = Buffer.from(text, 'latin1');
  try {
    return HyperLogLog.isHyperLogLog(bytes) ? new HyperLogLog(bytes).registers() : null;
  } catch (error) {
    if (error instanceof DamagedHllError) return null;
    throw error;
  }
}
