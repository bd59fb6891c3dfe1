/**
 * Determines the key group of a command, and refuses a command that mixes keys of a group with other keys. A key group
 * (`linearizable-keys`) is a set of keys behind one replicated log. Commands that can be split by key, such as MGET,
 * are exempt. The rule also applies on a single node, so that a program which works there keeps working in a cluster.
 *
 * A node without peers has no replicated log. It acknowledges a write to a group when its journal has the write on
 * disk.
 */
import { NO_GROUP_COORDINATOR, OwnError, ReplyError } from '../../base/errors.ts';
import type { Command } from '../../commands/core/table.ts';
import { isFlush } from '../../commands/scripting/rehearsal.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyGroup } from '../../ring/key-groups.ts';
import type { Runner } from './runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'table'>;

/** An error shows at most this many bytes of a key. */
const SHOWN_KEY_BYTES = 100;

export class GroupGuard {
  /** The key group that contains all keys of the current command, or null if there is no such group. */
  group: KeyGroup | null = null;
  /**
   * True if the current command has keys in a group and keys outside of that group, so that it must be split by key.
   */
  isMixed = false;
  private readonly runner: RunnerView;

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Forgets the latest command's group. Without groups nothing sets these fields again. */
  reset(): void {
    this.group = null;
    this.isMixed = false;
  }

  /**
   * Sets `group` and `isMixed` for the current command. Returns the error with which to refuse the command, or null.
   */
  refusalOf(command: Command, argv: Argv): ReplyError | null {
    const { keys, table, server } = this.runner;
    const positions = !command.keyed || command.local ? [] : (table.keyPositions(command.spec, argv) ?? []);
    const groups = positions.map((i) => keys.groups.at(argv.slot(i, keys.groups)));
    this.isMixed = groups.some((group) => group !== groups[0]);
    this.group = this.isMixed ? null : (groups[0] ?? null);
    if (this.isMixed && command.parts === null) {
      const inGroup = groups.findIndex((group) => group !== null);
      const other = groups.findIndex((group) => group !== groups[inGroup]);
      return mixedGroups(
        membershipOf(argv.str(positions[inGroup]), groups[inGroup]),
        membershipOf(argv.str(positions[other]), groups[other]),
      );
    }
    const isKeyless = command.write && !command.keyed;
    if (server.routing === null && (this.isMixed || this.group !== null || isKeyless)) {
      // This node runs alone on a cluster member's data, so the group's other voters may have log entries that it
      // lacks.
      if (server.whyIncomplete !== null && !isKeyless) return NO_GROUP_COORDINATOR;
      if (command.write) keys.journal.requireSync();
    }
    if (!server.sites?.mayExist) return null;
    for (const group of isFlush(command) ? keys.groups.list : new Set(groups))
      if (group !== null && table.siteOwners!.ownerOf(group) === null) return ownerless(group);
    return null;
  }
}

/** Returns a clause that names a key and its group, for an error message. Control characters are shown as `?`. */
function membershipOf(key: string, group: KeyGroup | null): string {
  const shown = key.slice(0, SHOWN_KEY_BYTES).replace(/[^ -~\x80-\xff]/g, '?');
  const rest = key.length > SHOWN_KEY_BYTES ? '...' : '';
  return `'${shown}${rest}' is in ${group === null ? 'no group' : `the group ${group.name}`}`;
}

function mixedGroups(first: string, second: string): ReplyError {
  return new OwnError(
    `CROSSSLOT the command mixes keys of a group with other keys: ${first}, and ${second}. Split the command, or put both keys in one group (linearizable-keys); nothing was changed`,
  );
}

function ownerless({ name }: KeyGroup): ReplyError {
  return new ReplyError(
    `ERR linked sites need a site-owner for the group ${name}: set site-owner to the same site for each of the group's prefixes, written as PREFIX*`,
  );
}
