/**
 * A *circuit* is a program's connection to a cluster. It outlives its sockets, the *upstream connections*, so that the
 * program sees one Redis that does not go away (docs/internals/CLIENT.md). It takes and gives only bytes of RESP, and
 * keeps each request until its reply has been passed on.
 *
 * This file is the circuit's interface, and passes each event to the part that handles it. `lifecycle.ts` has its
 * phases.
 */

import { Admission, MAX_STRANGER_BYTES } from '../core/admission.ts';
import type { Backend } from '../core/backend.ts';
import { Confirmations } from '../core/confirmations.ts';
import type { CircuitOptions, Front } from '../core/front.ts';
import { Heard } from '../core/heard.ts';
import { Lifecycle } from '../core/lifecycle.ts';
import { Output } from '../core/output.ts';
import type { Overlap } from '../core/overlap.ts';
import { Receiver } from '../core/receiver.ts';
import { Request } from '../core/request.ts';
import { RequestQueue } from '../core/request-queue.ts';
import { RequestReader } from '../core/request-reader.ts';
import { Sender } from '../core/sender.ts';
import { Settings } from '../core/settings.ts';
import type { CircuitState } from '../core/state.ts';
import { type Tracked, Tracking } from '../core/tracking.ts';
import type { UpstreamConnection, UpstreamListener } from '../core/upstream-connection.ts';
import { Choice, type Party } from '../health/choice.ts';
import type { Findings, HealthObserver } from '../health/health-checker.ts';
import type { Ports } from '../wire/ports.ts';
import { Abandonment } from './abandonment.ts';
import { Closer } from './closer.ts';
import { Dialer } from './dialer.ts';
import { Losses } from './losses.ts';
import { Mover } from './mover.ts';

export class Circuit implements CircuitState, Tracked, UpstreamListener, HealthObserver {
  readonly backend: Backend;
  readonly party: Party;
  readonly ports: Ports;
  readonly front: Front;
  readonly options: CircuitOptions;
  readonly life = new Lifecycle();
  readonly heard: Heard;
  readonly choice: Choice;
  readonly queue: RequestQueue;
  readonly output: Output;
  readonly settings: Settings;
  readonly tracking: Tracking;
  readonly admission: Admission;
  readonly reader: RequestReader;
  readonly sender: Sender = new Sender(this);
  readonly receiver: Receiver = new Receiver(this, this.sender);
  readonly dialer: Dialer = new Dialer(this);
  readonly mover: Mover = new Mover(this);
  readonly losses: Losses = new Losses(this);
  readonly abandonment: Abandonment = new Abandonment(this);
  readonly closer: Closer = new Closer(this);
  confirmations = new Confirmations();
  upstream: UpstreamConnection | null = null;
  overlap: Overlap | null = null;
  /** True if the front has been told to wait. */
  private isFull = false;
  private isAwake = false;

  constructor(backend: Backend, party: Party, ports: Ports, front: Front, options: CircuitOptions) {
    this.backend = backend;
    this.heard = new Heard(backend.originals);
    this.party = party;
    this.ports = ports;
    this.front = front;
    this.options = options;
    this.queue = new RequestQueue(party.order);
    this.output = new Output(front);
    this.settings = new Settings(() => front.login?.() ?? null);
    this.tracking = new Tracking(this, backend.toldIds);
    this.admission = new Admission(options.guard);
    this.choice = new Choice(backend.health, party, ports);
    this.reader = new RequestReader(this.queue, backend.scripts, options, this.admission);
    backend.health.join(this);
    ports.soon(() => this.dialer.dial());
  }

  // ------------------------------------------------------------------ for the front

  /** The memory that the circuit holds for its program, in bytes. */
  get bytes(): number {
    const replies = (this.upstream?.parts.bytes ?? 0) + (this.overlap?.bytes ?? 0) + this.heard.bytes;
    return this.queue.bytes + this.reader.partialBytes + replies + this.settings.bytes + this.tracking.bytes;
  }

  /** True if the program has got only the beginning of a reply. */
  get isTorn(): boolean {
    return this.output.isTorn;
  }

  get isClosed(): boolean {
    return this.life.hasEnded;
  }

  /** Takes bytes of the program, which must stay unchanged. Returns false if the front should wait for `onDrain`. */
  write(chunk: Buffer): boolean {
    if (this.life.hasEnded) return true;
    this.reader.read(chunk);
    this.send();
    this.isFull = this.exceeds(1);
    return !this.isFull;
  }

  /**
   * Notes that the program has closed its side. It still gets the replies that are due, but gives up a blocked command,
   * and the requests that have waited through an outage.
   */
  end(): void {
    if (!this.life.hasHungUp) this.abandonment.onHangUp();
    this.life.hasHungUp = true;
    this.reader.end();
    this.wake();
  }

