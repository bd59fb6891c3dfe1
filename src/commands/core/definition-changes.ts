/**
 * Runs a command that changes a library or an index. Under `cluster-enabled`, a command that is refused because another
 * master has just run it gets that master's reply instead (`services/metadata/repeated-changes`).
 */
import { ReplyError } from '../../base/errors.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { type Change, digestOf } from '../../services/metadata/repeated-changes.ts';
import type { CommandContext } from './command.ts';

/** A change that is in effect on this node. `saved` resolves when it is on disk and at the peers. */
export interface BegunChange extends Change {
  readonly saved: Promise<unknown>;
}

/**
 * Makes the change, and defers the reply until the change is saved.
 * @param db the database that the definition belongs to, or 0 if it belongs to none
 * @param ready the promise that the change waits for, or null to make the change at once
 * @param make checks and makes the change in one step
 */
export function deferChange(
  c: CommandContext,
  db: number,
  ready: Promise<unknown> | null,
  make: () => BegunChange,
): void {
  const { argv, server } = c;
  const repeats = server.repeatedChanges;
  const digest = repeats === null ? 0 : digestOf(db, [argv.lower(0), ...argv.strings(1)]);
  const run = async (): Promise<Change> => {
    let change: BegunChange;
    try {
      if (ready !== null) await ready;
      change = make();
    } catch (error) {
      const repeated = error instanceof ReplyError ? await repeats?.claim(digest) : null;
      if (repeated) return repeated;
      throw error;
    }
    repeats?.note(digest, change);
    await change.saved;
    return change;
  };
  const writerOf =
    ({ reply }: Change) =>
    (out: ReplyWriter) =>
      reply === null ? out.ok() : out.bulk(reply);
  c.defer(run().then(writerOf));
}
