/**
 * Builds long replies about large collections in time slices, so that other clients are served in between. Such a reply
 * shows the collection as it was at a single moment after the command arrived.
 */
import { longReply, ReplyError } from '../../base/errors.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { concatInSlices, type Work, writeInParts } from '../../base/time-slices.ts';
import type { Items } from '../../crdt/core/items.ts';
import { ReplyWriter } from '../../resp/reply.ts';
import { isOversized } from '../../store/disk/batch-loads.ts';
import { SlicedWork } from '../../store/keyspace/sliced-work.ts';
import { workOutOf } from './args.ts';
import type { CommandContext } from './command.ts';

/** The initial size of the buffer for one slice of a reply, in bytes. */
const SLICE_BYTES = 65_536;

/** Returns true if a reply with `count` items should be built in slices. Always false for a nested command. */
export function isLong(c: CommandContext, count: number): boolean {
  return COPY_AT_ONCE.isExceededBy(count) && c.whole === c.argv;
}

/** Like `isLong`, for a range of the collection in argument i. Slices need all of it in memory, so it must fit. */
export function isLongRange(c: CommandContext, i: number, count: number): boolean {
  return isLong(c, count) && !isOversized(c.keys, { db: c.db, key: c.argv.str(i), slot: c.slot(i) });
}

/**
 * Replies with the buffers that `make` produces for the collection in argument i. Throws MISS, which suspends the
 * command, until the reply is ready.
 * @param make must read everything that it needs before it first yields
 * @param most an estimate of the work, as a number of short items
 */
export function replyParts(
  c: CommandContext,
  i: number,
  items: Items,
  make: () => Work<readonly Buffer[]>,
  most = items.size,
): void {
  const { argv, client, db, keys } = c;
  const begin = function* () {
    return yield* concatInSlices(yield* make());
  };
  // A reply from an older snapshot is not good enough in two cases: another node may have newer state, or a client with
  // a cache may have received an invalidation in the meantime.
  if (!keys.isSoleMember || client.tracking !== null) {
    c.give(workOutOf(c, i, items, begin, most));
    return;
  }
  const made = client.suspension.ahead as SlicedWork<Buffer> | null;
  if (made?.isValidFor([])) {
    c.give(made.takeResult());
    return;
  }
  const ahead = new SlicedWork([], begin(), 1);
  if (ahead.step()) {
    client.suspension.ahead = ahead;
    keys.scope.miss({ db, key: argv.str(i), slot: c.slot(i), preparation: ahead });
  }
  c.give(ahead.takeResult());
}

/** Like `replyParts`, but the reply is produced by `write`, which writes to a ReplyWriter. */
export function replyLong(c: CommandContext, i: number, items: Items, write: (out: ReplyWriter) => Work<void>): void {
  const { limit, resp3 } = c.out;
  replyParts(c, i, items, function* () {
    const w = new ReplyWriter(SLICE_BYTES);
    w.resp3 = resp3;
    w.limit = limit;
    w.onLong = () => {
      throw longReply(limit);
    };
    const parts: Buffer[] = [];
    let bytes = 0;
    try {
      yield* writeInParts(w, write(w), (part) => {
        bytes += part.length;
        if (bytes > limit) w.onLong();
        parts.push(part);
      });
      return parts;
    } catch (error) {
      if (!(error instanceof ReplyError)) throw error;
      w.pos = 0;
      w.error(error.message);
      return [w.buf.subarray(0, w.pos)];
    }
  });
}
