/**
 * Runs an MGET, EXISTS or TOUCH over several coordinators as a *split read*, which is isolated without leases. This is
 * optimistic concurrency control for reads. docs/internals/REPLICATION.md has the argument for its safety.
 *
 * In one *round* each coordinator gets a part with its keys (`commands/keys/read-parts`), and with the latest *mark*
 * that this node has from it (`store/keyspace/change-numbers`). If no key has changed since its mark, the values were
 * all current when the round began. Otherwise the round is repeated with the new marks. A read that does not succeed
 * this way *runs whole*: it is routed like an internal command, and so takes leases.
 *
 * Invariant: of two reads of one connection that share a key, the later one never shows an earlier moment. So a read
 * that is repeated repeats the later ones on its keys, and the reads are answered in their order.
 */
import { ByteReader, ByteWriter, copyOf } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import {
  ANSWERED,
  CHANGED,
  type Mark,
  NO_MARK,
  partNameOf,
  REPLY_HEADER_BYTES,
  readReply,
  writeRequest,
} from '../../commands/keys/read-parts.ts';
import { type Client, type ReplyPlaceholder, SEVERAL } from '../../connection/client.ts';
import { Argv } from '../../resp/argv.ts';
import { InternalClient } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import type { ForwardSender } from '../forwarding/sender.ts';
import { hashOfKey } from './connection-order.ts';
import { joinReplies } from './joined-reply.ts';

type RunnerView = Pick<
  Runner,
  'server' | 'keys' | 'output' | 'internalClients' | 'placeholderForForwarded' | 'beginTick'
>;

type ClusterView = Pick<Cluster, 'majorityKeys' | 'routeOf'>;

/** A read runs whole after this many of its rounds have met a change. */
export const MAX_FAILED_ROUNDS = tunable('split-read-rounds', 3, 1);
/**
 * With this many unanswered reads, a connection's next command waits for all of them. That limits the memory of their
 * replies, and the work that one repeated read can cause.
 */
export const MAX_OPEN_READS = tunable('open-split-reads', 64, 1);

/**
 * - `due`: the read needs a round.
 * - `sent`: it waits for the parts of its round.
 * - `valid`: all parts of its round were answered.
 * - `needs-leases`: it will run whole when the earlier reads of its connection are answered.
 * - `leasing`: it runs whole.
 */
type State = 'due' | 'sent' | 'valid' | 'needs-leases' | 'leasing';

interface Read {
  readonly command: Command;
  readonly argv: Argv;
  readonly positions: readonly number[];
  /** The client's database and protocol when it sent the read. */
  readonly db: number;
  readonly resp: 2 | 3;
  readonly placeholder: ReplyPlaceholder;
  state: State;
  /** The round that counts, while the read is `sent` or `valid`. Otherwise null. */
  round: Round | null;
  failedRounds: number;
}

interface Round {
  readonly partOfKey: readonly number[];
  /** The replies that have arrived, by the index of their part, and their total size. */
  readonly replies: Buffer[];
  bytes: number;
  /** The number of parts that have not replied. */
  open: number;
  hasChange: boolean;
  /** True if a part has failed or is too large, which another round would not mend. */
  isHopeless: boolean;
  /** The time for which the coordinators have run the parts. */
  microseconds: number;
}

/** The unanswered reads of one connection, oldest first. */
interface Pipeline {
  readonly client: Client;
  readonly reads: Read[];
  isScheduled: boolean;
}

export class SplitReads {
  /** Counters of split reads, of their rounds, and of those among them that have run whole. */
  readonly stats = { splitReads: 0, splitRounds: 0, splitsRunWhole: 0 };
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private readonly sender: ForwardSender;
  /** The latest mark of each coordinator. `this` stands for this node. */
  private readonly marks = new WeakMap<object, Mark>();
  private readonly pipelines = new WeakMap<Client, Pipeline>();
  /** The pipelines whose next read would run whole, but whose client has too many unread replies. */
  private readonly parked = new Set<Pipeline>();
  /** The client in whose name parts are sent. The real one may have selected another database since. */
  private readonly standIn = new InternalClient(() => {});
  private readonly w = ByteWriter.scratch();
  private readonly partArgv = new Argv();

  constructor(runner: RunnerView, cluster: ClusterView, sender: ForwardSender) {
    this.runner = runner;
    this.cluster = cluster;
    this.sender = sender;
    this.standIn.routing.written = null;
  }

