/**
 * Which group of keys a command belongs to (`linearizable-keys`). There is no command across a group's border, on one
 * node as on fifty, so that a program which works on one goes on working.
 *
 * A node without peers has no log. There a write to a group is acknowledged when the journal has it on disk.
 */
import { MIXED_GROUPS, NO_GROUP_COORDINATOR, ReplyError } from '../../base/errors.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyGroup } from '../../ring/key-groups.ts';
import type { Runner } from './runner.ts';

export class GroupGuard {
  /** The group of all keys of the present command; null if they are in none. */
  group: KeyGroup | null = null;
  /** Its keys are on both sides of a border, and it counts key by key. */
  isMixed = false;
  private readonly runner: Runner;

  constructor(runner: Runner) {
    this.runner = runner;
  }

  /** Looks at the present command. Returns why it may not run, or null. */
  refusalOf(command: Command, argv: Argv): ReplyError | null {
    const { keys, table, server } = this.runner;
    const positions = !command.keyed || command.local ? [] : (table.keyPositions(command.spec, argv) ?? []);
    const groups = positions.map((i) => keys.groups.at(argv.slot(i, keys.groups)));
    this.isMixed = groups.some((group) => group !== groups[0]);
    this.group = this.isMixed ? null : (groups[0] ?? null);
    if (this.isMixed && command.parts === null) return MIXED_GROUPS;
    const isFlush = command.write && !command.keyed;
    if (server.routing === null && (this.isMixed || this.group !== null || isFlush)) {
      // the other voters have entries that this node lacks
      if (server.whyIncomplete !== null && !isFlush) return NO_GROUP_COORDINATOR;
      if (command.write) keys.journal.requireSync();
    }
    for (const group of server.sites?.mayExist ? new Set(groups) : [])
      if (group !== null && table.siteOwners!.ownerOf(group) === null) return ownerless(group);
    return null;
  }
}

function ownerless({ name }: KeyGroup): ReplyError {
  return new ReplyError(
    `ERR linked sites need a site-owner for the group ${name}: the same site for PREFIX* of each of its prefixes`,
  );
}
