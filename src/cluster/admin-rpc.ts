/**
 * The RPCs with which an operator addresses one particular node through any other node: to inspect that node's copy of
 * a key, or to make it leave the cluster. Ordinary reads and writes do not use them.
 */
import { actorHex } from '../causality/actors.ts';
import { liveSiblings } from '../crdt/strings/register.ts';
import { loadKey, withoutLeaves } from '../store/disk/batch-loads.ts';
import type { KeyPlace } from '../store/keyspace/database.ts';
import { NOT_PACKED } from '../store/memory/slab.ts';
import type { Store } from '../store/store.ts';
import type { Peer, Peers } from './bus/peers.ts';
import type { Rpc } from './bus/rpc.ts';
import { ASK_HOLDING, ASK_LEAVE } from './bus/rpc-types.ts';
import type { Membership } from './membership/membership.ts';
import type { HintedHandoff } from './repair/hinted-handoff.ts';

/** The timeout of these RPCs, in ms. */
const ASK_MS = 1000;

/** A summary of one node's copy of a key. */
export interface Holding {
  /**
   * The causal context as text, with `actor:(from,to]` for each interval. It is empty if the node does not have the
   * key.
   */
  context: string;
  /** Equal hashes mean equal contexts, and equal contexts mean equal states. */
  contextHash: number;
  checksum: number;
  /** The number of the value's type (`crdt/core/kinds`), or 0 if the key is absent, deleted or expired. */
  type: number;
  siblings: number;
  entries: number;
  /** The key's expiry time in ms since 1970, or 0 if it does not expire. */
  deadline: number;
  bytes: number;
  /** The ids of the replicas for which the node holds a hint of the key. */
  hintedFor: string[];
}

export class AdminRpc {
  private readonly deps: AdminRpcDeps;

  constructor(deps: AdminRpcDeps) {
    this.deps = deps;
    deps.rpc.on(ASK_HOLDING, (_, { db, key }) => this.onAskHolding(db, key));
    deps.rpc.on(ASK_LEAVE, () => deps.membership.requests.leave());
  }

  /** Returns a summary of this node's copy of the key. */
  async localHolding(place: KeyPlace): Promise<Holding> {
    const { store, hints } = this.deps;
    return holdingOf(store, place, hints.ownersOf(place.db.index, place.key));
  }

  /** Requests a summary of the peer's copy of the key. Rejects if the peer does not respond. */
  askHolding(peer: Peer, place: KeyPlace): Promise<Holding> {
    return this.deps.rpc.call(peer, ASK_HOLDING, place, ASK_MS);
  }

  private onAskHolding(index: number, key: string): Promise<Holding> {
    const { store } = this.deps;
    const db = store.keys.databases[index];
    if (db === undefined) throw new Error('no such database');
    return this.localHolding(store.placeOf(db, key));
  }

  /** Asks the peer to leave the cluster. Rejects if the peer does not respond. */
  async askToLeave(peer: Peer): Promise<void> {
    await this.deps.rpc.call(peer, ASK_LEAVE, null, ASK_MS);
  }

  /** Returns the peer whose id begins with the prefix, or null unless exactly one peer matches. */
  findPeer(prefix: string): Peer | null {
    const { peers, membership } = this.deps;
    const ids = new Set([
      ...peers.byId.keys(),
      ...membership.knownNodes().map((k) => k.id),
      ...membership.ring.members,
    ]);
    ids.delete(peers.self);
    const found = [...ids].filter((id) => prefix !== '' && id.startsWith(prefix));
    return found.length === 1 ? peers.get(found[0]) : null;
  }
}

/**
 * Summarises the store's copy of the key, and loads the key's head from disk if necessary.
 * @param hintedFor the ids of the replicas for which this node holds a hint of the key
 */
export async function holdingOf(store: Store, place: KeyPlace, hintedFor: string[]): Promise<Holding> {
  const { keys } = store;
  const { db, key, slot } = place;
  await loadKey(store, withoutLeaves(place));
  const o = keys.shard(db, slot).peek(key) ?? null;
  if (o === null)
    return {
      context: '',
      contextHash: 0,
      checksum: 0,
      type: 0,
      siblings: 0,
      entries: 0,
      deadline: 0,
      bytes: 0,
      hintedFor,
    };
  const context = o.context();
  const state = o.toState();
  const live = keys.isLive(o);
  // A packed key is accounted for by its record, and the object that was unpacked from the record has no cost.
  const record = keys.packed.find(db.index, Buffer.from(key, 'latin1'), 0, key.length);
  return {
    context: context.actors.map((a, i) => `${actorHex(a)}:(${context.froms[i]},${context.tos[i]}]`).join(' '),
    contextHash: o.contextHash(),
    checksum: state.checksum(),
    type: live ? o.type : 0,
    siblings: live ? Math.max(1, liveSiblings(state, keys.scope.now).length) : 0,
    entries: state.count,
    deadline: o.deadline,
    bytes: record === NOT_PACKED ? o.cost : keys.packed.cost(record),
    hintedFor,
  };
}

export interface AdminRpcDeps {
  store: Store;
  peers: Peers;
  rpc: Rpc;
  membership: Membership;
  hints: HintedHandoff;
}
