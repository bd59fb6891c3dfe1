/**
 * Holds back the commands on keys that are moving into or out of a group or the colocated set (`cluster/list/list-changes`), and
 * the commands that need all keys. They wait for the end of the move, and get `-TRYAGAIN` once it has lasted too long.
 * A waiting command delays the later commands of its connection, so that limit is short.
 *
 * Commands that had been admitted before the move may still run, at other nodes too, until the keys are frozen.
 */
import { KEYS_MOVING } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Command } from '../../commands/core/table.ts';
import { isFlush } from '../../commands/scripting/rehearsal.ts';
import type { Client } from '../../connection/client.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import { type InternalClient, isForwarded, isInternal, isRerun } from './internal-client.ts';
import type { CommandRouting, Outcome, Runner, Ticket } from './runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'timers' | 'table' | 'blocking' | 'suspend' | 'retry' | 'refuseNow'>;

/** Commands wait during this many ms of a move. */
export const MOVE_WAIT_MS = 2000;
/**
 * The same for a move that only makes room, and for a step of the colocated set. Their keys belong to no group, so their
 * clients expect no error.
 */
export const ROOM_WAIT_MS = 10_000;

/** The search commands that may need all keys of an index. */
const READS_INDEX = new Set(['ft.search', 'ft.aggregate', 'ft.info', 'ft.tagvals', 'ft.dropindex']);

/** Returns the ms for which commands may still wait for the move. */
export function waitMsFor(move: KeyMove, { server }: Pick<Runner, 'server'>): number {
  return (move.onlyMakesRoom || move.isStep ? ROOM_WAIT_MS : MOVE_WAIT_MS) - server.listChanges.heldMs;
}

export class MovingKeys {
  readonly waiting = new Map<Client, Ticket>();
  private timer: Timer | null = null;
  private readonly runner: RunnerView;
  private readonly routing: CommandRouting | null;

  constructor(runner: RunnerView, routing: CommandRouting | null) {
    this.runner = runner;
    this.routing = routing;
    runner.server.listChanges.released.add((move) => {
      runner.blocking.onKeysMoved(move);
      this.retryAll();
    });
  }

  /** Decides whether the command may run during the move. */
  check(move: KeyMove, client: Client, command: Command, argv: Argv): Outcome {
    const { runner } = this;
    if (breaks.servesMovingKeys || !this.isAffected(move, command, argv)) return 'run';
    const wasAdmitted = isInternal(client) && (client.isPinned || isRerun(client));
    if (wasAdmitted && runner.keys.frozen === null) return 'run';
    const waitMs = waitMsFor(move, runner);
    // Only the sender knows whether an earlier attempt of a forwarded command may have run. But it does not know the
    // keys that a run has discovered here, and would send the command again at once. A step is short, so
    // that is better than an error.
    const isRequeued = move.isStep && isInternal(client) && client.isFromSender;
    const hasSender = isForwarded(client) || (isRequeued && client.replyPlaceholder !== null);
    if (hasSender && !isRerun(client) && (client.progress === null || move.isStep)) {
      this.routing!.forwardReceiver.sendBack(client as InternalClient);
      return 'forward';
    }
    // This node's own sender repeats a command without a connection at once, so such a command waits here.
    if ((wasAdmitted && !isRequeued) || waitMs <= 0) return runner.refuseNow(client, KEYS_MOVING);
    client.routing.hasQuorumRead = false;
    this.waiting.set(client, runner.suspend(client, argv, 'moving_keys'));
    this.timer ??= runner.timers.after(Math.ceil(waitMs), () => this.retryAll());
    return 'wait';
  }

  private isAffected(move: KeyMove, command: Command, argv: Argv): boolean {
    if (isFlush(command)) return !this.runner.server.listChanges.allowsFlush;
    if (command.listsKeys || READS_INDEX.has(command.name)) return true;
    if (!command.keyed) return false;
    return this.runner.table.keyPositions(command.spec, argv)?.some((i) => move.moves(argv.str(i))) ?? false;
  }

  private retryAll(): void {
    this.timer?.cancel();
    this.timer = null;
    const tickets = [...this.waiting.values()];
    this.waiting.clear();
    for (const ticket of tickets) this.runner.retry(ticket);
  }
}
