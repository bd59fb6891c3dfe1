/**
 * Runs one query on one node, in time slices. It finds the matches in a snapshot of the index, and then reads their
 * keys.
 *
 * A key that has changed in between is tested again, so a reply never shows content that does not match. A few spare
 * hits are selected to replace those that drop out.
 */
import { PIECE_KEYS } from '../../background/task.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Items } from '../../crdt/core/items.ts';
import { Meter } from '../core/meter.ts';
import { Top } from '../core/top.ts';
import { KEY_STEP_BYTES, type Value } from '../core/values.ts';
import { type Doc, docOf, type LiveKey } from '../index/doc.ts';
import type { Indexer, IndexerDeps } from '../index/indexer.ts';
import { type InvertedIndex, isIn, type Snapshot } from '../index/inverted-index.ts';
import { RESTLESS } from '../index/key-reader.ts';
import { HIT_BYTES, type Hit, type Selection } from './hits.ts';
import { gatherNearest } from './nearest.ts';
import type { Search } from './options.ts';
import { QueryPace } from './pace.ts';
import { type Counts, type Ranking, rankingOf, statisticsOf } from './scoring.ts';

/** The spare hits of each try. */
const SPARE_HITS = [16, 1024, 65_536];
/** The steps for a doc, beside those of the query's conditions. */
const DOC_STEPS = 16;
const NO_CONTENT: Value[] = [];

/** The keys that one node searches. */
export interface Scope {
  /** Returns true if this node is responsible for the key in this query, and the user may read it. */
  isWanted(doc: Doc): boolean;
  /** The statistics of the whole index, if this node's own do not cover it. */
  readonly counts?: Counts;
}

/** A hit on the node that has found it. Its doc is valid only while the query runs. */
export interface Match extends Hit {
  readonly doc: Doc;
}

/** Makes the content of hits. */
export interface Content {
  /** True if the content needs the key's items, and not only its doc. */
  readonly readsKeys: boolean;
  /** Returns the content. It must have no other effect, because a result may be discarded. */
  of(match: Match, items: Items | null, meter: Meter): Value[];
}

export interface Found {
  /** The number of all matches. With `KNN` it may be lower, but not below the number of hits that were asked for. */
  total: number;
  hits: Hit[];
}

export class LocalSearch {
  readonly pace: QueryPace;
  private readonly deps: IndexerDeps;
  private readonly indexer: Indexer;
  private readonly index: InvertedIndex;
  private readonly search: Search;
  private readonly scope: Scope;
  private readonly ranking: Ranking | null;

  /** Prepares a query. The indexer must have caught up. */
  constructor(deps: IndexerDeps, indexer: Indexer, search: Search, scope: Scope) {
    const { index, schema } = indexer;
    this.deps = deps;
    this.indexer = indexer;
    this.index = index;
    this.search = search;
    this.scope = scope;
    this.pace = new QueryPace(deps, indexer, search.timeoutMs);
    this.ranking =
      search.scorer &&
      rankingOf(search.scorer, search.condition, schema, statisticsOf(index.text, scope.counts, search.allowance));
  }

  /** Finds the first hits in the order of `selection`. */
  async best(selection: Selection, content: Content | null): Promise<Found> {
    const { most, order } = selection;
    for (const spare of SPARE_HITS) {
      const found = await this.inSnapshot(async (snapshot) => {
        const room = content?.readsKeys && most > 0 ? most + spare : most;
        const { total, matches } = await this.select(snapshot, selection, room);
        const hits: Hit[] = [];
        // These many hits come before all that have not been read yet.
        let certain = 0;
        let at = 0;
        while (certain < most && at < matches.length) {
          const some = matches.slice(at, at + Math.min(PIECE_KEYS, most - certain));
          at += some.length;
          await this.fill(some, snapshot, content, selection, (hit, old) => {
            hits.push(hit);
            if (order(hit, old) <= 0) certain++;
          });
        }
        // A `KNN` does not count all matches, so it must assume that there are more.
        const mayHaveMore = matches.length < total || (this.search.knn !== null && matches.length >= most);
        if (certain < most && mayHaveMore) return null;
        return { total: total - (at - hits.length), hits: hits.sort(order).slice(0, most) };
      });
      if (found !== null) return found;
      await this.indexer.catchUp();
    }
    throw RESTLESS;
  }

  /** Passes all hits to `use`, in no particular order. The query must have no `KNN`. */
  each(content: Content, use: (hit: Hit) => void): Promise<void> {
    return this.inSnapshot(async (snapshot) => {
      const meter = new Meter(this.search.allowance);
      const matches: Match[] = [];
      const visit = this.visitor(snapshot, meter, undefined, (match) => matches.push(match));
      for (const _ of visit(this.candidates(meter))) {
        if (matches.length >= PIECE_KEYS) await this.fill(matches.splice(0), snapshot, content, undefined, use);
        if (this.pace.mustYield()) await this.pace.turn();
      }
      await this.fill(matches, snapshot, content, undefined, use);
    });
  }

