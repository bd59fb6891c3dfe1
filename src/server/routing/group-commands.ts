/**
 * Runs commands on the keys of a key group, which is a set of keys behind one replicated log (`cluster/consensus`).
 *
 * These commands run only at the group's coordinator, the leader of the current ballot, and one at a time as in a
 * single Redis. They need no leases and no quorum reads. A forwarded command stores a *receipt* with its reply in the
 * log. If the sender repeats the command, the repeat is answered from the receipt and does not run
 * (`cluster/consensus/requests`).
 *
 * A placeholder takes the reply's position in the output until the log has decided everything that the command wrote or
 * read. So only the command's own client waits for the log.
 */
import {
  CONNECTION_IN_GROUP,
  entryTooLarge,
  errorBytes,
  keysTooLarge,
  MAY_HAVE_RUN,
  NO_GROUP_COORDINATOR,
  READ_ONLY_DISK,
  REPLY_OVERTAKEN,
  ReplyError,
  scriptKeysTooLarge,
  UNREADABLE,
} from '../../base/errors.ts';
import type { Group } from '../../cluster/consensus/group.ts';
import { bytesOfReceipts, type CommandId, type Published, type Receipt } from '../../cluster/consensus/protocol.ts';
import { MAX_RECEIPT_BYTES, type Request } from '../../cluster/consensus/requests.ts';
import { READ, type ReplyCache, replyBytes, SMALL_REPLY_BYTES } from '../../cluster/replication/reply-cache.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import { recordedStamp, type Stamp } from '../../connection/stamp.ts';
import type { Kind } from '../../connection/subscriptions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { type InternalClient, isInternal, isPinned, OUTCOME_UNKNOWN } from '../execution/internal-client.ts';
import { checkScriptKeys } from '../execution/key-loader.ts';
import type { Outcome, Runner } from '../execution/runner.ts';
import { MAY_BE_DONE, UNDECIDED } from '../forwarding/forward-frame.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { ForwardSender } from '../forwarding/sender.ts';

type RunnerView = Pick<
  Runner,
  | 'server'
  | 'keys'
  | 'store'
  | 'table'
  | 'output'
  | 'deferred'
  | 'partsThatAddData'
  | 'suspend'
  | 'retry'
  | 'failWaiting'
  | 'refuseNow'
  | 'dbOf'
  | 'effects'
  | 'publisher'
>;

/** The size limit for the writes of one command, which form one entry of the log, in bytes. */
export const MAX_ENTRY_BYTES = 128 * 1024 * 1024;
const UNCONFIRMED = errorBytes(NO_GROUP_COORDINATOR);
const NOTHING_PUBLISHED: readonly Published[] = [];
const NO_RECEIPTS: readonly Receipt[] = [];

export class GroupCommands {
  /** Counters of commands. `replayed` counts the repeats that were answered from their receipts. */
  readonly stats = { logged: 0, inDoubt: 0, replayed: 0 };
  private readonly runner: RunnerView;
  private readonly replyCache: ReplyCache;
  private readonly forwardSender: ForwardSender;
  private readonly forwardReceiver: ForwardReceiver;
  /** The value of `Runner.partsThatAddData` when the current command began. */
  private partsBefore = 0;

  constructor(
    runner: RunnerView,
    replyCache: ReplyCache,
    forwardSender: ForwardSender,
    forwardReceiver: ForwardReceiver,
  ) {
    this.replyCache = replyCache;
    this.runner = runner;
    this.forwardSender = forwardSender;
    this.forwardReceiver = forwardReceiver;
  }

