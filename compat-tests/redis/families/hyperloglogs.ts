// HyperLogLogs: their counts, and their bytes as strings.

import { described } from '../../harness/sequences/described.ts';
import { type Family, sequence, slow } from '../../harness/sequences/sequence.ts';

/** PFADD of this many elements, a hundred at a time. */
function adding(key: string, from: number, to: number): string[][] {
  const lines: string[][] = [];
  for (let i = from; i < to; i += 100)
    lines.push(['PFADD', key, ...Array.from({ length: Math.min(100, to - i) }, (_, j) => `element ${i + j}`)]);
  return lines;
}

export const hyperloglogs: Family = {
  name: 'hyperloglogs',
  sequences: [
    sequence('what there is to say of them', [...described('pfadd pfcount pfmerge'), slow('PFSELFTEST')]),
    sequence('adding and counting', [
      'PFADD h',
      'GET h',
      'PFADD h',
      'PFADD h a b c',
      'PFADD h a b c',
      'GET h',
      'PFCOUNT h',
      'GET h',
      'PFADD h "" "a\\x00\\xff" abcdefgh abcdefghi abcdefghijklmnopqrstuvw',
      'PFCOUNT h',
      'GETRANGE h 16 -1',
      'PFDEBUG DECODE h',
      'PFCOUNT missing',
      'PFCOUNT h missing',
      'TYPE h',
      'OBJECT ENCODING h',
      'EXPIRE h 100',
      'PFADD h z',
      'TTL h',
    ]),
    sequence('from sparse to dense', [
      ...[10, 100, 500, 1000, 1500, 2000, 5000].flatMap((to, i, all) => [
        ...adding('h', all[i - 1] ?? 0, to),
        'PFCOUNT h',
        'PFDEBUG ENCODING h',
        'GET h',
      ]),
      'PFDEBUG DECODE h',
      'PFDEBUG GETREG h',
    ]),
    sequence('small steps in the sparse form', [
      ...Array.from({ length: 300 }, (_, i) => [`PFADD h ${i}`, 'GET h']).flat(),
      'PFDEBUG DECODE h',
      'PFDEBUG TODENSE h',
      'PFDEBUG TODENSE h',
      'GET h',
      'PFCOUNT h',
    ]),
    sequence('merging', [
      ...adding('a', 0, 300),
      ...adding('b', 200, 500),
      ...adding('c', 0, 4000),
      'PFCOUNT a b',
      'PFCOUNT a b c',
      'PFMERGE d a b',
      'GET d',
      'PFCOUNT d',
      'PFMERGE d',
      'GET d',
      'PFMERGE d c missing',
      'GET d',
      'PFCOUNT d',
      'PFMERGE new',
      'GET new',
      'PFMERGE new missing',
    ]),
    sequence('what is none', [
      'SET s v',
      'SET short HYLL',
      'SET form "HYLL\\x02aaaaaaaaaaaaaa"',
      'SET damaged "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x00"',
      'RPUSH l a',
      ...['s', 'short', 'form', 'damaged', 'l'].flatMap((key) => [
        `PFADD ${key} a`,
        `PFCOUNT ${key}`,
        `PFCOUNT missing ${key}`,
        `PFMERGE d ${key}`,
        `PFMERGE ${key} missing`,
        `PFDEBUG ENCODING ${key}`,
      ]),
      'PFDEBUG ENCODING missing',
      'PFDEBUG BOGUS missing',
      'PFADD h a',
      'PFDEBUG BOGUS h',
    ]),
  ],
};
