/**
 * The sessions whose gateway this node is. It opens and closes them, and decides whether a stamped command may run.
 *
 * Invariant: no command of a session changes anything on this node once this node knows of the session's fence, or
 * while it could have missed that fence (`validation.ts`).
 */

import { copyOf } from '../../base/bytes.ts';
import { ReplyError, SESSION_OVER } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Fences } from '../../cluster/replication/fences.ts';
import {
  CLOSED,
  EMPTY_HANDED,
  FINAL,
  READ,
  REMEMBER_MS,
  type ReplyCache,
  SMALL_REPLY_BYTES,
  UNSURE,
} from '../../cluster/replication/reply-cache.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import { EVERYTHING, NO_KEYS, recordedStamp, Session, type Stamp } from '../../connection/stamp.ts';
import { sleep } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import { isInternal } from '../execution/internal-client.ts';
import type { Outcome, Runner, SessionGate, Standing, Ticket } from '../execution/runner.ts';
import { recordedReply } from '../forwarding/backup-reply.ts';
import type { Holders } from './holders.ts';
import { Notes } from './notes.ts';
import { HOLD_MS, Validation } from './validation.ts';
import { WithheldErrors } from './withheld-errors.ts';

export const NOT_OFFERED = new ReplyError(
  'NOSESSION this node has no majority, or the writes of its cluster have no second copy',
);
/**
 * The id under which the reply cache records that a session has closed. The ids of a session's other records are the
 * sequence numbers of its commands, and this id is higher than any of them.
 */
const LAST_SEQUENCE = 2 ** 52;
const NOTE_RETRY_MS = 100;
const MAX_SERIAL = 2 ** 32 - 1;

export interface Records {
  readonly replyCache: ReplyCache;
  readonly fences: Fences;
}

export class Gateway implements SessionGate {
  readonly tag: number;
  /** The number of sessions since the start. */
  opened = 0;
  /** The connections that have a session, by its serial. */
  readonly clients = new Map<number, Client>();
  private lastClosedAt = Number.NEGATIVE_INFINITY;
  private waiting: Ticket[] = [];
  private readonly runner: Runner;
  private readonly cluster: Cluster | null;
  private readonly records: Records;
  private readonly holders: Holders;
  /** These three are null on a node without peers. */
  private readonly validation: Validation | null;
  private readonly withheld: WithheldErrors | null;
  private readonly notes: Notes | null;
  private readonly dismiss: (client: Client) => void;

  /**
   * @param dismiss closes a client behind the replies that it is due, and tells it that its other requests have not run
   */
  constructor(
    runner: Runner,
    cluster: Cluster | null,
    records: Records,
    holders: Holders,
    dismiss: (client: Client) => void,
  ) {
    this.runner = runner;
    this.cluster = cluster;
    this.records = records;
    this.holders = holders;
    this.dismiss = dismiss;
    this.tag = Number.parseInt(runner.server.runId.slice(0, 8), 16) || 1;
    this.validation = cluster && new Validation(runner, cluster, holders, this);
    this.withheld = cluster && new WithheldErrors(runner, cluster, this.validation!, ({ serial }) => this.kill(serial));
    this.notes = cluster && new Notes(cluster);
    cluster?.events.sweep.add(() => {
      if (this.isInUse) this.sweep();
    });
  }

  // ------------------------------------------------------------------ opening and closing

  /** The coverage that a new session would have. */
  get coverage(): number {
    const isBarred = this.validation?.isIsolated || this.cluster?.status.isExpelled || this.opened === MAX_SERIAL;
    return isBarred ? NO_KEYS : this.holders.coverage;
  }

  /** The commands of a closed session may still be under way. */
  get isInUse(): boolean {
    return this.clients.size > 0 || this.runner.clock.monotonic() - this.lastClosedAt < REMEMBER_MS;
  }

  /** Opens a session on a connection, in place of the one that it has. */
  open(client: Client): Session {
    const { coverage } = this;
    this.close(client);
    if (coverage === NO_KEYS) throw NOT_OFFERED;
    client.session = new Session(this.tag, ++this.opened, this.runner.clock.monotonic(), coverage);
    this.clients.set(this.opened, client);
    return client.session;
  }

  /** Takes its session from a connection. The commands that have begun go on. */
  close(client: Client): void {
    const { session } = client;
    if (session === null) return;
    client.session = null;
    this.clients.delete(session.serial);
    this.lastClosedAt = session.closedAt = this.runner.clock.monotonic();
    this.records.replyCache.record(this.tag, session.serial, LAST_SEQUENCE, CLOSED, Buffer.from(String(session.count)));
  }

