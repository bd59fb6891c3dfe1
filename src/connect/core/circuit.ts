/**
 * A *circuit* is a program's connection to a cluster. It outlives its sockets, the *links*, so that the program sees one
 * Redis that does not go away (docs/internals/CLIENT.md). It takes and gives only bytes of RESP.
 *
 *     choosing -> dialing -> restoring -> open -> moving (waits for replies) -> choosing
 *                                           \-> lost (decides each request, or asks the next node) -> choosing, or closed
 *
 * This file leads a circuit from one link to the next. Each request is kept until its reply has been passed on.
 */

import { Choice, type Party } from '../watch/choice.ts';
import type { Host } from '../watch/host.ts';
import { SILENT_MS } from '../watch/verdicts.ts';
import type { Findings, Watcher } from '../watch/watch.ts';
import type { Ports, Timer } from '../wire/ports.ts';
import { NodeError } from '../wire/values.ts';
import { Admission, MAX_STRANGER_BYTES } from './admission.ts';
import { Confirmations } from './confirmations.ts';
import type { CircuitOptions, Front, MoveReason } from './front.ts';
import { Link, type LinkListener } from './link.ts';
import { Move, reasonToMove } from './move.ts';
import { Output } from './output.ts';
import { Overlap } from './overlap.ts';
import { Receiver } from './receiver.ts';
import { Request } from './request.ts';
import { RequestQueue } from './request-queue.ts';
import { RequestReader } from './request-reader.ts';
import { Resolution } from './resolution.ts';
import { isRefusal, restore, unmark } from './restore.ts';
import { Sender } from './sender.ts';
import { Settings } from './settings.ts';
import type { CircuitState } from './state.ts';
import { type Tracked, Tracking } from './tracking.ts';
import { answerAtClose, type Loss, loseTransaction, settle } from './unanswered.ts';
import type { Upstream } from './upstream.ts';

/** The pause after all hosts have failed, and the longest one while the probes have not found enough, in ms. */
const RETRY_MS = 100;
const CHOOSE_MS = 20;
/** A subscriber's old link stays for this many ms after the new one has subscribed. */
const OVERLAP_MS = 250;

export class Circuit implements CircuitState, Tracked, LinkListener, Watcher {
  readonly upstream: Upstream;
  readonly party: Party;
  readonly ports: Ports;
  readonly options: CircuitOptions;
  readonly queue: RequestQueue;
  readonly output: Output;
  readonly settings: Settings;
  readonly tracking: Tracking;
  readonly admission: Admission;
  confirmations = new Confirmations();
  link: Link | null = null;
  overlap: Overlap | null = null;
  isClosed = false;
  lostAt = Number.NEGATIVE_INFINITY;
  /** The host of the last link that was lost, or null. */
  private lostHost: Host | null = null;
  /** Why the last open link has ended, or null if none has. */
  private reason: MoveReason | null = null;
  private move: Move | null = null;
  /** The requests of a lost link that wait for a node's verdicts, or null. */
  private resolution: Resolution | null = null;
  /** The timer of the next attempt or of an overlap. `isChoosing` is true if news from a probe ends the wait too. */
  private timer: Timer | null = null;
  private isChoosing = false;
  private hasOpened = false;
  /** True once the program has closed its side. */
  private hasHungUp = false;
  private isPaused = false;
  /** True if the front has been told to wait. */
  private isFull = false;
  private isAwake = false;
  /** The arguments of the call of `Front.onClose` that is due, or null. */
  private ending: [Error | null] | null = null;
  /** True while that call waits for its moment (`watch/gap-notices.ts`). */
  private hidesGap = false;
  /** True for a subscriber that is closed after a gap, but first learns what has become of its writes. */
  private closesAfterVerdicts = false;
  private readonly front: Front;
  private readonly choice: Choice;
  private readonly reader: RequestReader;
  private readonly sender: Sender;
  private readonly receiver: Receiver;

  constructor(upstream: Upstream, party: Party, ports: Ports, front: Front, options: CircuitOptions) {
    this.upstream = upstream;
    this.party = party;
    this.ports = ports;
    this.front = front;
    this.options = options;
    this.queue = new RequestQueue(party.order);
    this.output = new Output(front);
    this.settings = new Settings(() => front.login?.() ?? null);
    this.tracking = new Tracking(this, upstream.toldIds);
    this.admission = new Admission(options.guard);
    this.choice = new Choice(upstream.watch, party, ports);
    this.reader = new RequestReader(this.queue, upstream.scripts, options);
    this.sender = new Sender(this);
    this.receiver = new Receiver(this, this.sender);
    upstream.watch.join(this);
    ports.soon(() => this.connect());
  }

