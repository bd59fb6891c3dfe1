/**
 * Keeps a delayed change of the source from overwriting what a moved program has written at the target.
 *
 * The replication stream has no times. The tool knows only that a change is newer than the source's last confirmation
 * (`followers`). If another client has written the key at the target since then, that write may be the newer one.
 *
 * The target reports the names of changed keys (`CLIENT TRACKING ... BCAST`). It also reports expiries, and a cluster
 * may report the tool's own writes despite `NOLOOP`. Reports are ignored for as long as they may be such *echoes*.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { CommandTable } from '../../commands/core/table.ts';
import type { ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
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

/** The two times that are kept for a key: its latest report, and the latest cause of an echo. */
const REPORTED = 0;
const ECHOED = 1;

export class MovedWrites {
  /** The last confirmation since programs may move. All times are those of `performance.now`. */
  confirmedAt = Number.POSITIVE_INFINITY;
  /** The echoes of all causes before this time have arrived. */
  private heardUpTo = 0;
  /** The keys' times, in two generations. The older one is dropped when none of its times matters any more. */
  private times = [new KeyNumbers(), new KeyNumbers()];
  private isIgnoring = false;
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
      if (keys === null || this.isIgnoring) return;
      for (const key of keys as string[])
        if (this.timeOf(ECHOED, key) <= this.heardUpTo) this.times[0].set(REPORTED, key, performance.now());
    };
    try {
      const { members } = infoFields(String(await listener.call('INFO', 'dynamo')));
      const id = String(await listener.call('CLIENT', 'ID'));
      await listener.call('SUBSCRIBE', '__redis__:invalidate');
      await pipeline.node.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', id, 'BCAST', 'NOLOOP');
      if (members !== '1')
        pipeline.onSend = (args) => {
          for (const { key } of placesOf(this.table, pipeline.db, args)) this.expectEcho(key);
        };
      void this.listen();
    } catch (error) {
      this.state = 'deaf';
      targetWriter.say(`${UNCHECKED}: ${(error as Error).message}`);
    }
  }

  private async listen(): Promise<void> {
    const { pipeline } = this.targetWriter;
    let generationBegan = performance.now();
    // A round vouches only for the writes before the previous round, because their `EXEC` may have been sent later.
    for (let previousRound = 0; this.listener.failure === null; ) {
      const now = performance.now();
      await pipeline.answered;
      await this.hearEchoes();
      [this.heardUpTo, previousRound] = [previousRound, now];
      if (generationBegan + REMOVAL_MS > Math.min(this.heardUpTo, this.confirmedAt)) continue;
      this.times = [new KeyNumbers(), this.times[0]];
      generationBegan = performance.now();
    }
  }

  private async hearEchoes(): Promise<void> {
    await sleep(ECHO_MS);
    await this.listener.ask(NO_TIMEOUT, 'PING').catch(() => {});
  }

  private timeOf(kind: number, key: string): number {
    return this.times[0].get(kind, key) || this.times[1].get(kind, key);
  }

  private get isDelayed(): boolean {
    return performance.now() - this.confirmedAt > DELAYED_MS;
  }

  /** Records that the tool itself causes a change of the key, now or within `ms`. */
  private expectEcho(key: string, ms = 0): void {
    this.times[0].set(ECHOED, key, Math.max(this.timeOf(ECHOED, key), performance.now() + ms));
  }

  /** Ignores the reports of the writes that the tool makes over another connection, and so all others meanwhile. */
  async ignoreDuring(writing: Promise<void>): Promise<void> {
    this.isIgnoring = true;
    await writing;
    await this.hearEchoes();
    this.isIgnoring = false;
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

  /** Returns true, and reports the failure, if a command of the source must be left out. */
  refuses(db: number, args: string[], mayExpire: (place: Place) => boolean): boolean {
    const places = placesOf(this.table, db, args);
    for (const { key } of places.filter(mayExpire)) {
      this.expectEcho(key, REMOVAL_MS);
      // A 0 would uncover the time in the older generation.
      this.times[0].set(REPORTED, key, -1);
    }
    if (!this.isDelayed || OVERWRITES_NOTHING.test(args[0])) return false;
    const written = places.find(({ key }) => this.timeOf(REPORTED, key) > this.confirmedAt);
    if (written !== undefined)
      this.targetWriter.reportFailure(`${keyName(written.key)}: a ${args[0].toUpperCase()} is left out`, KEPT);
    return written !== undefined;
  }
}
