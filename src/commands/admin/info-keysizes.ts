/** Builds `INFO keysizes`: for each type, a histogram of the lengths of this node's keys, in powers of two. */
import { HASH, LIST, SET, STRING, ZSET } from '../../crdt/core/kinds.ts';
import { LengthWalk } from '../../services/stats/key-lengths.ts';
import { measure } from '../cluster/measurements.ts';
import type { CommandContext } from '../core/command.ts';
import type { Fields } from './figures.ts';

const NAMES = [
  [STRING, 'strings_sizes'],
  [LIST, 'lists_items'],
  [SET, 'sets_items'],
  [ZSET, 'zsets_items'],
  [HASH, 'hashes_items'],
] as const;

/** Formats the smallest length that needs this many bits: 0, 1, 2, 4 ... 512, 1K. */
function leastLength(bits: number): string {
  return bits === 0 ? '0' : 2 ** ((bits - 1) % 10) + ['', 'K', 'M', 'G'][Math.floor((bits - 1) / 10)];
}

export function keysizesSection({ server, client }: CommandContext): Promise<Fields> {
  return measure(server, 'INFO keysizes and the like', async () => {
    const walk = new LengthWalk(server);
    const fields: Fields = [];
    for (const [number, db] of [...server.keys.databasesByNumber].entries()) {
      const counts = await walk.run(db, () => client.presence !== 'gone');
      for (const [type, name] of NAMES) {
        const pairs = counts[type].flatMap((keys, bits) => `${leastLength(bits)}=${keys}`);
        if (pairs.length > 0) fields.push([`db${number}_distrib_${name}`, pairs.join()]);
      }
    }
    return fields;
  });
}