  /** Ends the circuit at once. Before this returns, every write that may have run has its `INDOUBT`. */
  destroy(): void {
    this.closer.close('destroyed');
    this.closer.reveal();
    this.flush();
  }

  /** Stops or resumes reading from the node, for a program that is slow to read. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.mover.isPaused) return;
    this.mover.isPaused = isPaused;
    this.mover.regulate();
  }

  /**
   * Takes over from a circuit that has closed for want of a node, so that the program does not rely on state that was
   * lost. The program's client has restored the login of its options and the subscriptions by itself.
   */
  adopt({ settings: old, confirmations, tracking }: Circuit): void {
    const { settings, queue, upstream } = this;
    if (old.watch !== 'none' && upstream !== null) upstream.watch = 'lost';
    this.confirmations = confirmations;
    if (old.subscribed > 0) this.onGap(null);
    this.tracking.adopt(tracking);
    this.reader.transaction = old.transaction?.last === null ? old.transaction : null;
    for (const [name, words] of settings.adopt(old)) queue.push(Request.hidden(name, 'setting', words));
    this.wake();
  }

  /** Notes that the program's client has ended the transaction of this closed circuit by itself. */
  forgetTransaction(): void {
    this.settings.transaction = null;
    this.settings.watch = 'none';
  }

  // ------------------------------------------------------------------ events from outside

  get lostAt(): number {
    return this.losses.lostAt;
  }

  get isResolving(): boolean {
    return this.losses.isResolving;
  }

  onUpstreamOpen(upstream: UpstreamConnection): void {
    this.dialer.prepare(upstream);
    this.advance();
  }

  onUpstreamData(upstream: UpstreamConnection, chunk: Buffer): void {
    this.receiver.read(upstream, chunk);
    this.advance();
  }

  onUpstreamClose(upstream: UpstreamConnection): void {
    if (upstream === this.overlap?.old) this.mover.endOverlap(this.overlap, upstream);
    else if (upstream === this.upstream) this.losses.onClose(upstream);
    this.advance();
  }

  review(findings: Findings): void {
    if (this.upstream === null) this.dialer.review(findings);
    this.mover.review(findings);
    if (this.life.hasHungUp) this.wake();
  }

  onGap(error: Error | null): void {
    this.losses.onGap(error);
  }

  onInvalidate(): void {
    this.ports.soon(() => this.front.onInvalidate?.());
  }

  // ------------------------------------------------------------------ going on

  wake(): void {
    if (this.isAwake) return;
    this.isAwake = true;
    this.ports.soon(() => {
      this.isAwake = false;
      this.advance();
    });
  }

  /** Does whatever has become possible. The front may call back, so this is always the last step. */
  advance(): void {
    const { queue, tracking, receiver, life } = this;
    if (!life.hasEnded) {
      receiver.answerLocals();
      if (tracking.isDue && tracking.mayResume && queue.sentCount === 0) tracking.resume(this.upstream!);
      this.send();
      if (receiver.hasQuit || (this.reader.isEnded && queue.isEmpty)) this.closer.close('finished');
      else this.mover.advance();
    }
    this.flush();
  }

  private send(): void {
    const { upstream, queue, party, life, mover, abandonment } = this;
    if (!this.admission.isAdmitted) this.checkStranger();
    abandonment.review();
    const isMoving = life.hasBeenOpen && (mover.move !== null || upstream?.phase !== 'open');
    // Nobody waits for a subscription that its own program delays.
    const isStuck = mover.isPaused || queue.first?.kind === 'blocking' || queue.first?.kind === 'wait';
    party.order.update(this, isStuck ? null : queue.firstSubscribing, isMoving);
    if (this.overlap?.old && !queue.isEmpty) this.dialer.hurry();
    abandonment.afterSending(upstream?.phase === 'open' && !upstream.hasWrittenBlind && this.sendOn(upstream));
    if (queue.first?.isLocal) this.wake();
  }

  /** Returns true if anything was sent. */
  private sendOn(upstream: UpstreamConnection): boolean {
    const { health } = this.backend;
    const hasSent = this.sender.send(upstream, this.mover.move);
    // If the node has closed during a stall, a second write would fail, and would destroy the socket with its goodbye.
    if (hasSent && health.hasStalled) {
      upstream.hasWrittenBlind = true;
      health.catchUp(() => {
        upstream.hasWrittenBlind = false;
        this.wake();
      });
    }
    if (this.life.hasHungUp && upstream.blocker !== null) upstream.hangUp();
    return hasSent;
  }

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

  private flush(): void {
    const { life, front } = this;
    if (life.phase === 'withholding' || !this.output.flush()) return;
    if (life.phase === 'closing') {
      life.moveTo('closed');
      front.onClose(life.error);
    }
    if (!this.isFull || life.hasEnded || this.exceeds(1 / 2)) return;
    this.isFull = false;
    front.onDrain?.();
  }
}
