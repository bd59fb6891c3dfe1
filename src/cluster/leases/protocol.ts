/**
 * What the two sides of a lease share: the time limits, the fields of the messages, and the handling of the keys' flags
 * for OBJECT ENCODING, which travel with a lease. `leases.ts` describes the exchange.
 *
 * Each message begins with the u53 number of the holder's transaction. The rest is:
 *
 *     ASK_LEASE      u53 age, which a retry keeps; u8 flags; a u8 that is 1 for a shared lease;
 *                    for each key: u8 db, string key, the holder's context
 *     LEASE_GRANTED  u8 status; if granted, a u8 and the state or events for each key, and then a u8 encoding for each
 *     PINNED         u8 status
 *     RETURN         a u8 encoding for each key. Without them, it cancels a request that has no response yet
 *
 * The encodings travel because the values alone do not show them.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';
import { type Clock, type Timers, until } from '../../ports/clock.ts';
import { wouldExceed } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Delta } from '../replication/delta.ts';
import type { LockTable } from './lock-table.ts';

/** How long a lease lasts until it is pinned, in ms on the grantor's clock. It should cover two round trips. */
export const GRANT_MS = 1000;
/**
 * How long a pinned lease lasts, in ms. It is longer than a healthy holder needs. A stalled holder blocks the keys for
 * this long.
 */
export const PINNED_MS = 3000;
/**
 * The holder must run its command within this time of requesting the pin, in ms, or else start over. The limit is well
 * below `PINNED_MS`, so that the writes arrive before the leases expire.
 */
export const COMMIT_MS = 1500;
/** How long a transaction waits for its leases to be granted, in ms. */
export const ASK_MS = 1000;

/** The most bytes that one node loads or sends for a command that can do without leases (`LeasePlan.onlyIfSmall`). */
export const MAX_SMALL_LEASE_BYTES = tunable('small-lease-bytes', 8 * 1024 * 1024, 64);

/** A transaction waits at most this share of its extra time for partitions to be in sync, and looks every few ms. */
const SYNC_WAIT_SHARE = 1 / 10;
const SYNC_LOOK_MS = 10;

/** A flag of ASK_LEASE: the lease is pinned as soon as it is granted. */
export const PINS = 1;
/** A flag of ASK_LEASE: the holder takes keys of any size. Without it, the grantor may respond with `TOO_LARGE`. */
export const ANY_SIZE = 2;
/** The number of flag bits in ASK_LEASE. The higher bits of the byte hold `LeaseRequest.extraMs`, in seconds. */
export const FLAG_BITS = 2;
/** The status byte of LEASE_GRANTED and PINNED. */
export const GRANTED = 0;
export const REFUSED = 1;
/** The optional last byte of RECALL: the grantor has too many leases, or the keys exceed `MAX_SMALL_LEASE_BYTES`. */
export const OVERLOADED = 1;
export const TOO_LARGE = 2;
/** What LEASE_GRANTED carries for a key: nothing, the key's whole state, or the events that the holder has missed. */
export const EQUAL = 0;
export const DIFFERS = 1;
export const MISSED = 2;

/**
 * Counters of leases. As grantor: `given`, `refused`, `recalled` for an older transaction, `expired`, and `late` for a
 * RETURN of a lease that had already ended. As holder: `taken`.
 */
export type LeaseStats = Record<'given' | 'refused' | 'recalled' | 'expired' | 'late' | 'taken', number>;

export interface LeasesDeps {
  store: Store;
  self: string;
  peers: Pick<Peers, 'commandTime'>;
  clock: Clock;
  timers: Timers;
  locks: LockTable;
  /** Returns true if this node may grant leases in the partition: it serves, and coordinates it as a home replica. */
  mayGrant(partition: number): boolean;
  /** Returns true if this node is one of the partition's replicas, or is becoming one. */
  isReplica(partition: number): boolean;
  /** Returns true if this node knows that it has missed no write to the partition. */
  isInSync(partition: number): boolean;
  /** Called before this node requests leases, whose responses bring copies of keys. */
  beforeRequest(): void;
  /** Reads a key from R replicas. */
  read(place: KeyPlace): Promise<unknown>;
  /** Resolves when all writes so far to the slot's keys are committed or undone. Returns null if none is pending. */
  whenDecided(slot: number): Promise<void> | null;
  /** Sends this tick's writes to the replicas now, so that they arrive before the next message. */
  flush(): void;
  /** Sends the whole state of a large key to a lease holder. Resolves with true when the state has arrived. */
  sendAll(peer: Peer, place: KeyPlace): Promise<boolean>;
  /** Merges a grantor's state of a key into this node's store. */
  merge(place: KeyPlace, theirs: Delta): void;
  /** Drops this node's copy of a key that it has only borrowed, unless the copy's context has another hash by now. */
  dropCopy(place: KeyPlace, hash: number): void;
  /** Calls back when all writes received from the peer so far have been applied. */
  whenTaken(peer: Peer, tell: () => void): void;
  /** Schedules the end of the tick, at which queued messages are sent. */
  wake(): void;
}

/**
 * Returns the time for lease timeouts, in ms. This clock stops while this node is stalled or a peer reports that it is
 * busy.
 */
export function leaseTime({ peers, clock }: LeasesDeps): number {
  return peers.commandTime(clock.monotonic());
}

/** Queues a message for the peer. Returns false if it could not be sent. */
export function sendTo(deps: LeasesDeps, peer: Peer, kind: number, w: ByteWriter): boolean {
  const sent = peer.link?.send(kind, w.buf, 0, w.pos) ?? false;
  if (sent) deps.wake();
  return sent;
}

/** Resolves with true if the keys exceed `MAX_SMALL_LEASE_BYTES`. It reads no values from disk. */
export async function areTooLarge(store: Store, places: readonly KeyPlace[]): Promise<boolean> {
  if (MAX_SMALL_LEASE_BYTES.isExceededBy(store.keyCache.bytesOf(places))) return true;
  return wouldExceed(store, places, MAX_SMALL_LEASE_BYTES.value);
}

/** Suspends unloading for the next step of a transaction with many keys, which needs all of them in memory. */
export function allowForManyKeys(store: Store, { extraMs }: { readonly extraMs: number }): void {
  if (extraMs > 0) store.keyCache.unloader.keepAll(extraMs);
}

/**
 * Lets a transaction with many keys wait until this node is in sync with their partitions, for about as long as it
 * would take to read each key from its replicas instead. Such a transaction stalls its nodes, which then doubt all
 * their partitions, and one comparison with a peer usually ends that doubt.
 */
export async function waitForSync(deps: LeasesDeps, places: readonly KeyPlace[], extraMs: number): Promise<void> {
  const partitions = [...new Set(places.map(({ slot }) => deps.store.keys.partitionOf(slot)))];
  const isInSync = () => partitions.every((p) => deps.isInSync(p));
  await until(deps.timers, isInSync, { everyMs: SYNC_LOOK_MS, limitMs: SYNC_WAIT_SHARE * extraMs });
}

/** Reads the keys' flags for OBJECT ENCODING from the end of a message. The list is empty if the peer sent none. */
export function readEncodings(r: ByteReader): number[] {
  const encodings: number[] = [];
  while (!r.done) encodings.push(r.u8());
  return encodings;
}

export function setEncodings(store: Store, places: readonly KeyPlace[], encodings: readonly number[]): void {
  for (const [i, flags] of encodings.entries()) if (i < places.length) store.keys.setEncodingFlags(places[i], flags);
}
