/**
 * What a group's leader knows and does while it leads under one ballot: the progress of each voter, and the rounds of
 * `append` messages (Paxos phase 2). A new election makes a new object, so nothing counts from an earlier ballot.
 */
import type { DurableLog } from './durable-log.ts';
import { VoterProgress, WHOLE_LOG } from './progress.ts';
import { type Body, bytesOf, NO_INDEX } from './protocol.ts';
import { type Round, Rounds } from './rounds.ts';

/**
 * A leader sends to each voter at least this often, in ms. All times of a group's log are on the listening clock, which
 * stops while this node's event loop is stalled.
 */
export const HEARTBEAT_MS = 100;
/**
 * A leader that has no contact with a majority resigns after this long, in ms. A candidate retries after the same time.
 */
export const ELECTION_TIMEOUT_MS = 1000;
/** A leader counts a voter as responding if the voter has been silent for less than this, in ms. */
export const RESPONSIVE_MS = 3 * HEARTBEAT_MS;

export type AppendResponse = Extract<Body, { kind: 'appended' | 'gap' }>;

export class Leadership {
  /** The replication progress of each voter, including this node. */
  readonly progress: ReadonlyMap<string, VoterProgress>;
  readonly rounds: Rounds;
  /** The number of the latest round that this leader has sent. */
  round = 0;
  /** The index of the last entry of the log that this leader adopted in the election. */
  private readonly adopted: number;
  private readonly log: DurableLog;

  constructor(log: DurableLog, now: number) {
    this.log = log;
    this.progress = new Map(log.head.configuration.voters.map((voter) => [voter.id, new VoterProgress(now)]));
    this.adopted = log.last;
    this.rounds = new Rounds(this.progress.size, this.adopted);
  }

  get isEstablished(): boolean {
    return this.atMajority('last') >= this.adopted;
  }

  /** The number of voters that have promised a higher ballot. */
  get outvoters(): number {
    return [...this.progress.values()].filter((progress) => progress.hasOutvoted).length;
  }

  /** Returns the highest value of a progress field that a majority of the voters has reached. */
  atMajority(field: 'last' | 'stored' | 'round'): number {
    const { log } = this;
    const own = { last: log.savedLast, stored: log.stored, round: this.round }[field];
    const all = [...this.progress].map(([id, progress]) => (id === log.self ? own : progress[field]));
    return all.sort((a, b) => b - a)[log.majority - 1] ?? NO_INDEX;
  }

  holdersOf(index: number, now: number): string[] {
    return this.log.others.filter((id) => {
      const progress = this.progress.get(id)!;
      return !progress.hasOutvoted && progress.last >= index && progress.silentMs(now) < RESPONSIVE_MS;
    });
  }

  /** Schedules the heartbeats that are due. Returns false instead if this leader has lost contact with a majority. */
  tick(isRare: boolean, now: number): boolean {
    const { log, rounds } = this;
    const inTouch = [...this.progress].filter(
      ([id, progress]) => id === log.self || progress.silentMs(now) < ELECTION_TIMEOUT_MS,
    );
    if (inTouch.length < log.majority) return false;
    if (isRare || now - rounds.sentToAllAt >= HEARTBEAT_MS) rounds.sendToAll();
    rounds.tick(log.decided, now);
    return true;
  }

  onResponse(from: string, response: AppendResponse, now: number): void {
    const progress = this.progress.get(from)!;
    progress.heardAt = now;
    if (response.kind === 'appended') progress.onAppended(response.round, response.last, response.stored);
    else progress.onGap(response.round, response.held);
    if (progress.next === WHOLE_LOG && !progress.isFull) this.rounds.sendToAllNow();
  }

  /** Ends the rounds whose entries a majority has on disk. */
  completeRounds(now: number): void {
    const { log, rounds } = this;
    for (let round: Round | null; (round = rounds.awaited) !== null;) {
      const others: string[] = [];
      for (const [id, progress] of this.progress)
        if (progress.round >= round.number && progress.last >= round.last) others.push(id);
      if (others.length + Number(log.savedLast >= round.last) < log.majority) return;
      rounds.onComplete(others, now);
    }
  }

  /**
   * Begins a round, in which each receiver gets an `append` with the entries that it has not been sent yet. A voter
   * that is silent, far behind or out of disk space gets only a heartbeat.
   */
  beginRound(now: number): void {
    const { log } = this;
    const { head, last, decided } = log;
    const round = ++this.round;
    const partners = this.rounds.begin(round, last, decided, now);
    for (const [id, progress] of this.progress) {
      if (id === log.self || partners?.includes(id) === false) continue;
      const isSent = !progress.isFull && progress.silentMs(now) < ELECTION_TIMEOUT_MS;
      const start = isSent ? Math.max(head.first, progress.next) : last + 1;
      const entries = log.entriesFrom(start);
      if (isSent) progress.onSent(round, last, bytesOf(entries));
      log.send(id, { kind: 'append', ballot: head.ballot, round, first: head.first, start, decided, entries });
    }
  }
}