  /** Decides whether the command may run on this node now, which is so only at the group's coordinator. */
  enter(client: Client, command: Command, argv: Argv, group: Group): Outcome {
    const { runner } = this;
    const { store, keys, table } = runner;
    // A command may have had other reasons to stay on this node, before its keys moved into the group.
    client.routing.mustRunHere = client.routing.concernsConnection;
    if (client.routing.mustRunHere) return runner.refuseNow(client, CONNECTION_IN_GROUP);
    if (!group.isServing) {
      if (isInternal(client) && isPinned(client)) this.forwardReceiver.sendBack(client);
      else this.forwardSender.send(client, command, argv, group.route);
      return 'forward';
    }
    const asRequest = isInternal(client) && client.request !== null ? this.checkRequest(client, group) : 'run';
    if (asRequest !== 'run') return asRequest;
    if (command.write && !group.voterDisks.accept(command.addsData, 0)) return runner.refuseNow(client, READ_ONLY_DISK);
    const places = table.keyPositions(command.spec, argv)!.map((i) => store.placeOf(runner.dbOf(argv, i), argv.str(i)));
    // Keys are loaded completely before the command runs. A write to a partly loaded key could not be undone
    // synchronously if the log does not commit it.
    const isCold = !store.keyCache.isAllResident && places.some(({ db, key, slot }) => !keys.isResident(db, key, slot));
    let wait = isCold ? this.load(command, group, places) : null;
    if (group.isFull) wait ??= group.until(() => !group.isFull || !group.isServing);
    if (wait !== null) {
      this.retryAfter(client, argv, wait);
      return 'wait';
    }
    for (const place of places) store.expiry.removeNow(place);
    this.partsBefore = runner.partsThatAddData;
    return 'run';
  }

  /** Checks a forwarded command against the group's receipts, and lets it run only if it has not run before. */
  private checkRequest(client: InternalClient, group: Group): Outcome {
    const verdict = group.requests.judge(client.request!);
    if (verdict === 'absent') return 'run';
    if (verdict === 'stale') {
      this.forwardReceiver.sendBack(client);
      return 'forward';
    }
    if (verdict === 'overtaken') return this.runner.refuseNow(client, REPLY_OVERTAKEN);
    if (verdict === 'unknown' || verdict.reply === null) this.runner.output.select(client).rawBytes(OUTCOME_UNKNOWN);
    else this.replay(client, group, verdict.reply, verdict.published);
    return 'refuse';
  }

  /**
   * Answers a repeated command with the reply stored in its receipt. The receipt's log entry may be undecided, so the
   * reply waits for the log like the reply to a read. The stored messages are published again, because the sender
   * publishes messages only together with a reply and so has not published those of the first run.
   */
  private replay(client: InternalClient, group: Group, reply: string, published: readonly Published[]): void {
    const { output, publisher } = this.runner;
    this.stats.replayed++;
    publisher.hasPublished = false;
    for (const { kind, channel, message } of published) publisher.publish(kind as Kind, channel, message, false);
    output.select(client);
    this.replyWhenDecided(client, group, null, Buffer.from(reply, 'latin1'), NO_RECEIPTS, null);
  }

  /** Loads a command's keys. Rejects if several keys together exceed the load limit. */
  private async load(command: Command, group: Group, places: KeyPlace[]): Promise<void> {
    const { keyCache } = this.runner.store;
    const most = places.every(({ key }) => key === places[0].key) ? Infinity : keyCache.loadLimit;
    const check = checkScriptKeys(this.runner.store, command, places, most, 'load limit');
    if (check !== null) {
      let isOver = false;
      const checked = group.diskWatch.timeLoad(check).finally(() => (isOver = true));
      await Promise.race([checked, group.until(() => isOver || !group.isServing)]);
    }
    await group.load(places, most);
    if (keyCache.bytesOf(places) <= most) return;
    throw command.group === 'scripting' ? scriptKeysTooLarge(most, 'load limit') : keysTooLarge(most);
  }

  private retryAfter(client: Client, argv: Argv, work: Promise<unknown>): void {
    const { runner } = this;
    const ticket = runner.suspend(client, argv, 'group');
    work.then(
      () => runner.retry(ticket),
      (error) => runner.failWaiting(ticket, error instanceof ReplyError ? error : UNREADABLE),
    );
  }

