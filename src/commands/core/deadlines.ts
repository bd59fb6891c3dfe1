/** Changes the deadline of the live key in argument 1. A packed key stays packed where it can. */
import { NOT_PACKED, type RecordAddress } from '../../store/memory/slab.ts';
import type { CommandContext } from './command.ts';

/** @param address the key's record, or 0 if it has an object. @param deadline 0 for never */
export function setDeadline(c: CommandContext, address: RecordAddress, deadline: number): void {
  const { keys, db } = c;
  if (address !== NOT_PACKED && keys.writer.setRecordDeadline(db, address, deadline)) return;
  keys.writer.setDeadline(db, keys.peekForWrite(db, c.argv.str(1), c.slot(1))!, deadline);
}
