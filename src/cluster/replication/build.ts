/** Constructs the components of replication, connects them, and registers their handlers for bus messages. */

import { ByteReader } from '../../base/bytes.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import { keyOfRecord } from '../../store/write/replica-check.ts';
import { ACK, FETCH, FETCHED, REPLICATE, REPLICATE_UNAWAITED, STATES, STATES_TAKEN } from '../bus/messages.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { Tick } from '../events/cluster-events.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import type { OtherSites } from '../events/other-sites.ts';
import type { Ring } from '../membership/ring-state.ts';
import type { ReadGrants } from '../readiness/read-grants.ts';
import type { Readiness } from '../readiness/readiness.ts';
import { ColdKeys } from './cold-keys.ts';
import { FanOut } from './fan-out.ts';
import { Fences } from './fences.ts';
import { KeyFetcher } from './key-fetcher.ts';
import { MajorityKeys } from './majority-keys.ts';
import { ReadCoordinator } from './read-coordinator.ts';
import { ReplicaReceiver } from './receiver.ts';
import { Replicator } from './replicator.ts';
import { ReplyCache } from './reply-cache.ts';
import { type RouteOptions, Routes } from './routes.ts';
import { SingleCoordinator } from './single-coordinator.ts';
import { StateTransfer } from './state-transfer.ts';
import { UncommittedWrites, type UndecidedWritesOf } from './uncommitted.ts';

interface Deps {
  store: Store;
  ring: Ring;
  peers: Peers;
  messages: MessageHandlers;
  tick: Tick;
  rpc: Rpc;
  clock: Clock;
  timers: Timers;
  log: Log;
  options: RouteOptions & { wantsLead: () => boolean; queueBytes: number };
  readiness: Readiness;
  readGrants: ReadGrants;
  undecidedWritesOf: UndecidedWritesOf;
  /** Returns the other sites, which are opened after the cluster. */
  otherSites: () => OtherSites;
  beforeFetch: () => void;
  isRegained: (place: KeyPlace) => boolean;
  /** Returns true if this node holds a hint for the key. */
  hasHint: (place: KeyPlace) => boolean;
  /** Stores a hint that the replica `owner` has missed a write to the key. */
  addHint: (owner: string, place: KeyPlace) => void;
  /** Called when the cluster switches between one coordinator for all keys and one coordinator per partition. */
  onCoordinatorsChange: () => void;
}

export function buildReplication(deps: Deps) {
  const { store, ring, peers, messages, tick, clock, log, options, addHint, readiness } = deps;
  const { keys } = store;
  const { self } = peers;
  const placeOf = (db: number, key: string) => store.placeOf(keys.databases[db], key);
  const uncommitted = new UncommittedWrites((slot) => (keys.groups.isEmpty ? undefined : deps.undecidedWritesOf(slot)));
  const replyCache = new ReplyCache(() => clock.monotonic(), options.queueBytes);
  const fences = new Fences(() => clock.monotonic(), options.queueBytes, store.identity.session === 1);

  const onNewerState = ({ slot }: KeyPlace) => void deps.otherSites().onLateWrite(keys.partitionOf(slot));
  const stateTransfer = new StateTransfer({
    store,
    clock,
    log,
    uncommitted,
    onNewerState,
    readGrants: deps.readGrants,
  });
  const isCarried = (place: KeyPlace) =>
    !ring.isHomeOrGaining(keys.partitionOf(place.slot), self) && !deps.hasHint(place);
  const fetcher = new KeyFetcher({ ...deps, stateTransfer, uncommitted, isCarried, onNewerState });
  const isLagging = (id: string) => readiness.isAvoided(id);
  const reads = new ReadCoordinator({ store, peers, ring, fetcher, stateTransfer, isLagging });

  const mustAgree = () => deps.otherSites().mayExist;
  const singleCoordinator = new SingleCoordinator(deps, options.wantsLead, deps.onCoordinatorsChange, mustAgree);
  const routeDeps = { ...deps, journal: store.journal, self };
  const routes = new Routes(routeDeps);
  const sessionRoutes = new Routes({ ...routeDeps, options: { ...options, writeMin: () => 2 } });
  const majority = new MajorityKeys(routes, routeDeps);

  const replicator = new Replicator(peers, uncommitted, clock, deps.timers, {
    syncsEachWrite: () => store.journal.policy === 'always',
    slotOf: (key) => keys.groups.slotOf(key),
    wake: () => tick.wake(),
    spareFor: (peer, db, key) => {
      const { read } = routes.of(keys.partitionOf(placeOf(db, key).slot));
      return [...read.targets, ...read.spares].find((x) => x !== peer && x.isHealthy) ?? null;
    },
    onReplicaBehind: (peer, db, key) => stateTransfer.send(peer, placeOf(db, key)),
    shareRecord: (buf, bytes) => store.journal.share(buf, bytes),
    onWriteMissed: (owner, buf, start) => addHint(owner, keyOfRecord(store.keys, buf, start)),
  });
  const coldKeys = new ColdKeys({
    ...deps,
    routes,
    timeoutMs: (peer) => peers.timeoutMs(peer),
    wake: () => tick.wake(),
  });
  const fanOut = new FanOut({ ...deps, routes, replicator, uncommitted });
  const receiver = new ReplicaReceiver({
    store,
    log,
    replyCache,
    fences,
    readGrants: deps.readGrants,
    events: {
      addHint,
      onPiggybackedReply: (peer, tag, id, buf, start, end) =>
        messages.dispatchPiggybackedReply(peer, tag, id, buf, start, end),
      isStray: (slot) => !ring.isHomeOrGaining(keys.partitionOf(slot), self),
      isOpen: (slot) => uncommitted.isOpen(slot),
      wake: () => tick.wake(),
    },
  });

  messages.onInPlace(REPLICATE, (peer, buf, start, end) => receiver.onReplicate(peer, buf, start, end, true));
  messages.onInPlace(REPLICATE_UNAWAITED, (peer, buf, start, end) =>
    receiver.onReplicate(peer, buf, start, end, false),
  );
  messages.onInPlace(ACK, (peer, buf, start, end) => replicator.onAck(peer, new ByteReader(buf, start, end)));
  messages.onAsync(FETCH, (peer, r) => fetcher.onFetch(peer, r));
  messages.on(FETCHED, (peer, r) => fetcher.onFetched(peer, r));
  messages.onAsync(STATES, (peer, { buf }) => stateTransfer.receiver.onStates(peer, buf, 0, buf.length));
  messages.on(STATES_TAKEN, (peer, r) => stateTransfer.onStatesTaken(peer, r));

  return {
    uncommitted,
    replyCache,
    fences,
    stateTransfer,
    fetcher,
    reads,
    singleCoordinator,
    routes,
    sessionRoutes,
    majority,
    replicator,
    coldKeys,
    fanOut,
    receiver,
  };
}

export type Replication = ReturnType<typeof buildReplication>;
