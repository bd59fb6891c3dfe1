/**
 * Records commands for MONITOR, the command statistics, the slow log, the latency monitor and the hot-key counters.
 *
 * A forwarded command is counted and shown at the node that its client is connected to. It enters the slow log and the
 * latency monitor of the node that runs it, because it has kept that node busy. EXEC and EVAL, which are rewritten into
 * internal commands, are reported as sent, together with their nested commands. A command that runs several times is
 * reported once.
 */

import { bytesOnWire } from '../../commands/core/client-line.ts';
import type { CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import { BODY, execAsSent, partsOf } from '../../commands/scripting/transactions.ts';
import type { Client, ReplyPlaceholder } from '../../connection/client.ts';
import type { CommandStat } from '../../connection/command-stat.ts';
import { formatMonitorLine } from '../../connection/monitor.ts';
import { Argv } from '../../resp/argv.ts';
import type { SlowCall } from '../../services/stats/stats.ts';
import { isInternal } from './internal-client.ts';
import type { Output } from './output.ts';

/** A command with more bytes than this is always timed, because it may be slow even if its kind is usually fast. */
const MANY_BYTES = 16 * 1024;

const ERROR_BYTE = 45;

/** Returns enough of the error reply in buf[start, end) to tell its kind. */
function startOfError(buf: Buffer, start: number, end: number): string {
  return buf.latin1Slice(start, Math.min(end, start + 80)).trimEnd();
}

/** Counts a call that was not timed. A forwarded command is skipped, because the node that sent it counts it. */
export function countCall(client: Client, stat: CommandStat): void {
  if (client.origin !== 'connection') return;
  stat.calls++;
  client.calls++;
}

/** Returns true if this node counts a nested command. The sender of a transaction can't know what a script calls. */
function countsNested(client: Client, isScripted: boolean): boolean {
  return !isInternal(client) || (isScripted && !client.isUnreported);
}

/** The memory of a queued MONITOR line beside its text, in bytes. */
const LINE_BYTES = 120;
/** More lines than this many bytes are shared by the monitors, and are not copied into the tick's output. */
const COPIED_LINE_BYTES = 4096;

export class CommandStats {
  private readonly context: CommandContext;
  private readonly output: Output;
  /** The MONITOR lines of the current command that have not been sent yet. */
  private readonly monitorLines: Buffer[] = [];
  /** The memory that these lines would take, in bytes. Lines beyond the reply limit are not kept. */
  private monitorBytes = 0;
  /**
   * The start time of the tick (turn of the event loop) in which the last command ran. The first command of each tick
   * is timed, so under low load all commands are.
   */
  private tick = 0;
  /** The bytes of the current reply that bypass the output buffer. They are tracked only while hot keys are counted. */
  givenBytes = 0;
  /** The commands that the running script or transaction has called, and those of the calls that were slow. */
  private readonly nestedStats: CommandStat[] = [];
  private readonly nestedSlowCalls: SlowCall[] = [];

  constructor(context: CommandContext, output: Output) {
    this.context = context;
    this.output = output;
  }

  /** Counts a reply that has come from another node, or that replaces an earlier reply. */
  onAnswered(placeholder: ReplyPlaceholder, reply: Buffer): void {
    if (placeholder.stat === null) this.onReplacedReply(placeholder, reply);
    else this.onForwardedReply(placeholder, reply);
  }

  // ------------------------------------------------------------------ statistics

  /**
   * Returns true if this call must be timed. Fast commands are only sampled, because reading the clock would be a large
   * part of their cost.
   */
  isTimed(client: Client, { briefArgc, stat }: Command, { argc, offsets }: Argv): boolean {
    const { sla, stats, hotKeys } = this.context.server;
    const isFirst = sla.tickBeganAt !== this.tick;
    this.tick = sla.tickBeganAt;
    if (isFirst || argc > briefArgc || stats.timeAll || hotKeys.isOn) return true;
    if (offsets[2 * argc - 1] - offsets[0] > MANY_BYTES) return true;
    return stat.calls >= stat.nextTimedCall && countsNested(client, this.context.isScripted);
  }

  /**
   * Records a finished command in the statistics, the latency monitor and the slow log. `started` is in monotonic ms.
   */
  recordDuration(client: Client, command: Command, argv: Argv, started: number): void {
    const { clock, stats } = this.context.server;
    const ms = Math.max(0, clock.monotonic() - started + client.extraMs);
    client.extraMs = 0;
    if (client.onBehalfOf !== null) {
      client.onBehalfOf.extraMs += ms;
      return;
    }
    if (client.origin === 'connection') {
      command.stat.recordCall(ms * 1000, stats.tracking);
      client.calls++;
      // The time of a command that has waited for its reply is no time of a run.
      if (!client.suspension.isWaiting) this.output.tracer.ranMs = ms;
    }
    stats.latency(command.stat.event, ms);
    const slow = this.slowCallOf(client, command, argv, ms);
    if (slow !== null) stats.recordSlow(slow, client);
  }

  /** Returns a call's entry for the slow log, in the words of its client, or null if the call gets none. */
  private slowCallOf(client: Client, command: Command, argv: Argv, ms: number): SlowCall | null {
    const { stats } = this.context.server;
    if (command.skipSlowlog || !stats.isSlow(ms * 1000)) return null;
    if ((isInternal(client) && client.isUnreported) || (client.isTool && command.isPoll)) return null;
    const sent = command.spec.asSent?.(this.context, argv) ?? withoutSecrets(command, argv);
    return { stat: command.stat, ms, args: stats.shorten(sent) };
  }

  /**
   * Records a command of a script or transaction. The record is provisional until `endRun`.
   * @param ms The command's duration, or a negative number if it was not timed.
   */
  recordNested(client: Client, command: Command, argv: Argv, ms: number): void {
    const { server, isScripted } = this.context;
    const { stats } = server;
    const { stat } = command;
    if (countsNested(client, isScripted)) {
      if (ms < 0) stat.calls++;
      else stat.recordCall(ms * 1000, stats.tracking);
      client.calls++;
      if (stat.nestedCalls++ === 0) this.nestedStats.push(stat);
    }
    if (ms < 0) return;
    stats.latency(stat.event, ms);
    const slow = this.slowCallOf(client, command, argv, ms);
    if (slow !== null && this.nestedSlowCalls.push(slow) > stats.slowlogMax)
      stats.recordSlow(this.nestedSlowCalls.shift()!, client);
  }

  /**
   * Ends a run of a script or transaction.
   * @param stands False if the command starts again, and so will make the same calls again.
   */
  endRun(client: Client, stands: boolean): void {
    for (let stat = this.nestedStats.pop(); stat !== undefined; stat = this.nestedStats.pop()) {
      if (!stands) {
        client.calls -= stat.nestedCalls;
        stat.takeBackNested();
      }
      stat.nestedCalls = 0;
    }
    if (this.nestedSlowCalls.length === 0) return;
    for (const slow of this.nestedSlowCalls.splice(0)) if (stands) this.context.server.stats.recordSlow(slow, client);
  }

  /**
   * Adds the cost of a command whose handler has run here to the hot-key counters. Each command of a transaction counts
   * separately. The calls of a script count towards the keys that the script has declared.
   * @param db The number of the database that the client has selected.
   */
  countKeys(command: Command, argv: Argv, db: number, started: number, replyBytes: number): void {
    const { clock, hotKeys } = this.context.server;
    const microseconds = (clock.monotonic() - started) * 1000;
    const sent = command.spec.asSent?.(this.context, argv) ?? argv;
    const requestBytes = bytesOnWire(sent);
    const bytes = requestBytes + replyBytes + this.givenBytes;
    this.givenBytes = 0;
    const positions = this.keysOf(command, sent);
    if (positions.length > 0)
      hotKeys.add(
        { argv: sent, positions, db, cost: [1, microseconds, bytes], requestBytes },
        this.context.keys.groups,
      );
  }

  /** Adds the size of a deferred reply, which is written after its handler has returned, to the hot-key counters. */
  countLateReply(command: Command, argv: Argv, db: number, bytes: number): void {
    const { server, keys } = this.context;
    const sent = command.spec.asSent?.(this.context, argv) ?? argv;
    const positions = this.keysOf(command, sent);
    if (positions.length > 0)
      server.hotKeys.add({ argv: sent, positions, db, cost: [0, 0, bytes], requestBytes: 0 }, keys.groups);
  }

  private keysOf(command: Command, sent: Argv): number[] {
    const { table } = this.context;
    const asSent = command.spec.asSent === undefined ? command : table.find(sent);
    if (asSent === null || !asSent.keyed || asSent.internal) return [];
    const positions = asSent.onlyKey > 0 ? [asSent.onlyKey] : (table.keyPositions(asSent.spec, sent) ?? []);
    return positions.filter((i) => i < sent.argc);
  }

  /**
   * Counts a command that another node has run for a client of this node. Its duration is the time the client waited.
   */
  private onForwardedReply(placeholder: ReplyPlaceholder, reply: Buffer): void {
    const { clock, stats } = this.context.server;
    const stat = placeholder.stat!;
    this.countError(stat, reply, 0, reply.length);
    placeholder.client.calls += 1 + (placeholder.parts?.length ?? 0);
    if (stat.isSampled && stat.calls < stat.nextTimedCall) {
      stat.calls++;
      return;
    }
    const usec = (clock.monotonic() - placeholder.at) * 1000;
    stat.recordCall(usec, stats.tracking);
    for (const part of placeholder.parts ?? []) part.recordCall(usec / placeholder.parts!.length, stats.tracking);
  }

  /**
   * Counts an error that replaces an earlier reply. The call itself has been counted already. For a forwarded command,
   * the node that sent it counts the error.
   */
  private onReplacedReply({ client, replaces }: ReplyPlaceholder, reply: Buffer): void {
    if (client.origin === 'connection' && reply[0] === ERROR_BYTE)
      this.context.server.stats.countErrorReply(startOfError(reply, 0, reply.length), replaces === 'write');
  }

  /**
   * Counts the reply in buf[start, end) if it is an error. This is for replies that a forwarded or internal run has
   * produced on behalf of a client.
   * @param hasRun false if the command was refused before it ran
   */
  countError(stat: CommandStat, buf: Buffer, start: number, end: number, hasRun = true): void {
    if (end === start || buf[start] !== ERROR_BYTE) return;
    if (hasRun) stat.failed++;
    else stat.rejected++;
    this.context.server.stats.countErrorReply(startOfError(buf, start, end), stat.mayWrite);
  }

  // ------------------------------------------------------------------ MONITOR

  /** Sends a finished command to all MONITOR clients, after the lines of its nested commands. */
  monitorCommand(client: Client, command: Command, argv: Argv): void {
    this.addMonitorLine(client, command, argv);
    this.feedMonitors(client);
  }

  /** Sends a command such as EVAL to all MONITOR clients in its original form, before it is rewritten. */
  monitorAsSent(client: Client, argv: Argv): void {
    this.queueLine(formatMonitorLine(this.context.now, client, argv));
    this.feedMonitors(client);
  }

  /**
   * Prepares the statistics of a command that is forwarded to another node, and sends the command to MONITOR clients.
   * @param placeholder The position in the client's output that the reply will fill.
   */
  onForwarded(placeholder: ReplyPlaceholder, client: Client, command: Command, argv: Argv): void {
    const { server, table } = this.context;
    const parts = command.name === BODY ? partsOf(argv, table) : null;
    placeholder.stat = command.stat;
    if (parts !== null) placeholder.parts = parts.map((part) => part.command.stat);
    if (server.monitors.size === 0) return;
    for (const { command: one, argv: part } of parts ?? []) {
      this.addScriptLine(client, one, part);
      this.addMonitorLine(client, one, part);
    }
    this.monitorCommand(client, command, argv);
  }

  /**
   * Queues the MONITOR line of a command or a nested command. The line is sent when the outer command has finished.
   * @param from The source to show in place of the client's address, such as `lua`.
   */
  addMonitorLine(client: Client, command: Command, argv: Argv, from?: string): void {
    const isExec = command.name === BODY;
    if (!isExec && command.skipMonitor) return;
    // `connect` and the proxy send this by themselves on every connection.
    if (command.fullName === 'client|capa' && argv.is(2, 'GOODBYE')) return;
    const shown = isExec ? execAsSent(argv) : withoutSecrets(command, argv);
    this.queueLine(formatMonitorLine(this.context.now, client, shown, from));
  }

  /**
   * Queues the MONITOR line of a script within a transaction. A script outside of a transaction is reported by
   * `monitorAsSent`.
   */
  addScriptLine(client: Client, { spec }: Command, argv: Argv): void {
    if (spec.becomes === undefined && spec.asSent === undefined) return;
    const { context } = this;
    this.queueLine(formatMonitorLine(context.now, client, spec.asSent?.(context, argv) ?? argv));
  }

  /** Discards the queued MONITOR lines, because the current command will run again from its start. */
  discardLines(): void {
    this.monitorLines.length = this.monitorBytes = 0;
  }

  private queueLine(line: Buffer): void {
    // A single line is always given, however long it is.
    const fits = this.monitorBytes <= this.context.server.memory.reply;
    if (fits) this.monitorLines.push(line);
    this.monitorBytes = fits ? this.monitorBytes + LINE_BYTES + line.length : Number.POSITIVE_INFINITY;
  }

  /** Sends the queued lines. If some were not kept, the monitors are closed, so that none misses a line unawares. */
  private feedMonitors(client: Client): void {
    const { server } = this.context;
    for (const monitor of server.monitors) {
      if (monitor === client || monitor.isMuted) continue;
      if (this.monitorBytes === Number.POSITIVE_INFINITY) {
        server.log.warn(
          { client: monitor.id },
          'closing a monitor, because one script or transaction has too many lines',
        );
        server.closeClient(monitor, false);
      } else if (this.monitorBytes <= COPIED_LINE_BYTES)
        for (const line of this.monitorLines) this.output.select(monitor).rawBytes(line);
      else for (const line of this.monitorLines) this.output.writeShared(monitor, line);
    }
    this.discardLines();
    this.output.select(client);
  }
}

/** Returns the command's arguments, with passwords and other secrets replaced by `(redacted)`. */
function withoutSecrets(command: Command, argv: Argv): Argv {
  const { secret } = command.spec;
  if (secret === undefined) return argv;
  return Argv.from(argv.strings().map((word, i) => (i > 0 && secret(argv, i) ? '(redacted)' : word)));
}
