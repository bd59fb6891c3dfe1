/**
 * Commands on the keys of a group (`cluster/groups`). They run at the node that has the ballot and nowhere else, one
 * after the other, as in one Redis. Nothing is borrowed, compared or run again.
 *
 * A reply is a hole until the log has decided what the command wrote and saw. So only its own client waits for that.
 */
import {
  CONNECTION_IN_GROUP,
  errorBytes,
  MAY_HAVE_RUN,
  NO_GROUP_COORDINATOR,
  ReplyError,
  writesTooMuch,
} from '../../base/errors.ts';
import type { Group } from '../../cluster/groups/group.ts';
import { replyBytes } from '../../cluster/replication/reply-cache.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isInternal, isPinned } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import { MAY_BE_DONE } from '../forwarding/forward-frame.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { ForwardSender } from '../forwarding/sender.ts';

/** The records of one command, which are one entry of the log. */
export const MAX_ENTRY_BYTES = 128 * 1024 * 1024;
const UNCONFIRMED = errorBytes(NO_GROUP_COORDINATOR);
const UNREADABLE = new ReplyError('IOERR the key could not be read from disk; see the server log');

export class GroupCommands {
  readonly stats = { logged: 0, inDoubt: 0 };
  private readonly runner: Runner;
  private readonly forwardSender: ForwardSender;
  private readonly forwardReceiver: ForwardReceiver;

  constructor(runner: Runner, forwardSender: ForwardSender, forwardReceiver: ForwardReceiver) {
    this.runner = runner;
    this.forwardSender = forwardSender;
    this.forwardReceiver = forwardReceiver;
  }

  /** May the command run here and now? If not, it has been taken care of. */
  enter(client: Client, command: Command, argv: Argv, group: Group): boolean {
    const { runner } = this;
    const { store, keys, table } = runner;
    if (client.routing.mustRunHere) runner.refuseNow(client, CONNECTION_IN_GROUP);
    else if (group.isServing) {
      const places = table
        .keyPositions(command.spec, argv)!
        .map((i) => store.placeOf(runner.dbOf(argv, i), argv.str(i)));
      // a write that lacks leaves of its key could not be dropped at once
      const isCold = places.some(({ db, key, slot }) => !keys.isResident(db, key, slot));
      if (isCold || group.isFull) {
        this.retryAfter(
          client,
          argv,
          isCold ? store.keyCache.load(places) : group.until(() => !group.isFull || !group.isServing),
        );
        return false;
      }
      for (const place of places) store.expiry.removeNow(place);
      keys.undoLog.begin();
      return true;
    } else if (isInternal(client) && isPinned(client)) this.forwardReceiver.sendBack(client);
    else this.forwardSender.send(client, command, argv, group.route);
    return false;
  }

  private retryAfter(client: Client, argv: Argv, work: Promise<unknown>): void {
    const { runner } = this;
    runner.suspend(client, argv);
    work.then(
      () => runner.retry(client),
      (error) => runner.failWaiting(client, error instanceof ReplyError ? error : UNREADABLE),
    );
  }

  /** May the present command use a key of its group that it has not named? Otherwise it begins again, and names it. */
  mayAlsoUse(place: KeyPlace): boolean {
    const { keys, store } = this.runner;
    return keys.isResident(place.db, place.key, place.slot) && !store.expiry.isDue(place);
  }

  /** The handler has run, and its reply is the output from `start` on. */
  leave(client: Client, group: Group, start: number): void {
    const { runner } = this;
    const { output, keys, deferred } = runner;
    if (keys.outbox!.bytes(keys.journal) > MAX_ENTRY_BYTES) this.refuseLarge(start);
    const changes = keys.undoLog.endCommand();
    const retract = runner.publisher.announce(changes);
    const { effects } = runner;
    runner.effects = null;
    this.stats.logged++;
    const onDoubt = () => {
      retract?.();
      if (changes !== null) this.stats.inDoubt++;
      return changes === null ? UNCONFIRMED : MAY_BE_DONE;
    };
    if (runner.deferred !== null) {
      const decided = new Promise<boolean>((tell) => group.add(changes, tell));
      runner.deferred = Promise.all([deferred!, decided]).then(([reply, stands]) => {
        if (!stands) throw onDoubt() === MAY_BE_DONE ? MAY_HAVE_RUN : NO_GROUP_COORDINATOR;
        for (const run of effects ?? []) run();
        return reply;
      });
      return;
    }
    const reply = replyBytes(output.w.buf, start, output.w.pos);
    output.w.pos = start;
    const hole = output.addHole(client);
    // its messages wait for the replies before its own
    const turn = !runner.publisher.hasPublished ? null : isInternal(client) ? client.replyHole : hole;
    group.add(changes, (stands) => {
      if (stands && effects !== null) {
        if (turn !== null) output.runInTurn(turn, effects);
        else for (const run of effects) run();
      }
      runner.server.delays.waited(runner.server.delays.replicas, hole.at);
      output.fill(hole, stands ? reply : onDoubt());
    });
  }

  private refuseLarge(start: number): void {
    const { runner } = this;
    runner.keys.undo.undoFailedCommand();
    runner.deferred?.catch(() => {});
    runner.effects = runner.deferred = null;
    runner.output.w.pos = start;
    runner.output.w.error(writesTooMuch(MAX_ENTRY_BYTES).message);
  }
}
