/**
 * Registers the keys that a client reads for client-side caching (`CLIENT TRACKING`), so that
 * `services/pubsub/tracking` can send invalidations. Whether a read is tracked depends on the command, on the tracking
 * mode, and on a preceding `CLIENT CACHING`.
 */
import type { CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import { BODY, partsOf } from '../../commands/scripting/transactions.ts';
import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';

export class TrackedReads {
  private readonly context: CommandContext;

  constructor(context: CommandContext) {
    this.context = context;
  }

  /** Tracks the keys of a command for which `isRead` is true, just before it runs. */
  trackCommand(client: Client, command: Command, argv: Argv): void {
    const tracking = client.tracking!;
    tracking.cachesAll = command.name === 'multi' && tracking.cachingOf === client.commands;
    if (keeps(client, command)) this.remember(client, command, argv);
  }

  /** Tracks the keys of a command within a transaction or script. `whole` holds the arguments of the outer command. */
  trackNested(client: Client, part: Argv, whole: Argv): void {
    const command = this.context.table.resolve(part)!;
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
    if (command.name !== BODY) {
      this.uses(client, command, argv, this.mayWrite(argv));
      return;
    }
    const parts = partsOf(argv, this.context.table).map((part) => part.argv);
    // A script may use any key of the transaction, so all of the transaction's keys are tracked once, at the last
    // script.
    const scripts = parts.filter((part) => this.context.table.resolve(part)!.internal);
    const scriptsWrite = scripts.some((script) => this.mayWrite(script));
    for (const part of parts) {
      const one = this.context.table.resolve(part)!;
      this.trackNested(client, part, argv);
      if (part === scripts.at(-1)) this.uses(client, command, argv, scriptsWrite);
      else if (!isRead(one) && !one.internal) this.uses(client, one, part, true);
    }
  }

  /** Returns false for a script that can only read. FCALL may write, because its function may be replaced meanwhile. */
  private mayWrite(argv: Argv): boolean {
    const { fullName, spec } = this.context.table.resolve(argv)!;
    return fullName === 'fcall' || !spec.onlyReads?.(this.context, argv);
  }

  private uses(client: Client, command: Command, argv: Argv, mayWrite: boolean): void {
    if (command.internal && client.tracking!.prefixes === null) this.remember(client, command, argv);
    if (mayWrite) this.context.server.tracking.writesElsewhere(client, this.context.table.keysOf(command, argv));
  }

  private remember(client: Client, command: Command, argv: Argv): void {
    this.context.server.tracking.remember(client, this.context.table.keysOf(command, argv));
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