  // ------------------------------------------------------------------ for the front

  /** The memory that the circuit holds for its program, in bytes. */
  get bytes(): number {
    const { transaction, subscribedBytes } = this.settings;
    const replies = (this.link?.parts.bytes ?? 0) + (this.overlap?.bytes ?? 0);
    const kept = subscribedBytes + (transaction?.queued ? transaction.queuedBytes : 0);
    return this.queue.bytes + this.reader.partialBytes + replies + kept;
  }

  /** True if the program has got only the beginning of a reply. */
  get isTorn(): boolean {
    return this.output.isTorn;
  }

  /** True if a link has been open, so that the circuit may have state. */
  get hasBeenOpen(): boolean {
    return this.hasOpened;
  }

  get isResolving(): boolean {
    return this.resolution !== null;
  }

  /** Takes bytes of the program, which must stay unchanged. Returns false if the front should wait for `onDrain`. */
  write(chunk: Buffer): boolean {
    if (this.isClosed) return true;
    this.reader.read(chunk);
    if (!this.admission.isAdmitted) this.checkStranger();
    this.send();
    if (this.queue.first?.isLocal) this.wake();
    this.isFull = this.exceeds(1);
    return !this.isFull;
  }

  /** Notes that the program has closed its side. It still gets the replies that are due, but gives up a blocked command. */
  end(): void {
    this.hasHungUp = true;
    this.reader.end();
    this.wake();
  }

  /** Ends the circuit at once. Before this returns, every write that may have run has its `INDOUBT`. */
  destroy(): void {
    this.hidesGap = false;
    this.close(null);
    this.flush();
  }

  /** Stops or resumes reading from the node, for a program that is slow to read. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused) return;
    this.isPaused = isPaused;
    this.regulate();
  }

  /** A link that must be left is read to its end, because its node will not wait for a slow program. */
  private regulate(): void {
    const isLeft = this.move !== null && (this.move.reason !== 'better' || this.settings.isListening);
    this.link?.setPaused(this.isPaused && this.link.phase === 'open' && !isLeft);
  }

  /**
   * Takes over from a circuit that has closed for want of a node, so that the program does not rely on state that was
   * lost. The program's client has restored the login of its options, the database and the subscriptions by itself.
   */
  adopt({ settings: old, confirmations, tracking }: Circuit): void {
    const { settings, queue, link } = this;
    if (old.watch !== 'none') settings.watch = 'lost';
    if (old.watch !== 'none' && link !== null) link.watch = 'lost';
    this.confirmations = confirmations;
    this.tracking.adopt(tracking);
    this.reader.transaction = old.transaction?.last === null ? old.transaction : null;
    if (old.ownLogin !== null) queue.push(Request.hidden('auth', 'setting', ['AUTH', ...old.ownLogin]));
    for (const [key, words] of old.lines)
      if (key !== 'select' && words.join(' ') !== settings.lines.get(key)?.join(' '))
        queue.push(Request.hidden(key.split(' ')[0], 'setting', words));
    this.wake();
  }

  /** Notes that the program's client has ended the transaction of this closed circuit by itself. */
  forgetTransaction(): void {
    this.settings.transaction = null;
    this.settings.watch = 'none';
  }

  // ------------------------------------------------------------------ going on

  /** Returns true if the program's requests take more than this share of what they may. */
  private exceeds(share: number): boolean {
    const { queue, reader, admission, options } = this;
    if (admission.isAdmitted) return queue.bytes > share * options.maxPendingBytes;
    return queue.bytes + reader.partialBytes > MAX_STRANGER_BYTES;
  }

  /** Finds out whether a program that has begun a large request needs a login, and refuses the request if so. */
  private checkStranger(): void {
    const { admission, reader, queue } = this;
    if (reader.partialBytes <= MAX_STRANGER_BYTES || !queue.isEmpty) return;
    if (admission.isRefused) reader.refuse('unauthenticated bulk length');
    else queue.push(admission.question());
  }

