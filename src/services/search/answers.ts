/** Answers a question about an index from this node's own keys, for the client's node or for a peer. */

import { type Allowance, Budget } from '../../base/budget.ts';
import { longReply, NO_ROOM_FOR_QUERIES, NO_ROOM_FOR_ROWS, ReplyError } from '../../base/errors.ts';
import type { Random } from '../../ports/clock.ts';
import { collectShare, type PipelineDeps } from '../../search/aggregation/pipeline.ts';
import { type Plan, parsePlan } from '../../search/aggregation/plan.ts';
import { shown } from '../../search/core/arguments.ts';
import { bytesOf, type Value } from '../../search/core/values.ts';
import { type Doc, MAX_INDEXED_BYTES } from '../../search/index/doc.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import type { Field, Schema } from '../../search/index/schema.ts';
import { contentOf, HIT_BYTES, type Hit, selectionOf } from '../../search/query/hits.ts';
import { type Content, type Found, LocalSearch, type Scope } from '../../search/query/local-search.ts';
import { DEFAULT_TIMEOUT_MS } from '../../search/query/options.ts';
import { QueryPace } from '../../search/query/pace.ts';
import { countsAll, parseRequest, type Request } from '../../search/query/request.ts';
import { countTerms, countWanted, listTags } from '../../search/query/term-counts.ts';
import type { Indexes, IndexesDeps } from './indexes.ts';
import { type Access, type Answer, NO_ANSWER, type Question } from './messages.ts';

/** The rows of aggregations and cursors may fill this share of the heap. */
export const ROWS_HEAP_SHARE = 1 / 8;
/** Those rows and everything else that running queries keep may together fill this share of the heap. */
export const QUERIES_HEAP_SHARE = 1 / 4;
/** An estimate of what a tag takes in the lists of `FT.TAGVALS`, in bytes. Its text belongs to the index. */
const TAG_BYTES = 32;
/** What a hit or a field takes in a reply beside its texts, in bytes. */
export const FRAME_BYTES = 16;

function whyNotIndexed({ key, failure }: Doc): string {
  if (failure === 'undecided') return `the FILTER of the index fails on the key '${shown(key)}'`;
  if (failure === 'mistyped') return `a value of the key '${shown(key)}' does not fit the type of its field`;
  return `the key '${shown(key)}' is too large to be indexed: its fields may have at most ${MAX_INDEXED_BYTES} bytes`;
}

export interface AnswersDeps extends IndexesDeps {
  readonly random: Random;
  readonly users: { decode(text: string): { selectors: readonly { mayUse(key: string, needs: number): boolean }[] } };
  readonly memory: { readonly reply: number };
}

/** The arguments of a question, parsed. */
export type Job = { readonly timeoutMs: number; readonly allowance: Allowance } & (
  | { readonly task: 'search'; readonly search: Request }
  | { readonly task: 'aggregate'; readonly search: Plan }
  | { readonly task: 'tags'; readonly field: Field }
);

function tagField({ byName }: Schema, name: string): Field {
  const field = byName.get(name);
  if (field?.type !== 'TAG') throw new ReplyError(field === undefined ? 'No such field' : 'Not a tag field');
  return field;
}

export class Answers implements PipelineDeps {
  readonly rowMemory: Budget;
  /** The memory of running queries, apart from the rows of aggregations. */
  readonly queryMemory: Budget;
  readonly random: () => number;
  private readonly deps: AnswersDeps;
  private readonly indexes: Indexes;

  constructor(deps: AnswersDeps, indexes: Indexes) {
    this.deps = deps;
    this.indexes = indexes;
    this.random = () => deps.random.next();
    const shareOfHeap = (share: number) => deps.host.heapLimitBytes() * share;
    this.rowMemory = new Budget(
      () => NO_ROOM_FOR_ROWS,
      () => shareOfHeap(ROWS_HEAP_SHARE),
    );
    this.queryMemory = new Budget(
      () => NO_ROOM_FOR_QUERIES,
      () => shareOfHeap(QUERIES_HEAP_SHARE) - this.rowMemory.usedBytes,
    );
  }

  parse({ task, args }: Question, schema: Schema, allowance: Allowance): Job {
    if (task === 'tags') return { task, field: tagField(schema, args[0]), timeoutMs: DEFAULT_TIMEOUT_MS, allowance };
    if (task === 'aggregate') {
      const plan = parsePlan(args, schema, this.deps.memory.reply, allowance);
      return { task, search: plan, timeoutMs: plan.timeoutMs, allowance };
    }
    const request = parseRequest(args, schema, allowance);
    return { task, search: request, timeoutMs: request.timeoutMs, allowance };
  }

