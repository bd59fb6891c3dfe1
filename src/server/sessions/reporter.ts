/**
 * Both sides of `ASK_OUTCOMES`. The receiver fences a session, lets the session's writes that it has begun finish, and
 * reports what it has recorded. It reports on ordinary keys, or as the coordinator of one key group on that group.
 */

import type { Output } from '../../base/codec.ts';
import { ASK_OUTCOMES } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import {
  BEGUN,
  FINAL,
  READ,
  type Recorded,
  type RecordKind,
  UNDONE,
  UNSURE,
  USED_KEY,
} from '../../cluster/replication/reply-cache.ts';
import { until } from '../../ports/clock.ts';
import type { Runner } from '../execution/runner.ts';
import { recordedReply } from '../forwarding/backup-reply.ts';
import { FENCE_MS, MemberCalls } from '../forwarding/member-calls.ts';
import type { Gateway, Records } from './gateway.ts';
import type { Holders } from './holders.ts';

/** How long a reporter waits for its own writes of the session, and how often it looks, in ms. */
const FINISH_MS = FENCE_MS / 2;
const POLL_MS = 2;

export interface Question {
  readonly tag: number;
  readonly serial: number;
  /** The lowest sequence number of interest. */
  readonly from: number;
  /** No request of interest was sent before this time. */
  readonly sentAt: number;
}

/** The times of a question and of a report are on the monotonic clock of the node that has them. */
export interface Report {
  /** The reporter lacks no record of a command that has run after this time. */
  readonly completeSince: number;
  /** The hash of the reporter's `Holders`, and since when they are the same. */
  readonly signature: number;
  readonly stableSince: number;
  readonly records: readonly Recorded[];
}

type Answer = Output<typeof ASK_OUTCOMES.answer>;

export class Reporter {
  private readonly runner: Runner;
  private readonly cluster: Cluster | null;
  private readonly records: Records;
  private readonly holders: Holders;
  private readonly gateway: Gateway;
  private readonly calls: MemberCalls<typeof ASK_OUTCOMES.question, typeof ASK_OUTCOMES.answer> | null;

  constructor(runner: Runner, cluster: Cluster | null, records: Records, holders: Holders, gateway: Gateway) {
    this.runner = runner;
    this.cluster = cluster;
    this.records = records;
    this.holders = holders;
    this.gateway = gateway;
    const answer = async ({ group, tag, serial, from, spanMs }: Output<typeof ASK_OUTCOMES.question>) => {
      const report = await this.testify(group, { tag, serial, from, sentAt: runner.clock.monotonic() - spanMs });
      return withAges(report, runner.clock.monotonic());
    };
    this.calls = cluster && new MemberCalls(cluster, runner.timers, ASK_OUTCOMES, answer);
  }

  /**
   * Fences a session at the node `id`. Resolves with that node's report, or with null if it gives none.
   * @param group the name of the group that the node coordinates, or '' for ordinary keys
   */
  async ask(id: string, group: string, question: Question): Promise<Report | null> {
    const { clock, server } = this.runner;
    if (id === server.nodeId) return this.testify(group, question).catch(() => null);
    const askedAt = clock.monotonic();
    const spanMs = () => clock.monotonic() - question.sentAt + 2 * FENCE_MS;
    const answer = await this.calls!.call(this.cluster!.peers.get(id), () => ({
      ...question,
      group,
      spanMs: spanMs(),
    }));
    return answer && withTimes(answer, askedAt, clock.monotonic());
  }

  private async testify(group: string, question: Question): Promise<Report> {
    // The caller may be a command's handler, and the commands of this tick have yet to be sealed.
    const endOfTick = () => new Promise<void>((resolve) => this.runner.timers.endOfTick(resolve));
    await endOfTick();
    if (!this.gateway.fence(question.tag, question.serial))
      throw new Error('this node has no room for a further fence');
    const { completeSince, records } = await (group === ''
      ? this.ofOrdinaryKeys(question)
      : this.ofGroup(group, question));
    const { signature, since: stableSince } = this.holders.observe();
    // Older records were not searched.
    return { completeSince: Math.max(completeSince, question.sentAt), signature, stableSince, records };
  }

  private async ofOrdinaryKeys({ tag, serial, from, sentAt }: Question) {
    const { cluster, runner } = this;
    const { replyCache } = this.records;
    const find = () => toReport(replyCache.find(tag, serial, from, sentAt));
    let records = find();
    const mayHaveWrites = tag === this.gateway.tag || records.some(({ kind }) => kind === BEGUN);
    const batch = mayHaveWrites ? cluster?.replicator.latestQuorumBatch : null;
    if (batch?.isDone === false) {
      await until(runner.timers, () => batch.isDone, { everyMs: POLL_MS, limitMs: FINISH_MS });
      records = find();
    }
    const { completeSince } = replyCache;
    const { journal } = runner.store;
    // The coordinator may drop a write, which leaves only the copies of the replicas.
    if (records.length > 0 && journal.failure === null) await journal.flush();
    if (journal.failure !== null)
      records = records.map((record) => (record.kind > BEGUN ? record : { ...record, reply: UNSURE }));
    return { completeSince, records };
  }

  private async ofGroup(name: string, { tag, serial, from, sentAt }: Question) {
    const group = this.cluster!.groups.named(name);
    if (!(await group?.confirm())) throw new Error('this node does not coordinate the group');
    const { table } = group!.requests;
    const records = table.ofSession(tag, serial, from, sentAt).map(
      ({ receipt, isRider, seenAt }): Recorded => ({
        id: receipt.sequence,
        kind: isRider ? READ : FINAL,
        at: seenAt,
        reply: recordedReply(Buffer.from(receipt.reply ?? '', 'latin1'), receipt.published),
      }),
    );
    return { completeSince: table.completeSince, records };
  }
}

/**
 * Leaves out the records that only this node reads, and the beginning of each write that was undone without a trace.
 */
function toReport(records: readonly Recorded[]): Recorded[] {
  const reported: Recorded[] = [];
  for (const record of records) {
    if (record.kind === UNDONE) {
      const begun = reported.findLastIndex(({ id, kind }) => id === record.id && kind === BEGUN);
      if (begun >= 0) reported.splice(begun, 1);
    } else if (record.kind !== USED_KEY) reported.push(record);
  }
  return reported;
}

/** Clocks differ, so a report travels with ages in place of times. */
function withAges({ completeSince, signature, stableSince, records }: Report, now: number): Answer {
  const aged = records.map(({ id, kind, at, reply }) => ({ id, kind, ageMs: now - at, reply }));
  return { completeForMs: now - completeSince, signature, stableForMs: now - stableSince, records: aged };
}

/** The report was made between the two times. Each of its ages gets the one that proves less. */
function withTimes({ completeForMs, signature, stableForMs, records }: Answer, askedAt: number, now: number): Report {
  return {
    completeSince: now - completeForMs,
    signature,
    stableSince: now - stableForMs,
    records: records.map(({ id, kind, ageMs, reply }) => ({
      id,
      kind: kind as RecordKind,
      at: askedAt - ageMs,
      reply,
    })),
  };
}
