/**
 * Keeps a delayed change of the source from overwriting what a moved program has written at the target.
 *
 * The replication stream has no times. The tool knows only that a change is newer than the source's last confirmation
 * (`followers`). If another client has written the key at the target since then, that write may be the newer one.
 *
 * The target reports the names of changed keys (`CLIENT TRACKING ... BCAST`), but not every report is such a write:
 *
 * - An expiry is reported too. The caller knows which keys may expire.
 * - A cluster may report the tool's own writes despite `NOLOOP`. Reports are ignored while they may be such *echoes*.
 * - A cluster reports old writes that a repair brings to a node. So the tool asks it when the key was last written.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { msOfHlc } from '../../causality/clock.ts';
import { latestWriteOf } from '../../commands/cluster/agreement.ts';
import type { CommandTable } from '../../commands/core/table.ts';
import type { ToolConnection } from '../client/connection.ts';
import { infoFields, listOf, pairs } from '../client/node-options.ts';
import { keyName } from '../redis-files/omissions.ts';
import { type Place, placesOf } from './command-keys.ts';
import { KeyNumbers } from './key-numbers.ts';
import type { TargetWriter } from './target-writer.ts';

/** A change is delayed if the last confirmation is older than this, in ms. Closer writes count as concurrent. */
const DELAYED_MS = 1000;
/** A cluster reports a write within this many ms of its reply. */
const ECHO_MS = 250;
/** A cluster reports an expiry a second time when it removes the key, usually within this many ms. */
const REMOVAL_MS = 10_000;
/** The longest timeout that Node.js accepts, in ms. `Followers` decides when to give up on the target. */
const NO_TIMEOUT = 2 ** 31 - 1;
/** Matches the commands that add to a key or take from a queue, so that the writes at both servers count. */
const OVERWRITES_NOTHING = /^([hz]?(in|de)cr(by)?|append|[lr](push|pop)x?|pfadd|bf\..*|x.*)$/i;
const KEPT =
  'it was delayed, and a moved program has written the key meanwhile. The target keeps its value: compare it';
const UNCHECKED = 'delayed changes may overwrite what moved programs write, because the target does not report that';

/** The times that are kept for a key: a report that has not been examined, and one that stands for a moved write. */
const REPORTED = 0;
const MOVED = 1;
/** The third time is that up to which the key's changes count as the tool's own, or as an expiry. */
const EXPLAINED = 2;
/** Replaces a time that no longer matters. A 0 would uncover the time in the older generation. */
const NEVER = -1;

export class MovedWrites {
  /** The last confirmation since programs may move. All times are those of `performance.now`. */
  confirmedAt = Number.POSITIVE_INFINITY;
  /** The keys' times, in two generations. The older one is dropped when none of its times matters any more. */
  private times = [new KeyNumbers(), new KeyNumbers()];
  /** The keys whose echoes may still come, by the round of `listen` in which they were written, the latest first. */
  private readonly echoing = [new Set<string>(), new Set<string>()];
  /** The time up to which the changes of all keys count as the tool's own. */
  private allExplainedUpTo = 0;
  private isCluster = false;
  private state: 'new' | 'listening' | 'deaf' = 'new';
  private readonly listener: ToolConnection;
  private readonly targetWriter: TargetWriter;
  private readonly table: CommandTable;

  /** @param listener a connection to the target that nobody else uses */
  constructor(listener: ToolConnection, targetWriter: TargetWriter, table: CommandTable) {
    this.listener = listener;
    this.targetWriter = targetWriter;
    this.table = table;
  }

  /** Starts listening after a snapshot, which has overwritten all earlier writes. */
  async begin(): Promise<void> {
    const { listener, targetWriter } = this;
    const { pipeline } = targetWriter;
    this.confirmedAt = Number.POSITIVE_INFINITY;
    if (this.state !== 'new') return;
    this.state = 'listening';
    listener.onMessage = ([, , keys]) => {
      for (const key of (keys ?? []) as string[])
        if (this.explainedUpTo(key) < performance.now()) this.times[0].set(REPORTED, key, performance.now());
    };
    try {
      this.isCluster = infoFields(String(await listener.call('INFO', 'dynamo')))['members'] !== '1';
      const id = String(await listener.call('CLIENT', 'ID'));
      await listener.call('SUBSCRIBE', '__redis__:invalidate');
      await pipeline.node.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', id, 'BCAST', 'NOLOOP');
      if (this.isCluster)
        pipeline.onSend = (args) => {
          for (const { key } of placesOf(this.table, pipeline.db, args)) this.echoing[0].add(key);
        };
      void this.listen();
    } catch (error) {
      this.state = 'deaf';
      targetWriter.say(`${UNCHECKED}: ${(error as Error).message}`);
    }
  }

