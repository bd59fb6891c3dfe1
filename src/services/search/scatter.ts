/**
 * Runs a search query across the cluster by scatter-gather. The client's node sends the query to every node with a
 * share of the keys (`shares.ts`), and collects the answers. The result is complete or an error, never partial: while a
 * node builds its index or catches up, the query waits and retries.
 */

import { withAllowance } from '../../base/budget.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { EXPELLED, longReply, ReplyError, RetryableError } from '../../base/errors.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_SEARCH } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import { sleep } from '../../ports/clock.ts';
import { bytesOf } from '../../search/core/values.ts';
import { BUILDING, type Indexer } from '../../search/index/indexer.ts';
import { askLeaseHolders } from '../keyspace/peer-barrier.ts';
import type { Definitions } from '../metadata/index-definitions.ts';
import { readEntries, writeEntries } from '../metadata/setting-entries.ts';
import type { Answers, AnswersDeps, Job } from './answers.ts';
import type { Indexes } from './indexes.ts';
import {
  type Answer,
  bytesOfHits,
  bytesOfQuestion,
  NO_ANSWER,
  type Question,
  readOutcome,
  readQuestion,
  writeOutcome,
  writeQuestion,
} from './messages.ts';
import { Shares } from './shares.ts';

/** The part of `Searches` that answers this node's share of a question. */
interface SearchesView {
  readonly definitions: Definitions;
  readonly indexes: Indexes;
  readonly answers: Answers;
}

/**
 * How long a query waits for nodes that are building their indexes or catching up, in ms. `NODES_TIMEOUT_MS` applies
 * while too many nodes are unreachable.
 */
const BUILD_TIMEOUT_MS = 60_000;
const NODES_TIMEOUT_MS = 5000;
/** How long a node waits for its index to catch up before it responds that the index is being built, in ms. */
const CATCH_UP_MS = 1000;
/** The time that is added to the query's own timeout for an RPC to a peer, in ms. */
const ANSWER_MS = 3000;
/** The pause before a query is retried, and the interval at which a queried peer's health is checked, in ms. */
const REST_MS = 50;

const INCOMPLETE = new RetryableError(
  'TRYAGAIN nodes are unreachable or catching up, so the search might not find all keys',
);

/** Compares errors by their messages, because an error from another node is a different object. */
const is = (error: unknown, known: ReplyError) => error instanceof ReplyError && error.message === known.message;

export interface SearchesDeps extends AnswersDeps {
  readonly config: Config;
}

export class Scatter {
  private readonly deps: SearchesDeps;
  private readonly cluster: Cluster | null;
  private readonly shares: Shares | null;
  private readonly searches: SearchesView;
  private isStopped = false;

  constructor(deps: SearchesDeps, cluster: Cluster | null, searches: SearchesView) {
    this.deps = deps;
    this.cluster = cluster;
    this.shares = cluster && new Shares(cluster, deps.store);
    this.searches = searches;
    cluster?.rpc.onByHand(ASK_SEARCH, (peer, r, w) => this.onQuestion(peer, r, w));
  }

  /** True if this node answers for all keys by itself. */
  get isAlone(): boolean {
    return this.cluster?.status.isAlone ?? true;
  }

  stop(): void {
    this.isStopped = true;
  }

  /** Runs `attempt`, and repeats it for a while if it fails because nodes are not ready to answer. */
  async persevere<T>(attempt: () => Promise<T>): Promise<T> {
    const { time } = this.deps.store;
    const began = time.monotonic();
    for (let heardAt = began; ;) {
      try {
        return await attempt();
      } catch (error) {
        const now = time.monotonic();
        if (!is(error, BUILDING) && !is(error, INCOMPLETE)) throw error;
        if (this.shares?.reachesHomes(this.deps.config.num('cluster-r')) ?? true) heardAt = now;
        if (this.isStopped || now - began > BUILD_TIMEOUT_MS || now - heardAt > NODES_TIMEOUT_MS) throw error;
      }
      await sleep(this.deps.timers, REST_MS);
    }
  }

