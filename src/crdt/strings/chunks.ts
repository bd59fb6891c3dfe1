/**
 * Strings that are written in parts: chunks of 4 KiB on top of the register. The latest version of each chunk counts.
 *
 * So `SETBIT` on a bitmap of megabytes writes and replicates one chunk. Values of up to one chunk are written as a
 * whole, so that concurrent writes to them stay siblings.
 */
import { CHUNK_BYTES } from '../../base/limits.ts';
import { laterDot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import { CHUNK } from '../core/kinds.ts';
import type { KeyState } from '../state/state.ts';

export function chunkField(index: number): string {
  return CHUNK + index.toString(36);
}

export function chunkIndex(field: string): number {
  return Number.parseInt(field.slice(1), 36);
}

export function hasChunks(state: KeyState): boolean {
  for (const field of state.fields.keys()) if (field.charAt(0) === CHUNK) return true;
  return false;
}

/** The latest entry of each chunk. */
export function shownChunks(state: KeyState): Map<number, Entry> {
  const shown = new Map<number, Entry>();
  for (const [field, head] of state.fields) {
    if (field.charAt(0) !== CHUNK) continue;
    let best = head;
    for (let e = head.next; e !== null; e = e.next) if (laterDot(e.actor, e.hlc, best.actor, best.hlc)) best = e;
    shown.set(chunkIndex(field), best);
  }
  return shown;
}

/** Combines the register and the chunks. */
export function overlayChunks(base: string, chunks: Map<number, Entry>): Buffer {
  let length = base.length;
  for (const [index, e] of chunks) length = Math.max(length, index * CHUNK_BYTES + e.data.length);
  const bytes = Buffer.alloc(length);
  bytes.latin1Write(base, 0);
  for (const [index, e] of chunks) bytes.latin1Write(e.data, index * CHUNK_BYTES);
  return bytes;
}
