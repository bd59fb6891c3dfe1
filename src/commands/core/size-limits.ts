/**
 * Limits the memory and work that one command can cause. A short request can be very expensive: it can create a huge
 * string, or name the same large key many times. These checks refuse such a request before the work is done and before
 * anything is written.
 */
import { longReply, REPEATED_KEYS, STRING_TOO_LONG, valueTooLarge } from '../../base/errors.ts';
import { DEFAULT_MAX_BULK_BYTES, FREE_REPEATS, MAX_REPEATED_BYTES } from '../../base/limits.ts';
import type { Item } from '../../crdt/core/items.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { CommandContext } from './command.ts';

/**
 * Throws if a write up to offset `end` is not allowed for a string of `size` bytes. Only the end of the write is
 * checked, so a string that is already too long may still be changed. The memory limit applies only if the string
 * grows.
 */
export function checkLength(c: CommandContext, size: number, end: number): void {
  if (end > c.server.config.num('proto-max-bulk-len')) throw STRING_TOO_LONG;
  if (end > size) checkRoom(c, end);
}

/** Throws if a string may not grow to this many bytes, regardless of `proto-max-bulk-len`. */
export function checkRoom({ server: { memory } }: CommandContext, bytes: number): void {
  if (bytes > DEFAULT_MAX_BULK_BYTES) throw STRING_TOO_LONG;
  if (bytes > memory.command) throw valueTooLarge(memory.command);
}

/**
 * Throws if `bytes` more bytes would make the reply exceed its limit. A write command calls this before it writes,
 * because it cannot be refused afterwards.
 */
export function checkReply({ out }: Pick<CommandContext, 'out'>, bytes: number): void {
  if (bytes > 0 && out.replyBytes + bytes > out.limit) throw longReply(out.limit);
}

/** Returns a function that a command calls for each item that it will return, before it writes. */
export function replyChecker(c: CommandContext): (item: Item) => void {
  let bytes = 0;
  return ({ field, data }) => {
    // A single value is always returned, however long it is.
    const before = bytes;
    bytes += field.length + data.length;
    if (before > 0) checkReply(c, bytes);
  };
}

/**
 * Like `checkReply`, for a reply with the single value `o`. The value is refused only if it follows other replies, as
 * in a transaction.
 */
export function checkValueReply(c: CommandContext, o: StoredKey): void {
  if (c.out.replyBytes >= o.size()) checkReply(c, o.size());
}

/**
 * Throws if the command repeats the same keys so often that it would process too many bytes. Without repeats, the work
 * is bounded by the size of the stored data.
 * @param from the position of the first key
 * @param to the position after the last key
 * @param least the minimum number of bytes that is counted for a key
 */
export function checkRepeats(c: CommandContext, from: number, to: number, least = 0): void {
  if (to - from <= FREE_REPEATS) return;
  const { argv, db, keys } = c;
  const times = new Map<string, number>();
  let bytes = 0;
  for (let i = from; i < to; i++) {
    const key = argv.str(i);
    const n = (times.get(key) ?? 0) + 1;
    times.set(key, n);
    const o = n > FREE_REPEATS ? keys.peek(db, key, c.slot(i)) : null;
    if (o === null) continue;
    bytes += Math.max(least, o.state?.bytes ?? o.size());
    if (bytes > MAX_REPEATED_BYTES) throw REPEATED_KEYS;
  }
}
