/**
 * What a queued command means for its transaction. These facts follow from the command's entry in the table, and are
 * worked out once for each command.
 */
import type { Reach } from '../../connection/transaction.ts';
import { usesLeaves } from '../collections/by-leaves.ts';
import type { Command } from '../core/table.ts';
import { reachOf } from './reach.ts';

/** The commands that run at once between MULTI and EXEC, instead of being queued. */
const AT_ONCE = new Set(['multi', 'exec', 'discard', 'watch', 'quit', 'reset']);
/** The connection commands that any node can answer. */
const ANYWHERE = new Set(['ping', 'echo']);

class QueuedTraits {
  readonly runsAtOnce: boolean;
  readonly isForbidden: boolean;
  /** True if the command is about the connection, its subscriptions, users or settings, and so must run on its node. */
  readonly concernsConnection: boolean;
  /** True if the command reports on the node that runs it, as INFO does. */
  readonly asksNode: boolean;
  readonly isScriptCommand: boolean;
  /** True if the command calls, lists or changes functions, or lists search indexes. */
  readonly usesDefinitions: boolean;
  /** True if the command may log in or change a user, so that later commands need their rights checked again. */
  readonly changesRights: boolean;
  /** True if the command copies or finds data, and so can write much more than its arguments hold. */
  readonly mayWriteMore: boolean;
  /** True if the command can work while leaves of a large collection are still on disk. */
  readonly takesPartialKeys: boolean;
  readonly reach: Reach;

  constructor(command: Command) {
    const { name, fullName, group, spec, keyed, write, listsKeys } = command;
    this.runsAtOnce = AT_ONCE.has(fullName);
    this.isForbidden = spec.flags.includes('no_multi');
    const isOwn = group === 'pubsub' ? !command.publishes : group === 'connection' && !ANYWHERE.has(name);
    const isAcl = fullName.startsWith('acl|');
    this.concernsConnection = isOwn || isAcl || fullName === 'dynamo|sites' || spec.flags.includes('admin');
    this.asksNode = (group === 'server' || group === 'cluster') && !keyed && !write && !listsKeys && name !== 'time';
    this.isScriptCommand = fullName.startsWith('script|');
    this.usesDefinitions = /^(?:fcall|function\||ft\.)/.test(fullName);
    this.changesRights = command.noAuth || isAcl;
    const copies = (spec.keys?.length ?? 0) > 1;
    this.mayWriteMore = copies || command.usesAnyKey || spec.findsKeys === true || command.follows;
    this.takesPartialKeys = usesLeaves(spec) || group === 'string';
    this.reach = reachOf(command);
  }
}

const known = new WeakMap<Command, QueuedTraits>();

export function traitsOf(command: Command): QueuedTraits {
  let traits = known.get(command);
  if (traits === undefined) known.set(command, (traits = new QueuedTraits(command)));
  return traits;
}