  /**
   * Returns true if the running script may use an undeclared key of its group, which must be in memory and not expired.
   * Otherwise the script starts again with that key among its declared keys.
   */
  mayAlsoUse(place: KeyPlace): boolean {
    const { keys, store } = this.runner;
    const isResident = store.keyCache.isAllResident || keys.isResident(place.db, place.key, place.slot);
    return isResident && !store.expiry.isDue(place);
  }

  /**
   * Appends the writes of a command whose handler has run to the group's log, and holds its reply until the log has
   * decided. The reply begins at position `start` of the output buffer.
   */
  leave(client: Client, command: Command, group: Group, start: number): void {
    const { runner } = this;
    const { output, keys } = runner;
    const bytes = keys.outbox!.bytes(keys.journal);
    if (bytes > MAX_ENTRY_BYTES) this.undoAndRefuse(client, start, entryTooLarge(MAX_ENTRY_BYTES));
    // The voters' disks are checked again, because only now is it known whether a script or transaction adds data, and
    // how large the log entry is.
    else if (bytes > 0 && !group.voterDisks.accept(runner.partsThatAddData > this.partsBefore, bytes))
      this.undoAndRefuse(client, start, READ_ONLY_DISK);
    const changes = keys.undoLog.endCommand();
    const request = requestOf(client);
    this.stats.logged++;
    if (runner.deferred !== null) {
      const receipts = changes === null ? NO_RECEIPTS : this.receiptsOf(request, client.stamp, null);
      this.replyLater(client, group, changes, receipts);
      return;
    }
    const reply = replyBytes(output.w.buf, start, output.w.pos);
    output.w.pos = start;
    const stamp = recordedStamp(client.stamp, command.blocks, reply, 0);
    this.replyWhenDecided(client, group, changes, reply, this.receiptsOf(request, stamp, reply), stamp);
  }

  /** Returns a receipt for each name that the command has. */
  private receiptsOf(request: Request | null, stamp: Stamp | null, reply: Buffer | null): readonly Receipt[] {
    const forwarded = request === null ? null : this.receiptOf(request, reply);
    if (stamp === null) return forwarded === null ? NO_RECEIPTS : [forwarded];
    const id = { tag: stamp.tag, sequence: stamp.sequence, connection: stamp.serial };
    const own = this.receiptOf(id, reply !== null && stamp.keeps(reply.length) ? reply : null);
    return forwarded === null ? [own] : [forwarded, own];
  }

  /**
   * Builds the receipt from which a repeat of the command is answered. A reply that is too large is left out.
   * @param reply Null if the reply is deferred and not available yet.
   */
  private receiptOf({ tag, sequence, connection }: CommandId, reply: Buffer | null): Receipt {
    const { publisher, effects } = this.runner;
    // A command that was undone has no effects, and its messages are not sent.
    const hasPublished = publisher.hasPublished && effects !== null;
    if (reply !== null && !MAX_RECEIPT_BYTES.isExceededBy(reply.length)) {
      const messages = hasPublished ? publisher.published : NOTHING_PUBLISHED;
      const receipt = { tag, sequence, connection, reply: reply.latin1Slice(), published: messages };
      if (!hasPublished || !MAX_RECEIPT_BYTES.isExceededBy(bytesOfReceipts([receipt]))) return receipt;
    }
    return { tag, sequence, connection, reply: null, published: NOTHING_PUBLISHED };
  }

