/**
 * Runs a search query across the cluster by scatter-gather. The client's node sends the query to every node with a
 * share of the keys (`shares.ts`), and merges the results. The result is complete or an error, never partial: while a
 * node builds its index or catches up, the query waits and retries.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { EXPELLED, ReplyError } from '../../base/errors.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_SEARCH, type CallError } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import { shown } from '../../search/core/arguments.ts';
import { type Doc, MAX_INDEXED_BYTES } from '../../search/index/doc.ts';
import { BUILDING, type Indexer } from '../../search/index/indexer.ts';
import { pageOf } from '../../search/query/hits.ts';
import { LocalSearch } from '../../search/query/local-search.ts';
import { MAX_NAMED_KEYS, parseRequest, type Request } from '../../search/query/request.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import { Definitions, nameOfId } from '../metadata/index-definitions.ts';
import { readEntries, writeEntries } from '../metadata/setting-entries.ts';
import { Indexes, type IndexesDeps } from './indexes.ts';
import {
  type Access,
  type Answer,
  type Question,
  readOutcome,
  readQuestion,
  writeOutcome,
  writeQuestion,
} from './messages.ts';
import { Shares } from './shares.ts';

/**
 * How long a query waits for nodes that are building their indexes or catching up, in ms. `NODES_PATIENCE_MS` applies
 * while too many nodes are unreachable.
 */
const BUILD_PATIENCE_MS = 60_000;
const NODES_PATIENCE_MS = 5000;
/** How long a node waits for its index to catch up before it responds that the index is being built, in ms. */
const CATCH_UP_MS = 1000;
/** The time that is added to the query's own timeout for an RPC to a peer, in ms. */
const ANSWER_MS = 3000;
/** The pause before a query is retried, and the interval at which a queried peer's health is checked, in ms. */
const REST_MS = 50;
/** From this offset on the keys of a page are found first, so that the hits before it are not read. */
const FAR_OFFSET = 64;

const INCOMPLETE = new ReplyError(
  'TRYAGAIN nodes are unreachable or catching up, so the search might not find all keys',
);
export const OLD_RELEASE = new ReplyError('ERR search needs every node to run release 0.5.0 or later');
export const noSuchIndex = (name: string) => new ReplyError(`ERR ${shown(name)}: no such index`);

const tooLarge = ({ key }: Doc) =>
  new ReplyError(
    `ERR the key '${shown(key)}' is too large to be indexed: its fields may have at most ${MAX_INDEXED_BYTES} bytes`,
  );
/** Compares errors by their messages, because an error from another node is a different object. */
const is = (error: unknown, known: ReplyError) => error instanceof ReplyError && error.message === known.message;

interface Deps extends IndexesDeps {
  readonly config: Config;
  readonly users: { decode(text: string): { selectors: readonly { mayUse(key: string, needs: number): boolean }[] } };
  readonly memory: { readonly reply: number };
}

export interface Result extends Answer {
  readonly request: Request;
}

export class Searches {
  readonly definitions: Definitions;
  readonly indexes: Indexes;
  private readonly deps: Deps;
  private readonly cluster: Cluster | null;
  private readonly shares: Shares | null;
  private isStopped = false;

  constructor(deps: Deps, cluster: Cluster | null, sites: SiteLinks | null) {
    this.deps = deps;
    this.cluster = cluster;
    this.shares = cluster && new Shares(cluster, deps.store);
    this.indexes = new Indexes(deps, cluster?.uncommitted ?? null);
    this.definitions = new Definitions(deps, cluster, sites, (id, value) => this.indexes.define(id, value));
    cluster?.rpc.on(ASK_SEARCH, (peer, r, w) => this.onQuestion(peer, r, w));
  }

  stop(): void {
    this.isStopped = true;
    this.indexes.stop();
  }

  /** The number of all matches, and the page of hits that is asked for. */
  async search(question: Question): Promise<Result> {
    const { time } = this.deps.store;
    const began = time.monotonic();
    for (let heardAt = began; ; ) {
      try {
        return await this.searchOnce(question);
      } catch (error) {
        const now = time.monotonic();
        if (!is(error, BUILDING) && !is(error, INCOMPLETE)) throw error;
        if (this.shares?.reachesHomes(this.deps.config.num('cluster-r')) ?? true) heardAt = now;
        if (this.isStopped || now - began > BUILD_PATIENCE_MS || now - heardAt > NODES_PATIENCE_MS) throw error;
      }
      await new Promise<void>((resolve) => this.deps.timers.after(REST_MS, resolve));
    }
  }

  private async searchOnce(question: Question): Promise<Result> {
    const indexer = this.indexes.get(question.id);
    if (indexer === undefined) throw noSuchIndex(nameOfId(question.id));
    const request = parseRequest(question.args, indexer.schema);
    if (request.hasContent && request.offset >= FAR_OFFSET && request.count <= MAX_NAMED_KEYS) {
      const gatherWith = (...more: string[]) => {
        const args = [...question.args, ...more];
        return this.gather(indexer, { ...question, args }, parseRequest(args, indexer.schema));
      };
      const { total, hits } = await gatherWith('NOCONTENT');
      const count = String(hits.length);
      const page = await gatherWith('LIMIT', '0', count, 'INKEYS', count, ...hits.map(({ key }) => key));
      // If the lengths differ, a key has changed between the two queries, and the full query runs below.
      if (page.hits.length === hits.length) return { ...page, total };
    }
    return this.gather(indexer, question, request);
  }

