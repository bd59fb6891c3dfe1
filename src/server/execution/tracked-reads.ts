/**
 * Registers the keys that a client reads for client-side caching (`CLIENT TRACKING`), so that
 * `services/pubsub/tracking` can send invalidations. Whether a read is tracked depends on the command, on the tracking
 * mode, and on a preceding `CLIENT CACHING`.
 */
import type { Command, CommandTable } from '../../commands/core/table.ts';
import { BODY, partsOf } from '../../commands/scripting/transactions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Server } from '../../services/context.ts';
import type { Client } from '../../session/client.ts';

export class TrackedReads {
  private readonly server: Server;
  private readonly table: CommandTable;

  constructor(server: Server, table: CommandTable) {
    this.server = server;
    this.table = table;
  }

  /** Tracks the keys of a command for which `isRead` is true, just before it runs. */
  trackCommand(client: Client, command: Command, argv: Argv): void {
    const tracking = client.tracking!;
    tracking.cachesAll = command.spec.name === 'multi' && tracking.cachingOf === client.commands;
    if (keeps(client, command)) this.remember(client, command, argv);
  }

  /** Tracks the keys of a command within a transaction or script. `whole` holds the arguments of the outer command. */
  trackNested(client: Client, part: Argv, whole: Argv): void {
    const command = this.table.resolve(part)!;
    const tracking = client.tracking!;
    if (tracking.cachesAll && whole.lower(0) === BODY) {
      tracking.cachesAll = false;
      tracking.cachingOf = client.commands;
    }
    if (keeps(client, command)) this.remember(client, command, part);
  }

  /**
   * Tracks a command that another node, or an internal client, runs for this client. What a script actually reads there
   * is unknown here, so all of its declared keys are tracked.
   */
  trackElsewhere(client: Client, command: Command, argv: Argv): void {
    if (isRead(command)) {
      this.trackCommand(client, command, argv);
      return;
    }
    if (command.spec.name !== BODY) {
      this.writes(client, command, argv);
      return;
    }
    const parts = partsOf(argv).map(([, part]) => part);
    // A script may use any key of the transaction, so all of the transaction's keys are tracked once, at the last
    // script.
    const lastScript = parts.findLast((part) => this.table.resolve(part)!.internal);
    for (const part of parts) {
      const one = this.table.resolve(part)!;
      this.trackNested(client, part, argv);
      if (part === lastScript) this.writes(client, command, argv);
      else if (!isRead(one) && !one.internal) this.writes(client, one, part);
    }
  }

  private writes(client: Client, command: Command, argv: Argv): void {
    if (command.internal && client.tracking!.prefixes === null) this.remember(client, command, argv);
    this.server.tracking.writesElsewhere(client, this.table.keysOf(command, argv));
  }

  private remember(client: Client, command: Command, argv: Argv): void {
    this.server.tracking.remember(client, this.table.keysOf(command, argv));
  }
}

/** Returns true if clients know the command as one that does not write. `PFCOUNT` is one, although it may write. */
export function isRead({ write, spec }: Command): boolean {
  return !write || spec.alsoWrites === true;
}

function keeps({ tracking, commands }: Client, { keyed, spec }: Command): boolean {
  if (tracking!.prefixes !== null || !keyed || !spec.flags.includes('readonly')) return false;
  const given = tracking!.cachingOf === commands;
  return tracking!.optIn ? given : !(tracking!.optOut && given);
}
