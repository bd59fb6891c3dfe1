/**
 * Makes a write to keys wait until this node's store has room for it, before it runs here. Pausing the clients' input
 * is not enough: other nodes forward writes, and many writes may continue together once their key is loaded.
 *
 * Most writes need about as much memory as their arguments (`Store.whenRoomFor`). A command that stores a copy or a
 * result, such as COPY or SUNIONSTORE, is short but may write much, and so may a resumed script or transaction. Such
 * commands *take turns* while the store is overloaded, and always if their keys are huge. In its turn a command has
 * memory reserved, for which other keys leave. It gets only one turn, however often it then has to run again.
 *
 * On a full disk, a command that frees memory waits for a checkpoint if earlier such commands have used up the room.
 *
 * A command holds no lease while it waits, and keeps its keys in memory only during its turn.
 */
import { EVICT_OVERSHOOT } from '../../base/limits.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import type { WaitingCommand } from '../../connection/waiting-command.ts';
import { until } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isRerun } from './internal-client.ts';
import type { Runner, Ticket } from './runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'store' | 'timers' | 'table' | 'suspend' | 'retry' | 'dbOf'>;

/** The longest that a command waits for an overloaded store in its turn, and that it then keeps its turn, in ms. */
const TURN_MS = 20_000;
/** The longest that a command waits for other keys to leave the memory, in ms. */
const UNLOAD_MS = 200;
const POLL_MS = 5;

export class WriteRoom {
  /** Resolves when the last command that has asked for a turn has had it. */
  private lastTurn = Promise.resolve();
  private readonly runner: RunnerView;

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Suspends the command and returns true if it must wait. A command that others wait for never does. */
  holdsCommand(client: Client, command: Command, argv: Argv): boolean {
    const { store } = this.runner;
    if (!this.mayWait(client, command)) return false;
    const mayCopy = command.storesCopy || (command.usesAnyKey && client.suspension.command !== null);
    const room = store.whenRoomFor(argv.span);
    if (room === null) return mayCopy && this.asksForTurn(client, command, argv);
    this.retryAfter(this.runner.suspend(client, argv, 'memory'), room);
    return true;
  }

  /** Suspends a command that frees memory and returns true if a checkpoint may first make room for its record. */
  holdsRemoval(client: Client, command: Command, argv: Argv): boolean {
    const { store } = this.runner;
    if (!this.mayWait(client, command)) return false;
    const room = store.checkpointer.whenRoomForRemovals(argv.span);
    if (room === null) return false;
    this.retryAfter(this.runner.suspend(client, argv, 'checkpoint'), room);
    return true;
  }

  private mayWait(client: Client, command: Command): boolean {
    return command.keyed && !isRerun(client) && !client.progress?.keepsKeys && this.runner.server.scripts.busy === null;
  }

  private retryAfter(ticket: Ticket, room: Promise<void>): void {
    room.then(() => this.runner.retry(ticket));
  }

  /** Suspends the command and returns true if it needs a turn. */
  private asksForTurn(client: Client, command: Command, argv: Argv): boolean {
    if (client.suspension.command?.hasAskedForTurn) return false;
    const { store, table, keys } = this.runner;
    const positions = (command.storesCopy && table.keyPositions(command.spec, argv)) || [];
    const places = positions.map((i) => store.placeOf(this.runner.dbOf(argv, i), argv.str(i)));
    if (store.keyCache.bytesOf(places) <= keys.accounts.hugeBytes && !store.isOverloaded()) return false;
    const ticket = this.runner.suspend(client, argv, 'turn');
    ticket.command.hasAskedForTurn = true;
    this.lastTurn = this.lastTurn.then(() => this.runInTurn(ticket, places));
    return true;
  }

  private async runInTurn(ticket: Ticket, places: readonly KeyPlace[]): Promise<void> {
    const { store } = this.runner;
    const { keyCache } = store;
    const { accounts } = store.keys;
    await store.whenNotOverloaded(TURN_MS);
    const bytes = keyCache.bytesOf(places);
    const isShort = () => accounts.bytes + accounts.reservedBytes > keyCache.limit * EVICT_OVERSHOOT;
    const run = async () => {
      if (bytes > accounts.hugeBytes)
        await until(this.runner.timers, () => !isShort(), { everyMs: POLL_MS, limitMs: UNLOAD_MS });
      this.runner.retry(ticket);
      if (ticket.command.state !== 'ended') await this.whenEnded(ticket.command);
    };
    // The command's keys must fit beside the reservation, or all clients would have to wait for the command.
    await keyCache.withPinned(places, () => accounts.whileReserving(bytes, run, keyCache.objectLimit - bytes));
  }

  /** Resolves when the command ends, or has kept its turn for `TURN_MS`. */
  private whenEnded(command: WaitingCommand): Promise<void> {
    return new Promise((resolve) => {
      const timer = this.runner.timers.after(TURN_MS, resolve);
      command.onEnd = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}