  /**
   * Resolves with the answers of all nodes. Each key is covered by exactly one of them.
   * @param admit gets each answer as it arrives, and may throw to refuse it
   */
  async gather(indexer: Indexer, question: Question, job: Job, admit = (answer: Answer) => answer): Promise<Answer[]> {
    const { cluster } = this;
    if (cluster?.status.isExpelled) throw EXPELLED;
    if (cluster === null || cluster.status.isAlone) return [admit(await this.answer(indexer, question, job, null))];
    indexer.mustRun();
    const shares = this.shares!.divide();
    if (shares === null || !this.shares!.mayAnswer(shares.get(null)!)) throw INCOMPLETE;
    // All nodes are awaited, so that none of them works on two tries of one query.
    const outcomes = await Promise.allSettled(
      [...shares].map(([peer, share]) =>
        (peer === null ? this.answer(indexer, question, job, share) : this.ask(peer, question, job, share)).then(admit),
      ),
    );
    const answers = outcomes.map((outcome) => {
      if (outcome.status === 'rejected') throw outcome.reason;
      return outcome.value;
    });
    // Check again, because this node may have stalled, which it detects only when a timer runs.
    if (!this.shares!.mayAnswer(shares.get(null)!)) throw INCOMPLETE;
    return answers;
  }

  private async ask(peer: Peer, question: Question, { timeoutMs, allowance }: Job, share: Buffer): Promise<Answer> {
    const fill = (w: ByteWriter) => {
      w.str(share.latin1Slice());
      writeEntries(w, new Map([[question.id, this.searches.definitions.map.entries.get(question.id)!]]));
      writeQuestion(w, question);
    };
    const call = this.cluster!.rpc.call(peer, ASK_SEARCH, fill, timeoutMs + ANSWER_MS).catch(() => {
      throw INCOMPLETE;
    });
    const outcome = readOutcome(await this.unless(call, REST_MS, () => (peer.isHealthy ? null : INCOMPLETE)));
    if (outcome instanceof ReplyError) throw outcome;
    // The parts of an aggregation are rows, which have a budget of their own.
    const hasRows = question.task === 'aggregate' && !question.countsTerms;
    allowance.take(bytesOfHits(outcome.hits) + (hasRows ? 0 : bytesOf(outcome.parts)));
    return outcome;
  }

  private async onQuestion(peer: Peer, r: ByteReader, w: ByteWriter): Promise<void> {
    const { definitions, indexes, answers } = this.searches;
    const [share, theirs, question] = [Buffer.from(r.str(), 'latin1'), readEntries(r), readQuestion(r)];
    const start = w.pos;
    try {
      if (this.cluster!.rpc.isMember(peer.id)) await definitions.map.take(theirs);
      const indexer = indexes.get(question.id);
      if (indexer === undefined || definitions.map.entries.get(question.id)?.value !== theirs.get(question.id)?.value) {
        definitions.map.correctPeer(peer, question.id);
        throw INCOMPLETE;
      }
      if (!this.shares!.mayAnswer(share)) throw INCOMPLETE;
      const answer = await withAllowance(answers.queryMemory, (allowance) => {
        allowance.take(bytesOfQuestion(question));
        return this.answer(indexer, question, answers.parse(question, indexer.schema, allowance), share);
      });
      if (!this.shares!.mayAnswer(share)) throw INCOMPLETE;
      writeOutcome(w, answer);
      if (w.pos > this.deps.memory.reply) throw longReply(this.deps.memory.reply);
    } catch (error) {
      w.pos = start;
      writeOutcome(w, error instanceof ReplyError ? error : new ReplyError(`ERR ${error}`));
    }
  }

  /** Answers for this node's share, or for all keys if `share` is null. */
  private async answer(indexer: Indexer, question: Question, job: Job, share: Buffer | null): Promise<Answer> {
    if (share?.every((byte) => byte === 0)) return NO_ANSWER;
    if (share !== null) await Promise.all(askLeaseHolders(this.cluster!)).catch(() => Promise.reject(INCOMPLETE));
    await this.unless(indexer.catchUp(), CATCH_UP_MS, () => BUILDING);
    return this.searches.answers.answer(indexer, question, job, share && ((slot) => this.shares!.has(share, slot)));
  }

  /** Waits for `work`, but calls `reason` every `everyMs` and rejects as soon as that returns an error. */
  private unless<T>(work: Promise<T>, everyMs: number, reason: () => ReplyError | null): Promise<T> {
    return new Promise((resolve, reject) => {
      const timer = this.deps.timers.every(everyMs, () => {
        const error = this.isStopped ? INCOMPLETE : reason();
        if (error === null) return;
        timer.cancel();
        reject(error);
      });
      void work.then(resolve, reject).then(() => timer.cancel());
    });
  }
}
