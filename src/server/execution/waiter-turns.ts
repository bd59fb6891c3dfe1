/**
 * Lets a woken waiter go before the other commands on its key, as in Redis.
 *
 * A waiter's *turn* begins when the key's coordinator wakes it, and ends when its command has run there. A waiter of
 * the coordinator itself nearly always runs at once. One of another node needs a round trip, and one whose keys are on
 * disk needs a read. Meanwhile the commands on that key wait, in their order of arrival.
 *
 * In a cluster a turn has a time limit, because the waiter's node may be slow or paused.
 */
import type { Command, CommandTable } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import { isInternal, isRerun } from './internal-client.ts';

/** The part of `Runner` that turns use. */
interface RunnerView<Ticket> {
  readonly table: CommandTable;
  readonly clock: Clock;
  readonly timers: Timers;
  suspend(client: Client, argv: Argv, reason: 'woken_client'): Ticket;
  retry(ticket: Ticket): void;
  dbOf(argv: Argv, i: number): { readonly index: number };
}

interface WaitersView<Waiter> {
  readonly isAlone: boolean;
  serve(): void;
  onTurnsOver(last: Waiter): void;
}

/** The longest turn in a cluster, in ms. */
export const TURN_MS = 250;
/**
 * A command that has waited for this many ms waits for no further turn in a cluster. One with several busy keys might
 * otherwise never find all of them free.
 */
export const MAX_HELD_MS = 1000;

export const nameOf = (db: number, key: string) => `${db}:${key}`;

export class WaiterTurns<Waiter, Ticket> {
  /** The turns, oldest first, each with the name of its key and the monotonic time at which it began. */
  private readonly turns = new Map<Waiter, { name: string; at: number }>();
  /** The waiters that have a turn, oldest first, by the name of their key. */
  private readonly byKey = new Map<string, Set<Waiter>>();
  /** The commands that wait for each key, oldest first. */
  private readonly held = new Map<string, Set<Ticket>>();
  private readonly runner: RunnerView<Ticket>;
  private readonly waiters: WaitersView<Waiter>;

  constructor(runner: RunnerView<Ticket>, waiters: WaitersView<Waiter>) {
    this.runner = runner;
    this.waiters = waiters;
  }

  get size(): number {
    return this.turns.size;
  }

  /** Returns the waiters that have a turn on the key, oldest first, or undefined if there are none. */
  on(name: string): ReadonlySet<Waiter> | undefined {
    return this.byKey.get(name);
  }

  begin(waiter: Waiter, name: string): void {
    if (this.turns.has(waiter)) return;
    this.turns.set(waiter, { name, at: this.runner.clock.monotonic() });
    this.byKey.getOrInsertComputed(name, () => new Set()).add(waiter);
  }

  end(waiter: Waiter): void {
    const name = this.turns.get(waiter)?.name;
    if (name === undefined) return;
    this.turns.delete(waiter);
    const others = this.byKey.get(name)!;
    others.delete(waiter);
    if (others.size > 0) return;
    this.byKey.delete(name);
    this.waiters.onTurnsOver(waiter);
    // A turn may end in the middle of a command, where no other can run.
    if (this.held.has(name)) this.runner.timers.endOfTick(() => this.release(name));
  }

  endOverdue(now: number): void {
    for (const [waiter, { at }] of this.turns) {
      if (now - at < TURN_MS) return;
      this.end(waiter);
    }
  }

  /** Suspends the command and returns true if a woken waiter must go before it. */
  holdsCommand(client: Client, command: Command, argv: Argv): boolean {
    const name = this.keyInTurn(command, argv);
    if (name === undefined || !this.keepsFrom(client, name)) return false;
    this.held.getOrInsertComputed(name, () => new Set()).add(this.runner.suspend(client, argv, 'woken_client'));
    return true;
  }

  /** Returns true if the client's command may not use the key now. */
  keepsFrom(client: Client, name: string): boolean {
    // Two woken commands may each need the other's key, and a rerun keeps the place of its first run.
    if (!this.byKey.has(name) || (isInternal(client) && client.isWoken) || isRerun(client)) return false;
    const since = client.suspension.command?.since ?? 0;
    return since === 0 || this.waiters.isAlone || this.runner.clock.monotonic() - since <= MAX_HELD_MS;
  }

  private keyInTurn(command: Command, argv: Argv): string | undefined {
    if (command.listsKeys || command.fullName.startsWith('flush')) return this.byKey.keys().next().value;
    return command.keyed ? this.namesOf(command, argv).find((name) => this.byKey.has(name)) : undefined;
  }

  /** Returns the names of a command's keys. */
  namesOf({ spec }: Command, argv: Argv): string[] {
    const { runner } = this;
    return (runner.table.keyPositions(spec, argv) ?? []).map((i) => nameOf(runner.dbOf(argv, i).index, argv.str(i)));
  }

  /** Runs the commands that wait for a key, until one of them wakes a further waiter. */
  private release(name: string): void {
    const tickets = this.held.get(name);
    if (tickets === undefined) return;
    for (const ticket of tickets) {
      this.waiters.serve();
      if (this.byKey.has(name)) return;
      tickets.delete(ticket);
      this.runner.retry(ticket);
    }
    this.held.delete(name);
  }
}