  private send(): void {
    const { link, queue, party } = this;
    const { watch } = this.upstream;
    const isMoving = this.hasOpened && (this.move !== null || link?.phase !== 'open');
    // Nobody waits for a subscription that its own program delays.
    const isStuck = this.isPaused || queue.first?.kind === 'blocking' || queue.first?.kind === 'wait';
    party.order.update(this, isStuck ? null : queue.firstSubscribing, isMoving);
    // A subscriber that waits for its turn to dial goes first once it has a request.
    if (link === null && this.overlap?.old && this.timer === null && !queue.isEmpty) this.connect();
    if (link?.phase !== 'open' || link.hasWrittenBlind) return;
    // If the node has closed during a stall, a second write would fail, and would destroy the socket with its goodbye.
    if (this.sender.send(link, this.move) && watch.hasStalled) {
      link.hasWrittenBlind = true;
      watch.catchUp(() => {
        link.hasWrittenBlind = false;
        this.wake();
      });
    }
    if (this.hasHungUp && link.blocker !== null) link.hangUp();
  }

  wake(): void {
    if (this.isAwake) return;
    this.isAwake = true;
    this.ports.soon(() => {
      this.isAwake = false;
      this.advance();
    });
  }

  /** Does whatever has become possible. The front may call back, so this is always the last step. */
  private advance(): void {
    const { queue, tracking, receiver } = this;
    if (!this.isClosed) {
      receiver.answerLocals();
      if (!this.admission.isAdmitted) this.checkStranger();
      if (tracking.isDue && tracking.mayResume && queue.sentCount === 0) tracking.resume(this.link!);
      this.send();
      if (queue.first?.isLocal) this.wake();
      if (receiver.hasQuit || (this.reader.isEnded && queue.isEmpty)) this.close(null);
      else if (this.move !== null) this.advanceMove(this.move, this.link!);
    }
    this.flush();
  }

  private flush(): void {
    if (this.hidesGap || !this.output.flush()) return;
    const { ending } = this;
    this.ending = null;
    if (ending !== null) this.front.onClose(ending[0]);
    if (!this.isFull || this.isClosed || this.exceeds(1 / 2)) return;
    this.isFull = false;
    this.front.onDrain?.();
  }

  // ------------------------------------------------------------------ a new link

  private connect(): void {
    if (this.isClosed || this.link !== null) return;
    this.setTimer(null);
    const host = this.choice.choose(this.tracking.receiverHost);
    this.isChoosing = host === null;
    if (host === null) {
      this.setTimer(this.ports.after(CHOOSE_MS, () => this.connect()));
      return;
    }
    const canWait = !!this.overlap?.old && this.queue.isEmpty;
    if (!host.isServing || host.dials.admits(this, canWait)) this.link = new Link(host, this.ports, this);
  }

  onTurn(): void {
    this.connect();
  }

  private setTimer(timer: Timer | null): void {
    this.timer?.cancel();
    this.timer = timer;
  }

  onLinkOpen(link: Link): void {
    const { settings, tracking } = this;
    if (this.hasOpened) link.loaded = new Set();
    const restoration = {
      settings,
      scripts: this.upstream.scripts,
      bytesOf: (request: Request) => this.sender.withScript(link, request) ?? request.bytes,
      overlaps: !!this.overlap?.old,
      needsId: tracking.hasToldId,
      onDenied: (error: Error) => this.onGap(error),
      // A circuit's first link opens its session behind the program's own login.
      opensSession: this.options.sessions && this.hasOpened,
      resolve: (then: () => void) => this.resolve(link, then),
    };
    link.ask(this.admission.steps(), () => restore(link, restoration, () => this.onRestored(link)));
    this.advance();
  }

  private resolve(link: Link, then: () => void): void {
    const { resolution } = this;
    const isOffered = () => this.upstream.watch.findings.good.some((host) => host !== link.host && host.sessions);
    const steps = resolution?.stepsFor(link, isOffered, (verdicts) => this.decide(resolution.sent, verdicts, false));
    if (link.phase !== 'closed') link.ask(steps ?? [], then);
  }

  private onRestored(link: Link): void {
    const { overlap, settings } = this;
    if (link !== this.link) return;
    if (settings.login !== null) this.upstream.watch.offerLogin(settings.login);
    if (!overlap?.old) {
      unmark(link, () => this.open(link));
      return;
    }
    // Every node now knows of the new subscriptions. The old link still gets what was published before.
    link.phase = 'overlapping';
    const endOld = () => {
      overlap.isComplete = true;
      overlap.old?.hangUp();
    };
    this.setTimer(this.ports.after(OVERLAP_MS, endOld));
  }

