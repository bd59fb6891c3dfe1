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
 * An entry is *decided* (committed) when a majority has it in its log on disk. It is *settled* when a majority also has
 * it in its store on disk, and may then leave the log. The indexes of a log keep this order:
 *
 *     first - 1 <= stored <= applied <= decided <= last
 *
 * Replicas exchange only decided writes, so merging any two stores gives a valid state. The log therefore needs no
 * snapshots. A voter that has missed settled entries clears `isWhole`, and catches up by anti-entropy (`copies.ts`).
 *
 * All this assumes that no voter forgets what it has saved. After an undetected rollback of a disk, two majorities may
 * have decided different entries, which is a *fork*. What another voter sends is therefore never asserted to agree with
 * this log. A voter that finds a fork takes the leader's log, and merges the stores by anti-entropy.
 */

import { assert } from '../../base/assert.ts';
import { pushAll } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { VoterProgress, WHOLE_LOG } from './progress.ts';
import {
  type Append,
  areAlike,
  areRivals,
  type Body,
  bytesOf,
  type Configuration,
  type Entry,
  type Head,
  type Message,
  NO_INDEX,
  newHead,
  type Save,
  type Tail,
} from './protocol.ts';
import { NO_WRITER, type Round, Rounds } from './rounds.ts';

/**
 * A leader sends to each voter at least this often, in ms. All times in this file are on the listening clock, which
 * stops while this node's event loop is stalled.
 */
export const HEARTBEAT_MS = 100;
/**
 * For this long after a message from the leader, in ms, a voter neither supports another candidate nor starts an
 * election (leader stickiness).
 */
export const STICKY_MS = 750;
/** Each voter starts an election this much later than the voter before it, in ms, so that candidates rarely collide. */
const STAGGER_MS = 100;
/**
 * A leader that has no contact with a majority resigns after this long, in ms. A candidate retries after the same time.
 */
export const ELECTION_TIMEOUT_MS = 1000;
/** A leader counts a voter as responding if the voter has been silent for less than this, in ms. */
const RESPONSIVE_MS = 3 * HEARTBEAT_MS;
/** A follower keeps at most this many bytes of settled entries that its store has not applied yet. */
export const MAX_BACKLOG_BYTES = tunable('group-backlog-bytes', 32 * 1024 * 1024, 256);

export type Role = 'following' | 'asking' | 'standing' | 'leading';

/** The legal transitions: for each role, the roles that may follow it. */
const NEXT_ROLES: Record<Role, readonly Role[]> = {
  following: ['following', 'asking', 'standing'],
  asking: ['following', 'standing'],
  standing: ['following', 'standing', 'leading'],
  leading: ['following', 'standing'],
};

export interface Sending {
  readonly to: string;
  readonly message: Message;
}

/** Returns the log that a new leader adopts: the one with the highest ballot, or the longest of several such logs. */
function mostRecentOf(tails: Tail[]): Tail {
  const lastOf = ({ first, entries }: Tail) => first + entries.length - 1;
  const byBallot = (a: Tail, b: Tail) => (breaks.adoptsLongest ? 0 : b.ballot - a.ballot);
  return tails.sort((a, b) => byBallot(a, b) || lastOf(b) - lastOf(a))[0];
}

export class GroupLog {
  readonly self: string;
  head: Head;
  role: Role = 'following';
  /** The id of the leader that this node follows, or '' if it follows none. */
  leader = '';
  /** True if this node may start an election. The node votes for other candidates either way. */
  mayStand = true;
  /** The index of the last entry that this node knows to be decided. */
  decided: number;
  /** The index of the last entry that has been applied to the store. */
  applied: number;
  /** The index of the last entry whose writes the store has fsynced. */
  stored: number;
  /** The total size of the entries in the log. */
  bytes: number;
  /**
   * Counts the times that the store was found to be possibly incomplete. An fsync or a comparison of stores notes this
   * count when it begins, and its result is ignored if the count has changed meanwhile.
   */
  gaps = 0;
  /** Counts the times that another voter's log has contradicted what this voter knew to be decided. */
  forks = 0;
  /** True if this voter has led or followed a leader since its process started. */
  hasHadLeader = false;

