/**
 * Records what a copy lacks of its source, names it, and decides whether the copy has failed for that.
 *
 * Invariant: a key, sibling, TTL, library or search index that is left out fails the copy, unless the operator has
 * allowed its kind with `--allow-missing`.
 */
import { sumOf } from '../../base/lists.ts';

/** The heading of each kind of omission in the tool's report. */
const HEADINGS = {
  keys: 'keys left out',
  siblings: 'keys without their older siblings',
  ttls: 'hashes without the TTLs of their fields',
  libraries: 'libraries left out',
  indexes: 'search indexes, aliases or their changes left out',
  rewound: 'streams whose groups get entries again',
  producers: 'streams without their idempotent producers',
  filters: 'full Bloom filters that have refused items',
};
type Kind = keyof typeof HEADINGS;

/** The kinds that `--allow-missing` takes. */
export const ALLOWABLE = ['keys', 'siblings', 'ttls', 'libraries', 'indexes'] as const satisfies Kind[];
export type Allowable = (typeof ALLOWABLE)[number];
/** The kinds that fail a copy. The others lose nothing that a client can read, and are only named. */
const FAILING: readonly Kind[] = [...ALLOWABLE, 'rewound'];

const REWOUND = 'the copy delivers entries again to these groups, which have yet to read their late entries';
/** The id of an omission that stands for all of its kind, because the source does not list them. */
const UNLISTED = '';

/** At most this many omissions of a kind are named and remembered. Further ones are only counted. */
const MAX_NAMED = 1000;

export const keyName = (key: string) => JSON.stringify(Buffer.from(key, 'latin1').toString());
/** Returns how a message names a key or an index, together with its database unless that is database 0. */
export const nameInDatabase = (db: number, name: string) => `${keyName(name)}${db === 0 ? '' : ` of database ${db}`}`;

/** What a key's copy lacks. */
export interface KeyGaps {
  db: number;
  key: string;
  hasLostTtls?: boolean;
  whyNoProducers?: string;
  rewound?: string[];
}

export class Omissions {
  allowed: readonly Allowable[] = [];
  /** The named omissions are kept by their ids, so that something that is copied again counts only once. */
  private readonly byKind = new Map<Kind, { named: Set<string>; unnamed: number }>();
  private readonly say: (line: string) => void;

  constructor(say: (line: string) => void) {
    this.say = say;
  }

  /** Records that a key is left out, because the tool or the target does not have its type or format. */
  noteKey(db: number, key: string, why: string): void {
    this.note('keys', `${db} ${key}`, `${nameInDatabase(db, key)}: ${why}`);
  }

  /** Records what the latest copy of a key lacks, in place of what an earlier copy has lacked. */
  noteCopy({ db, key, hasLostTtls, whyNoProducers, rewound = [] }: KeyGaps): void {
    const id = `${db} ${key}`;
    const note = (kind: Kind, what: string) => this.note(kind, id, `${nameInDatabase(db, key)}: ${what}`);
    this.withdraw('keys', id);
    if (hasLostTtls) note('ttls', 'the TTLs of its fields are left out, because the target has none');
    else this.withdraw('ttls', id);
    if (rewound.length > 0) note('rewound', `${REWOUND}: ${rewound.map(keyName).join(', ')}`);
    else this.withdraw('rewound', id);
    if (whyNoProducers !== undefined) this.noteProducers(db, key, whyNoProducers);
  }

  noteSiblings(db: number, key: string): void {
    const line = `${nameInDatabase(db, key)}: its older siblings are left out, and only the value of GET is copied`;
    this.note('siblings', `${db} ${key}`, line);
  }

  noteUnlistedSiblings(why: string): void {
    this.note('siblings', UNLISTED, `siblings may be left out, because the source does not list them: ${why}`);
  }

  /** Forgets the keys with siblings, before the source lists them again. */
  forgetSiblings(): void {
    this.byKind.delete('siblings');
  }

  noteLibrary(name: string, why: string): void {
    this.note('libraries', name, `the library ${keyName(name)} is left out: ${why}`);
  }

  readonly noteUnlistedLibraries = (why: string): void =>
    this.note('libraries', UNLISTED, `the libraries of functions are left out: ${why}`);

  /** Records that a search index, an alias or a change of one is left out. `what` begins the sentence. */
  noteIndex(what: string, why: string): void {
    this.note('indexes', what, `${what} is left out: ${why}`);
  }

  /** Records that all search indexes of the source are left out. Their names and their number are unknown. */
  noteUnlistedIndexes(why: string): void {
    this.note(
      'indexes',
      UNLISTED,
      `the source's search indexes are left out, so make them again with FT.CREATE: ${why}`,
    );
  }

  /** Records that the source has listed its search indexes, which it may have failed to do before. */
  noteListedIndexes(): void {
    this.withdraw('indexes', UNLISTED);
  }

  noteProducers(db: number, key: string, why: string): void {
    this.note('producers', `${db} ${key}`, `${keyName(key)} may not recognize a repeated XADD IDMP: ${why}`);
  }

  /** Records that a Bloom filter has refused an item. Redis replicates an addition even if it has refused it itself. */
  noteFullFilter(db: number, key: string): void {
    this.note('filters', `${db} ${key}`, `${keyName(key)} is full and has refused items, as it may have at the source`);
  }

  private note(kind: Kind, id: string, line: string): void {
    const known = this.byKind.get(kind) ?? { named: new Set(), unnamed: 0 };
    this.byKind.set(kind, known);
    if (known.named.has(id)) return;
    if (known.named.size < MAX_NAMED) {
      known.named.add(id);
      this.say(line);
    } else if (++known.unnamed === 1) this.say(`... further ${HEADINGS[kind]} are only counted`);
  }

  private withdraw(kind: Kind, id: string): void {
    this.byKind.get(kind)?.named.delete(id);
  }

  count(kind: Kind): number {
    const known = this.byKind.get(kind);
    return known === undefined ? 0 : known.named.size + known.unnamed;
  }

  /** The kinds of which something is left out that the operator has not allowed. */
  private get failing(): Kind[] {
    return FAILING.filter((kind) => this.count(kind) > 0 && !this.allowed.some((allowed) => allowed === kind));
  }

  /** The number of omissions that fail the copy. */
  get failed(): number {
    return sumOf(this.failing, (kind) => this.count(kind));
  }

  /** Returns the number of omissions under each heading. */
  counts(): Record<string, number> {
    const kinds = [...this.byKind.keys()].filter((kind) => this.count(kind) > 0);
    return Object.fromEntries(kinds.map((kind) => [HEADINGS[kind], this.count(kind)]));
  }

  /** Returns the kinds that the copies lack, of those that `--allow-missing` takes. */
  static missingIn(copies: readonly Omissions[]): Allowable[] {
    return ALLOWABLE.filter((kind) => copies.some((omissions) => omissions.count(kind) > 0));
  }

  /** Returns how to accept what the copies lack, or null if no further kind needs to be allowed. */
  static adviceOn(copies: readonly Omissions[]): string | null {
    const missing = Omissions.missingIn(copies);
    if (missing.every((kind) => copies[0].allowed.includes(kind))) return null;
    return `the copy lacks what is named above. To accept that, pass --allow-missing ${missing.join(',')}`;
  }
}