  private open(link: Link): void {
    const { reason } = this;
    link.phase = 'open';
    link.watch = this.settings.watch;
    link.openedAt = this.ports.now();
    this.hasOpened = true;
    this.regulate();
    this.tracking.wakeSenders();
    this.ports.soon(() => {
      if (link === this.link) this.front.onLink?.(link.host.address, reason);
    });
  }

  onLinkData(link: Link, chunk: Buffer): void {
    this.receiver.read(link, chunk);
    this.advance();
  }

  // ------------------------------------------------------------------ a planned move

  review(findings: Findings): void {
    const { link, ports, options, choice } = this;
    if (this.overlap?.isOver(ports.now())) this.overlap = null;
    if (link === null && this.isChoosing) this.connect();
    if (link === null || link.phase === 'closed') return;
    const { host } = link;
    if (link.hasHeard || this.isPaused) [link.hasHeard, link.heardAt] = [false, ports.now()];
    // Before it is open, a link has none of the program's requests.
    const isStuck = link.openedAt < 0 && host.silentMs >= SILENT_MS && findings.good.length > 0;
    if (findings.verdictOn(host, options.silenceMs) === 'gone' || isStuck || link.heardAt < host.socketsLostAt) {
      link.close(new SilenceError('the node does not answer'));
      return;
    }
    if (link.phase !== 'open' || this.move?.reason === 'stopping') return;
    const reason = reasonToMove(this, link, findings, choice.homeOf(findings), this.party.movesTogether);
    if (reason === (this.move?.reason ?? null)) return;
    this.move?.cancel();
    this.move = reason && new Move(reason, this, link, () => this.advance());
    this.regulate();
    this.wake();
  }

  private advanceMove({ step, reason }: Move, link: Link): void {
    if (step === 'hang up') link.hangUp();
    if (step !== 'leave') return;
    const overlaps = this.settings.subscribed > 0 && !this.settings.isMonitor && reason !== 'unwell';
    if (overlaps) {
      link.phase = 'leaving';
      // Only a blocked command can lack its reply, which the old link gives before it closes, if at all.
      link.isSettled = true;
      this.overlap = new Overlap(link);
    } else link.close();
    this.choice.startOver();
    this.lose(link, reason, !overlaps);
    this.connect();
  }

  private endOverlap(overlap: Overlap, old: Link): void {
    const { link } = this;
    for (const message of overlap.end(this.ports.now())) this.output.pass(message);
    const isWhole = overlap.isComplete && old.error === null && link?.phase === 'overlapping';
    if (link?.phase === 'overlapping') unmark(link, () => this.open(link));
    if (!isWhole) this.onGap(null);
  }

  // ------------------------------------------------------------------ the end of a link

  onLinkClose(link: Link): void {
    if (link === this.overlap?.old) this.endOverlap(this.overlap, link);
    else if (link === this.link) this.onOwnLinkClose(link);
    this.advance();
  }

  private onOwnLinkClose(link: Link): void {
    const { choice, ports, options } = this;
    const { error, host, openedAt } = link;
    const hasWorked = openedAt >= 0 && (link.hasAnswered || (!link.isSettled && ports.now() - openedAt > RETRY_MS));
    // The node has given the blocked command up, together with the program.
    const isGivenUp = this.hasHungUp && link.blocker !== null;
    const reason =
      this.move?.reason ?? (error instanceof SilenceError ? 'gone' : link.isSettled ? 'stopping' : 'broken');
    if (this.move === null) host.question();
    if (hasWorked) choice.startOver();
    else choice.noteFailure(host);
    this.setTimer(null);
    this.link = null;
    if (this.overlap !== null) this.overlap.startOver();
    if (openedAt >= 0) this.lose(link, reason, true);
    const { resolution } = this;
    if (resolution?.isOverdue) this.decide(resolution.sent, null, false);
    if (this.isClosed) return;
    const mayGiveUp = choice.downMs >= options.patienceMs && !resolution?.isPostponed;
    if (this.isTorn) this.close(new Error('the connection to the node was lost within a long reply'));
    else if (isGivenUp) this.close(null);
    else if (!choice.hasTriedAll) this.connect();
    else if (mayGiveUp || isFinal(error)) this.close(error ?? new Error('no node answers'));
    else this.setTimer(ports.after(RETRY_MS, () => this.connect()));
  }

