/**
 * Records what a migration leaves out although the keys were copied, such as a search index that the target
 * refuses. The tool prints these omissions and counts them in its report.
 */

const PRODUCERS = 'streams without their idempotent producers';
const REWOUND = 'the copy delivers entries again to these groups, which have yet to read their late entries';
const UNLISTED = 'sources whose search indexes are left out';
const FULL_FILTERS = 'full Bloom filters that have refused items';
const INDEXES = 'search indexes, aliases or their changes left out';

/** At most this many omissions of a kind are printed. Further ones are only counted. */
const MAX_NAMED = 20;

export const keyName = (key: string) => JSON.stringify(Buffer.from(key, 'latin1').toString());

export class Omissions {
  /** The ids of the omissions, by kind. They form sets, so that something that is copied again counts only once. */
  private readonly byKind = new Map<string, Set<string>>();
  /** The streams whose latest copy has groups that begin before their late entries, by database and key. */
  readonly rewound = new Set<string>();
  private readonly say: (line: string) => void;

  constructor(say: (line: string) => void) {
    this.say = say;
  }

  /** Records that a search index, an alias or a change of one is left out. `what` begins the sentence. */
  noteIndex(what: string, why: string): void {
    this.note(INDEXES, what, `${what} is left out: ${why}`);
  }

  /** Records that all search indexes of the source are left out. Their names and their number are unknown. */
  noteUnlistedIndexes(why: string): void {
    this.note(UNLISTED, '', `the source's search indexes are left out, so make them again with FT.CREATE: ${why}`);
  }

  noteProducers(db: number, key: string, why: string): void {
    this.note(PRODUCERS, `${db} ${key}`, `${keyName(key)} may not recognize a repeated XADD IDMP: ${why}`);
  }

  noteRewound(db: number, key: string, groups: readonly string[] = []): void {
    if (groups.length === 0) return void this.rewound.delete(`${db} ${key}`);
    if (!this.rewound.has(`${db} ${key}`)) this.say(`${keyName(key)}: ${REWOUND}: ${groups.map(keyName).join(', ')}`);
    this.rewound.add(`${db} ${key}`);
  }

  /** Records that a Bloom filter has refused an item. Redis replicates an addition even if it has refused it itself. */
  noteFullFilter(db: number, key: string): void {
    this.note(
      FULL_FILTERS,
      `${db} ${key}`,
      `${keyName(key)} is full and has refused items, as it may have at the source`,
    );
  }

  private note(kind: string, id: string, line: string): void {
    const known = this.byKind.get(kind) ?? new Set();
    if (!known.has(id) && known.size < MAX_NAMED) this.say(line);
    this.byKind.set(kind, known.add(id));
  }

  counts(): Record<string, number> {
    return Object.fromEntries([...this.byKind].map(([kind, all]) => [kind, all.size]));
  }
}