  private async listen(): Promise<void> {
    const { pipeline } = this.targetWriter;
    for (let generationBegan = performance.now(); this.listener.failure === null; ) {
      this.echoing.unshift(new Set());
      await pipeline.answered;
      await this.hearEchoes();
      // The keys of the last round wait for one more, because their `EXEC` may have been sent in this one.
      for (const key of this.echoing.pop()!) this.explain(key, performance.now());
      if (generationBegan + REMOVAL_MS > Math.min(performance.now(), this.confirmedAt)) continue;
      this.times = [new KeyNumbers(), this.times[0]];
      generationBegan = performance.now();
    }
    pipeline.onSend = null;
  }

  private async hearEchoes(): Promise<void> {
    await sleep(ECHO_MS);
    await this.listener.ask(NO_TIMEOUT, 'PING').catch(() => {});
  }

  private timeOf(kind: number, key: string): number {
    return this.times[0].get(kind, key) || this.times[1].get(kind, key);
  }

  private explain(key: string, upTo: number): void {
    this.times[0].set(EXPLAINED, key, Math.max(this.timeOf(EXPLAINED, key), upTo));
  }

  private explainedUpTo(key: string): number {
    if (this.echoing.some((keys) => keys.has(key))) return Number.POSITIVE_INFINITY;
    return Math.max(this.timeOf(EXPLAINED, key), this.allExplainedUpTo);
  }

  private get isDelayed(): boolean {
    return performance.now() - this.confirmedAt > DELAYED_MS;
  }

  /** Ignores the reports of the writes that the tool makes over another connection, and so all others meanwhile. */
  async ignoreDuring(writing: Promise<void>): Promise<void> {
    this.allExplainedUpTo = Number.POSITIVE_INFINITY;
    await writing;
    await this.hearEchoes();
    this.allExplainedUpTo = performance.now();
  }

  /** Waits for the target's reports if the next changes are delayed. The tool itself may have been suspended. */
  async hearAll(): Promise<void> {
    if (!this.isDelayed || this.state !== 'listening') return;
    await this.listener.call('PING').catch((error: Error) => {
      if (this.listener.failure === null) return;
      this.state = 'deaf';
      this.targetWriter.reportFailure(UNCHECKED, error.message);
    });
  }

  /** Resolves with true, and reports the failure, if a command of the source must be left out. */
  async refuses(db: number, args: string[], mayExpire: (place: Place) => boolean): Promise<boolean> {
    const places = placesOf(this.table, db, args);
    for (const place of places) {
      const reportedAt = this.timeOf(REPORTED, place.key);
      if (reportedAt > 0) this.times[0].set(REPORTED, place.key, NEVER);
      if (mayExpire(place)) this.explain(place.key, performance.now() + REMOVAL_MS);
      else if (reportedAt > this.confirmedAt && this.isDelayed && !(await this.wasRepaired(place)))
        this.times[0].set(MOVED, place.key, reportedAt);
    }
    if (!this.isDelayed || OVERWRITES_NOTHING.test(args[0])) return false;
    const written = places.find((place) => this.timeOf(MOVED, place.key) > this.confirmedAt);
    if (written !== undefined)
      this.targetWriter.reportFailure(`${keyName(written.key)}: a ${args[0].toUpperCase()} is left out`, KEPT);
    return written !== undefined;
  }

  /** Resolves with true if a cluster says that the key's last write is too old to be a moved program's. */
  private async wasRepaired({ db, key }: Place): Promise<boolean> {
    if (!this.isCluster) return false;
    const oldUpTo = Math.max(this.confirmedAt, this.explainedUpTo(key));
    const reply = await this.targetWriter.pipeline.askIn(db, 'DYNAMO', 'EXPLAIN', key);
    const copies = reply instanceof Error ? [] : listOf(pairs(reply)['context']).filter(({ context }) => context);
    const latest = msOfHlc(latestWriteOf(copies.map(({ context }) => context).join(' ')));
    const age = Date.now() - latest;
    return copies.length > 0 && performance.now() - age <= oldUpTo;
  }
}
