/**
 * A short command can ask for far more than it has sent: a long string, or the same key again and again. These checks
 * refuse that before the work is done, and before anything is written.
 */
import { longReply, REPEATED_KEYS, STRING_TOO_LONG, valueTooLarge } from '../../base/errors.ts';
import { DEFAULT_MAX_BULK_BYTES, FREE_REPEATS, MAX_REPEATED_BYTES } from '../../base/limits.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { CommandContext } from './command.ts';

/** Throws if a string of `size` bytes may not be written up to `end`. One that is too long already may still change. */
export function checkLength(c: CommandContext, size: number, end: number): void {
  if (end > c.server.config.num('proto-max-bulk-len')) throw STRING_TOO_LONG;
  if (end > size) checkRoom(c, end);
}

/** Throws if a string may not grow to so many bytes, whatever `proto-max-bulk-len` says. */
export function checkRoom({ server: { memory } }: CommandContext, bytes: number): void {
  if (bytes > DEFAULT_MAX_BULK_BYTES) throw STRING_TOO_LONG;
  if (bytes > memory.command) throw valueTooLarge(memory.command);
}

/** For a write, which can't be refused later: throws if its values so far make the reply too long for another one. */
export function checkReply({ out }: CommandContext, bytes: number): void {
  if (bytes > 0 && out.pos + bytes > out.limit) throw longReply(out.limit);
}

/** The same for a single value, which is only refused behind other replies of its transaction. */
export function checkValueReply(c: CommandContext, o: StoredKey): void {
  if (c.out.pos >= o.size()) checkReply(c, o.size());
}

/**
 * Throws if the command would go through the same keys too often. Other work is bounded by what is stored.
 * @param from the first argument that is a key, @param to the one after the last
 * @param least bytes that a key counts for at least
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