  /** Begins a connection's read. A placeholder keeps the position of the reply in the client's output. */
  begin(client: Client, command: Command, argv: Argv, positions: readonly number[]): 'forward' {
    client.underWay.noteLane(SEVERAL, false);
    const placeholder = this.runner.placeholderForForwarded(client, command, argv);
    const pipeline = this.pipelines.getOrInsertComputed(client, newPipeline);
    const { db, resp } = client;
    const read: Read = {
      command,
      argv: Argv.from([argv]),
      positions,
      db,
      resp,
      placeholder,
      state: 'due',
      round: null,
      failedRounds: 0,
    };
    this.stats.splitReads++;
    const count = pipeline.reads.push(read);
    if (MAX_OPEN_READS.isReachedBy(count) || !client.routing.runsBeside) client.underWay.hasBarrier = true;
    if (pipeline.reads.some(runsWhole)) this.schedule(pipeline);
    else this.sendRound(pipeline, read);
    return 'forward';
  }

  /** Continues the pipelines whose clients have read their replies. It is called every few ms. */
  sweep(): void {
    for (const pipeline of this.parked) {
      if (pipeline.client.isSlowReader) continue;
      this.parked.delete(pipeline);
      this.schedule(pipeline);
    }
  }

  // ------------------------------------------------------------------ one round

  private sendRound(pipeline: Pipeline, read: Read): void {
    const { runner, w, partArgv, standIn } = this;
    const { keys } = runner;
    const { majorityKeys } = this.cluster;
    const { argv } = read;
    const routes = majorityKeys.routesFor(argv, read.positions);
    const parts: { route: Route; mark: Mark; positions: number[] }[] = [];
    const partOfKey: number[] = [];
    for (const i of read.positions) {
      const route = this.cluster.routeOf(argv.slot(i, keys.groups), routes);
      // With leases, a key without a coordinator is read from its replicas.
      if (route.isUnreachable || route.keyGroup !== null) {
        this.moveTo(pipeline, read, 'needs-leases');
        return;
      }
      let k = 0;
      while (k < parts.length && parts[k].route.coordinator !== route.coordinator) k++;
      if (k === parts.length)
        parts.push({ route, mark: this.marks.get(route.coordinator ?? this) ?? NO_MARK, positions: [] });
      parts[k].positions.push(i);
      partOfKey.push(k);
    }
    // The round begins here, after all its marks have arrived, so its time must not be that of an earlier command.
    runner.beginTick();
    const { index: dbIndex, floor } = keys.databasesByNumber[read.db];
    const terms = { now: keys.scope.now, dbIndex, floor, needsMajority: majorityKeys.isStrict(routes) };
    const round = newRound(partOfKey, parts.length);
    read.state = 'sent';
    read.round = round;
    this.stats.splitRounds++;
    const name = partNameOf(read.command.name);
    for (const [k, { route, mark, positions }] of parts.entries()) {
      w.clear();
      writeRequest(w, name, mark, terms, argv, positions);
      partArgv.read(new ByteReader(w.buf, 0, w.pos));
      standIn.db = read.db;
      standIn.resp = read.resp;
      standIn.askedBy = pipeline.client;
      const sink = (buf: Buffer, start: number, end: number) => {
        const header = readReply(buf, start);
        if (header !== null) this.marks.set(route.coordinator ?? this, header);
        if (read.round !== round) return;
        round.microseconds += header?.microseconds ?? 0;
        if (header?.status === ANSWERED)
          this.keepReply(pipeline, round, k, copyOf(buf, start + REPLY_HEADER_BYTES, end));
        else if (header?.status === CHANGED) round.hasChange = true;
        else round.isHopeless = true;
        if (--round.open === 0) this.endRound(pipeline, read, round);
      };
      this.sender.dispatch(partArgv, standIn, null, sink, route);
    }
    standIn.askedBy = null;
    partArgv.release();
  }

  private keepReply({ client }: Pipeline, round: Round, part: number, reply: Buffer): void {
    round.replies[part] = reply;
    round.bytes += reply.length;
    this.runner.output.queues.countQueued(client, reply.length);
  }