  private entries: Entry[];
  private now = 0;
  /** When this node last received a message from a leader or a candidate, or changed its role. */
  private heardAt = Number.NEGATIVE_INFINITY;
  private sentAt = Number.NEGATIVE_INFINITY;
  private highestBallotSeen = 0;
  /** The id of the previous leader. It is last in the order of candidates, since it has probably failed. */
  private formerLeader = '';
  private outbox: Sending[] = [];

  /**
   * The index of the first entry that the next save must write. It is infinite if only the head has changed, and null
   * if nothing has changed since the last save began.
   */
  private unsavedFrom: number | null = null;
  /** The save in flight, and the messages to send once it is on disk. */
  private saving: { save: Save; thenSend: Sending[] } | null = null;
  /** The messages that must not be sent until the next save is on disk. */
  private unsavedSendings: Sending[] = [];
  /** A summary of the last save that has reached the disk. */
  private saved: { configurationNumber: number; promised: number; ballot: number; last: number };

  /** The voters that have agreed to this node's latest pre-vote. */
  private readonly willing = new Set<string>();
  /** While this node is a candidate: the voters that have promised, each with its log (null for this node's own). */
  private readonly votes = new Map<string, Tail | null>();
  private isInvited = false;
  /** While this node leads: the replication progress of each voter, including this node. */
  private progress = new Map<string, VoterProgress>();
  /** While this node leads: the index of the last entry of the log that it adopted in the election. */
  private adopted = 0;
  /** The schedule of this node's rounds while it leads, and otherwise null. */
  private rounds: Rounds | null = null;
  /** The number of the latest round of `append` messages that this node has sent as leader, or received as follower. */
  private round = 0;

  /** @param entries the entries found on disk, beginning with index `head.first` */
  constructor(self: string, head: Head, entries: readonly Entry[]) {
    this.self = self;
    this.head = { ...head };
    this.entries = [...entries];
    this.bytes = bytesOf(entries);
    this.decided = head.first - 1;
    this.applied = head.first - 1;
    this.stored = head.first - 1;
    this.saved = {
      configurationNumber: head.configuration.n,
      promised: head.promised,
      ballot: head.ballot,
      last: this.last,
    };
  }

  get last(): number {
    return this.head.first + this.entries.length - 1;
  }

  get tail(): Tail {
    return { ballot: this.head.ballot, first: this.head.first, entries: [...this.entries] };
  }

  entryAt(index: number): Entry {
    assert(index >= this.head.first && index <= this.last, 'the index of an entry that is read lies within the log');
    return this.entries[index - this.head.first];
  }

  get isVoter(): boolean {
    return this.hasVote(this.self, this.head.disk);
  }

  hasVote(id: string, disk: number): boolean {
    return this.head.configuration.voters.some((voter) => voter.id === id && voter.disk === disk);
  }

  get majority(): number {
    return (this.head.configuration.voters.length >> 1) + 1;
  }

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

  get isSaved(): boolean {
    return this.unsavedFrom === null && this.saving === null;
  }

  private become(role: Role): void {
    assert(NEXT_ROLES[this.role].includes(role), 'a voter changes its role only as NEXT_ROLES allows');
    if (this.leader !== '') this.formerLeader = this.leader;
    this.role = role;
    this.leader = '';
    this.heardAt = this.now;
    this.willing.clear();
    this.votes.clear();
    this.progress.clear();
    this.rounds = null;
  }

  /** Makes `index` the last decided, applied and stored entry, for a log that restarts after it. */
  private resetIndexes(index: number): void {
    this.decided = index;
    this.applied = index;
    this.stored = index;
  }

