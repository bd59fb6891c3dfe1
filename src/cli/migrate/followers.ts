/**
 * Knows how far `gramme import --follow` has copied each source, tells the operator, and ends the import.
 *
 * Invariant: the copy counts as up to date, or as complete, only by a *confirmation*. A source is confirmed for a time
 * if the tool has asked it after that time, and the target has acknowledged all that the source then had. After ^C each
 * source is followed until it is confirmed for the time of ^C. Every other end is an error.
 */
import { maxOf } from '../../base/lists.ts';
import { ToolConnection } from '../client/connection.ts';
import { printProgress } from '../client/node-options.ts';
import { nameOf, type Source } from './sources.ts';

/** The copy becomes up to date only by a confirmation that is at most this many ms old. */
const FRESH_MS = 2000;
/** The copy no longer counts as up to date when a source was last confirmed this many ms ago. */
const STALE_MS = 5000;
/** After ^C, the tool gives up when the source or the target has not responded for this many ms. */
const PATIENCE_MS = 10_000;
/** Once the tool has given up, a connection is closed if a reply takes this many ms. */
const LAST_REPLY_MS = 3000;
/** One ^C arrives twice under `npx`, so a further signal counts only after this many ms. */
const ECHO_MS = 1000;
const LOOK_MS = 250;
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** What is known of one source. Times are those of `performance.now`. */
interface Progress {
  /** True once all of its keys have been copied. */
  isCopied: boolean;
  /** The first confirmation since the source was last behind, or null while it is behind. */
  since: number | null;
  /** The latest confirmation, or null if there was none. */
  upTo: number | null;
  /** Since when, and why, the source can't be followed or confirmed. It is null while it can. */
  trouble: { since: number; why: string } | null;
}

export class Followers {
  /** The writers that copy the sources. Their failures are counted in the message that the copy is up to date. */
  readonly writers: { readonly failed: number }[] = [];
  /** True once the operator has been told that programs may move. */
  hasBeenUpToDate = false;
  private isUpToDate = false;
  /** The time of ^C, or of the import's end. */
  private endsAt = Number.POSITIVE_INFINITY;
  private readonly progress = new Map<Source, Progress>();
  private readonly abort = new AbortController();

  constructor(sources: readonly Source[]) {
    for (const source of sources)
      this.progress.set(source, { isCopied: false, since: null, upTo: null, trouble: null });
  }

  /** Is aborted when the tool gives up, with an error that says why. */
  get signal(): AbortSignal {
    return this.abort.signal;
  }

  /** True if the tool has withdrawn its message that the copy is up to date. */
  get hasFallenBehind(): boolean {
    return this.hasBeenUpToDate && !this.isUpToDate;
  }

  /** Follows all sources with `follow`, which resolves when its source is complete. Rejects unless all of them are. */
  async run<T>(follow: (source: Source) => Promise<T>): Promise<T[]> {
    const onSignal = () => this.onSignal();
    for (const signal of SIGNALS) process.on(signal, onSignal);
    const timer = setInterval(() => this.look(), LOOK_MS);
    const incomplete: string[] = [];
    const followOne = (source: Source) =>
      follow(source).catch((error: Error) => {
        this.abort.abort(error);
        incomplete.push(this.whatMayLack(source));
        return null;
      });
    const results = await Promise.all([...this.progress.keys()].map(followOne));
    clearInterval(timer);
    // A signal that arrives now must not end the process before it has printed its result.
    this.endsAt = performance.now();
    for (const signal of SIGNALS) setTimeout(() => process.off(signal, onSignal), ECHO_MS).unref();
    if (incomplete.length === 0) return results as T[];
    throw new Error([this.signal.reason.message, ...incomplete].join('\n'));
  }

  private whatMayLack(source: Source): string {
    const { upTo } = this.progress.get(source)!;
    if (upTo === null) return `incomplete: any key of ${nameOf(source)} may be missing or outdated at the target`;
    const time = new Date(Date.now() - (performance.now() - upTo)).toISOString();
    return `incomplete: what has changed at ${nameOf(source)} since ${time} may be missing at the target`;
  }

  /** Returns true if a confirmation for this time completes its source. */
  isFinal(askedAt: number): boolean {
    return askedAt >= this.endsAt;
  }

  /** Records that all keys of a source have been copied, and that only its changes are left. */
  onCopied(source: Source): void {
    this.progress.get(source)!.isCopied = true;
  }

  /** Records that the source is confirmed for the time `askedAt`. */
  onCaughtUp(source: Source, askedAt: number): void {
    const own = this.progress.get(source)!;
    own.upTo = askedAt;
    own.trouble = null;
    if (performance.now() - askedAt <= FRESH_MS) own.since ??= askedAt;
    const all = [...this.progress.values()];
    if (this.isUpToDate || this.isFinal(performance.now()) || all.some(({ since }) => since === null)) return;
    // The other sources may have fallen silent while this one caught up, so all must be confirmed for a common time.
    const last = maxOf(all.map(({ since }) => since!));
    if (all.some(({ upTo }) => upTo! < last)) return;
    this.isUpToDate = this.hasBeenUpToDate = true;
    const failed = this.writers.reduce((sum, writer) => sum + writer.failed, 0);
    printProgress(
      failed === 0
        ? 'up to date: programs may be moved now, and changes are copied until you press ^C'
        : `up to date, but ${failed} keys or changes have failed: move no program that needs them. Changes are copied until you press ^C`,
    );
  }

  /** Records that a source can't be followed or confirmed at the moment, and prints why unless that is known. */
  onTrouble(source: Source, why: string): void {
    const own = this.progress.get(source)!;
    this.fallBehind(source);
    if (why !== own.trouble?.why) printProgress(`${why}: trying again until it answers`);
    own.trouble = { since: own.trouble?.since ?? performance.now(), why };
  }

  /** Records that a source is being copied again after trouble. */
  onReached(source: Source): void {
    this.progress.get(source)!.trouble = null;
  }

  /** Records that the copy of a source is no longer up to date. */
  fallBehind(source: Source): void {
    this.progress.get(source)!.since = null;
    if (this.isUpToDate && !this.isFinal(performance.now()))
      printProgress(`behind ${nameOf(source)}, which is silent or too fast: don't move programs now`);
    this.isUpToDate = false;
  }

  private onSignal(): void {
    const now = performance.now();
    if (this.isFinal(now)) {
      if (now - this.endsAt > ECHO_MS) this.giveUp('stopped before the last changes were copied');
      return;
    }
    this.endsAt = now;
    if ([...this.progress.values()].some(({ isCopied }) => !isCopied))
      this.giveUp('stopped before all keys were copied');
    else printProgress('copying the last changes; press ^C again to give up');
  }

  private look(): void {
    const now = performance.now();
    const isOverdue = (since: number) => now - Math.max(since, this.endsAt) > PATIENCE_MS;
    for (const [source, { upTo, trouble }] of this.progress) {
      if (upTo !== null && now - upTo > STALE_MS) this.fallBehind(source);
      if (trouble !== null && isOverdue(trouble.since)) this.giveUp(trouble.why);
    }
    if (isOverdue(ToolConnection.workedAt))
      this.giveUp(`the source or the target has not responded for ${PATIENCE_MS / 1000} s`);
    if (this.signal.aborted) ToolConnection.dropSilent(LAST_REPLY_MS);
  }

  private giveUp(why: string): void {
    this.abort.abort(new Error(why));
  }
}
