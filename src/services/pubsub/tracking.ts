/**
 * Implements client-side caching (`CLIENT TRACKING`): records which clients have read which keys, and sends them an
 * invalidation when such a key changes.
 *
 * A client is recorded as a reader before the key is read, and an invalidation is sent after all replies that the
 * client has been given so far. So if a write races with a read, the invalidation arrives after the value, and the
 * client discards the value. The invalidation also removes the client as a reader, until it reads the key again. Reads
 * of a client in broadcasting mode are not recorded: it gets an invalidation for every key with one of its prefixes
 * that its user may read.
 *
 * `server/execution/tracked-reads.ts` determines which keys a command reads. `invalidation.ts` reports the changes made
 * on other nodes.
 */

import { Budget } from '../../base/budget.ts';
import { outOfMemory } from '../../base/errors.ts';
import { pushAt } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { Config } from '../../config/config.ts';
import { READ } from '../../connection/acl-rules.ts';
import type { Client } from '../../connection/client.ts';
import type { ConnectionMemory } from '../../connection/connection-memory.ts';
import type { TrackingState } from '../../connection/tracking-state.ts';
import type { User } from '../../connection/user.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { Invalidation, type InvalidationDeps } from './invalidation.ts';
import { bytesOfPrefixes, Prefixes } from './prefixes.ts';
import { INVALIDATIONS } from './unkept-channels.ts';

/**
 * When changes may have been missed, up to this many tracked keys are invalidated by name. With more, clients are sent
 * an invalidation of their whole cache.
 */
const MAX_NAMED = tunable('tracking-named-keys', 20_000, 1);
/** The memory of a tracked key beside its name, and of each of its readers after the first, in bytes. */
const KEY_BYTES = 80;
const FURTHER_READER_BYTES = 100;
/**
 * A full table drops this share of its keys beyond the excess. Finding the oldest key of a `Map` means skipping those
 * that were deleted before it, so it must not be done for each key.
 */
const DROPPED_SHARE = 1 / 1024;
/** When a limit is lowered, the table shrinks by this many keys in each turn of the event loop. */
const DROPPED_AT_ONCE = tunable('tracking-dropped-keys', 4096, 1);

export interface TrackingDeps extends InvalidationDeps {
  config: Config;
  memory: ConnectionMemory;
  clients: ReadonlyMap<number, Client>;
  /** The client whose command runs now. */
  runningClient: () => Client | null;
  /** The client whose forwarded command names this key, if that command's write is being applied here now. */
  forwarder: (key: string) => Client | null;
  push: (client: Client, write: (out: ReplyWriter) => void) => void;
}

export class Tracking {
  /** The memory of the tracked keys. The table makes room by itself, so no command gets this error. */
  readonly budget = new Budget(outOfMemory('the tracked keys', 'use CLIENT TRACKING OFF'));
  readonly prefixes = new Prefixes();
  /** The clients that have read a key: a client's number, or several. */
  private readonly readers = new Map<string, number | Set<number>>();
  /** Clients that track anything. */
  readonly trackingClients = new Set<Client>();
  /** The number of (key, reader) pairs in `readers`. */
  items = 0;
  /** The number of pairs that have been added to `readers` since it last shrank to its limit. */
  private added = 0;
  /** The changed keys, each with the client, if any, that needs no invalidation for it. */
  private changedKeys = new Map<string, Client | null>();
  private spread = new Map<string, Client | null>();
  private allChanged = false;
  /** True if changes may have been missed, so that every tracked key must be invalidated. */
  private isInDoubt = false;
  private waits = false;
  readonly invalidation: Invalidation;
  private readonly deps: TrackingDeps;

  constructor(deps: TrackingDeps) {
    this.deps = deps;
    this.invalidation = new Invalidation(deps, this);
    deps.config.onChange('tracking-table-max-keys', () => this.scheduleInvalidation());
    deps.keys.wholeDatabases.onFlushed.push(() => this.invalidateAll());
  }

  get keyCount(): number {
    return this.readers.size;
  }

  // ------------------------------------------------------------------ clients