  /** Checks the log's invariants. It runs once for each save, and not for each command. */
  private assertInvariants(): void {
    const { first, ballot, promised } = this.head;
    assert(first - 1 <= this.stored || breaks.settlesEarly, 'an entry leaves the log only after it is stored');
    assert(this.stored <= this.applied, 'only applied entries are stored');
    assert(this.applied <= this.decided, 'only decided entries are applied');
    assert(this.decided <= this.last, 'the log reaches at least to its last decided entry');
    assert(ballot <= promised, 'a voter accepts entries only under a ballot that it has promised');
  }

  // ------------------------------------------------------------------ outputs

  takeSendings(): Sending[] {
    if (this.rounds?.isDue(this.now)) this.replicate(this.rounds);
    return this.outbox.length === 0 ? this.outbox : this.outbox.splice(0);
  }

  /** The time at which the caller must call `onWake`, or infinity. Read it after `takeSendings`. */
  get wakeAt(): number {
    return this.rounds?.wakeAt ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Returns the next write to the log's file, or null if nothing has changed or a save is still in flight. A leader
   * saves new entries when it sends them. The caller calls `onSaved` when the write is on disk.
   */
  takeSave(): Save | null {
    if (this.unsavedFrom === null || this.saving !== null) return null;
    const released = this.rounds?.released ?? this.last;
    if (released < this.last && released < this.unsavedFrom) return null;
    this.assertInvariants();
    const start = Math.min(Math.max(this.unsavedFrom, this.head.first), this.last + 1);
    const save = { head: { ...this.head }, start, entries: this.entries.slice(start - this.head.first) };
    this.saving = { save, thenSend: this.unsavedSendings.splice(0) };
    this.unsavedFrom = null;
    return save;
  }

  onSaved(): void {
    assert(this.saving !== null, 'a save is in flight when onSaved is called');
    const { save, thenSend } = this.saving;
    const { configuration, promised, ballot } = save.head;
    const before = this.saved;
    // The promise is sent only now that it is on disk, so the election timeout starts now.
    if (this.isPromising && this.leader === '') this.heardAt = this.now;
    this.saving = null;
    this.saved = { configurationNumber: configuration.n, promised, ballot, last: save.start + save.entries.length - 1 };
    pushAll(this.outbox, thenSend);
    const isLatestPromise = configuration === this.head.configuration && promised === this.head.promised;
    const hasNewEntries = before.last !== this.saved.last || before.ballot !== this.saved.ballot;
    if (this.role === 'leading') this.advance();
    else if (this.role === 'standing' && isLatestPromise) this.countPromise(this.self, null);
    else if (this.leader !== '' && hasNewEntries) this.acknowledge();
  }

  /**
   * Marks the log as needing a save.
   * @param from the index of the first entry that has changed; omitted if only the head has changed
   */
  private change(from = Number.POSITIVE_INFINITY): void {
    this.unsavedFrom = Math.min(from, this.unsavedFrom ?? from);
  }

  send(to: string, body: Body): void {
    this.outbox.push({ to, message: { configuration: this.head.configuration, disk: this.head.disk, body } });
  }

  /** Sends a message once the log's present state is on disk, so that a crash cannot undo what the message says. */
  private sendWhenSaved(to: string, body: Body): void {
    const sending = { to, message: { configuration: this.head.configuration, disk: this.head.disk, body } };
    if (breaks.votesFromMemory) this.outbox.push(sending);
    else if (this.unsavedFrom !== null) this.unsavedSendings.push(sending);
    else if (this.saving !== null) this.saving.thenSend.push(sending);
    else this.outbox.push(sending);
  }

  private get others(): string[] {
    return this.head.configuration.voters.map((voter) => voter.id).filter((id) => id !== this.self);
  }

  /** The index of the last entry on disk, or `NO_INDEX` if the log on disk is of another ballot or configuration. */
  private get savedLast(): number {
    if (breaks.votesFromMemory) return this.last;
    return this.isConfigurationSaved && this.saved.ballot === this.head.ballot ? this.saved.last : NO_INDEX;
  }

  private get isConfigurationSaved(): boolean {
    return this.saved.configurationNumber === this.head.configuration.n;
  }

  /**
   * True if this node's latest promise is not on disk yet. A new ballot would wait for the same slow disk, so meanwhile
   * the node neither starts nor supports a pre-vote.
   */
  private get isPromising(): boolean {
    return this.head.promised > (this.isConfigurationSaved ? this.saved.promised : 0);
  }

  // ------------------------------------------------------------------ inputs

  /** Sets the current time. Call this before passing any other input. */
  setTime(now: number): void {
    this.now = now;
  }

  onWake(): void {
    this.rounds?.onWake();
  }

  /**
   * Runs the timeouts for heartbeats, elections and a leader's loss of its majority. Call this every few ms, or every
   * `HEARTBEAT_MS` while the log `isQuiet`.
   * @param isRare true in the second case, in which a leader sends a heartbeat at every call
   */
  tick(isRare = false): void {
    if (this.role === 'leading') this.tickAsLeader(isRare);
    else if (this.mayStand && this.isVoter) this.askIfDue();
    else if (this.role !== 'following') this.become('following');
  }

  private tickAsLeader(isRare: boolean): void {
    const inTouch = [...this.progress].filter(
      ([id, progress]) => id === this.self || progress.silentMs(this.now) < ELECTION_TIMEOUT_MS,
    );
    if (inTouch.length < this.majority) {
      this.become('following');
      return;
    }
    const rounds = this.rounds!;
    if (isRare || this.now - rounds.sentToAllAt >= HEARTBEAT_MS) rounds.sendToAll();
    rounds.tick(this.decided, this.now);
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
    const progress = this.progress.get(from);
    if (progress !== undefined) progress.heardAt = this.now;
  }

  /**
   * Handles the loss of the link to a node. If that node is the leader, this node does not wait `STICKY_MS` for it. If
   * this node leads, it will send that node the whole log, because messages may have been lost.
   */
  onLinkDown(id: string): void {
    if (id === this.leader) this.heardAt = Math.min(this.heardAt, this.now - STICKY_MS);
    this.progress.get(id)?.onGap(Number.POSITIVE_INFINITY, 0);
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

  /**
   * Records that this node is receiving the group's keys as a voter of the next configuration, and must not drop them.
   */
  keep(): void {
    if (this.head.keeps) return;
    this.head.keeps = true;
    this.change();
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
    this.progress = new Map(this.head.configuration.voters.map((voter) => [voter.id, new VoterProgress(this.now)]));
    this.adopted = this.last;
    this.round = 0;
    this.rounds = new Rounds(this.progress.size, this.adopted);
  }

  /** Replaces this node's log with the complete log of a leader or voter. */
  private install(tail: Tail): void {
    const { ballot, first, entries } = tail;
    const { head } = this;
    const isFork = this.contradicts(tail);
    const from = isFork ? first : Math.max(first, head.first);
    if (isFork) this.forks++;
    if (isFork || first > this.decided + 1) {
      this.doubt();
      this.entries = [];
      head.first = first;
      this.resetIndexes(first - 1);
    }
    this.entries = [...this.entries.slice(0, from - head.first), ...entries.slice(from - first)];
    this.bytes = bytesOf(this.entries);
    head.ballot = ballot;
    this.change(from);
    assert(this.last >= this.decided, 'an installed log reaches to the last decided entry');
  }

  /** Returns true if the log of a later ballot lacks an entry that this voter knows to be decided. */
  private contradicts({ first, entries }: Tail): boolean {
    if (first + entries.length - 1 < this.decided) return true;
    for (let index = Math.max(first, this.head.first); index <= this.decided; index++)
      if (!areAlike(this.entryAt(index), entries[index - first])) return true;
    return false;
  }

  private onOutvoted(from: string, promised: number): void {
    this.highestBallotSeen = Math.max(this.highestBallotSeen, promised);
    if (promised <= this.head.promised) return;
    // An invited candidate retries at once with a higher ballot. Any other candidate continues with its own ballot,
    // because the owner of the higher one may be stuck on a hanging disk.
    if (this.role === 'standing' && this.isInvited) this.stand(true);
    else if (this.role === 'leading') {
      this.progress.get(from)!.hasOutvoted = true;
      const supporters = [...this.progress.values()].filter((progress) => !progress.hasOutvoted);
      if (supporters.length < this.majority) this.become('following');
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

  /**
   * Drops the settled entries if the store is far behind them. The leader does not wait for a slow store, so the log
   * would grow without limit. The store then catches up by anti-entropy, as if this voter had missed the entries.
   * @param first the index of the first entry that is not settled
   */
  private skipBacklog(first: number): void {
    if (first - 1 <= this.applied || !MAX_BACKLOG_BYTES.isExceededBy(this.bytes)) return;
    const backlog = this.entries.slice(this.applied + 1 - this.head.first, first - this.head.first);
    if (!MAX_BACKLOG_BYTES.isExceededBy(bytesOf(backlog))) return;
    this.doubt();
    this.decided = Math.max(this.decided, first - 1);
    this.applied = first - 1;
    this.stored = first - 1;
    this.trim(first);
  }

  private add(entry: Entry): void {
    this.entries.push(entry);
    this.bytes += bytesOf([entry]);
    this.change(this.last);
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
    this.rounds?.onDecided(upTo);
    const entry = this.entryAt(upTo);
    if (entry.kind === 'configuration') this.beginConfiguration(entry.configuration);
  }

  /**
   * Removes settled entries from the start of the log. An entry stays until this node's own store has it on disk too,
   * so that the store misses nothing.
   * @param first the index of the first entry that is not settled
   */
  private trim(first: number): void {
    const lastToRemove = Math.min(first - 1, breaks.settlesEarly ? this.applied : this.stored);
    const count = lastToRemove + 1 - this.head.first;
    if (count <= 0) return;
    this.bytes -= bytesOf(this.entries.splice(0, count));
    this.head.first += count;
    this.change();
  }

  // ------------------------------------------------------------------ the store

  onApplied(index: number): void {
    assert(index === this.applied + 1 && index <= this.decided, 'only decided entries are applied, and in index order');
    this.applied = index;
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

  /** Records that the store may lack settled entries, so that it must catch up from other voters. */
  doubt(): void {
    this.head.isWhole = false;
    this.gaps++;
    this.change();
  }

  /**
   * Records that the store has caught up, and has all settled entries on disk.
   * @param gaps the value of `this.gaps` before the stores were compared
   */
  onWhole(gaps: number): void {
    if (gaps !== this.gaps) return;
    this.head.isWhole = true;
    this.change();
  }

  // ------------------------------------------------------------------ leading

  /** True if this node leads and the log that it adopted is decided. Only then does it know all decided entries. */
  get isEstablished(): boolean {
    return this.role === 'leading' && this.atMajority('last') >= this.adopted;
  }

  /**
   * True if a voter has promised a higher ballot than this leader's. That voter can rejoin only after a new election.
   */
  get isOutvoted(): boolean {
    return [...this.progress.values()].some((progress) => progress.hasOutvoted);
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
    this.rounds!.onEntry(this.bytes - bytes, writer, this.now);
    if (entry.kind !== 'records') this.hurry();
    return this.last;
  }

  /** Makes a leader send its entries to all voters without delay, and tell them as soon as the entries are decided. */
  hurry(): void {
    this.rounds?.hurry(this.last, this.decided);
  }

  /**
   * Requests a round of heartbeats for a linearizable read (Raft's ReadIndex), and returns the round's number. Once
   * `confirmed` reaches that number, no higher ballot can have decided anything before this call.
   */
  confirm(): number {
    assert(this.role === 'leading', 'only a leader has its ballot confirmed');
    this.rounds!.onRead();
    return this.round + 1;
  }

  /** The latest round that a majority has acknowledged under this leader's ballot. */
  get confirmed(): number {
    return breaks.readsUnconfirmed ? Number.POSITIVE_INFINITY : this.atMajority('round');
  }

  /** Returns the other voters that are responding to this leader and have the entry at `index` on disk. */
  holdersOf(index: number): string[] {
    return this.others.filter((id) => {
      const progress = this.progress.get(id);
      if (progress === undefined || progress.hasOutvoted) return false;
      return progress.last >= index && progress.silentMs(this.now) < RESPONSIVE_MS;
    });
  }

  /** Sets which voters get only heartbeats from this leader, because of their disks (`VoterProgress.isSpared`). */
  spare(isSpared: (id: string) => boolean): void {
    for (const [id, progress] of this.progress) progress.isSpared = isSpared(id);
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

  /** Returns the highest value of a progress field that a majority of the voters has reached. */
  private atMajority(field: 'last' | 'stored' | 'round'): number {
    const own = { last: this.savedLast, stored: this.stored, round: this.round }[field];
    const all = [...this.progress].map(([id, progress]) => (id === this.self ? own : progress[field]));
    return all.sort((a, b) => b - a)[this.majority - 1] ?? NO_INDEX;
  }

  private onAppendResponse(from: string, response: Extract<Body, { kind: 'appended' | 'gap' }>): void {
    if (response.kind === 'appended' && response.last > this.last) {
      // This node has led under the same ballot before its disk was rolled back.
      this.forks++;
      this.stepDown(this.self);
      return;
    }
    const progress = this.progress.get(from)!;
    progress.heardAt = this.now;
    if (response.kind === 'appended') progress.onAppended(response.round, response.last, response.stored);
    else progress.onGap(response.round, response.held);
    if (progress.next === WHOLE_LOG && !progress.isFull) this.rounds!.sendToAllNow();
    this.advance();
  }

  /** Removes the entries that a majority has stored, and decides those that a majority has in its log on disk. */
  private advance(): void {
    const rounds = this.rounds!;
    const settled = breaks.settlesEarly ? this.decided : this.atMajority('stored');
    // A voter stops being whole if an entry leaves the log before that voter has it and knows that it is decided.
    this.trim(Math.min(settled, rounds.toldToAll) + 1);
    this.completeRounds(rounds);
    this.decide(this.atMajority('last'));
  }

  private completeRounds(rounds: Rounds): void {
    for (let round: Round | null; (round = rounds.awaited) !== null;) {
      const others: string[] = [];
      for (const [id, progress] of this.progress)
        if (progress.round >= round.number && progress.last >= round.last) others.push(id);
      if (others.length + Number(this.savedLast >= round.last) < this.majority) return;
      rounds.onComplete(others, this.now);
    }
  }

  /**
   * Begins a round, in which each receiver gets an `append` with the entries that it has not been sent yet. A voter
   * that is silent, far behind or out of disk space gets only a heartbeat.
   */
  private replicate(rounds: Rounds): void {
    const { head, last, decided } = this;
    const round = ++this.round;
    this.sentAt = this.now;
    const partners = rounds.begin(round, last, decided, this.now);
    for (const [id, progress] of this.progress) {
      if (id === this.self || partners?.includes(id) === false) continue;
      const isSent = !progress.isFull && progress.silentMs(this.now) < ELECTION_TIMEOUT_MS;
      const start = isSent ? Math.max(head.first, progress.next) : last + 1;
      const entries = this.entries.slice(start - head.first);
      if (isSent) progress.onSent(round, last, bytesOf(entries));
      this.send(id, { kind: 'append', ballot: head.ballot, round, first: head.first, start, decided, entries });
    }
    // A sole voter gets no response that would complete a round of reads, or would let it shorten its log.
    if (this.majority === 1) this.advance();
  }
}
