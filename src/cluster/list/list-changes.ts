/**
 * Changes the list of key groups while the cluster serves (docs/internals/CONSENSUS.md). A change consists of one or
 * two *moves* (`ring/key-move`), and the members agree on each move by two-phase commit without a coordinator: every
 * node reports its step to all others, and takes the next step when all members have reached its own.
 *
 *     step       what the node has done                                   it goes on when
 *     holding    holds back its clients' new commands on moving keys      its earlier commands are answered
 *     drained    -                                                        all members are drained
 *     closed     runs no command on moving keys, from whichever node      its writes have reached their replicas
 *     voted      has stored its vote for the move                         all members have voted
 *     moving     gives its own keys their new slots (`store/regroup`)     that is on disk
 *     moved      -                                                        all members have moved
 *     handing    hands the keys to their new replicas and groups          that is done
 *     arrived    -                                                        all members have arrived
 *
 * A node that has not voted may abandon the move, and does so if a member fails. A node that has voted must wait, even
 * across restarts, until it sees all votes or an abandonment. So the move happens on all members or on none, and no
 * node serves a moving key under the new list before all nodes have stopped serving it under the former one.
 *
 * A change of the colocated set is a series of small moves, its *steps*. A step goes on without one failed member: the
 * others abandon it together, or finish it (`list-votes.ts`). That member has voted, and so still holds the step's keys
 * back when it returns. The next step waits until it has caught up.
 *
 * The end of a move, of either kind, raises the list's version. A node adopts the list of a member with a later one.
 */
import { GrammeError } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { KeyGroups, withinLimit } from '../../ring/key-groups.ts';
import { KeyMove, nextMove, unfinishedGoal } from '../../ring/key-move.ts';
import {
  type AgreedList,
  type GroupList,
  MAX_FORMER_LISTS,
  saveGroupList,
  spreadAfter,
} from '../../store/group-list.ts';
import type { Store } from '../../store/store.ts';
import { Listeners } from '../events/cluster-events.ts';
import { hasReached, type ListReport, type Members, type Step } from './list-members.ts';
import { type ListPlan, lackOfRoom, planOf } from './list-plan.ts';
import { verdictOf } from './list-votes.ts';

/** The interval at which the conditions of the next step are checked during a change, in ms. */
const STEP_MS = 20;
/** The interval at which a node repeats its report during a change, in ms. */
const REPORT_MS = 250;
/** A node that has not voted abandons a move when an obstacle has lasted this long, or the move `VOTE_MS`, in ms. */
const OBSTACLE_MS = 1000;
export const VOTE_MS = 10_000;
/** A step of the colocated set bears with an obstacle or a missing vote for only this many ms. */
const STEP_OBSTACLE_MS = 200;
/** The pause between two steps, in which the commands that need all keys run, in ms. */
const STEP_REST_MS = 100;
/** The pause after a failure of the disk, and before a move that was abandoned is begun again, in ms. */
const RETRY_MS = 1000;

/** The interval at which `keepAsking` asks, in ms. */
const ASK_MS = 5000;

const RIVAL = 'another change of the list of groups is under way';

/** One attempt at a move. */
interface Attempt {
  readonly goal: string;
  readonly move: KeyMove;
  /** The members when the move began. A node that joins later never abandons it, because it may be decided already. */
  readonly members: readonly string[];
  readonly beganAt: number;
  step: Step;
  /** Returns true once the work of the present step is done. */
  isDone: () => boolean;
  obstacleSince: number | null;
  hasAllowedFlush?: boolean;
  /** As in `Vote`. A node may have reported `moving` before a restart, so it does not give up after one. */
  without?: string | undefined;
  isResumed?: boolean;
}

export interface ListChangeStatus {
  /** The text of the list that is being installed, or null if no change is under way. */
  readonly goal: string | null;
  /** The earliest step of any member, or `waiting` between two moves. */
  readonly step: Step | 'waiting';
  readonly onlyMakesRoom: boolean;
  /** The ids of the members that the change waits for. */
  readonly waitsFor: readonly string[];
  readonly obstacle: string | null;
  /** The copies of keys that have their new slots, on all members together. */
  readonly movedCopies: number;
  /** The copies of keys that are on members which are not their replicas. */
  readonly strayCopies: number;
  readonly outcome: GroupList['outcome'];
}

