/** Splits a JSON document or Bloom filter that is too large for one command into parts (see `key-parts`). */

import { ByteReader, encode, TruncatedError } from '../../base/bytes.ts';
import { atOnce } from '../../base/time-slices.ts';
import { BLOOM, DOCUMENT } from '../../crdt/core/kinds.ts';
import { isArray, isContainer, membersOf } from '../../json/text.ts';
import { readDocument, writeDocument } from '../../rdb/documents.ts';
import { type DumpedFilter, headerOf, readFilter } from '../../rdb/filters.ts';
import { readModuleType } from '../../rdb/modules.ts';
import { RDB } from '../../rdb/values.ts';
import type { KeyParts, PartRules } from './part-rules.ts';
import { inBatches, WORD_BYTES } from './target-limits.ts';

export function partsOfModuleValue(value: Buffer, rules: PartRules): KeyParts {
  const r = new ByteReader(value, 1);
  const { type, version } = readModuleType(r);
  if (type === BLOOM) return partsOfFilter(readFilter(r), rules);
  if (type === DOCUMENT) return partsOfDocument(atOnce(readDocument(r, version)), rules);
  throw new TruncatedError();
}

/**
 * Splits a Bloom filter into chunks. The seed is an empty string, because even an empty filter's dump has all its bits.
 */
function partsOfFilter({ layers, bits }: DumpedFilter, { key, partBytes }: PartRules): KeyParts {
  function* commands() {
    let cursor = 1;
    for (const all of bits)
      for (let at = 0; at < all.length; at += partBytes) {
        const chunk = all.slice(at, at + partBytes);
        cursor += chunk.length;
        if (/[^\0]/.test(chunk)) yield ['BF.LOADCHUNK', key, String(cursor), chunk];
      }
  }
  return { seed: Buffer.of(RDB.string, 0), create: ['BF.LOADCHUNK', key, '1', headerOf(layers)], commands: commands() };
}

function partsOfDocument(whole: string, { key, partBytes }: PartRules): KeyParts {
  const isLong = (text: string) => text.length > partBytes && isContainer(text);
  /** Returns the text that is written first for a value. A long container is written empty, and then filled. */
  const begun = (text: string) => (isLong(text) ? text[0] + text.at(-1) : text);

  function* fill(path: string, text: string): Generator<string[]> {
    if (!isLong(text)) return;
    if (isArray(text)) yield* append(path, text);
    let index = 0;
    for (const [name, value] of membersOf(text)) {
      const inner = `${path}[${name || index++}]`;
      if (name !== '') yield ['JSON.SET', key, inner, begun(value)];
      yield* fill(inner, value);
    }
  }

  function* append(path: string, array: string): Generator<string[]> {
    const bytesOf = ([, value]: readonly string[]) => begun(value).length + WORD_BYTES;
    for (const batch of inBatches(membersOf(array), bytesOf, partBytes))
      yield ['JSON.ARRAPPEND', key, path, ...batch.map(([, value]) => begun(value))];
  }
  return { seed: encode((w) => atOnce(writeDocument(w, [begun(whole)]))), commands: fill('$', whole) };
}