  private kill(serial: number): void {
    const client = this.clients.get(serial);
    if (client !== undefined) this.runner.server.closeClient(client, false);
  }

  /** Fences a session of any node. Returns false if this node has no room for the fence. */
  fence(tag: number, serial: number): boolean {
    const client = tag === this.tag ? this.clients.get(serial) : undefined;
    if (client !== undefined) {
      client.session!.isFenced = true;
      this.kill(serial);
    }
    return this.records.fences.addSession(tag, serial);
  }

  onFenced(serial: number): void {
    if (!this.fence(this.tag, serial)) throw new Error('a renewal must not count without its fences');
  }

  onRenewed(): void {
    this.runner.timers.endOfTick(() => this.sweep());
  }

  /** Renews the sessions if that is due, and lets those commands go on that need not wait any longer. */
  sweep(): void {
    const { validation, runner } = this;
    if (validation === null) return;
    validation.sweep();
    this.withheld!.sweep();
    if (this.waiting.length === 0) return;
    if (validation.isCurrent || validation.isIsolated)
      for (const ticket of this.waiting.splice(0)) runner.retry(ticket);
    else runner.timers.stir?.();
  }

  // ------------------------------------------------------------------ commands

  standingOf(session: Session): Standing {
    if (this.isFenced(session)) return 'void';
    if (this.holders.coverage < session.coverage) return 'void';
    return this.validation?.standingOf(session) ?? 'valid';
  }

  /** A fence finds a closed session only through the table of fences, which may have dropped it since. */
  private isFenced(session: Session): boolean {
    const { fences } = this.records;
    if (session.closedAt !== Number.POSITIVE_INFINITY)
      session.isFenced ||= fences.hasSession(this.tag, session.serial) || fences.completeSince > session.closedAt;
    return session.isFenced;
  }

  admit(client: Client, stamp: Stamp, command: Command, argv: Argv): Outcome {
    const { runner } = this;
    const { session } = stamp;
    if (stamp.note === 'with reply') stamp.note = 'none';
    if (session === null ? this.records.fences.hasSession(stamp.tag, stamp.serial) : this.isFenced(session))
      return runner.refuseNow(client, SESSION_OVER);
    if (this.holders.isAlone) {
      stamp.isCovered = true;
      return 'run';
    }
    // Without this record, the gateway's own report proves that the items were not put back.
    if (session !== null && stamp.isPutBack)
      this.records.replyCache.record(session.tag, session.serial, stamp.sequence, READ, UNSURE);
    if (session !== null) this.classify(stamp, session, command, argv);
    // A transaction without keys has no record. But its messages may have been published again since a fence.
    if (!stamp.isCovered && !(command.publishes && session!.coverage === EVERYTHING)) return 'run';
    const standing = session === null ? 'valid' : this.standingOf(session);
    if (standing === 'pending') {
      if (this.waiting.push(runner.suspend(client, argv, 'session')) === 1) runner.timers.endOfTick(() => this.sweep());
      return 'wait';
    }
    if (standing === 'void') return command.mayReplicate ? this.turnAway(client, argv, session!) : 'run';
    // A script that flushes is rehearsed first.
    if (!stamp.isCovered || stamp.note === 'made' || !client.progress?.isRehearsed) return 'run';
    this.leaveNote(client, argv);
    return 'wait';
  }

  leaveNote(client: Client, argv: Argv): void {
    const { runner } = this;
    const stamp = client.stamp!;
    const ticket = runner.suspend(client, argv, 'session');
    void this.notes!.leave(stamp).then((isMade) => {
      if (isMade) stamp.note = 'made';
      // After a failure the checks decide anew whether the session is over, or another node should run the command.
      if (isMade) runner.retry(ticket);
      else runner.timers.after(NOTE_RETRY_MS, () => runner.retry(ticket));
    });
  }

  onEmptyHanded({ tag, serial, sequence, session }: Stamp): void {
    if (session!.coverage === EVERYTHING) this.records.replyCache.record(tag, serial, sequence, EMPTY_HANDED, UNSURE);
  }

