/**
 * The entry to search for the command handlers. This class asks all nodes for their part of a result (`scatter.ts`),
 * and merges the parts.
 */

import { Allowance, withAllowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import { tunable } from '../../base/tunable.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { finishRows } from '../../search/aggregation/pipeline.ts';
import type { Plan } from '../../search/aggregation/plan.ts';
import { shown } from '../../search/core/arguments.ts';
import { Top } from '../../search/core/top.ts';
import { bytesOf, compareValues } from '../../search/core/values.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import { type Hit, pageOf } from '../../search/query/hits.ts';
import { QueryPace } from '../../search/query/pace.ts';
import { MAX_NAMED_KEYS, type Request } from '../../search/query/request.ts';
import { addCounts, type Counts } from '../../search/query/scoring.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import { Definitions, nameOfId } from '../metadata/index-definitions.ts';
import { Answers, type Job } from './answers.ts';
import { Cursors, type Table } from './cursors.ts';
import { Indexes } from './indexes.ts';
import { type Answer, type Asked, bytesOfQuestion, lengthOf, type Question } from './messages.ts';
import { Scatter, type SearchesDeps } from './scatter.ts';

/** With this many hits outside a page, the page's keys are found first, so that the other hits are not read. */
const UNSHOWN_HITS = tunable('search-unshown-hits', 64, 1);
/** The merge of tags yields after this many. */
const STEP_TAGS = tunable('search-step-tags', 256, 1);

export const noSuchIndex = (name: string) => new ReplyError(`ERR ${shown(name)}: no such index`);

export interface Result {
  readonly request: Request;
  /** The number of all matches, of which `hits` has the page that was asked for. */
  readonly total: number;
  readonly hits: Hit[];
  readonly failures: number;
  /** One of the keys that `failures` counts, with the reason. */
  readonly failure?: readonly [key: string, why: string];
}

export class Searches {
  readonly definitions: Definitions;
  readonly indexes: Indexes;
  readonly cursors: Cursors;
  readonly answers: Answers;
  private readonly scatter: Scatter;
  private readonly cluster: Cluster | null;

  constructor(deps: SearchesDeps, cluster: Cluster | null, sites: SiteLinks | null) {
    this.cluster = cluster;
    this.indexes = new Indexes(deps, cluster?.uncommitted ?? null);
    this.cursors = new Cursors(deps.timers, deps.random);
    const { store, config, log } = deps;
    const { definitionMemory } = this.indexes;
    this.definitions = new Definitions({ store, config, log, definitionMemory }, cluster, sites, (id, value) => {
      this.indexes.define(id, value);
      if (value === null) for (const cursor of this.cursors.of(id)) this.cursors.close(cursor);
    });
    this.answers = new Answers(deps, this.indexes);
    this.scatter = new Scatter(deps, cluster, this);
    cluster?.singleCoordinator.agreeWhile(() => this.indexes.size > 0);
  }

  /**
   * Loads the definitions. Until their indexes are built, other replicas coordinate this node's keys and search them.
   */
  async open(): Promise<void> {
    await this.definitions.open();
    if (this.indexes.size > 0) this.cluster?.takeover.holdUntil(this.indexes.whenBuilt());
  }

  stop(): void {
    this.scatter.stop();
    this.indexes.stop();
    this.cursors.closeAll();
  }

  search(asked: Asked): Promise<Result> {
    return this.withIndexer(asked, async (indexer, allowance) => {
      const task = 'search';
      const first = this.answers.parse({ ...asked, task }, indexer.schema, allowance) as Job & { task: 'search' };
      const question = await this.withCounts(indexer, { ...asked, task }, first);
      const { hasContent, offset, count, knn } = first.search;
      // Each node contributes all its neighbours to a `KNN`, including those behind the page.
      const outside = Math.max(offset, knn === null || count === 0 ? 0 : knn.count - count);
      if (hasContent && UNSHOWN_HITS.isReachedBy(outside) && count <= MAX_NAMED_KEYS) {
        const { total, hits } = await this.pageWith(indexer, question, ['NOCONTENT'], allowance);
        const size = String(hits.length);
        const keys = hits.map(({ key }) => key);
        const page = await this.pageWith(indexer, question, ['LIMIT', '0', size, 'INKEYS', size, ...keys], allowance);
        // If the lengths differ, a key has changed between the two queries, and the full query runs below.
        if (page.hits.length === hits.length) return { ...page, total };
      }
      return this.resultOf(indexer, question, first);
    });
  }

  /** Runs an aggregation. The caller must release the memory of the table. */
  aggregate(asked: Asked): Promise<{ plan: Plan; table: Table }> {
    return this.withIndexer(asked, async (indexer, allowance) => {
      const question: Question = { ...asked, task: 'aggregate' };
      const job = this.answers.parse(question, indexer.schema, allowance) as Job & { task: 'aggregate' };
      const plan = job.search;
      using arrived = new Allowance(this.answers.rowMemory);
      const counted = await this.withCounts(indexer, question, job);
      const collected = await this.scatter.gather(indexer, counted, job, (answer) => {
        arrived.take(bytesOf(answer.parts));
        return answer;
      });
      const pace = new QueryPace(this.indexes, indexer, plan.timeoutMs);
      const rows = await pace.run(finishRows(plan, collected, arrived, this.answers));
      // A cursor must not keep the parsed query alive, which the plan's own columns refer to.
      const { shown, wholeKeySlot } = plan.columns;
      return { plan, table: { ...rows, columns: { shown, wholeKeySlot }, argumentBytes: lengthOf(asked.args) } };
    });
  }

  /** Resolves with the distinct tags of the field that `asked.args` names. */
  tags(asked: Asked): Promise<string[]> {
    return this.withIndexer(asked, async (indexer, allowance) => {
      const question: Question = { ...asked, task: 'tags' };
      const job = this.answers.parse(question, indexer.schema, allowance);
      const answers = await this.scatter.gather(indexer, question, job);
      return new QueryPace(this.indexes, indexer, job.timeoutMs).run(sortedTags(answers));
    });
  }

  /**
   * Runs `work`, and runs it again with the index of that time while nodes are not ready to answer. The question's
   * memory is counted throughout, and each attempt has an allowance of its own.
   */
  private withIndexer<T>(asked: Asked, work: (indexer: Indexer, allowance: Allowance) => Promise<T>): Promise<T> {
    const { queryMemory } = this.answers;
    return withAllowance(queryMemory, (throughout) => {
      throughout.take(bytesOfQuestion(asked));
      return this.scatter.persevere(() => {
        const indexer = this.indexes.get(asked.id);
        if (indexer === undefined) throw noSuchIndex(nameOfId(asked.id));
        return withAllowance(queryMemory, (allowance) => work(indexer, allowance));
      });
    });
  }

  /**
   * Adds the statistics of the whole index to a question that needs scores. Even a node with a copy of every key can't
   * use its own statistics, because it may lack the latest writes to the keys that others coordinate.
   */
  private async withCounts(indexer: Indexer, question: Question, job: Job): Promise<Question> {
    const needsCounts = job.task !== 'tags' && job.search.scorer !== null && !job.search.words.isEmpty;
    if (!needsCounts || this.scatter.isAlone) return question;
    const answers = await this.scatter.gather(indexer, { ...question, countsTerms: true }, job);
    const counts = answers.flatMap(({ parts }) => (parts.length === 0 ? [] : [parts as Counts]));
    return { ...question, counts: addCounts(counts) };
  }

  private pageWith(indexer: Indexer, asked: Question, more: string[], allowance: Allowance): Promise<Result> {
    const question = { ...asked, args: [...asked.args, ...more] };
    const job = this.answers.parse(question, indexer.schema, allowance) as Job & { task: 'search' };
    return this.resultOf(indexer, question, job);
  }

  private async resultOf(indexer: Indexer, question: Question, job: Job & { task: 'search' }): Promise<Result> {
    const request = job.search;
    const answers = await this.scatter.gather(indexer, question, job);
    const sum = (what: 'total' | 'failures') => answers.reduce((n, answer) => n + answer[what], 0);
    const lists = answers.map(({ hits }) => hits);
    const hits = await new QueryPace(this.indexes, indexer, job.timeoutMs).run(pageOf(request, lists));
    const total = Math.min(sum('total'), request.knn?.count ?? Infinity);
    const failure = answers.find(({ parts }) => parts.length > 0)?.parts as [string, string] | undefined;
    return { request, total, failures: sum('failures'), hits, ...(failure && { failure }) };
  }
}

function* sortedTags(answers: readonly Answer[]): Work<string[]> {
  const top = new Top<string>(Infinity, compareValues);
  for (const { parts } of answers)
    for (const tag of parts) {
      top.offer(tag as string);
      if (STEP_TAGS.countIf(top.items.length % STEP_TAGS.value === 0)) yield;
    }
  return (yield* top.sorted()).filter((tag, i, all) => tag !== all[i - 1]);
}
