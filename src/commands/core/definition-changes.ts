/**
 * Runs the commands that read or change libraries and indexes, with the quorums that keys have
 * (`services/keyspace/definition-quorum`).
 *
 * Under `cluster-enabled`, a change that is refused because another master has just made it gets that master's reply
 * instead (`services/metadata/repeated-changes`).
 */
import { ReplyError, RetryableError } from '../../base/errors.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { type Change, digestOf } from '../../services/metadata/repeated-changes.ts';
import { informed } from './barrier-replies.ts';
import type { CommandContext } from './command.ts';

/** A change that is in effect on this node. `saved` resolves when it is on disk and at the peers. */
export interface BegunChange extends Change {
  readonly saved: Promise<unknown>;
}

/** Returns a promise that resolves when this node knows the changes that were made elsewhere, or null if it is alone. */
export function readyToRead(c: CommandContext): Promise<void> | null {
  const { definitionQuorum } = c.server;
  return informed(c)?.then(() => definitionQuorum.confirmRead() ?? undefined) ?? null;
}

/** Like `readyToRead`, but the promise rejects if too few nodes respond to save a change. */
export function readyToChange(c: CommandContext): Promise<void> | null {
  const { definitionQuorum } = c.server;
  return informed(c)?.then(() => definitionQuorum.confirmWrite()) ?? null;
}

/** Replies after `readyToRead`. Inside a transaction or script, replies at once with what this node knows. */
export function replyWithDefinitions(c: CommandContext, reply: (out: ReplyWriter) => void): void {
  const ready = c.whole === c.argv ? readyToRead(c) : null;
  if (ready !== null) c.defer(ready.then(() => reply));
  else {
    c.server.definitionQuorum.mustReachReadQuorum();
    reply(c.out);
  }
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
      const mayBeRepeat = error instanceof ReplyError && !(error instanceof RetryableError);
      const repeated = mayBeRepeat ? await repeats?.claim(digest) : null;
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
