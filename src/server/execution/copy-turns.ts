/**
 * Paces the commands that store a copy or a result, such as COPY and SUNIONSTORE. Such a command is short but writes
 * much, so pausing the input does not limit it: many may have arrived, and continue together once their source is
 * loaded. They therefore wait while the store is overloaded, and those with large keys run one at a time. A script
 * or transaction may contain such a command, so it also waits for an overloaded store when it is resumed.
 *
 * A waiting command holds no key in memory and no lease. It waits only once, however often it then has to run again.
 */
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import { isRerun } from './internal-client.ts';
import type { Runner } from './runner.ts';

/** A command's keys are large if they take this share of `Keyspace.spareBytes`. */
const LARGE_SHARE = 1 / 128;
/** The longest that one command keeps the next one waiting, in ms. */
const TURN_MS = 20_000;
const POLL_MS = 5;

export class CopyTurns {
  private readonly waiting: Client[] = [];
  /** For each client, the value of `Client.commands` that identifies its last command to ask for a turn. */
  private readonly asked = new WeakMap<Client, number>();
  private turn: { client: Client; command: number; endsAt: number } | null = null;
  private readonly runner: Runner;

  constructor(runner: Runner) {
    this.runner = runner;
  }

  /** Suspends the command and returns true if it must wait. A command that others wait for never does. */
  holdsCommand(client: Client, command: Command, argv: Argv): boolean {
    if (isRerun(client) || this.asked.get(client) === client.commands) return false;
    const { store, table, keys, server } = this.runner;
    if (client.progress?.keepsKeys || server.scripts.busy !== null) return false;
    const positions = (command.storesCopy && table.keyPositions(command.spec, argv)) || [];
    const places = positions.map((i) => store.placeOf(this.runner.dbOf(argv, i), argv.str(i)));
    if (store.keyCache.bytesOf(places) < keys.spareBytes * LARGE_SHARE && !store.isOverloaded()) return false;
    this.asked.set(client, client.commands);
    if (this.waiting.length === 0 && this.takeTurn(client)) return false;
    keys.undoLog.endCommand();
    this.runner.suspend(client, argv);
    if (this.waiting.push(client) === 1) this.resumeLater();
    return true;
  }

  private takeTurn(next: Client): boolean {
    const now = this.runner.clock.monotonic();
    if (this.turn !== null && now < this.turn.endsAt) {
      const { client, command } = this.turn;
      const isUnfinished = client.commands === command && client.suspension.isWaiting && !client.isClosed;
      if (isUnfinished || this.runner.store.isOverloaded()) return false;
    }
    this.turn = { client: next, command: next.commands, endsAt: now + TURN_MS };
    return true;
  }

  private resumeLater(): void {
    const { runner, waiting } = this;
    runner.timers.after(POLL_MS, () => {
      // A client leaves the queue only after its retry, so that its next command starts no second timer.
      for (let left = waiting.length; left > 0 && this.takeTurn(waiting[0]); left--) {
        runner.retry(waiting[0]);
        waiting.shift();
      }
      if (waiting.length > 0) this.resumeLater();
    });
  }
}