  /**
   * Turns tracking on for a client. Returns a promise that resolves when all nodes report their changes, or null if
   * tracking is already in full effect. Throws `-OOM` if the client's prefixes do not fit.
   */
  start(
    client: Client,
    asked: Omit<TrackingState, 'isBroken' | 'cachingOf' | 'cachesAll' | 'deferredKeys'>,
  ): Promise<void> | null {
    const more = bytesOfPrefixes(asked.prefixes ?? []) - bytesOfPrefixes(client.tracking?.prefixes ?? []);
    this.deps.memory.mustFit(client, more);
    this.deps.memory.add(client, more);
    client.tracking = {
      ...asked,
      isBroken: false,
      cachingOf: 0,
      cachesAll: false,
      deferredKeys: client.tracking?.deferredKeys ?? [],
    };
    this.trackingClients.add(client);
    for (const prefix of asked.prefixes ?? []) this.prefixes.add(prefix, client);
    return this.updateListening();
  }

  /** Turns tracking off for a client. Its entries in `readers` are removed lazily, when their keys change. */
  stop(client: Client): void {
    const prefixes = client.tracking?.prefixes ?? [];
    for (const prefix of prefixes) this.prefixes.delete(prefix, client);
    this.deps.memory.add(client, -bytesOfPrefixes(prefixes));
    client.tracking = null;
    this.trackingClients.delete(client);
    this.updateListening();
  }

  private updateListening(): Promise<void> | null {
    const wanted = this.trackingClients.size > 0;
    this.deps.keys.listener.listenToChanges(this.onKeyChange, wanted);
    if (!wanted) this.forgetReaders();
    return this.invalidation.follow(wanted);
  }

  private forgetReaders(): void {
    this.readers.clear();
    this.items = this.budget.usedBytes = 0;
  }

  // ------------------------------------------------------------------ what they read

  /** Records the client as a reader of the keys, so that it gets an invalidation when one of them changes. */
  remember(client: Client, keys: readonly string[]): void {
    for (const key of keys) {
      const known = this.readers.get(key);
      if (known === client.id || (known instanceof Set && known.has(client.id))) continue;
      if (known === undefined) this.readers.set(key, client.id);
      else if (known instanceof Set) known.add(client.id);
      else this.readers.set(key, new Set([known, client.id]));
      this.budget.add(known === undefined ? KEY_BYTES + key.length : FURTHER_READER_BYTES);
      this.items++;
      this.added++;
    }
    if (this.isAbove(1)) this.scheduleInvalidation();
  }

  /**
   * Runs a write that a reading command makes to its own key. The client's read counts as later than that write, so the
   * client remains a reader and keeps the reply in its cache.
   */
  writeBeforeRead(client: Client, key: string, write: () => void): void {
    const isReader = this.hasRead(client, key);
    this.release(client, key);
    write();
    if (isReader) this.remember(client, [key]);
  }

  /** Removes the client as a reader of the key. */
  private release(client: Client, key: string): void {
    if (!this.hasRead(client, key)) return;
    const readers = this.readers.get(key);
    if (readers instanceof Set && readers.size > 1) {
      readers.delete(client.id);
      this.budget.add(-FURTHER_READER_BYTES);
    } else this.forgetKey(key, 1);
    this.items--;
  }

  private forgetKey(key: string, readerCount: number): void {
    this.readers.delete(key);
    this.budget.add(-KEY_BYTES - key.length - (readerCount - 1) * FURTHER_READER_BYTES);
  }

  private hasRead(client: Client, key: string): boolean {
    const readers = this.readers.get(key);
    return readers === client.id || (readers instanceof Set && readers.has(client.id));
  }

  /** Returns true if the table exceeds this share of either of its limits. */
  private isAbove(share: number): boolean {
    const { size } = this.readers;
    const most = this.deps.config.num('tracking-table-max-keys');
    return (most > 0 && size > Math.ceil(most * share)) || this.budget.usedBytes > this.budget.limitBytes() * share;
  }

  /** Invalidates the oldest keys of a full table, at least as many as have been added. */
  private shrink(): void {
    let left = this.added + DROPPED_AT_ONCE.value;
    this.added = 0;
    if (!this.isAbove(1)) return;
    for (const key of this.readers.keys()) {
      this.invalidate(key, null);
      if (!this.isAbove(1 - DROPPED_SHARE)) return;
      if (DROPPED_AT_ONCE.countIf(--left === 0)) break;
    }
    this.deps.timers.endOfTick(() => this.scheduleInvalidation());
  }

