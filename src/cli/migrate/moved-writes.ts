/**
 * Keeps a delayed change of the source from overwriting what a moved program has written at the target.
 *
 * The replication stream has no times. The tool knows only that a change is newer than the source's last confirmation
 * (`followers`). If a program has written the key at the target since then, that write may be the newer one. The target
 * reports such writes (`services/pubsub/program-writes.ts`).
 *
 * A change is checked just before it is sent, and is then left out. The check is repeated after the target has replied,
 * because the program's write may have come in between. The tool can then only name the key.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { hash52 } from '../../base/hash.ts';
import type { CommandTable } from '../../commands/core/table.ts';
import { PROGRAM_WRITES } from '../../connection/subscriptions.ts';
import type { ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import { KeyNumbers } from '../copy/key-numbers.ts';
import { isRemovalOfExpired } from '../copy/renewed-keys.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { keyName } from '../redis-files/omissions.ts';
import { placesOf } from './command-keys.ts';
import type { Followers } from './followers.ts';

/** A change is delayed if the last confirmation is older than this, in ms. Closer writes count as concurrent. */
const DELAYED_MS = 1000;
/** The report of a write at another node or site is expected within this many ms. */
export const REPORT_MS = 500;
/** One wait for the target's reports serves the checks of this many ms, so that a backlog costs few round trips. */
const HEARD_MS = 100;
/** Matches the commands that add to a key or take from a queue, so that the writes at both servers count. */
const OVERWRITES_NOTHING = /^([hz]?(in|de)cr(by)?|append|[lr](push|pop)x?|pfadd|bf\..*|x.*)$/i;
const DELAYED = 'it was delayed, and a moved program has written there meanwhile';
const UNCHECKED = 'delayed changes may overwrite what moved programs write, because the target does not report that';

/** A change that replaces something in a key. The key of a flush is null. */
type Overwrite = { command: string; key: string | null };

const nameOf = ({ command, key }: Overwrite) => `${key === null ? 'all keys' : keyName(key)}: a ${command}`;

export class MovedWrites {
  /** The source's last confirmation. All times are those of `performance.now`. */
  private confirmedAt = Number.POSITIVE_INFINITY;
  /** When each hash of a name was last reported, since `renewedAt` and in the period before. */
  private reports = [new KeyNumbers(), new KeyNumbers()];
  private renewedAt = 0;
  private lastReportAt = 0;
  /** When the last wait for the target's reports ended. */
  private heardAt = 0;
  /** The changes that were admitted since the last call of `checkSent`. */
  private sent: Overwrite[] = [];
  /** The second checks that are under way. */
  private readonly checks = new Set<Promise<void>>();
  private state: 'new' | 'listening' | 'deaf' = 'new';
  private readonly listener: ToolConnection;
  private readonly targetWriter: TargetWriter;
  private readonly table: CommandTable;

  /** @param listener a connection to the target that nobody else uses */
  constructor(listener: ToolConnection, targetWriter: TargetWriter, table: CommandTable, followers: Followers) {
    this.listener = listener;
    this.targetWriter = targetWriter;
    this.table = table;
    listener.onMessage = ([, , hashes]) => {
      if (!followers.hasBeenUpToDate) return;
      this.lastReportAt = performance.now();
      for (const hash of String(hashes).split(' ')) this.reports[0].set(0, hash, this.lastReportAt);
    };
  }

  /** Starts listening after a snapshot, which has overwritten all earlier writes. */
  async begin(): Promise<void> {
    const { listener } = this;
    this.confirmedAt = Number.POSITIVE_INFINITY;
    if (this.state !== 'new') return;
    try {
      const version = infoFields(String(await listener.call('INFO', 'server')))['gramme_version'];
      if (/^0\.[0-7]\./.test(version)) throw new Error(`it runs ${version}`);
      await listener.call('DYNAMO', 'ALLKEYS');
      await listener.call('SSUBSCRIBE', PROGRAM_WRITES);
      this.state = 'listening';
    } catch (error) {
      this.state = 'deaf';
      this.targetWriter.say(`${UNCHECKED}: ${(error as Error).message}`);
    }
  }

  /** Records that all later changes are newer than `askedAt`, and forgets the reports that no longer matter. */
  confirm(askedAt: number): void {
    this.confirmedAt = askedAt;
    if (this.checks.size > 0 || this.renewedAt > askedAt) return;
    this.reports = [new KeyNumbers(), this.reports[0]];
    this.renewedAt = performance.now();
  }

  /** Waits for the reports that the target has sent so far. The tool itself may have been suspended. */
  private async hearAll(): Promise<void> {
    if (this.state !== 'listening') return;
    await this.listener.call('PING').catch((error: Error) => {
      if (this.listener.failure === null) return;
      this.state = 'deaf';
      this.targetWriter.reportFailure(UNCHECKED, error.message);
    });
    this.heardAt = performance.now();
  }

  /** Resolves with false, and reports the failure, if a command must be left out. Otherwise send it at once. */
  async admits(args: string[]): Promise<boolean> {
    if (OVERWRITES_NOTHING.test(args[0]) || isRemovalOfExpired(args)) return true;
    const command = args[0].toUpperCase();
    const keys = command.startsWith('FLUSH') ? [null] : placesOf(this.table, 0, args).map(({ key }) => key);
    const overwrites = keys.map((key) => ({ command, key }));
    const isDelayed = overwrites.length > 0 && isDelayedSince(this.confirmedAt);
    if (isDelayed && performance.now() - this.heardAt > HEARD_MS) await this.hearAll();
    const conflict = isDelayed && overwrites.find((x) => this.isWritten(x, this.confirmedAt));
    if (!conflict) for (const overwrite of overwrites) this.sent.push(overwrite);
    else this.targetWriter.reportFailure(`${nameOf(conflict)} is left out`, `${DELAYED}. Compare the two servers`);
    return !conflict;
  }

  /** Checks the changes that have just been sent again, if they turn out to have reached the target late. */
  checkSent(): void {
    const { sent, confirmedAt, targetWriter } = this;
    this.sent = [];
    void targetWriter.pipeline.answered.then(() => {
      if (sent.length === 0 || !isDelayedSince(confirmedAt)) return;
      const check = sleep(REPORT_MS).then(async () => {
        await this.hearAll();
        for (const overwrite of sent.filter((x) => this.isWritten(x, confirmedAt)))
          targetWriter.reportFailure(`${nameOf(overwrite)} may have overwritten a newer write`, DELAYED);
        this.checks.delete(check);
      });
      this.checks.add(check);
    });
  }

  /** Resolves when all changes have had their second check. */
  async finish(): Promise<void> {
    this.checkSent();
    await this.targetWriter.pipeline.answered;
    await Promise.all(this.checks);
  }

  private isWritten({ key }: Overwrite, since: number): boolean {
    if (key === null || this.lastReportAt <= since) return this.lastReportAt > since;
    return this.reports.some((reports) => reports.get(0, String(hash52(key))) > since);
  }
}

const isDelayedSince = (confirmedAt: number) => performance.now() - confirmedAt > DELAYED_MS;
