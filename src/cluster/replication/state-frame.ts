/**
 * The format of the messages in which `state-transfer` sends keys, and in which `state-receiver` acknowledges them.
 *
 *     STATES        u53 id, u8 flags; for each key: u8 form, u8 db, string key, and its state, hash, events or part
 *     STATES_TAKEN  u53 id, u8 status; for each offered key that differs: varint its index in the frame, context
 */
import type { Part } from './collection-parts.ts';
import type { Delta } from './delta.ts';

/** The flags of a frame. DURABLE requests an fsync before the response. IN_BACKGROUND means that no client waits. */
export const DURABLE = 1;
export const IN_BACKGROUND = 2;
/** The size of a frame's id, which is also the offset of its flags. */
export const ID_BYTES = 7;
/**
 * The forms in which a key is sent: a state to merge (JOINED), a state that replaces a damaged copy (REPLACE), only the
 * hash of its context (OFFER), the events that the receiver has missed (EVENTS), or one part of a collection (PART).
 */
export const JOINED = 0;
export const REPLACE = 2;
export const OFFER = 4;
export const EVENTS = 8;
export const PART = 12;

/** The status in a response that means that the frame was applied. */
export const TAKEN = 1;

/** Returns true for a part that others follow. */
export function isInner(lacking: Delta | Part<unknown> | null): boolean {
  return lacking !== null && 'unseen' in lacking && !('upTo' in lacking && lacking.upTo >= lacking.unseen.highest());
}
