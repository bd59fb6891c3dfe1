/**
 * The replicated log of one key group at one node: Multi-Paxos with one ballot for the whole log
 * (docs/internals/CONSENSUS.md). The class is a pure state machine, like etcd's raft. Its inputs are messages, the time
 * and finished disk writes. Its outputs are messages to send and *saves* (writes to the log's file). Safety never
 * depends on a clock, and messages may be lost, duplicated or delayed. `rounds.ts` decides when a leader sends, and to
 * whom.
 *
 * A *ballot* is what Raft calls a term. A *configuration* is a numbered set of voters, and has a log of its own. The
 * log's *leader* is the group's coordinator. A voter changes its role as follows:
 *
 *     from        to          when
 *     following   asking      the leader has been silent for a while, so the voter begins a pre-vote
 *     asking      standing    a majority is willing. The voter saves a higher ballot, and requests promises
 *     any         standing    the leader has invited this voter (leadership transfer), or has invited itself
 *     standing    leading     a majority has promised. The voter adopts the most recent of their logs
 *     standing    standing    the election has timed out, and a new pre-vote succeeds. Late promises count until then
 *     any         following   a higher ballot or later configuration appears, or the leader resigns
 *
 * This file has the roles, the elections and what a follower does. `log-entries.ts` has the entries and their indexes,
 * `durable-log.ts` the saves and the messages that wait for them, and `leadership.ts` what only a leader knows.
 */

import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { DurableLog, type Sending } from './durable-log.ts';
import { type AppendResponse, ELECTION_TIMEOUT_MS, HEARTBEAT_MS, Leadership, RESPONSIVE_MS } from './leadership.ts';
import {
  type Append,
  areRivals,
  type Body,
  bytesOf,
  type Configuration,
  type Entry,
  type Message,
  NO_INDEX,
  newHead,
  type Save,
  type Tail,
} from './protocol.ts';
import { NO_WRITER } from './rounds.ts';

/**
 * For this long after a message from the leader, in ms, a voter neither supports another candidate nor starts an
 * election (leader stickiness).
 */
export const STICKY_MS = 750;
/** Each voter starts an election this much later than the voter before it, in ms, so that candidates rarely collide. */
const STAGGER_MS = 100;

export type Role = 'following' | 'asking' | 'standing' | 'leading';

/** The legal transitions: for each role, the roles that may follow it. */
const NEXT_ROLES: Record<Role, readonly Role[]> = {
  following: ['following', 'asking', 'standing'],
  asking: ['following', 'standing'],
  standing: ['following', 'standing', 'leading'],
  leading: ['following', 'standing'],
};

/** Returns the log that a new leader adopts: the one with the highest ballot, or the longest of several such logs. */
function mostRecentOf(tails: Tail[]): Tail {
  const lastOf = ({ first, entries }: Tail) => first + entries.length - 1;
  const byBallot = (a: Tail, b: Tail) => (breaks.adoptsLongest ? 0 : b.ballot - a.ballot);
  return tails.sort((a, b) => byBallot(a, b) || lastOf(b) - lastOf(a))[0];
}

export class GroupLog extends DurableLog {
  role: Role = 'following';
  /** The id of the leader that this node follows, or '' if it follows none. */
  leader = '';
  /** True if this node may start an election. The node votes for other candidates either way. */
  mayStand = true;
  /** True if this voter has led or followed a leader since its process started. */
  hasHadLeader = false;

  private now = 0;
  /** When this node last received a message from a leader or a candidate, or changed its role. */
  private heardAt = Number.NEGATIVE_INFINITY;
  private sentAt = Number.NEGATIVE_INFINITY;
  private highestBallotSeen = 0;
  /** The id of the previous leader. It is last in the order of candidates, since it has probably failed. */
  private formerLeader = '';

  /** The voters that have agreed to this node's latest pre-vote. */
  private readonly willing = new Set<string>();
  /** While this node is a candidate: the voters that have promised, each with its log (null for this node's own). */
  private readonly votes = new Map<string, Tail | null>();
  private isInvited = false;
  /** What this node knows as the leader of its ballot. It is null in every other role. */
  private leadership: Leadership | null = null;
  /** The number of the latest round of `append` messages that this node has received from its leader. */
  private round = 0;

  /** True if this node leads, or has received a message from its leader within `STICKY_MS`. */
  get hasLeader(): boolean {
    return this.role === 'leading' || (this.leader !== '' && this.now - this.heardAt < STICKY_MS);
  }