  // ------------------------------------------------------------------ what changes

  private readonly onKeyChange = (_db: number, key: string): void => {
    const { keys, runningClient, forwarder } = this.deps;
    const here = keys.scope.isExpiring ? null : runningClient();
    if (here?.tracking?.noLoop) {
      this.change(key, here);
      if (this.changedKeys.get(key) === here) this.release(here, key);
      return;
    }
    const client = keys.scope.isExpiring || here !== null ? null : forwarder(key);
    const tracking = client?.tracking;
    this.change(key, tracking && (tracking.noLoop || isToldWithReply(tracking)) ? client : null);
  };

  /** Records that a key has changed on any node. `spared` is a client that needs no invalidation for the change. */
  change(key: string, spared: Client | null): void {
    if (this.readers.has(key)) note(this.changedKeys, key, spared);
    if (this.prefixes.size > 0) note(this.spread, key, spared);
    if (this.changedKeys.size > 0 || this.spread.size > 0) this.scheduleInvalidation();
  }

  /**
   * Handles a forwarded command that may change these keys. The client gets the invalidation right after the reply, and
   * not again when the write arrives at this node.
   */
  writesElsewhere(client: Client, keys: readonly string[]): void {
    // A blocked command has written nothing yet. Its client gets the invalidation when the write happens.
    if (!isToldWithReply(client.tracking!) || client.suspension.isBlocked) return;
    const { prefixes } = client.tracking!;
    const isWatched = (key: string) =>
      mayRead(client.user, key) && this.prefixes.of(key).some((prefix) => prefixes!.has(prefix));
    const known = [...new Set(keys)].filter(prefixes === null ? (key) => this.hasRead(client, key) : isWatched);
    if (known.length > 0) this.give(client, known);
    // A command that is still waiting may run much later, and other clients may change the keys meanwhile. Its client
    // therefore stays a reader.
    if (!client.suspension.isWaiting) for (const key of known) this.release(client, key);
  }

  /** Schedules an invalidation of every tracking client's whole cache. */
  invalidateAll(): void {
    if (this.trackingClients.size === 0) return;
    this.allChanged = true;
    this.scheduleInvalidation();
  }

  /**
   * Invalidates all tracked keys after changes may have been missed. It names the keys if it can, because npm's `redis`
   * mishandles an invalidation of the whole cache: it still caches the reply to a read that is in flight, and then
   * misses that key's next change.
   */
  onMissedChanges(): void {
    if (MAX_NAMED.isExceededBy(this.items)) {
      this.invalidateAll();
      return;
    }
    this.isInDoubt = true;
    this.scheduleInvalidation();
  }

  /**
   * Schedules the invalidations for after the current input is processed and before the replies go out. A client that
   * changes a key thus gets the invalidation with its reply, and never reads the stale value in between.
   */
  private scheduleInvalidation(): void {
    if (this.waits) return;
    this.waits = true;
    void Promise.resolve().then(this.sendInvalidations);
  }

  private readonly sendInvalidations = (): void => {
    this.waits = false;
    const { changedKeys } = this;
    if (this.allChanged) {
      this.allChanged = false;
      // In a cluster, a read that is in flight may return an old value. The readers are then kept, so that the client
      // gets an invalidation at the key's next change.
      if (this.invalidation.isAlone || ![...this.trackingClients].some(hasCommandInFlight)) this.forgetReaders();
      for (const client of this.trackingClients) this.give(client, null);
    }
    if (this.isInDoubt) this.tellAllRead();
    if (changedKeys.size > 0) {
      this.changedKeys = new Map();
      for (const [key, spared] of changedKeys) this.invalidate(key, spared);
    }
    this.shrink();
    this.broadcast();
  };

  /**
   * Sends each client an invalidation for every key that it has read. The readers stay recorded, because a read that is
   * in flight may still return an old value.
   */
  private tellAllRead(): void {
    this.isInDoubt = false;
    const read = new Map<number, string[]>();
    for (const [key, readers] of this.readers)
      for (const id of readers instanceof Set ? readers : [readers]) pushAt(read, id, key);
    for (const client of this.trackingClients) {
      const keys = client.tracking!.prefixes === null ? read.get(client.id) : null;
      if (keys !== undefined) this.give(client, keys);
    }
  }