  /**
   * Answers for the keys of some hash slots. The indexer must have caught up.
   * @param isInShare returns true for the slots of this node's share; null if the share has all slots
   */
  async answer(
    indexer: Indexer,
    question: Question,
    job: Job,
    isInShare: ((slot: number) => boolean) | null,
  ): Promise<Answer> {
    const hasSlot = isInShare ?? (() => true);
    const { index } = indexer;
    const { after, counts } = question;
    const pace = () => new QueryPace(this.indexes, indexer, job.timeoutMs);
    if (question.countsTerms && job.task !== 'tags')
      return { ...NO_ANSWER, parts: [...(await pace().run(countTerms(index, job.search, hasSlot)))] };

    const isAllowed = this.testOf(question.access);
    const isWanted = (doc: Doc) => hasSlot(doc.slot) && (after === undefined || doc.key > after) && isAllowed(doc.key);
    const { failed } = index;
    const unread = [...failed['too large'], ...failed.undecided].filter(isWanted);
    if (unread.length > 0 && !question.countsFailures) throw new ReplyError(`ERR ${whyNotIndexed(unread[0])}`);

    if (job.task === 'tags') {
      const tags: Value[] = [];
      await pace().run(
        listTags(index, job.field, isWanted, (tag) => {
          job.allowance.take(TAG_BYTES);
          tags.push(tag);
        }),
      );
      return { ...NO_ANSWER, parts: tags };
    }
    const scope: Scope = { isWanted, counts };
    const search = new LocalSearch(this.indexes, indexer, job.search, scope);
    if (job.task === 'aggregate') return { ...NO_ANSWER, ...(await collectShare(job.search, search, this)) };
    indexer.mustRun();
    // Monitors ask for the number of docs with `FT.INFO`, and the index knows it.
    const found =
      countsAll(job.search) && question.access === null && after === undefined
        ? { total: (isInShare === null ? index.text.totals : index.text.totalsIn(isInShare)).docs, hits: [] }
        : await this.findHits(job.search, search, indexer.schema);
    if (question.listsTooLarge)
      addKeys(
        job.search,
        found,
        unread.filter(({ failure }) => failure === 'too large'),
      );
    if (!question.countsFailures) return { ...NO_ANSWER, ...found };
    const mistyped = await pace().run(countWanted(failed.mistyped, isWanted));
    const last = unread.at(-1) ?? mistyped.last;
    const parts = last === null ? [] : [last.key, whyNotIndexed(last)];
    return { ...found, failures: unread.length + mistyped.count, parts };
  }

  private async findHits(request: Request, search: LocalSearch, schema: Schema): Promise<Found> {
    const maxBytes = this.deps.memory.reply;
    let bytes = 0;
    const count = (name: string, value: string) => {
      bytes += name.length + value.length + FRAME_BYTES;
      if (bytes > maxBytes) throw longReply(maxBytes);
    };
    const content: Content = {
      readsKeys: true,
      of({ doc }, items, meter) {
        const texts: string[] = [];
        request.allowance.take(2 * HIT_BYTES);
        for (const [name, value] of contentOf(request, schema, doc, items!, meter, maxBytes)) {
          count(name, value);
          request.allowance.take(bytesOf(name) + bytesOf(value));
          texts.push(name, value);
        }
        return texts;
      },
    };
    const found = await search.best(selectionOf(request), request.hasContent ? content : null);
    for (const { key, sortKey } of found.hits) count(key, typeof sortKey === 'string' ? sortKey : '');
    return found;
  }

  private testOf(access: Access | null): (key: string) => boolean {
    if (access === null) return () => true;
    const { user, needs, isInverted = false } = access;
    const selectors = this.deps.users.decode(user).selectors.filter((_, i) => access.selectors.includes(i));
    return (key) => selectors.some((selector) => selector.mayUse(key, needs)) !== isInverted;
  }
}

function addKeys(request: Request, found: Found, docs: readonly Doc[]): void {
  const hits = docs.map(({ key }): Hit => ({ key, distance: 0, score: 0, sortKey: null, content: [] }));
  found.hits = found.hits.concat(hits).sort(selectionOf(request).order);
  found.total += hits.length;
}
