/**
 * Sends what this node's commands have written to its replicas: each record as it is in the journal, to the nodes that
 * take part in the writes of its partition.
 */
import { Context } from '../../causality/context.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyPlace } from '../../store/memory/keyspace.ts';
import type { Store } from '../../store/store.ts';
import type { Ring } from '../membership/ring-state.ts';
import type { Replicator } from './replicator.ts';
import { type RequestName, UNSURE } from './reply-cache.ts';
import type { Routes } from './routes.ts';
import type { Group } from './ticket.ts';
import type { Undecided } from './uncommitted.ts';

const NOTHING: readonly KeyPlace[] = [];

interface Parts {
  store: Store;
  log: Log;
  ring: Ring;
  routes: Routes;
  replicator: Replicator;
  undecided: Undecided;
}

/** How the records of a command are sent. */
export interface Sending {
  /** The nodes for its key, if not those of the route. */
  readonly group: Group | null;
  readonly routes: Routes;
  /** A replica that has seen more does not apply them. */
  readonly firm: boolean;
}

export class OwnRecords {
  private readonly store: Store;
  private readonly parts: Parts;
  /**
   * The nodes that took part in the last operation: those of its first record, and those of the others if they are not
   * the same.
   */
  lastGroup: Group | null = null;
  moreGroups: readonly Group[] | null = null;

  constructor(parts: Parts) {
    this.parts = parts;
    this.store = parts.store;
  }

  /**
   * Sends the records that have been made since the last call.
   * @param read keys that the command has only read, and that its replicas check as well if they have them
   * @returns the operation's number, or -1 if nothing was written
   */
  replicate(
    { group, routes, firm }: Sending,
    request: RequestName | null = null,
    read: readonly KeyPlace[] = NOTHING,
  ): number {
    const { keys } = this.store;
    const made = keys.made!;
    const n = made.count;
    if (n === 0) return -1;
    const { w, sealed } = this.store.journal;
    const { replicator, undecided } = this.parts;
    if (made.sealed !== sealed) {
      // their bytes are gone; replicas get the result when they compare
      this.parts.log.error({ records: n }, 'own records were not replicated before their batch was sealed');
      made.clear();
      return -1;
    }
    const kind = request !== null ? 'forwardedWrite' : firm ? 'firmWrite' : 'write';
    // no node has all of a command whose keys have different homes, so none may answer it
    let isSpread = false;
    for (let i = 1; i < n && request !== null && group === null; i++)
      isSpread ||=
        routes.of(keys.partitionOf(made.slots[i]))[kind] !== routes.of(keys.partitionOf(made.slots[0]))[kind];
    const name = isSpread ? { ...request!, reply: UNSURE, rider: null } : request;
    let op = -1;
    let first: Group | null = null;
    let more: Group[] | null = null;
    for (let i = 0; i < n; i++) {
      const at = made.starts[i];
      const end = at + 4 + w.buf.readUInt32LE(at);
      const g = group ?? routes.of(keys.partitionOf(made.slots[i]))[kind];
      if (op < 0) {
        op = replicator.begin(g);
        first = g;
      } else {
        if (g !== first) (more ??= []).push(g);
        replicator.join(replicator.ticket(), g);
      }
      const follows = firm && undecided.isOpen(made.slots[i]);
      replicator.write(g, op, w.buf, at, end, made.basis(i), i === 0 || isSpread ? name : null, firm, follows);
    }
    for (const { db, key, slot } of read) {
      const g = routes.of(keys.partitionOf(slot))[kind];
      if ((g !== first && !more?.includes(g)) || !keys.isResident(db, key, slot)) continue;
      const context = keys.shard(db, slot).peek(key)?.context() ?? new Context();
      replicator.base(g, op, db.index, key, context, undecided.isOpen(slot));
    }
    for (let i = 0; i < n && firm; i++) undecided.opens(made.slots[i], replicator.ticket().n);
    this.lastGroup = first;
    this.moreGroups = more;
    made.clear();
    return op;
  }

  /** Sends records that no command has made: expiry, undoing. */
  flush(): void {
    const made = this.store.keys.made!;
    const { ring, routes } = this.parts;
    if (made.count === 0) return;
    // no other node needs them; one that joins gets the result
    if (ring.layout === null || ring.isSole(this.store.identity.nodeId)) made.clear();
    else this.replicate({ group: null, routes, firm: false });
  }
}
