/**
 * Long replies about large collections. They are built in slices while others have their turn, and show the collection
 * as it was at one moment after the command arrived.
 */
import { longReply, ReplyError } from '../../base/errors.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { concatInSlices, type Work, writeInParts } from '../../base/time-slices.ts';
import type { Items } from '../../crdt/core/items.ts';
import { ReplyWriter } from '../../resp/reply.ts';
import { SlicedWork } from '../../store/keyspace/sliced-work.ts';
import { workOutOf } from './args.ts';
import type { CommandContext } from './command.ts';

/** The initial size of a slice of a reply. */
const SLICE_BYTES = 65_536;

/** Are there so many items that others should have their turn meanwhile? */
export function isLong(c: CommandContext, count: number): boolean {
  return count > COPY_AT_ONCE && c.whole === c.argv;
}

/**
 * Replies with the parts that `make` returns, about the collection in argument i. Throws MISS until the reply is ready.
 * @param make must read everything that it needs before it first yields
 * @param most the work, as a number of short items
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
  // other nodes may have a newer copy, and a client that caches was told of changes meanwhile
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

/** The same for what `write` writes. */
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
