/**
 * Decides when a script or transaction needs a dry run, called a *rehearsal*, because part of it can't be undone.
 *
 * The main case is a flush, after which the command can never restart. Every key that the command needs after the
 * flush, from disk or from other nodes, must therefore be fetched beforehand. A rehearsal finds these keys: it skips
 * flushes, waits for keys like any other run, and is undone. Once a rehearsal reaches the end, the next run is the real
 * one.
 *
 * A rehearsal sees the data that the flush would have removed, and may take a different branch. A nested command that
 * lacks a key after the real flush gets an error.
 *
 * A transaction is also rehearsed if a command that can't be undone, such as `HELLO` or `SCRIPT FLUSH`, precedes a
 * script. A restart would otherwise show that command's effect to the commands before it.
 */
import { ReplyError } from '../../base/errors.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { CommandContext, Part } from '../core/command.ts';
import type { Command } from '../core/table.ts';

export const WAITS_AFTER_FLUSH = new ReplyError(
  'ERR This command has to wait for other nodes or for the disk: call it before a flush or SWAPDB',
);

export function isFlush({ name }: Command): boolean {
  return name === 'flushdb' || name === 'flushall';
}

/** Returns true if the command may use keys that its transaction does not name, or make later commands use them. */
function findsKeys({ name, usesAnyKey, spec }: Command): boolean {
  return usesAnyKey || spec.findsKeys === true || name === 'swapdb';
}

/** The commands without keys that change nothing, or nothing that matters to another run of their transaction. */
const HARMLESS = new Set(['ping', 'echo', 'select', 'time', 'info']);

/**
 * Returns true if a transaction's command may change something that no undo restores, such as a user or a directive.
 */
export function isLasting({ keyed, write, listsKeys, publishes, name }: Command): boolean {
  return !keyed && !write && !listsKeys && !publishes && !HARMLESS.has(name);
}

/** Returns true if a command of a transaction runs in a rehearsal. The effects of the others could not be undone. */
export function isRehearsed(command: Command): boolean {
  return command.keyed || findsKeys(command) || (command.write && command.spec.group === 'scripting');
}

/**
 * Returns true if the current script or transaction must be rehearsed before this flush.
 * @param db the database that FLUSHDB empties, or null if that is not known
 */
export function needsRehearsal(c: CommandContext, flush: Command, db: Database | null): boolean {
  const { client, keys, server } = c;
  if (c.hasFlushed || client.progress?.isRehearsed) return false;
  // A cluster with key groups refuses a nested flush, so there is nothing to rehearse.
  if (server.routing !== null && !keys.groups.isEmpty) return false;
  if (!server.allKeys.isAlone) return true;
  if (flush.name === 'flushall') return false;
  return (
    keys.databases.some((other) => other !== db && other.shards.some((shard) => !shard.complete)) ||
    keys.partialKeys.list().some((o) => o.db !== db?.index)
  );
}

/** Like `needsRehearsal`, for a transaction that is about to begin. The keys that it names are already in memory. */
export function transactionNeedsRehearsal(c: CommandContext, parts: readonly Part[]): boolean {
  // Every command with keys can be undone.
  if (parts.every(({ command }) => command.keyed)) return false;
  const commands = parts.map(({ command }) => command);
  const lasting = commands.findIndex(isLasting);
  if (lasting >= 0 && commands.findLastIndex(findsKeys) > lasting) return !c.client.progress?.isRehearsed;
  const at = commands.findIndex(isFlush);
  if (at < 0) return false;
  const maySwap = commands.slice(0, at).some(findsKeys);
  const db = maySwap ? null : c.keys.databasesByNumber[parts[at].db];
  return at < parts.length - 1 && commands.some(findsKeys) && needsRehearsal(c, commands[at], db);
}