  private async gather(indexer: Indexer, question: Question, request: Request): Promise<Result> {
    const { cluster } = this;
    if (cluster?.status.isExpelled) throw EXPELLED;
    const answers =
      cluster === null || cluster.status.isAlone
        ? [await this.answer(indexer, question, request, null)]
        : await this.askAll(indexer, question, request);
    const sum = (what: 'total' | 'failures') => answers.reduce((n, answer) => n + answer[what], 0);
    const hits = answers.flatMap((answer) => answer.hits);
    const total = Math.min(sum('total'), request.knn?.count ?? Infinity);
    return { request, total, failures: sum('failures'), hits: pageOf(request, hits) };
  }

  private async askAll(indexer: Indexer, question: Question, request: Request): Promise<Answer[]> {
    indexer.mustRun();
    const shares = this.shares!.divide();
    if (shares === null || !this.shares!.mayAnswer(shares.get(null)!)) throw INCOMPLETE;
    // all are awaited, so that a node never works on two tries of one query
    const outcomes = await Promise.allSettled(
      [...shares].map(([peer, share]) =>
        peer === null ? this.answer(indexer, question, request, share) : this.ask(peer, question, request, share),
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

  private async ask(peer: Peer, question: Question, { timeoutMs }: Request, share: Buffer): Promise<Answer> {
    const fill = (w: ByteWriter) => {
      w.str(share.latin1Slice());
      writeEntries(w, new Map([[question.id, this.definitions.map.entries.get(question.id)!]]));
      writeQuestion(w, question);
    };
    const call = this.cluster!.rpc.call(peer, ASK_SEARCH, fill, timeoutMs + ANSWER_MS).catch((error: CallError) => {
      throw error.isUnknown ? OLD_RELEASE : INCOMPLETE;
    });
    const outcome = readOutcome(await this.unless(call, REST_MS, () => (peer.isHealthy ? null : INCOMPLETE)));
    if (outcome instanceof ReplyError) throw outcome;
    return outcome;
  }

  private async onQuestion(peer: Peer, r: ByteReader, w: ByteWriter): Promise<void> {
    const { definitions } = this;
    const [share, theirs, question] = [Buffer.from(r.str(), 'latin1'), readEntries(r), readQuestion(r)];
    try {
      if (this.cluster!.rpc.isMember(peer.id)) await definitions.map.take(theirs);
      const indexer = this.indexes.get(question.id);
      if (indexer === undefined || definitions.map.entries.get(question.id)?.value !== theirs.get(question.id)?.value) {
        definitions.map.remindPeer(peer);
        throw INCOMPLETE;
      }
      if (!this.shares!.mayAnswer(share)) throw INCOMPLETE;
      const answer = await this.answer(indexer, question, parseRequest(question.args, indexer.schema), share);
      if (!this.shares!.mayAnswer(share)) throw INCOMPLETE;
      writeOutcome(w, answer);
    } catch (error) {
      writeOutcome(w, error instanceof ReplyError ? error : new ReplyError(`ERR ${error}`));
    }
  }

  /** @param share null for all keys */
  private async answer(indexer: Indexer, question: Question, request: Request, share: Buffer | null): Promise<Answer> {
    const { after, countsFailures } = question;
    if (share?.every((byte) => byte === 0)) return { total: 0, failures: 0, hits: [] };
    if (share !== null) await this.shares!.hearLeaseHolders().catch(() => Promise.reject(INCOMPLETE));
    await this.unless(indexer.catchUp(), CATCH_UP_MS, () => BUILDING);
    const isAllowed = this.testOf(question.access);
    const isWanted = (doc: Doc) =>
      (share === null || this.shares!.has(share, doc.slot)) &&
      (after === undefined || doc.key > after) &&
      isAllowed(doc.key);
    const { failed } = indexer.index;
    const unread = [...failed['too large']].filter(isWanted);
    if (unread.length > 0 && !countsFailures) throw tooLarge(unread[0]);
    const failures = countsFailures ? unread.length + [...failed.mistyped].filter(isWanted).length : 0;
    const sought = { request, isWanted, maxBytes: this.deps.memory.reply };
    return { ...(await new LocalSearch(this.indexes, indexer, sought).run()), failures };
  }

  private testOf(access: Access | null): (key: string) => boolean {
    if (access === null) return () => true;
    const { user, needs, isInverted = false } = access;
    const selectors = this.deps.users.decode(user).selectors.filter((_, i) => access.selectors.includes(i));
    return (key) => selectors.some((selector) => selector.mayUse(key, needs)) !== isInverted;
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