  /** True if all entries are in the store on disk, and no timeout is near because heartbeats are being exchanged. */
  get isQuiet(): boolean {
    if (!this.isVoter) return true;
    if (this.stored < this.last || !this.isSaved) return false;
    if (this.role === 'leading') return this.holdersOf(0).length + 1 >= this.majority;
    return this.leader !== '' && this.now - this.heardAt < RESPONSIVE_MS;
  }

  private become(role: Role): void {
    assert(NEXT_ROLES[this.role].includes(role), 'a voter changes its role only as NEXT_ROLES allows');
    if (this.leader !== '') this.formerLeader = this.leader;
    this.role = role;
    this.leader = '';
    this.heardAt = this.now;
    this.willing.clear();
    this.votes.clear();
    this.leadership = null;
  }

  // ------------------------------------------------------------------ outputs

  takeSendings(): Sending[] {
    if (this.leadership?.rounds.isDue(this.now)) {
      this.sentAt = this.now;
      this.leadership.beginRound(this.now);
      // A sole voter gets no response that would complete a round of reads, or would let it shorten its log.
      if (this.majority === 1) this.advance();
    }
    return this.outbox.length === 0 ? this.outbox : this.outbox.splice(0);
  }

  /** The time at which the caller must call `onWake`, or infinity. Read it after `takeSendings`. */
  get wakeAt(): number {
    return this.leadership?.rounds.wakeAt ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Returns the next write to the log's file, or null if nothing has changed or a save is still in flight. A leader
   * saves new entries when it sends them. The caller calls `onSaved` when the write is on disk.
   */
  takeSave(): Save | null {
    return this.beginSave(this.leadership?.rounds.released ?? this.last);
  }

  onSaved(): void {
    // The promise is sent only now that it is on disk, so the election timeout starts now.
    if (this.isPromising && this.leader === '') this.heardAt = this.now;
    const { isLatestPromise, hasNewEntries } = this.endSave();
    if (this.role === 'leading') this.advance();
    else if (this.role === 'standing' && isLatestPromise) this.countPromise(this.self, null);
    else if (this.leader !== '' && hasNewEntries) this.acknowledge();
  }

  // ------------------------------------------------------------------ inputs

  /** Sets the current time. Call this before passing any other input. */
  setTime(now: number): void {
    this.now = now;
  }

  onWake(): void {
    this.leadership?.rounds.onWake();
  }

  /**
   * Runs the timeouts for heartbeats, elections and a leader's loss of its majority. Call this every few ms, or every
   * `HEARTBEAT_MS` while the log `isQuiet`.
   * @param isRare true in the second case, in which a leader sends a heartbeat at every call
   */
  tick(isRare = false): void {
    if (this.leadership !== null) {
      if (!this.leadership.tick(isRare, this.now)) this.become('following');
    } else if (this.mayStand && this.isVoter) this.askIfDue();
    else if (this.role !== 'following') this.become('following');
  }

  /** Repeats a pre-vote that has no majority yet, or starts one when the election timeout has passed. */
  private askIfDue(): void {
    const isPreVoting = this.willing.size > 0;
    if (isPreVoting) {
      if (this.now - this.sentAt >= HEARTBEAT_MS) this.ask();
      return;
    }
    if (this.isPromising) return;
    const timeoutMs = this.role === 'following' ? this.electionTimeoutMs : ELECTION_TIMEOUT_MS;
    if (this.now - this.heardAt >= timeoutMs) this.ask();
  }

  /**
   * How long this follower waits for a silent leader before it starts an election, in ms. Voters whose stores lack
   * settled entries wait longest, because they would have to catch up before they could serve.
   */
  private get electionTimeoutMs(): number {
    const ids = this.head.configuration.voters
      .map(({ id }) => id)
      .filter((id) => id !== (this.leader || this.formerLeader));
    const place = ids.includes(this.self) ? ids.indexOf(this.self) : ids.length;
    const isBehind = !this.head.isWhole && this.head.ballot !== 0;
    return STICKY_MS + STAGGER_MS * (isBehind ? place + ids.length : place);
  }

  /**
   * Notes that a node is alive although no complete message has arrived, for example because it is sending a large one.
   */
  onSignOfLife(from: string): void {
    if (from === this.leader) this.heardAt = this.now;
    const progress = this.leadership?.progress.get(from);
    if (progress !== undefined) progress.heardAt = this.now;
  }

  /**
   * Handles the loss of the link to a node. If that node is the leader, this node does not wait `STICKY_MS` for it. If
   * this node leads, it will send that node the whole log, because messages may have been lost.
   */
  onLinkDown(id: string): void {
    if (id === this.leader) this.heardAt = Math.min(this.heardAt, this.now - STICKY_MS);
    this.leadership?.progress.get(id)?.onGap(Number.POSITIVE_INFINITY, 0);
  }

  step(from: string, { configuration, disk, body }: Message): void {
    if (areRivals(configuration, this.head.configuration)) return;
    if (configuration.n > this.head.configuration.n) this.beginConfiguration(configuration);
    if (configuration.n < this.head.configuration.n) this.send(from, { kind: 'announcement', serves: 0 });
    else if (this.isVoter && this.hasVote(from, disk)) this.stepAmongVoters(from, body);
  }

  private stepAmongVoters(from: string, body: Body): void {
    const { head } = this;
    switch (body.kind) {
      case 'announcement':
        return;
      case 'ask':
        if (!this.isPromising && this.maySupport(from)) this.send(from, { kind: 'willing', promised: head.promised });
        return;
      case 'willing':
        this.highestBallotSeen = Math.max(this.highestBallotSeen, body.promised);
        if (this.willing.size > 0) this.countWilling(from);
        return;
      case 'prepare':
        this.onPrepare(from, body.ballot, body.isInvited);
        return;
      case 'promise':
        if (this.role === 'standing' && body.ballot === head.promised) this.countPromise(from, body.tail);
        return;
      case 'append':
        this.onAppend(from, body);
        return;
      case 'appended':
      case 'gap':
        if (this.role === 'leading' && body.ballot === head.ballot) this.onAppendResponse(from, body);
        return;
      case 'outvoted':
        this.onOutvoted(from, body.promised);
        return;
      case 'invite':
        if (body.ballot === head.promised && this.role !== 'leading' && this.mayStand) this.stand(true);
    }
  }

  /**
   * Switches to a later configuration, with an empty log. A majority of the new voters has all earlier writes in its
   * stores. This node may not be part of that majority, so its store counts as incomplete until it has caught up.
   */
  beginConfiguration(configuration: Configuration): void {
    assert(configuration.n > this.head.configuration.n, 'a new configuration has a higher number than the present one');
    this.become('following');
    this.head = newHead(this.head.disk, configuration);
    this.entries = [];
    this.bytes = 0;
    this.resetIndexes(0);
    this.highestBallotSeen = 0;
    this.formerLeader = '';
    this.heardAt = this.now - STICKY_MS;
    this.gaps++;
    this.change(1);
  }

  /**
   * Makes this node the only voter, as an operator's last resort after a majority is lost. The node keeps the writes in
   * its log, and will decide all of them.
   */
  forceConfiguration(configuration: Configuration): void {
    const { first } = this.head;
    const entries = this.entries.filter((entry) => entry.kind !== 'configuration');
    this.beginConfiguration(configuration);
    Object.assign(this.head, { first, isWhole: true });
    this.entries = entries;
    this.bytes = bytesOf(entries);
    this.resetIndexes(first - 1);
  }

  // ------------------------------------------------------------------ elections

  /** Starts a pre-vote: checks whether a majority would promise, before any ballot is raised. */
  private ask(): void {
    if (this.role === 'following') this.become('asking');
    this.sentAt = this.now;
    // Earlier responses no longer count, because those voters may have found a leader since.
    this.willing.clear();
    for (const id of this.others) this.send(id, { kind: 'ask' });
    this.countWilling(this.self);
  }

  private countWilling(id: string): void {
    if (this.willing.add(id).size >= this.majority) this.stand(false);
  }

  /**
   * Becomes a candidate with a new ballot, and requests promises (Paxos phase 1). Ballots are unique: each voter draws
   * from its own residue class, and saves a ballot before sending it, so a restart cannot reuse one.
   */
  private stand(isInvited: boolean): void {
    const { voters } = this.head.configuration;
    const count = Math.floor(Math.max(this.head.promised, this.highestBallotSeen) / voters.length) + 1;
    const ballot = count * voters.length + voters.findIndex(({ id }) => id === this.self);
    this.become('standing');
    this.isInvited = isInvited;
    this.promise(ballot);
    for (const id of this.others) this.sendWhenSaved(id, { kind: 'prepare', ballot, isInvited });
  }

  private promise(ballot: number): void {
    assert(ballot >= this.head.promised, 'the promised ballot never decreases');
    if (ballot === this.head.promised) return;
    this.head.promised = ballot;
    this.change();
  }

  private onPrepare(from: string, ballot: number, isInvited: boolean): void {
    if (ballot < this.head.promised) {
      this.send(from, { kind: 'outvoted', promised: this.head.promised });
      return;
    }
    // This node already has entries of that ballot, so the election is over.
    if (ballot === this.head.ballot) return;
    if (!isInvited && !this.maySupport(from)) return;
    this.become('following');
    this.promise(ballot);
    this.sendWhenSaved(from, { kind: 'promise', ballot, tail: this.tail });
  }

  /** Returns true unless this node has a live leader other than the candidate. */
  private maySupport(candidate: string): boolean {
    return !this.hasLeader || candidate === this.leader;
  }

  /**
   * Counts a promise. With a majority, this node becomes leader and adopts the log with the highest ballot, or the
   * longest of several such logs.
   * @param tail the voter's log; null for this node, whose log is read when the majority is reached
   */
  private countPromise(id: string, tail: Tail | null): void {
    this.votes.set(id, tail);
    if (this.votes.size < this.majority || !this.votes.has(this.self)) return;
    const otherTails = [...this.votes.values()].filter((vote) => vote !== null);
    const { first, entries } = mostRecentOf([this.tail, ...otherTails]);
    this.become('leading');
    this.hasHadLeader = true;
    this.install({ ballot: this.head.promised, first, entries });
    this.leadership = new Leadership(this, this.now);
  }

  private onOutvoted(from: string, promised: number): void {
    this.highestBallotSeen = Math.max(this.highestBallotSeen, promised);
    if (promised <= this.head.promised) return;
    // An invited candidate retries at once with a higher ballot. Any other candidate continues with its own ballot,
    // because the owner of the higher one may be stuck on a hanging disk.
    if (this.role === 'standing' && this.isInvited) this.stand(true);
    else if (this.leadership !== null) {
      const { progress } = this.leadership;
      progress.get(from)!.hasOutvoted = true;
      if (progress.size - this.leadership.outvoters < this.majority) this.become('following');
    }
  }

  // ------------------------------------------------------------------ following

  private onAppend(from: string, append: Append): void {
    const { head } = this;
    if (append.ballot < head.promised) {
      this.send(from, { kind: 'outvoted', promised: head.promised });
      return;
    }
    assert(this.role !== 'leading' || append.ballot > head.ballot, 'a ballot has one leader');
    if (this.leader !== from || append.ballot !== head.promised) {
      this.become('following');
      this.promise(append.ballot);
      this.leader = from;
      this.hasHadLeader = true;
      this.round = 0;
    }
    this.heardAt = this.now;
    const { last } = this;
    const isOfBallot = append.ballot === head.ballot;
    const continuesLog = isOfBallot && append.start <= last + 1;
    const isWholeLog = append.start === append.first;
    if (continuesLog) {
      for (const entry of append.entries.slice(last + 1 - append.start)) this.add(entry);
    } else if (isWholeLog) {
      this.install(append);
    } else {
      this.send(from, { kind: 'gap', ballot: append.ballot, round: append.round, held: isOfBallot ? last : 0 });
      // If the last acknowledgement was lost, the leader may be holding entries back until it learns what is saved.
      this.acknowledge();
      return;
    }
    this.round = Math.max(this.round, append.round);
    this.trim(append.first);
    this.skipBacklog(append.first);
    // New entries are acknowledged once they are on disk. Respond now if there are none, or if a response is overdue,
    // so that the leader does not mistake a slow disk for a dead node.
    const hasNothingToSave = isOfBallot && this.last === last;
    if (hasNothingToSave || this.now - this.sentAt >= HEARTBEAT_MS) this.acknowledge();
    this.decide(Math.min(append.decided, this.last));
  }

  private acknowledge(): void {
    const { ballot, promised } = this.head;
    if (ballot !== promised) return;
    // Report nothing as stored until this configuration is on disk. A power cut could otherwise return this node to a
    // configuration in which it is no voter, and it would then give the group's keys away.
    const stored = this.isConfigurationSaved ? this.stored : 0;
    this.sentAt = this.now;
    this.send(this.leader, { kind: 'appended', ballot, round: this.round, last: this.savedLast, stored });
  }

  private decide(upTo: number): void {
    if (upTo <= this.decided) return;
    this.decided = upTo;
    this.leadership?.rounds.onDecided(upTo);
    const entry = this.entryAt(upTo);
    if (entry.kind === 'configuration') this.beginConfiguration(entry.configuration);
  }

  /**
   * Records that the store has fsynced the entries up to index `upTo`.
   * @param gaps the value of `this.gaps` when the fsync began
   */
  onStored(upTo: number, gaps: number): void {
    if (gaps !== this.gaps) return;
    assert(upTo <= this.applied, 'only applied entries are stored');
    this.stored = Math.max(this.stored, upTo);
    if (this.role === 'leading') this.advance();
  }

  // ------------------------------------------------------------------ leading

  /** True if this node leads and the log that it adopted is decided. Only then does it know all decided entries. */
  get isEstablished(): boolean {
    return this.leadership?.isEstablished ?? false;
  }

  /**
   * True if a voter has promised a higher ballot than this leader's. That voter can rejoin only after a new election.
   */
  get isOutvoted(): boolean {
    return (this.leadership?.outvoters ?? 0) > 0;
  }

  /**
   * Appends an entry to the leader's log, and returns the entry's index.
   * @param writer a number that tells the entry's client apart from other clients
   */
  propose(entry: Entry, writer = NO_WRITER): number {
    assert(this.isEstablished, 'a leader proposes entries only after its adopted log is decided');
    assert(this.entries.at(-1)?.kind !== 'configuration', 'no entry follows the one that names the next configuration');
    const { bytes } = this;
    this.add(entry);
    this.leadership!.rounds.onEntry(this.bytes - bytes, writer, this.now);
    if (entry.kind !== 'records') this.hurry();
    return this.last;
  }

  /** Makes a leader send its entries to all voters without delay, and tell them as soon as the entries are decided. */
  hurry(): void {
    this.leadership?.rounds.hurry(this.last, this.decided);
  }

  /**
   * Requests a round of heartbeats for a linearizable read (Raft's ReadIndex), and returns the round's number. Once
   * `confirmed` reaches that number, no higher ballot can have decided anything before this call.
   */
  confirm(): number {
    assert(this.role === 'leading', 'only a leader has its ballot confirmed');
    this.leadership!.rounds.onRead();
    return this.leadership!.round + 1;
  }

  /** The latest round that a majority has acknowledged under this leader's ballot. */
  get confirmed(): number {
    return breaks.readsUnconfirmed ? Number.POSITIVE_INFINITY : (this.leadership?.atMajority('round') ?? NO_INDEX);
  }

  /** Returns the other voters that are responding to this leader and have the entry at `index` on disk. */
  holdersOf(index: number): string[] {
    return this.leadership?.holdersOf(index, this.now) ?? [];
  }

  /** Sets which voters get only heartbeats from this leader, because of their disks (`VoterProgress.isSpared`). */
  spare(isSpared: (id: string) => boolean): void {
    for (const [id, progress] of this.leadership?.progress ?? []) progress.isSpared = isSpared(id);
  }

  /**
   * Gives up leading under the present ballot.
   * @param successor the voter that is invited to start an election at once, which may be this node; '' for none
   */
  stepDown(successor: string): void {
    assert(this.role === 'leading', 'only a leader steps down');
    if (successor === this.self) {
      this.stand(true);
      return;
    }
    this.become('following');
    this.formerLeader = this.self;
    if (successor !== '') this.send(successor, { kind: 'invite', ballot: this.head.ballot });
  }

  private onAppendResponse(from: string, response: AppendResponse): void {
    if (response.kind === 'appended' && response.last > this.last) {
      // This node has led under the same ballot before its disk was rolled back.
      this.forks++;
      this.stepDown(this.self);
      return;
    }
    this.leadership!.onResponse(from, response, this.now);
    this.advance();
  }

  /** Removes the entries that a majority has stored, and decides those that a majority has in its log on disk. */
  private advance(): void {
    const leadership = this.leadership!;
    const settled = breaks.settlesEarly ? this.decided : leadership.atMajority('stored');
    // A voter stops being whole if an entry leaves the log before that voter has it and knows that it is decided.
    this.trim(Math.min(settled, leadership.rounds.toldToAll) + 1);
    leadership.completeRounds(this.now);
    this.decide(leadership.atMajority('last'));
  }
}