  /** Sends an invalidation to all readers of the key, except `spared`. */
  private invalidate(key: string, spared: Client | null): void {
    const readers = this.readers.get(key);
    if (readers === undefined) return;
    this.forgetKey(key, readers instanceof Set ? readers.size : 1);
    const ids = readers instanceof Set ? readers : [readers];
    for (const id of ids) {
      this.items--;
      const client = this.deps.clients.get(id);
      // Keys that a client read before it switched to broadcasting mode no longer matter.
      if (client === undefined || client.tracking === null || client.tracking.prefixes !== null) continue;
      // The spared client stays a reader, because it may have read the key again since its write.
      if (client === spared) this.remember(client, [key]);
      else this.give(client, [key]);
    }
  }

  private broadcast(): void {
    if (this.spread.size === 0) return;
    const all = [...this.spread].sort(([a], [b]) => (a < b ? -1 : 1));
    this.spread = new Map();
    const byPrefix = new Map<string, typeof all>();
    for (const change of all) for (const prefix of this.prefixes.of(change[0])) pushAt(byPrefix, prefix, change);
    for (const prefix of [...byPrefix.keys()].sort()) {
      const changed = byPrefix.get(prefix)!;
      const byUser = new Map<User | null, typeof all>();
      for (const client of this.prefixes.clientsOf(prefix)) {
        const readable = byUser.getOrInsertComputed(client.user, (user) =>
          changed.filter(([key]) => mayRead(user, key)),
        );
        const keys = readable.filter(([, spared]) => spared !== client).map(([key]) => key);
        if (keys.length > 0) this.give(client, keys);
      }
    }
  }

  // ------------------------------------------------------------------ messages

  /** @param keys null for all keys */
  private give(client: Client, keys: readonly string[] | null): void {
    const tracking = client.tracking!;
    if (!client.suspension.isWaiting || client.suspension.isBlocked) {
      this.send(client, tracking, keys);
      return;
    }
    // Defer the invalidation until after the reply that the client is waiting for.
    tracking.deferredKeys.push(keys);
    client.suspension.onResume = () => this.giveDeferred(client);
  }

  /** Sends the deferred invalidations of a client whose command has replied, or has blocked and may never reply. */
  giveDeferred(client: Client): void {
    if (client.tracking !== null) for (const keys of client.tracking.deferredKeys.splice(0)) this.give(client, keys);
  }

  private send(client: Client, tracking: TrackingState, keys: readonly string[] | null): void {
    const { clients, push } = this.deps;
    const { redirect } = tracking;
    const to = redirect === 0 ? client : clients.get(redirect);
    if (to === undefined || to.state.phase === 'closing') {
      tracking.isBroken = true;
      if (client.resp === 3)
        push(client, (out) => {
          out.push(2);
          out.bulk('tracking-redir-broken');
          out.int(redirect);
        });
      return;
    }
    if (to.resp === 2 && (to === client || to.subscriptions === null)) return;
    push(to, (out) => {
      if (to.resp === 3) {
        out.push(2);
        out.bulk('invalidate');
      } else {
        out.push(3);
        out.bulk('message');
        out.bulk(INVALIDATIONS);
      }
      if (keys === null) out.nil();
      else {
        out.array(keys.length);
        for (const key of keys) out.bulk(key);
      }
    });
  }
}

const mayRead = (user: User | null, key: string) => user?.selectors.some((s) => s.mayUse(key, READ)) ?? true;

function hasCommandInFlight(client: Client): boolean {
  return client.output.placeholders > 0 || client.suspension.blockId !== 0;
}

/**
 * Returns true if the invalidation for a client's own write can be queued before the write has run. With a redirect it
 * cannot, because on another connection it would overtake the reply.
 */
function isToldWithReply({ noLoop, redirect }: TrackingState): boolean {
  return !noLoop && redirect === 0;
}

/** Records a change of a key. A client is only spared if all changes of the key spare it. */
function note(changed: Map<string, Client | null>, key: string, spared: Client | null): void {
  changed.set(key, !changed.has(key) || changed.get(key) === spared ? spared : null);
}