  private classify(stamp: Stamp, session: Session, command: Command, argv: Argv): void {
    const { groupGuard, table } = this.runner;
    const { group, isMixed } = groupGuard;
    const isLogged = group !== null && this.cluster!.groups.at(group.slot) !== null;
    const hasKeys =
      command.keyed && !command.local && (command.onlyKey > 0 || !!table.keyPositions(command.spec, argv)?.length);
    const isScript = command.usesAnyKey && (command.group === 'scripting' || stamp.hasScript);
    const isRecorded = isLogged || ((hasKeys || isScript) && session.coverage === EVERYTHING);
    const isRepublished = command.name === 'publish' || command.name === 'republish';
    stamp.isCovered = isRecorded || isMixed;
    if (!command.mayReplicate || isLogged || (isRepublished && session.coverage === EVERYTHING)) return;
    session.lastOrdinary = Math.max(session.lastOrdinary, stamp.sequence);
    if (!isRecorded) session.lastUncovered = Math.max(session.lastUncovered, stamp.sequence);
  }

  /** Keeps a write of a void session from running. If its client can send it again, that client sees no error. */
  private turnAway(client: Client, argv: Argv, session: Session): Outcome {
    const { runner } = this;
    const waiter = client.onBehalfOf;
    if (waiter !== null && waiter.suspension.blockId !== 0) runner.blocking.dismiss(waiter, () => this.dismiss(waiter));
    if (client.origin !== 'connection') return runner.refuseNow(client, SESSION_OVER);
    runner.suspend(client, argv, 'session');
    session.count--;
    this.dismiss(client);
    return 'wait';
  }

  /** Returns true if the run that has just ended has published, and no write or earlier note shows that. */
  private needsNote(stamp: Stamp, command: Command): boolean {
    const { publisher, effects, keys, hasFlushed, groupGuard } = this.runner;
    if (!publisher.hasPublished || effects === null || !stamp.isCovered || stamp.note === 'made') return false;
    if (this.cluster === null || (this.holders.isAlone && groupGuard.group === null)) return false;
    return command.usesAnyKey && keys.outbox!.count === 0 && !hasFlushed;
  }

  /**
   * Defers the reply from `start` on, and the messages, until the command's reads are confirmed and a majority has its
   * note. The connection's later commands wait meanwhile, so that none of them overtakes it.
   */
  private replyAfterNote(client: Client, stamp: Stamp, start: number): void {
    const { runner } = this;
    const { output } = runner;
    const { w } = output;
    const [effects, later, reply] = [runner.effects!, runner.deferred, copyOf(w.buf, start, w.pos)];
    const isKept = later === null && stamp.keeps(reply.length);
    const recorded = isKept ? recordedReply(reply, runner.publisher.published) : UNSURE;
    const isConfirmed = Promise.withResolvers<void>();
    later?.catch(() => {});
    w.pos = start;
    stamp.note = 'with reply';
    runner.effects = [isConfirmed.resolve];
    runner.deferred = isConfirmed.promise.then(async () => {
      if (!isInternal(client) && client.isBehind)
        await new Promise<void>((resolve) => output.runInTurn(output.addTurn(client), [resolve]));
      if (!(await this.insistOnNote(stamp, recorded))) throw SESSION_OVER;
      output.wake();
      if (isInternal(client) && client.replyPlaceholder !== null) output.runInTurn(client.replyPlaceholder, effects);
      else for (const run of effects) run();
      return later ?? ((out) => out.rawBytes(reply));
    });
  }

  /** Resolves with false if no majority takes the note for longer than a client needs to leave this node. */
  private async insistOnNote(stamp: Stamp, reply: Buffer): Promise<boolean> {
    const { clock, timers } = this.runner;
    for (
      const end = clock.monotonic() + HOLD_MS;
      !(await this.notes!.leave(stamp, reply));
      await sleep(timers, NOTE_RETRY_MS)
    )
      if (clock.monotonic() >= end) return false;
    return true;
  }

  /** A node that is alone records each reply at once, because nothing can roll it back. A group has its receipts. */
  onRan(client: Client, stamp: Stamp, command: Command, buf: Buffer, start: number, end: number): void {
    const { cluster, runner } = this;
    if (this.needsNote(stamp, command)) this.replyAfterNote(client, stamp, start);
    if (!this.holders.isAlone || !(command.mayReplicate || command.keyed)) return;
    const { group } = runner.groupGuard;
    if (group !== null && cluster?.groups.at(group.slot)) return;
    if (end > start && recordedStamp(stamp, command.blocks, buf, start) === null) return;
    const { tag, serial, sequence } = stamp;
    const { replyCache } = this.records;
    if (command.mayReplicate)
      replyCache.record(tag, serial, sequence, FINAL, buf, start, stamp.keeps(end - start) ? end : start);
    else if (end - start <= SMALL_REPLY_BYTES.value) replyCache.record(tag, serial, sequence, READ, buf, start, end);
  }
}
