/** Shared parts of the commands that set expiry times (deadlines): their conditions, and the write itself. */
import type { Argv } from '../../resp/argv.ts';
import { NOT_PACKED, type RecordAddress } from '../../store/memory/slab.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { deadlineOf } from '../../store/write/collections.ts';
import type { CommandContext } from './command.ts';

/** A live key's packed record or its object. For a missing key the address is NOT_PACKED and the object is null. */
export type FoundKey = { address: RecordAddress; o: StoredKey | null };

/** Finds the key in argument 1, whose deadline may change. */
export function findForExpire(c: CommandContext): FoundKey {
  const { keys, db } = c;
  const { buf, offsets } = c.argv;
  const address = keys.peekRecord(db, buf, offsets[2], offsets[3]);
  return { address, o: address !== NOT_PACKED ? null : keys.peekForWrite(db, c.argv.str(1), c.slot(1)) };
}

/** Returns the key's expiry time in ms since 1970, or 0 if the key is missing or has none. */
export function deadlineOfKey({ keys }: CommandContext, { address, o }: FoundKey): number {
  return address !== NOT_PACKED ? keys.packed.deadline(address) : o === null ? 0 : deadlineOf(o);
}

/**
 * Sets the deadline of the existing key in argument 1. A key that is stored as a packed record, without an object of
 * its own, stays packed if possible.
 * @param address the address of the key's packed record, or NOT_PACKED if the key is stored as an object
 * @param deadline the expiry time in ms since 1970, or 0 for no expiry
 */
export function setDeadline(c: CommandContext, address: RecordAddress, deadline: number): void {
  const { keys, db } = c;
  if (address !== NOT_PACKED && keys.wholeKeys.setRecordDeadline(db, address, deadline)) return;
  keys.wholeKeys.setDeadline(db, keys.peekForWrite(db, c.argv.str(1), c.slot(1))!, deadline);
}

export const NX = 1;
export const XX = 2;
export const GT = 4;
export const LT = 8;

/** Returns the flag of the condition that argument i names, or 0 if the argument is not a condition. */
export function conditionFlag(argv: Argv, i: number): number {
  if (argv.is(i, 'NX')) return NX;
  if (argv.is(i, 'XX')) return XX;
  if (argv.is(i, 'GT')) return GT;
  return argv.is(i, 'LT') ? LT : 0;
}

/** Returns true if NX, XX, GT and LT allow the change. A missing deadline (0) counts as infinite. */
export function conditionsHold(flags: number, current: number, wanted: number): boolean {
  if (flags & NX && current !== 0) return false;
  if (flags & XX && current === 0) return false;
  if (flags & GT && (current === 0 || wanted <= current)) return false;
  return !(flags & LT && current !== 0 && wanted >= current);
}