interface Deps {
  store: Store;
  clock: Clock;
  timers: Timers;
  log: Log;
}

export class ListChanges {
  /** Emitted when commands need no longer be held back for a move, with that move. */
  readonly released = new Listeners<KeyMove>();
  /** Emitted with the outcome when a change has ended. */
  readonly ended = new Listeners<NonNullable<GroupList['outcome']>>();
  /** The move whose keys this node's clients must not use now, or null. */
  move: KeyMove | null = null;
  private stored: GroupList;
  private attempt: Attempt | null = null;
  private members!: Members;
  private readonly reports = new Map<string, ListReport>();
  /** True while this node stores something or moves its rows. It takes no other step meanwhile. */
  private isBusy = false;
  /** True while the end of a move is being stored. A report would repeat a vote that no longer holds. */
  private isConcluding = false;
  private isFollowing = false;
  private isStopped = true;
  private timer: Timer | null = null;
  private asking: Timer | null = null;
  private reported = '';
  private reportedAt = 0;
  private nextBeginAt = 0;
  private asker: { goal: string; resolve: () => void; reject: (error: Error) => void } | null = null;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
    const { keys, groupListAtStart } = deps.store;
    const { vote, list } = (this.stored = groupListAtStart);
    if (vote === null) return;
    const move = new KeyMove(KeyGroups.ofStored(list), KeyGroups.ofStored(vote.to));
    const step = keys.groups.stored === vote.to ? 'moved' : 'voted';
    this.hold({ ...vote, move }, step);
    Object.assign(this.attempt!, { without: vote.without, isResumed: true });
    keys.frozen = move;
  }

  /** Supplies the view of the members. A client may ask for the status from then on, even before `start`. */
  setMembers(members: Members): void {
    this.members = members;
  }

  start(): void {
    this.isStopped = false;
    this.step();
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
    this.asking?.cancel();
  }

  // ------------------------------------------------------------------ what the rest of the node asks

  /** The time for which commands have been held back for the present move, in ms. */
  get heldMs(): number {
    return this.deps.clock.monotonic() - this.attempt!.beganAt;
  }

  get isUnderWay(): boolean {
    return this.attempt !== null || this.stored.goal !== null || this.isFollowing;
  }

  /** True if a change has finished or was abandoned while the cluster served. */
  get hasOutcome(): boolean {
    return this.stored.outcome !== null;
  }

  /** True if this node has missed a change, and serves no key until it has caught up. */
  get isBehind(): boolean {
    return this.isFollowing;
  }

  /** True if this node waits for the other members because of its own `linearizable-keys`, should it wait for them. */
  get isOwnRequest(): boolean {
    return this.hasOpenRequest || this.version === 0;
  }

  /**
   * True if a full disk has held up the move, whose keys can't be deleted in any other way than by a flush. Retries
   * fill and free a disk by turns, so this stays true until the keys have arrived, when a new group may take writes.
   */
  get allowsFlush(): boolean {
    if (this.attempt === null) return false;
    if (this.attempt.hasAllowedFlush && this.attempt.step !== 'arrived') return true;
    // A member applies the flush of another only when its own rows have moved.
    return this.isFull || (this.isHandingOver && this.others.some(({ isFull }) => isFull));
  }

  private get isFull(): boolean {
    const { regrouper, journal } = this.deps.store;
    return hasReached(this.attempt?.step ?? 'holding', 'moving') && (regrouper.isStalled || journal.failure !== null);
  }

  /** True while the members may place keys by different lists. No node may then give up its copy of a key. */
  get isPlacementInDoubt(): boolean {
    const step = this.attempt?.step;
    return this.isFollowing || (step !== undefined && hasReached(step, 'voted') && !hasReached(step, 'handing'));
  }

  /** True while the moved keys are being handed to their new replicas and groups. */
  get isHandingOver(): boolean {
    return this.attempt !== null && hasReached(this.attempt.step, 'handing');
  }

  /** The member without which the keys of a step are handed over, or undefined. */
  get spared(): string | undefined {
    const { attempt, members } = this;
    if (!attempt?.move.isStep || !members.canSpareOne) return undefined;
    const down = this.participants.filter((id) => !members.isUp(id));
    return down.length === 1 && attempt.members.includes(down[0]) ? down[0] : undefined;
  }

  /** As in `AgreedList`. */
  get spread(): readonly string[] {
    return this.stored.spread ?? [];
  }

  /** A number for the handshake that grows with each beginning and end of a move. It is 0 while a request is open. */
  get stage(): number {
    return this.hasOpenRequest ? 0 : 1 + 2 * this.version + Number(this.attempt !== null);
  }

  /** True if the node has started with a new `linearizable-keys` that the other members are not known to have. */
  private get hasOpenRequest(): boolean {
    const { vote, list } = this.stored;
    return vote === null && !this.isFollowing && this.attempt === null && this.deps.store.keys.groups.stored !== list;
  }

  /** The version of the list. One that was counted in another cluster does not count in this one. */
  get version(): number {
    const { clusterId, origins } = this.deps.store.identity;
    return [clusterId, ...origins].includes(this.stored.clusterId) ? this.stored.version : 0;
  }

  get status(): ListChangeStatus {
    const { attempt, members, stored } = this;
    const reports = members.ids().map((id) => ({ id, report: this.reportOf(id) }));
    const steps = reports.map(({ report }) => (report?.version === this.version ? report.attempt?.step : undefined));
    const step = steps.reduce<Step | undefined>((a, b) => (a && b && hasReached(a, b) ? b : a), attempt?.step);
    const isAwaited = (id: string, i: number) => (step === undefined ? !members.isUp(id) : (steps[i] ?? step) === step);
    const sum = (field: 'moved' | 'strays') => reports.reduce((n, { report }) => n + (report?.[field] ?? 0), 0);
    return {
      goal: attempt?.goal ?? stored.goal,
      step: step ?? 'waiting',
      onlyMakesRoom: (attempt?.move ?? this.dueMove)?.onlyMakesRoom ?? false,
      waitsFor: this.isUnderWay ? members.ids().filter(isAwaited) : [],
      obstacle: !this.isUnderWay ? null : step && hasReached(step, 'voted') ? this.lateObstacle : this.anyObstacle,
      movedCopies: attempt === null ? 0 : sum('moved'),
      strayCopies: attempt === null ? 0 : sum('strays'),
      outcome: stored.outcome,
    };
  }

  async plan(goal: KeyGroups): Promise<ListPlan> {
    return planOf(await this.members.survey(goal));
  }

  /**
   * Begins a change to this list. Resolves when this node has voted for the first move, and rejects with
   * the reason if the change is refused or abandoned before that.
   * @param leastSteps with this, the simulator lets its few keys enter or leave the colocated set in several steps
   */
  async begin(wanted: KeyGroups, leastSteps = 1): Promise<void> {
    const { keys } = this.deps.store;
    const present = keys.groups;
    const expectNoObstacle = (lack: string | null) => {
      const why = this.isUnderWay || this.isBusy || keys.groups !== present ? RIVAL : (this.obstacle ?? lack);
      if (why !== null) throw new GrammeError('CONFIG', why);
    };
    expectNoObstacle(null);
    if (wanted.text === present.text) return;
    const { isStep } = new KeyMove(present, withinLimit(wanted));
    expectNoObstacle(isStep && this.members.hasOlderMember ? 'a member still runs the previous release' : null);
    const plan = await this.plan(wanted);
    expectNoObstacle(lackOfRoom(plan));
    const change = isStep ? present.colocation.changeTo(wanted.colocation, Math.max(leastSteps, plan.steps)) : null;
    const { text: goal } = change === null ? wanted : present.withColocation(change);
    const move = nextMove(present, goal)!;
    await new Promise<void>((resolve, reject) => {
      this.asker = { goal, resolve, reject };
      this.hold({ goal, move, members: this.members.ids() }, 'holding');
      this.step();
    });
  }

  /** Begins a change to the list that `wanted` returns whenever that differs, until the node stops. */
  keepAsking(wanted: () => KeyGroups): void {
    const { timers, log } = this.deps;
    let isAsking = false;
    const ask = async () => {
      if (isAsking || this.isUnderWay || this.obstacle !== null) return;
      const list = wanted();
      isAsking = true;
      await this.begin(list).finally(() => (isAsking = false));
    };
    const onRefusal = ({ message }: Error) => log.info({ why: message }, 'the list of groups can not be changed now');
    this.asking = timers.every(ASK_MS, () => this.isStopped || void ask().catch(onRefusal));
  }

  // ------------------------------------------------------------------ reports

  get report(): ListReport {
    const { attempt, stored, members, deps } = this;
    const has = (step: Step) => attempt !== null && hasReached(attempt.step, step);
    return {
      version: this.version,
      list: stored.list,
      goal: stored.goal,
      outcome: stored.outcome,
      former: stored.former,
      spread: this.spread,
      layout: members.layout(),
      obstacle: this.isUnderWay && !has('voted') ? this.obstacle : null,
      isFull: this.isFull,
      attempt: attempt && {
        goal: attempt.goal,
        members: attempt.members,
        step: attempt.step,
        without: attempt.without,
      },
      moved: has('moving') ? deps.store.regrouper.movedKeys : 0,
      strays: has('moved') ? members.strayKeys() : 0,
    };
  }

  /** False while this node's report would mislead its peers. */
  get mayReport(): boolean {
    return !this.isStopped && !this.isConcluding && !this.isFollowing && !this.hasOpenRequest;
  }

  onReport(id: string, report: ListReport): void {
    this.reports.set(id, report);
    this.step();
  }

  private reportOf(id: string): ListReport | undefined {
    return id === this.members.self ? this.report : this.reports.get(id);
  }

  /** The members, and the running nodes that have left since the move began. Those may still hold moved keys. */
  private get participants(): string[] {
    const running = this.attempt?.members.filter((id) => this.members.isUp(id)) ?? [];
    return [...new Set([...this.members.ids(), ...running])];
  }

  /** The reports of the other participants, as far as they have reported. */
  private get others(): ListReport[] {
    return this.participants.flatMap((id) => this.reports.get(id) ?? []);
  }

  /** Returns true if all other participants have sent a report under this node's layout and version that passes. */
  private allReport(passes: (report: ListReport) => boolean, except?: string): boolean {
    const { members, version } = this;
    const layout = members.layout();
    return this.participants.every((id) => {
      const report = this.reports.get(id);
      return (
        id === members.self ||
        id === except ||
        (report?.version === version && report.layout === layout && passes(report))
      );
    });
  }

  private haveAllReached({ goal }: Attempt, step: Step): boolean {
    const isSame = (other: string) => other === goal || breaks.countsRivalVotes;
    const passes = ({ attempt }: ListReport) =>
      attempt !== null && isSame(attempt.goal) && hasReached(attempt.step, step);
    return this.allReport(passes, hasReached(step, 'moved') ? this.spared : undefined);
  }

  private sendReport(): void {
    if (!this.mayReport) return;
    const { attempt, stored } = this;
    const now = this.deps.clock.monotonic();
    const summary = [this.version, stored.goal, attempt?.goal, attempt?.step, attempt?.without].join('\n');
    if (summary === this.reported && !(this.isActive && now - this.reportedAt >= REPORT_MS)) return;
    [this.reported, this.reportedAt] = [summary, now];
    this.members.send(this.report);
  }

  // ------------------------------------------------------------------ steps

  /** Why this node can't vote for a move now, or null. */
  get obstacle(): string | null {
    const { store } = this.deps;
    if (store.backups > 0) return 'a backup is being made';
    if (store.trouble !== null || store.journal.failure !== null) return 'a node has trouble with its disk or its data';
    return this.hasOpenRequest ? 'a node has started with another linearizable-keys' : this.members.obstacle();
  }

  private get anyObstacle(): string | null {
    return this.obstacle ?? this.others.find(({ obstacle }) => obstacle !== null)?.obstacle ?? null;
  }

  /** Why a move that is decided does not end, or null. */
  private get lateObstacle(): string | null {
    const full = this.members.ids().find((id) => this.reportOf(id)?.isFull) ?? null;
    return this.members.absence() ?? (full && `the disk of the member ${full.slice(0, 8)} is full`);
  }

  private get dueMove(): KeyMove | null {
    const { goal, list } = this.stored;
    return goal === null ? null : nextMove(KeyGroups.ofStored(list), goal);
  }

  private get isActive(): boolean {
    return this.isUnderWay || this.hasOpenRequest;
  }

  /**
   * Takes every step that is due. It is called on each report and change of the ring, and by a timer during a change.
   */
  step(): void {
    if (this.isStopped) return;
    for (let before: unknown = null; !this.isBusy && before !== (this.attempt?.step ?? '');) {
      before = this.attempt?.step ?? '';
      this.stepOnce();
    }
    if (this.allowsFlush) this.attempt!.hasAllowedFlush = true;
    this.sendReport();
    if (this.timer !== null || !this.isActive) return;
    this.timer = this.deps.timers.after(STEP_MS, () => {
      this.timer = null;
      this.step();
    });
  }

  private stepOnce(): void {
    if (this.hasOpenRequest) {
      if (!this.members.isStartingAnew()) this.run(() => this.acceptRequest());
      return;
    }
    const later = this.others.find(({ version }) => version > this.version);
    if (later !== undefined) this.run(() => this.adopt(later));
    else if (this.attempt === null) this.joinOrBegin();
    else if (hasReached(this.attempt.step, 'voted')) this.advance(this.attempt);
    else this.prepare(this.attempt);
  }

  /** Runs work on the disk, and repeats it until it succeeds. */
  private run(work: () => Promise<void>): void {
    const { log, timers } = this.deps;
    this.isBusy = true;
    work().then(
      () => {
        this.isBusy = false;
        this.step();
      },
      (error) => {
        if (this.isStopped) return;
        log.warn(
          { error: String(error) },
          'a change of the list of groups can not be stored; retrying. Check the disk',
        );
        timers.after(RETRY_MS, () => this.isStopped || this.run(work));
      },
    );
  }

  private async save(changes: Partial<GroupList>): Promise<void> {
    const { engine, identity } = this.deps.store;
    const stored = { ...this.stored, version: this.version, clusterId: identity.clusterId, ...changes };
    await saveGroupList(engine, stored);
    this.stored = stored;
  }

  private acceptRequest(): Promise<void> {
    const { stored: list, groupsText: configured } = this.deps.store.keys.groups;
    // A cluster that has never changed its list online goes back and forth by restarts.
    const former = this.version === 0 ? [] : this.formerListsWith([KeyGroups.ofStored(this.stored.list).groupsHash]);
    const goal = unfinishedGoal(this.deps.store.keys.groups);
    return this.save({ list, configured, goal, outcome: null, former, other: null });
  }

  private formerListsWith(hashes: readonly number[]): number[] {
    return [...new Set([...hashes, ...this.stored.former])].slice(0, MAX_FORMER_LISTS);
  }

  /** The attempts of the other members at the next move. Those with a vote come first, and then the greater goal. */
  private get rivals(): NonNullable<ListReport['attempt']>[] {
    const current = this.others.filter(({ version, list }) => version === this.version && list === this.stored.list);
    const hasVote = ({ step }: { step: Step }) => Number(hasReached(step, 'voted'));
    return current
      .flatMap(({ attempt }) => attempt ?? [])
      .sort((a, b) => hasVote(b) - hasVote(a) || (a.goal < b.goal ? 1 : -1));
  }

  /** Returns true if another member has seen all votes for the move. */
  private isDecided({ goal }: Attempt): boolean {
    return this.rivals.some((other) => other.goal === goal && hasReached(other.step, 'moving'));
  }

  private joinOrBegin(): void {
    const { stored, members, deps } = this;
    const [rival] = this.rivals;
    const goal = rival?.goal ?? stored.goal;
    if (goal === null) return;
    const isFree = () => this.obstacle === null && this.allReport(({ obstacle }) => obstacle === null);
    if (rival === undefined && (deps.clock.monotonic() < this.nextBeginAt || !isFree())) return;
    const move = nextMove(deps.store.keys.groups, goal);
    if (move !== null) this.hold({ goal, move, members: rival?.members ?? members.ids() }, 'holding');
  }

  private hold({ goal, move, members }: Pick<Attempt, 'goal' | 'move' | 'members'>, step: Step): void {
    const former = this.move;
    const isDone = step === 'holding' ? this.members.drain() : () => true;
    this.attempt = { goal, move, members, step, isDone, beganAt: this.deps.clock.monotonic(), obstacleSince: null };
    this.move = move;
    this.deps.store.keys.frozen = null;
    this.deps.store.regrouper.movedKeys = 0;
    if (former !== null) this.released.emit(former);
  }

  /** Takes the steps up to the vote, joins a rival attempt, or abandons the move. */
  private prepare(attempt: Attempt): void {
    const { store, clock } = this.deps;
    const [rival] = breaks.countsRivalVotes ? [] : this.rivals;
    if (rival && rival.goal !== attempt.goal && (rival.goal > attempt.goal || hasReached(rival.step, 'voted'))) {
      this.answer(RIVAL);
      this.hold({ ...rival, move: nextMove(attempt.move.from, rival.goal)! }, 'holding');
      return;
    }
    const now = clock.monotonic();
    const { obstacle } = this;
    const isHopeless = this.hasLasted(attempt, obstacle !== null) || now - attempt.beganAt >= VOTE_MS;
    // A move can be decided without this node if it has joined late, or has lost its vote with a restored volume.
    const mustFollow = !attempt.members.includes(this.members.self) || this.isDecided(attempt);
    if (isHopeless && !mustFollow) this.abandon(attempt, this.anyObstacle ?? 'the members did not get ready in time');
    else if (attempt.step === 'drained') {
      if (!this.haveAllReached(attempt, 'drained')) return;
      attempt.step = 'closed';
      store.keys.frozen = attempt.move;
      attempt.isDone = this.members.settle(attempt.move);
    } else if (!attempt.isDone()) return;
    else if (attempt.step === 'holding') attempt.step = 'drained';
    else if (obstacle === null || mustFollow) this.run(() => this.vote(attempt));
  }

  /** Notes whether something is in the attempt's way. Returns true if that has been so for too long. */
  private hasLasted(attempt: Attempt, isInTheWay: boolean): boolean {
    const now = this.deps.clock.monotonic();
    attempt.obstacleSince = isInTheWay ? (attempt.obstacleSince ?? now) : null;
    return now - (attempt.obstacleSince ?? now) >= (attempt.move.isStep ? STEP_OBSTACLE_MS : OBSTACLE_MS);
  }

  private async giveUp(attempt: Attempt, without: string): Promise<void> {
    const { goal, move, members } = attempt;
    await this.save({ vote: { goal, to: move.to.stored, members, without } });
    attempt.without = without;
  }

  private verdictOn(attempt: Attempt): ReturnType<typeof verdictOf> {
    const stanceOf = (id: string) => {
      const { version, list, attempt: theirs } = this.reportOf(id) ?? {};
      return version === this.version && list === this.stored.list && theirs?.goal === attempt.goal
        ? theirs
        : undefined;
    };
    const { self } = this.members;
    const stances = new Map([self, ...this.participants].map((id) => [id, id === self ? attempt : stanceOf(id)]));
    return verdictOf(self, stances, this.haveAllReached(attempt, 'voted') || breaks.movesWithoutVotes);
  }

  private async vote(attempt: Attempt): Promise<void> {
    const { goal, move, members } = attempt;
    if (!breaks.forgetsVote) await this.save({ vote: { goal, to: move.to.stored, members } });
    attempt.step = 'voted';
    this.answer(null);
  }

  /** Takes the steps after the vote. */
  private advance(attempt: Attempt): void {
    const { step, move, goal } = attempt;
    const { members } = this;
    if (step === 'voted') {
      const [{ rivals, spared }, verdict] = [this, this.verdictOn(attempt)];
      const mayGiveUp = spared !== undefined && attempt.without === undefined && !attempt.isResumed;
      if (verdict === 'move') {
        attempt.step = 'moving';
        this.run(() => members.moveKeys(move.to).then(() => void (attempt.step = 'moved')));
      } else if (verdict === 'abandon') this.abandon(attempt, members.absence() ?? 'a member was out of reach');
      else if (this.hasLasted(attempt, mayGiveUp)) this.run(() => this.giveUp(attempt, spared!));
      // A restart can lead to votes for two moves, neither of which can then get all votes.
      else if (!breaks.countsRivalVotes && rivals.some((x) => x.goal !== goal && hasReached(x.step, 'voted')))
        this.abandon(attempt, RIVAL);
    } else if (step === 'moved') {
      if (!this.haveAllReached(attempt, 'moved')) return;
      attempt.step = 'handing';
      attempt.isDone = breaks.endsMoveEarly ? () => true : members.handOver(move);
    } else {
      // A change of the ring may undo the arrival, so it is checked again each time.
      attempt.step = attempt.isDone() ? 'arrived' : 'handing';
      if (attempt.step === 'arrived' && this.haveAllReached(attempt, 'arrived')) this.finish(attempt);
    }
  }

  // ------------------------------------------------------------------ the end of a move

  private finish({ move, goal }: Attempt): void {
    const rest = nextMove(move.to, goal) === null ? null : goal;
    const isLast = move.isStep ? rest === null : !move.onlyMakesRoom;
    const outcome = isLast ? { goal, why: null, version: this.version + 1 } : this.stored.outcome;
    const spread = isLast ? spreadAfter(goal, this.spread) : this.spread;
    this.run(() => this.conclude({ version: this.version + 1, list: move.to.stored, goal: rest, outcome, spread }));
  }

  /**
   * Ends the move without moving any key. A slot that was reserved for it is released by a later move.
   * A change of the colocated set whose first step is done goes on later.
   */
  private abandon({ move: { from }, goal }: Attempt, why: string): void {
    const rest = from.reserved.length > 0 ? from.text : unfinishedGoal(from);
    const outcome =
      goal === rest || goal === from.text ? this.stored.outcome : { goal, why, version: this.version + 1 };
    this.run(() => this.conclude({ version: this.version + 1, list: from.stored, goal: rest, outcome }));
  }

  /** Adopts a member's later list. If this node has missed the move that led to it, the node makes that move now. */
  private async adopt({ version, list, goal, outcome, former, spread }: AgreedList): Promise<void> {
    const { store, log } = this.deps;
    const agreed = { version, list, goal, outcome, former, spread };
    // A member that a step has spared still holds all keys back that must move, and can serve the others meanwhile.
    const held = this.stored.vote !== null && this.move?.isStep ? [this.move.from, this.move.to] : [];
    const placed = held.find(({ stored }) => stored === list);
    if (placed !== undefined && store.keys.groups.stored !== list) await this.members.moveKeys(placed);
    if (store.keys.groups.stored === list && !this.isFollowing) return this.conclude(agreed);
    this.isFollowing = true;
    log.warn({ list }, 'this node has missed a change of the list of groups, and serves no key until it has caught up');
    await this.conclude(agreed, store.keys.groups.stored);
    await store.changeIdentity({ hasNewGroups: true });
    await this.members.moveKeys(KeyGroups.ofStored(list));
    this.members.startAnew();
    this.isFollowing = false;
  }

  /** @param other the list by which this node's rows are placed, if that is not the agreed one */
  private async conclude(agreed: AgreedList, other: string | null = null): Promise<void> {
    const { store, clock } = this.deps;
    const { stored: before, move } = this;
    const [from, to] = [before.list, agreed.list].map(KeyGroups.ofStored);
    const former = this.formerListsWith([
      ...(from.groupsText === to.groupsText ? [] : [from.groupsHash]),
      ...(agreed.former ?? []),
    ]);
    const hasEnded = agreed.outcome?.version !== before.outcome?.version;
    this.isConcluding = true;
    await this.save({ ...agreed, former, spread: agreed.spread ?? this.spread, other, vote: null });
    this.isConcluding = false;
    this.nextBeginAt = clock.monotonic() + (agreed.list === before.list ? RETRY_MS : move?.isStep ? STEP_REST_MS : 0);
    this.attempt = this.move = store.keys.frozen = null;
    this.answer((agreed.outcome?.goal === this.asker?.goal && agreed.outcome?.why) || RIVAL);
    if (from.text !== to.text) this.members.onListChanged();
    if (move !== null) this.released.emit(move);
    if (hasEnded && agreed.outcome !== null) this.ended.emit(agreed.outcome);
  }

  /** Settles the promise of `begin`. */
  private answer(refusal: string | null): void {
    if (refusal === null) this.asker?.resolve();
    else this.asker?.reject(new GrammeError('CONFIG', refusal));
    this.asker = null;
  }
}
