/**
 * Reads an event where its bytes are, so that replicas and the replay make no objects for it
 * (`store/write/in-place-edits`). A large collection is changed in its own leaves, where nothing can be taken back. So
 * the whole event is checked against the items before the first change.
 */
import { compareBytes, u53At } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import { HAS_AUX, HAS_NUM, HLC_BYTES, PLACED, PLAIN, type RecordView } from './entry.ts';
import { ADDS, COVERS, REMOVES } from './event.ts';
import type { Items } from './items.ts';
import { PLACE_BYTES, PLACED_ACTOR, stampAt } from './list-position.ts';

export const DOT_BYTES = ACTOR_BYTES + HLC_BYTES;

/** The end of the length that was read last, and of the payload. */
let lengthEnd = 0;
export let payloadEnd = 0;

function lengthAt(b: Buffer, at: number): number {
  let n = b[at] & 127;
  for (let scale = 128; b[at++] > 127; scale *= 128) n += (b[at] & 127) * scale;
  lengthEnd = at;
  return n;
}

/** The length of data and note in the payload at `at`. */
export function contentOf(b: Buffer, at: number): number {
  const flags = b[at++];
  if (flags & HAS_NUM) at += 8;
  const note = flags & HAS_AUX ? lengthAt(b, at) : 0;
  if (flags & HAS_AUX) at = lengthEnd + note;
  const data = lengthAt(b, at);
  payloadEnd = lengthEnd + data;
  return note + data;
}

/** Is this item a single entry, with the dot at buf[at]? */
function hasDot({ buffer: b, fieldEnd, restAt }: RecordView, buf: Buffer, at: number): boolean {
  if (b[restAt] === PLAIN) return compareBytes(b, restAt + 1, restAt + 1 + DOT_BYTES, buf, at, at + DOT_BYTES) === 0;
  if (b[restAt] !== PLACED) return false;
  const place = fieldEnd - PLACE_BYTES;
  const actor = place + PLACED_ACTOR;
  const isSameActor = compareBytes(b, actor, actor + ACTOR_BYTES, buf, at, at + ACTOR_BYTES) === 0;
  return isSameActor && stampAt(b, place) === u53At(buf, at + ACTOR_BYTES);
}

/** Where the items of an event are in its bytes. Each is: the length of its field, the field, and maybe a payload. */
export class ItemSteps {
  count = 0;
  /** For each step: where it begins, where its field begins and ends, and whether a payload follows. */
  readonly starts: number[] = [];
  readonly fieldStarts: number[] = [];
  readonly fieldEnds: number[] = [];
  readonly isAddition: boolean[] = [];

  /**
   * Reads the event buf[event, end). Returns false unless it only removes items that are here exactly as it names them,
   * adds or replaces others, and leaves at least one.
   */
  read(items: Items, buf: Buffer, event: number, end: number): boolean {
    const flags = buf[event];
    const kind = items.kind.charCodeAt(0);
    let p = event + 1 + DOT_BYTES + HLC_BYTES;
    const removals = flags & REMOVES ? lengthAt(buf, p) : 0;
    // many items are removed faster leaf by leaf
    if (flags & COVERS || (removals >= BULK_ITEMS && (flags & ADDS) === 0)) return false;
    if (flags & REMOVES) p = lengthEnd;
    for (this.count = 0; this.count < removals; p += DOT_BYTES) {
      p = this.addStep(buf, p, false);
      const found = p < end && buf[lengthEnd] === kind ? items.leaves.find(buf, lengthEnd, p) : null;
      if (found === null || !hasDot(found, buf, p)) return false;
    }
    const additions = flags & ADDS ? lengthAt(buf, p) : 0;
    if (flags & ADDS) p = lengthEnd;
    // replaced items are in the same order in both lists
    let replaced = 0;
    for (let n = 0; n < additions; n++) {
      p = this.addStep(buf, p, true);
      const field = lengthEnd;
      if (p >= end || buf[field] !== kind || buf[p] > (HAS_NUM | HAS_AUX)) return false;
      if (items.leaves.find(buf, field, p) !== null) {
        const { fieldStarts: from, fieldEnds: to } = this;
        while (replaced < removals && compareBytes(buf, from[replaced], to[replaced], buf, field, p) !== 0) replaced++;
        if (replaced === removals) return false;
        // the addition takes its place
        this.starts[replaced++] = NO_STEP;
      }
      contentOf(buf, p);
      p = payloadEnd;
    }
    return p === end && items.size + additions > removals;
  }

  /** Returns where the field ends. */
  private addStep(buf: Buffer, at: number, isAddition: boolean): number {
    const i = this.count++;
    const length = lengthAt(buf, at);
    this.starts[i] = at;
    this.fieldStarts[i] = lengthEnd;
    this.isAddition[i] = isAddition;
    return (this.fieldEnds[i] = lengthEnd + length);
  }
}

/** In place of the start of a step that another one includes. */
export const NO_STEP = -1;
