/**
 * Delays the writes to a key while a command waits for something that depends on the key's value. `SORT` does so while
 * it reads the keys that its elements refer to. Without a hold, a steady stream of writes could make such a command
 * start again for ever.
 *
 * A hold only ensures progress, and the command checks in its next run that it has all that it needs. A hold may
 * therefore lapse, which ends any deadlock. Ordinary keys of a cluster need no holds, because their command keeps its
 * leases (`server/routing/multi-key-leases`).
 */
import type { Command } from '../../commands/core/table.ts';
import type { Client, Progress } from '../../connection/client.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Runner, Ticket } from './runner.ts';

type RunnerView = Pick<Runner, 'timers' | 'table' | 'suspend' | 'retry' | 'dbOf'>;

/** A waiting command keeps others from its keys for at most this many ms at a time. */
export const HOLD_MS = 1500;

interface Hold {
  readonly db: Database;
  readonly key: string;
  readonly waiting: Ticket[];
}

/** Calls `release` once: when the suspended command has been retried or has failed, or else after `HOLD_MS`. */
export function releaseAfterRetry(progress: Progress, timers: Timers, release: () => void): void {
  let hasEnded = false;
  const end = () => {
    if (hasEnded) return;
    hasEnded = true;
    timer.cancel();
    release();
  };
  const timer = timers.after(HOLD_MS, end);
  progress.release = end;
}

export class WriteHolds {
  readonly all = new Set<Hold>();
  private readonly runner: RunnerView;

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Holds a key for a command that is about to be suspended. */
  begin(client: Client, db: Database, key: string): void {
    const hold: Hold = { db, key, waiting: [] };
    const progress = client.keepProgress();
    progress.keepsKeys = true;
    this.all.add(hold);
    releaseAfterRetry(progress, this.runner.timers, () => {
      this.all.delete(hold);
      for (const ticket of hold.waiting) this.runner.retry(ticket);
    });
  }

  on(db: Database, key: string): Hold | null {
    for (const hold of this.all) if (hold.db === db && hold.key === key) return hold;
    return null;
  }

  /**
   * Suspends a write and returns true if it names a key that is held. A command that has held a key itself passes, so
   * that two such commands never wait for each other.
   */
  holdsCommand(client: Client, command: Command, argv: Argv): boolean {
    const { runner } = this;
    if (!command.keyed || client.progress?.keepsKeys) return false;
    for (const i of runner.table.keyPositions(command.spec, argv) ?? []) {
      const hold = this.on(runner.dbOf(argv, i), argv.str(i));
      if (hold === null) continue;
      hold.waiting.push(runner.suspend(client, argv, 'held_key'));
      return true;
    }
    return false;
  }
}