  private replyWhenDecided(
    client: Client,
    group: Group,
    changes: UndoRecord | null,
    reply: Buffer,
    receipts: readonly Receipt[],
    stamp: Stamp | null,
  ): void {
    const { runner } = this;
    const { output } = runner;
    const retract = runner.publisher.announce(changes);
    const { effects } = runner;
    runner.effects = null;
    const placeholder = output.addPlaceholder(client);
    // The command's Pub/Sub messages are sent only when the connection's earlier replies are final.
    const turn = !runner.publisher.hasPublished ? null : isInternal(client) ? client.replyPlaceholder : placeholder;
    if (runner.publisher.hasPublished) runner.publisher.setReply(placeholder);
    output.heldBytes += reply.length;
    const onOutcome = (isCommitted: boolean) => {
      output.heldBytes -= reply.length;
      output.wake();
      if (changes === null) for (const receipt of receipts) group.requests.onConfirmed(receipt);
      // The reply rides on no later entry any more, and may still be lost with the session's home.
      if (changes === null && isCommitted && stamp?.session === null) this.recordRead(stamp, reply);
      if (!isCommitted) retract?.();
      else if (effects !== null) {
        if (turn !== null) output.runInTurn(turn, effects);
        else for (const run of effects) run();
      }
      runner.server.delays.waited(runner.server.delays.replicas, placeholder.at);
      if (!isCommitted) placeholder.replaces = changes === null ? 'read' : 'write';
      output.fill(placeholder, isCommitted ? reply : this.replyInDoubt(client, group, changes));
    };
    group.add(changes, onOutcome, receipts, writerOf(client));
  }

  private recordRead({ tag, serial, sequence, isPart }: Stamp, reply: Buffer): void {
    if (!isPart && reply.length <= SMALL_REPLY_BYTES.value) this.replyCache.record(tag, serial, sequence, READ, reply);
  }

  /**
   * Appends the writes of a command whose handler has deferred its reply, and makes that reply wait for the log too.
   */
  private replyLater(client: Client, group: Group, changes: UndoRecord | null, receipts: readonly Receipt[]): void {
    const { runner } = this;
    const retract = runner.publisher.announce(changes);
    const { effects, deferred } = runner;
    runner.effects = null;
    const failure = new Promise<Buffer | null>((resolve) => {
      const onOutcome = (isCommitted: boolean) =>
        resolve(isCommitted ? null : this.replyInDoubt(client, group, changes));
      group.add(changes, onOutcome, receipts, writerOf(client));
    });
    // The deferred reply may wait for the effects, so they must not wait for that reply. It may fail in the meantime.
    deferred!.catch(() => {});
    runner.deferred = failure.then((instead) => {
      if (instead === null) {
        for (const run of effects ?? []) run();
        return deferred!;
      }
      retract?.();
      if (instead === MAY_BE_DONE) throw MAY_HAVE_RUN;
      if (instead === UNCONFIRMED) throw NO_GROUP_COORDINATOR;
      return (out) => out.rawBytes(instead);
    });
  }

  /**
   * Returns the reply for a command that the log has not decided, because the ballot has ended or the log has stalled.
   */
  private replyInDoubt(client: Client, group: Group, changes: UndoRecord | null): Buffer {
    // The sender may repeat an `UNDECIDED` command, which is only safe if the ballot has ended. Otherwise later
    // commands of the connection may still succeed, and the repeat would run after them.
    if (requestOf(client) !== null) return group.coordinator === null ? UNDECIDED : OUTCOME_UNKNOWN;
    if (changes === null) return UNCONFIRMED;
    this.stats.inDoubt++;
    return MAY_BE_DONE;
  }

  private undoAndRefuse(client: Client, start: number, { message }: ReplyError): void {
    const { runner } = this;
    runner.keys.undo.undoFailedCommand();
    runner.deferred?.catch(() => {});
    runner.effects = runner.deferred = runner.keys.journal.attachments.current = null;
    runner.output.w.pos = start;
    runner.output.w.error(message);
    if (!isInternal(client)) runner.server.stats.countErrorReply(message, true);
  }
}

/** Returns a number for the connection on which a command has arrived. Two connections rarely have the same number. */
function writerOf(client: Client): number {
  const request = requestOf(client);
  return request === null ? client.id : request.tag + request.connection;
}

function requestOf(client: Client): Request | null {
  return isInternal(client) ? client.request : null;
}