  /** Leaves an open link, and decides the fate of its requests and of the state that no other link can have. */
  private lose(link: Link, reason: MoveReason | null, hasGap: boolean): void {
    const { queue, settings, ports } = this;
    this.link = null;
    [this.reason, this.lostAt, this.lostHost] = [reason, ports.now(), link.host];
    this.move?.cancel();
    this.move = null;
    const sent = queue.rewind();
    this.resolution = link.isSettled || this.isClosed || this.isTorn ? null : Resolution.of(sent, ports);
    if (settings.watch === 'active') settings.watch = 'lost';
    this.confirmations.onLoss();
    this.receiver.onLoss();
    if (!this.isClosed) ports.soon(() => this.front.onLoss?.());
    // A program that closes the receiver of its invalidations knows that.
    if (!this.isClosed || !(this.hasHungUp || this.receiver.hasQuit)) this.tracking.onLoss();
    const isGap = hasGap && settings.isListening && !this.isClosed;
    this.closesAfterVerdicts = isGap && this.resolution !== null && this.options.afterGap === 'close';
    if (this.resolution === null) this.decide(sent, null, link.isSettled);
    if (isGap && !this.closesAfterVerdicts) this.onGap(null);
  }

  /** Answers those requests of a lost link that are not sent again. */
  private decide(sent: readonly Request[], verdicts: Loss['verdicts'], isSettled: boolean): void {
    const { queue, settings, options } = this;
    this.resolution = null;
    const { doubts, cut } = settle(sent, { verdicts, isSettled, resends: options.resends });
    const tooLarge = settings.transaction?.queued === null ? settings.transaction : null;
    for (const lost of [cut, tooLarge]) if (lost !== null) loseTransaction(lost, queue.all());
    if (doubts > 0) this.ports.soon(() => this.front.onDoubts?.(doubts));
    if (!this.isTorn) this.receiver.answerLocals();
    if (this.closesAfterVerdicts && !this.isClosed) this.onGap(null);
  }

  /** Handles the loss of messages, or with an error the loss of a subscription or of the tracking. */
  onGap(error: Error | null): void {
    const { afterGap } = this.options;
    if (afterGap === 'close') this.closeAfterGap(error);
    else if (error !== null) this.ports.soon(() => this.front.onWarning?.(error));
    else if (afterGap === 'forget' && this.link === null) this.settings.forgetSubscriptions();
  }

  private closeAfterGap(error: Error | null): void {
    const { lostHost, isClosed } = this;
    this.close(error ?? new GapError('messages may have been missed'));
    if (isClosed || error !== null || lostHost === null) return;
    this.hidesGap = true;
    this.party.gaps.tell(lostHost, this.ports, () => {
      this.hidesGap = false;
      this.wake();
    });
  }

  onInvalidate(): void {
    this.ports.soon(() => this.front.onInvalidate?.());
  }

  private close(error: Error | null): void {
    if (this.isClosed) return;
    const { link, queue, receiver, settings } = this;
    this.isClosed = true;
    this.ending = [error];
    link?.close();
    this.overlap?.old?.close();
    this.overlap = null;
    this.setTimer(null);
    if (link !== null && link.openedAt >= 0) this.lose(link, null, false);
    if (this.resolution !== null) this.decide(this.resolution.sent, null, false);
    this.link = null;
    this.reader.end();
    this.tracking.onClose();
    this.upstream.watch.leave(this);
    // Nothing may follow half a reply, or the reply to `QUIT`.
    if (!this.isTorn && !receiver.hasQuit) {
      if (settings.transaction !== null) loseTransaction(settings.transaction, queue.all());
      answerAtClose(queue.all(), this.options.resends);
      receiver.answerLocals();
    }
    queue.clear();
    this.party.order.leave(this);
    this.party.gaps.poppers.delete(this);
    this.wake();
  }
}

/** The error of a link that the watch has given up. */
class SilenceError extends Error {}

/** The error of a circuit that was closed so that its program knows of a gap in its messages. */
export class GapError extends Error {}

/** Returns true if waiting can't help, because the nodes refuse the program's login or one of its settings. */
function isFinal(error: Error | null): boolean {
  return (
    error instanceof NodeError && ['WRONGPASS', 'NOPERM', 'NOAUTH', 'DENIED'].some((code) => isRefusal(error, code))
  );
}
