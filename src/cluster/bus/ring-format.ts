/** The bytes of a ring, in the message RING, in the answer to a join, and on disk. */
import { type Codec, list, optional, str, varint } from '../../base/codec.ts';
import { decodeLayout, encodeLayout, type Layout } from '../../ring/layout.ts';

/** The part of the ring that nodes send to each other and save on disk. */
export interface RingState {
  readonly layout: Layout;
  /** For each partition that is moving, the former replicas that still serve it. */
  readonly serving: readonly (readonly string[] | null)[];
  /** The number of replicas per key under this layout. The files of 0.6.0 and older lack it. */
  readonly n?: number;
}

const RING_FORMAT = 1;
const names = list(str);
const replicaCount = optional(varint);

/**
 * A ring without N, which is read as null if its format is unknown. After the layout come the names of the serving
 * nodes. Each partition then has 0 if it is not moving, and otherwise its count of nodes plus 1 and their indexes.
 */
export const ringWithoutN: Codec<RingState | null, RingState> = {
  write(w, { layout, serving }) {
    const indexes = new Map<string, number>();
    for (const ids of serving) for (const id of ids ?? []) indexes.getOrInsert(id, indexes.size);
    w.u8(RING_FORMAT);
    encodeLayout(w, layout);
    names.write(w, [...indexes.keys()]);
    for (const ids of serving) {
      w.varint(ids === null ? 0 : ids.length + 1);
      for (const id of ids ?? []) w.varint(indexes.get(id)!);
    }
  },
  read(r) {
    if (r.u8() !== RING_FORMAT) return null;
    const layout = decodeLayout(r);
    const known = names.read(r);
    const serving = Array.from({ length: layout.partitions }, () => {
      const count = r.varint();
      if (count === 0) return null;
      const ids: string[] = [];
      while (ids.length < count - 1) ids.push(known[r.varint()] ?? '');
      return ids;
    });
    return { layout, serving };
  },
};

/** A ring followed by N. */
export const wholeRing: Codec<RingState | null, RingState> = {
  write(w, ring) {
    ringWithoutN.write(w, ring);
    replicaCount.write(w, ring.n ?? null);
  },
  read(r) {
    const ring = ringWithoutN.read(r);
    return ring && { ...ring, n: replicaCount.read(r) ?? undefined };
  },
};