  private endRound(pipeline: Pipeline, read: Read, { hasChange, isHopeless, bytes }: Round): void {
    if (isHopeless || bytes > this.runner.output.w.limit) this.moveTo(pipeline, read, 'needs-leases');
    else if (hasChange)
      this.moveTo(pipeline, read, MAX_FAILED_ROUNDS.isReachedBy(++read.failedRounds) ? 'needs-leases' : 'due');
    else {
      read.state = 'valid';
      this.answerOldest(pipeline);
    }
  }

  /** Gives up the read's round, if it has one, and lets `advance` act on the new state. */
  private moveTo(pipeline: Pipeline, read: Read, state: 'due' | 'needs-leases'): void {
    this.dropRound(pipeline, read);
    read.state = state;
    this.schedule(pipeline);
  }

  private dropRound({ client }: Pipeline, read: Read): void {
    this.runner.output.queues.countQueued(client, -(read.round?.bytes ?? 0));
    read.round = null;
  }

  // ------------------------------------------------------------------ the reads of one connection

  /** Answers the connection's oldest reads, up to the first one that has no reply yet. */
  private answerOldest(pipeline: Pipeline): void {
    const { client, reads } = pipeline;
    const { stats } = this.runner.server;
    while (reads[0]?.state === 'valid') {
      const read = reads.shift()!;
      const { command, argv, placeholder } = read;
      const { replies, partOfKey, microseconds } = read.round!;
      this.dropRound(pipeline, read);
      // The parts stay out of the slow log, so the whole command enters it here.
      if (stats.isSlow(microseconds))
        stats.recordSlow({ stat: command.stat, ms: microseconds / 1000, args: stats.shorten(argv) }, client);
      this.runner.output.fill(placeholder, joinReplies(command.parts!, replies, partOfKey));
    }
    if (reads[0]?.state === 'needs-leases') this.schedule(pipeline);
  }

  /** Calls `advance` soon. The caller may be in the middle of sending replies, where no command may run. */
  private schedule(pipeline: Pipeline): void {
    if (pipeline.isScheduled) return;
    pipeline.isScheduled = true;
    queueMicrotask(() => {
      pipeline.isScheduled = false;
      this.advance(pipeline);
    });
  }

  /** Sends the rounds that are due, and starts the oldest read if it must run whole. */
  private advance(pipeline: Pipeline): void {
    const { client, reads } = pipeline;
    // These are the keys that earlier reads will read now, and the keys that they will read at some later time.
    const [readNow, readLater] = [new Set<number>(), new Set<number>()];
    const due: Read[] = [];
    for (const read of reads) {
      const hashes = read.positions.map((i) => hashOfKey(read.argv, i));
      const shares = (keys: Set<number>) => !breaks.repeatsReadAlone && hashes.some((hash) => keys.has(hash));
      const mustWait = runsWhole(read) || shares(readLater);
      if (!mustWait && read.state !== 'due' && !shares(readNow)) continue;
      for (const hash of hashes) (mustWait ? readLater : readNow).add(hash);
      if (runsWhole(read)) continue;
      this.dropRound(pipeline, read);
      read.state = 'due';
      if (!mustWait) due.push(read);
    }
    for (const read of due) this.sendRound(pipeline, read);
    if (pipeline.isScheduled || reads[0]?.state !== 'needs-leases') return;
    if (client.isSlowReader) this.parked.add(pipeline);
    else this.runWhole(pipeline, reads[0]);
  }

  private runWhole(pipeline: Pipeline, read: Read): void {
    const { internalClients, output } = this.runner;
    read.state = 'leasing';
    this.stats.splitsRunWhole++;
    const client = internalClients.acquire(read.db, read.resp, false);
    client.askedBy = pipeline.client;
    client.sink = (buf, start, end) => {
      pipeline.reads.shift();
      output.fill(read.placeholder, copyOf(buf, start, end));
      this.answerOldest(pipeline);
      this.schedule(pipeline);
    };
    this.runner.beginTick();
    internalClients.run(client, read.argv);
  }
}

function newPipeline(client: Client): Pipeline {
  return { client, reads: [], isScheduled: false };
}

function newRound(partOfKey: readonly number[], open: number): Round {
  return { partOfKey, replies: new Array(open), bytes: 0, open, hasChange: false, isHopeless: false, microseconds: 0 };
}

function runsWhole({ state }: Read): boolean {
  return state === 'needs-leases' || state === 'leasing';
}
