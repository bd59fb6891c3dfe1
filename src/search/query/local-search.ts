/**
 * Runs one search query on one node, in time slices. It selects hits from a snapshot of the index, and then reads their
 * keys.
 *
 * A key that has changed in between is tested again, so a reply never shows content that does not match. A few spare
 * hits are selected to replace those that drop out.
 */
import { PIECE_KEYS } from '../../background/task.ts';
import { longReply, ReplyError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import { type Doc, docOf, type LiveKey } from '../index/doc.ts';
import type { Indexer, IndexerDeps } from '../index/indexer.ts';
import { isIn, type Snapshot } from '../index/inverted-index.ts';
import { type Pace, RESTLESS } from '../index/key-reader.ts';
import { Meter } from './conditions.ts';
import { contentOf, type Hit, hitOf, selectionOf, TopHits } from './hits.ts';
import type { Request } from './request.ts';

/** The spare hits of each try. */
const SPARE_HITS = [16, 1024, 65_536];
/** Long queries together run for about `SLICE_MS` before they yield. Each reads the clock every `CLOCK_STEPS` steps. */
const SLICE_MS = 2;
const CLOCK_STEPS = 8192;
/** The steps for a doc, beside those of the query's conditions. */
const DOC_STEPS = 16;
/** What a hit or a field takes in a reply beside its texts. */
const FRAME_BYTES = 16;
const TIMED_OUT = new ReplyError('Timeout limit was reached');

export interface Found {
  total: number;
  hits: Hit[];
}

export interface Sought {
  readonly request: Request;
  /** Returns true if this node is responsible for the key in this query, and the user may read it. */
  isWanted(doc: Doc): boolean;
  readonly maxBytes: number;
}

export class LocalSearch implements Pace {
  private readonly deps: IndexerDeps;
  private readonly indexer: Indexer;
  private readonly sought: Sought;
  /** In monotonic ms. */
  private readonly deadline: number;
  private sliceEnd: number;
  private bytes = 0;

  constructor(deps: IndexerDeps, indexer: Indexer, sought: Sought) {
    this.deps = deps;
    this.indexer = indexer;
    this.sought = sought;
    this.deadline = deps.store.time.monotonic() + sought.request.timeoutMs;
    this.sliceEnd = deps.store.time.monotonic() + SLICE_MS;
  }

  mustYield(): boolean {
    return this.deps.store.time.monotonic() >= this.sliceEnd;
  }

  async turn(): Promise<void> {
    this.deps.longQueries++;
    await new Promise<void>((resolve) => this.deps.timers.endOfTick(resolve));
    const sliceMs = SLICE_MS / this.deps.longQueries--;
    this.indexer.mustRun();
    const now = this.deps.store.time.monotonic();
    if (now > this.deadline) throw TIMED_OUT;
    this.sliceEnd = now + sliceMs;
  }

  /** The indexer must have caught up. */
  async run(): Promise<Found> {
    const { indexer } = this;
    const { index } = indexer;
    const { request } = this.sought;
    const { most } = selectionOf(request);
    const readsKeys = request.hasContent && most > 0;
    for (const spare of SPARE_HITS) {
      const snapshot = index.openSnapshot();
      this.bytes = 0;
      try {
        const work = this.select(snapshot, readsKeys ? most + spare : most);
        let step = work.next();
        for (; !step.done; step = work.next()) if (this.mustYield()) await this.turn();
        const found = readsKeys ? await this.withContent(step.value, snapshot) : step.value;
        indexer.mustRun();
        for (const { key, sortKey } of found?.hits ?? []) this.count(key, typeof sortKey === 'string' ? sortKey : '');
        if (found !== null) return found;
      } finally {
        index.closeSnapshot(snapshot);
      }
      await indexer.catchUp();
    }
    throw RESTLESS;
  }

  private *select(snapshot: Snapshot, most: number): Work<Found> {
    const { index } = this.indexer;
    const { request, isWanted } = this.sought;
    const { groups } = this.deps.store.keys;
    const top = new TopHits(most, selectionOf(request).order);
    const seen = new Uint8Array((index.idLimit >> 3) + 1);
    const meter = new Meter();
    const named = request.keys?.flatMap((key) => index.get(key, groups.slotOf(key)) ?? []);
    let total = 0;
    const visit = (doc: Doc) => {
      if (!isIn(snapshot, doc) || seen[doc.id >> 3] & (1 << (doc.id & 7))) return;
      seen[doc.id >> 3] |= 1 << (doc.id & 7);
      const hit = isWanted(doc) ? hitOf(request, doc, meter) : null;
      if (hit === null) return;
      total++;
      top.offer(hit);
    };
    // an empty list takes a round too
    for (const docs of named ? [named] : request.condition.candidates(index, meter))
      for (let i = 0, { length } = docs; i < length || i === 0; i++) {
        if (i < length) visit(docs[i]);
        meter.steps += DOC_STEPS;
        if (meter.steps < CLOCK_STEPS) continue;
        meter.steps = 0;
        yield;
      }
    return { total, hits: yield* top.sorted() };
  }

  /** Adds the content to the selected hits. Returns null if more hits dropped out than there were spares. */
  private async withContent(selected: Found, snapshot: Snapshot): Promise<Found | null> {
    const { db, schema } = this.indexer;
    const { most, order } = selectionOf(this.sought.request);
    const hits: Hit[] = [];
    let { total } = selected;
    // hits that come before all that are not read yet
    let certain = 0;
    for (let at = 0; certain < most && at < selected.hits.length; ) {
      const some = selected.hits.slice(at, at + Math.min(PIECE_KEYS, most - certain));
      const byKey = new Map(some.map((hit) => [hit.key, hit]));
      at += some.length;
      await this.deps.reader.read([...byKey.keys()], {
        db,
        keyType: schema.keyType,
        pace: this,
        look: (live) => this.present(byKey.get(live.key)!, live, snapshot),
        use: ({ key }, hit) => {
          if (hit === null) total--;
          else hits.push(hit);
          if (hit !== null && order(hit, byKey.get(key)!) <= 0) certain++;
        },
      });
    }
    if (certain < most && selected.hits.length < selected.total) return null;
    return { total, hits: hits.sort(order).slice(0, most) };
  }

  /** A hit as its key is now; null if that no longer matches. */
  private present(old: Hit, live: LiveKey, snapshot: Snapshot): Hit | null {
    const { schema } = this.indexer;
    const { request } = this.sought;
    const isUnchanged = this.indexer.isUnchanged(live.key, live.slot, snapshot);
    const hit = isUnchanged ? old : hitOf(request, docOf(schema, live), new Meter());
    if (hit === null) return null;
    hit.content = [];
    for (const [name, value] of contentOf(request, schema, hit, live.items, this.sought.maxBytes)) {
      this.count(name, value);
      hit.content.push(name, value);
    }
    return hit;
  }

  private count(name: string, value: string): void {
    this.bytes += name.length + value.length + FRAME_BYTES;
    if (this.bytes > this.sought.maxBytes) throw longReply(this.sought.maxBytes);
  }
}