  private async inSnapshot<T>(work: (snapshot: Snapshot) => Promise<T>): Promise<T> {
    const snapshot = this.index.openSnapshot();
    try {
      const result = await work(snapshot);
      this.indexer.mustRun();
      return result;
    } finally {
      this.index.closeSnapshot(snapshot);
    }
  }

  private candidates(meter: Meter): Iterable<readonly Doc[]> {
    const { index, search } = this;
    const { groups } = this.deps.store.keys;
    if (search.keys === null) return search.condition.candidates(index, meter);
    return [search.keys.flatMap((key) => index.get(key, groups.slotOf(key)) ?? [])];
  }

  private async select(snapshot: Snapshot, selection: Selection, room: number) {
    const { index, pace } = this;
    const { knn, keys, condition } = this.search;
    const meter = new Meter(this.search.allowance);
    const top = new Top<Match>(room, selection.order);
    const gatherer = {
      total: 0,
      limit: () => top.worst?.distance ?? Infinity,
      visit: this.visitor(snapshot, meter, selection, (match) => {
        gatherer.total++;
        if (top.offer(match) === undefined) meter.keep(HIT_BYTES);
      }),
    };
    if (knn !== null && keys === null && room > 0) await gatherNearest(knn, condition, index, gatherer, pace, meter);
    else await pace.run(gatherer.visit(this.candidates(meter)));
    return { total: gatherer.total, matches: await pace.run(top.sorted()) };
  }

  /**
   * Returns a function that tests lists of candidates. It passes each match to `use` once, however often it is listed.
   */
  private visitor(snapshot: Snapshot, meter: Meter, selection: Selection | undefined, use: (match: Match) => void) {
    const seen = new Uint8Array((this.index.idLimit >> 3) + 1);
    meter.keep(seen.length);
    const visit = (doc: Doc) => {
      if (!isIn(snapshot, doc) || seen[doc.id >> 3] & (1 << (doc.id & 7))) return;
      seen[doc.id >> 3] |= 1 << (doc.id & 7);
      const match = this.scope.isWanted(doc) ? this.matchOf(doc, meter, selection) : null;
      if (match !== null) use(match);
    };
    return function* (lists: Iterable<readonly Doc[]>): Work<void> {
      // An empty list takes a round too.
      for (const docs of lists)
        for (let i = 0, { length } = docs; i < length || i === 0; i++) {
          if (i < length) visit(docs[i]);
          if (meter.isDueAfter(DOC_STEPS)) yield;
        }
    };
  }

  private matchOf(doc: Doc, meter: Meter, selection: Selection | undefined): Match | null {
    const { condition, knn } = this.search;
    if (doc.failure !== null || !condition.test(doc, meter)) return null;
    const distance = knn === null ? 0 : knn.query.distanceOf(doc, meter);
    if (distance === null) return null;
    const score = this.ranking?.(doc, meter) ?? 0;
    const sortKey = selection?.sortKeyOf?.(doc, meter) ?? null;
    // Hits are ordered by texts that may be long.
    const textBytes = doc.key.length + (typeof sortKey === 'string' ? sortKey.length : 0);
    meter.spend(Math.floor(textBytes / KEY_STEP_BYTES));
    return { key: doc.key, distance, score, sortKey, content: NO_CONTENT, doc };
  }

  /** Adds the content to matches, and passes those that still match to `use`. */
  private async fill(
    matches: Match[],
    snapshot: Snapshot,
    content: Content | null,
    selection: Selection | undefined,
    use: (hit: Hit, old: Match) => void,
  ): Promise<void> {
    const { db, schema } = this.indexer;
    if (!content?.readsKeys) {
      for (const match of matches) {
        if (content !== null) match.content = content.of(match, null, new Meter());
        use(match, match);
        if (this.pace.mustYield()) await this.pace.turn();
      }
      return;
    }
    const byKey = new Map(matches.map((match) => [match.key, match]));
    const present = (live: LiveKey): Hit | null => {
      const meter = new Meter();
      let match: Match | null = byKey.get(live.key)!;
      if (!this.indexer.isUnchanged(live.key, live.slot, snapshot)) {
        const doc = docOf(schema, live);
        match = doc && this.matchOf(doc, meter, selection);
      }
      return match && { ...match, content: content.of(match, live.items, meter) };
    };
    await this.deps.reader.read([...byKey.keys()], {
      db,
      keyType: schema.keyType,
      pace: this.pace,
      look: present,
      use: ({ key }, hit) => hit !== null && use(hit, byKey.get(key)!),
    });
  }
}
