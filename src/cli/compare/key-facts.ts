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
import type { Reply } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { type Call, deadlinesOf, LENGTHS, rankedPages, scanPages, streamPages } from '../migrate/large-values.ts';
import { PageSize } from '../migrate/page-size.ts';
import { hasMessage, pendingPages } from '../migrate/stream-groups.ts';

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

export class ValueReader {
  private readonly call: Call;
  private readonly key: string;
  private readonly allowances: Allowances;
  /** The key's approximate size, or 0 if it is unknown. */
  private readonly bytes: number;
  private readonly hash = createHash('sha1');

  constructor(call: Call, key: string, bytes: number, allowances: Allowances) {
    this.call = call;
    this.key = key;
    this.bytes = bytes;
    this.allowances = allowances;
  }

  async read(type: string): Promise<Facts> {
    if (type === 'set' || type === 'hash') return this.unordered(type);
    let more: Facts = {};
    if (type === 'string') await this.string();
    else if (type === 'list' || type === 'zset') await this.ranked(type);
    else if (type === 'stream') more = await this.stream();
    else if (type === TYPE_NAMES[DOCUMENT]) await this.document();
    else if (type === TYPE_NAMES[BLOOM]) await this.filter();
    else add(this.hash, String(await this.call('DUMP', this.key)).slice(0, -FRAME_BYTES));
    return { 'its value': this.hash.digest('base64'), ...more };
  }

  private async pageSize(type: string): Promise<PageSize> {
    if (this.bytes <= PAGE_BYTES) return new PageSize(1);
    return new PageSize(this.bytes / Math.max(1, Number(await this.call(LENGTHS[type], this.key))));
  }

  private async string(): Promise<void> {
    for (let at = 0; ; at += PAGE_BYTES) {
      const page = String(await this.call('GETRANGE', this.key, String(at), String(at + PAGE_BYTES - 1)));
      this.hash.update((at === 0 && registersOf(page)) || Buffer.from(page, 'latin1'));
      if (page.length < PAGE_BYTES) return;
    }
  }

  private async ranked(type: string): Promise<void> {
    for await (const page of rankedPages(this.call, this.key, type, await this.pageSize(type)))
      for (const { name, score } of page) add(this.hash, name, score);
  }

  private async unordered(type: string): Promise<Facts> {
    const { call, key } = this;
    const isHash = type === 'hash';
    const size = await this.pageSize(type);
    const [values, deadlines] = [new Sum(), new Sum()];
    for await (const page of scanPages(call, key, type, size)) {
      const times = isHash && this.allowances.hasFieldTtls ? await deadlinesOf(call, key, page) : [];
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
  private async stream(): Promise<Facts> {
    const { call, key } = this;
    const { 'last-generated-id': last } = pairs(await call('XINFO', 'STREAM', key));
    for await (const page of streamPages(call, key, String(last), await this.pageSize('stream')))
      for (const [id, parts] of page) for (const word of [id, parts.length, ...parts]) add(this.hash, word);
    const groups = new Sum();
    for (const { name, 'last-delivered-id': position } of listOf(await call('XINFO', 'GROUPS', key))) {
      const pending = createHash('sha1');
      for await (const page of pendingPages(call, key, String(name)))
        for (const [id, consumer, , deliveries] of page) {
          // An import can't correct the count of an entry whose message is gone.
          const counts = deliveries === 1 || (await hasMessage(call, key, String(id)));
          add(pending, id, consumer, counts ? deliveries : 1);
        }
      groups.add(String(name), `${position} ${pending.digest('base64')}`);
    }
    return { 'its last id': String(last), 'its consumer groups': String(groups) };
  }

  private async document(): Promise<void> {
    const text = String(await this.call('JSON.GET', this.key));
    const normalised = (token: string, before?: string, number?: string) => {
      if (number === undefined || !/[.eE]/.test(number)) return token;
      return `${before}${before && this.allowances.packsFloats ? Math.fround(Number(number)) : Number(number)}f`;
    };
    add(this.hash, text.replace(JSON_TOKEN, normalised));
  }

  private async filter(): Promise<void> {
    const chunkAt = (cursor: Reply) => this.call('BF.SCANDUMP', this.key, String(cursor)) as Promise<[number, string]>;
    let [cursor, chunk] = await chunkAt(0);
    add(this.hash, headerOf(readHeader(chunk)));
    for (;;) {
      [cursor, chunk] = await chunkAt(cursor);
      if (cursor === 0) return;
      this.hash.update(chunk, 'latin1');
    }
  }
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
