/** Builds a node's lock table and its `Leases`, and registers the handlers of the lease messages. */
import { ASK_LEASE, LEASE_GRANTED, PIN, PINNED, RECALL, RETURN } from '../bus/messages.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import type { Replication } from '../replication/build.ts';
import type { RouteOptions } from '../replication/routes.ts';
import { Leases } from './leases.ts';
import { LockTable } from './lock-table.ts';
import type { LeasesDeps } from './protocol.ts';

interface Deps extends Omit<LeasesDeps, 'locks' | 'read' | 'whenDecided' | 'sendAll' | 'merge' | 'whenTaken'> {
  messages: MessageHandlers;
  options: RouteOptions;
}

export function buildLeases(
  { messages, options, ...deps }: Deps,
  { reads, fetcher, uncommitted, stateTransfer, receiver }: Replication,
) {
  // The holder's write may arrive long before it is committed, so for a split read the key changes again at the end.
  const locks = new LockTable((key) => deps.store.keys.changeNumbers?.note(key));
  const leases = new Leases({
    ...deps,
    locks,
    read: (place) => reads.read(place, { r: options.r, min: options.readMin(), timeoutMs: 0 }),
    whenDecided: (slot) => (uncommitted.isOpen(slot) ? uncommitted.whenDecided(slot) : null),
    sendAll: (peer, place) => stateTransfer.sendToAll([peer], place, false),
    merge: (place, theirs) => {
      deps.flush();
      fetcher.merge(place, theirs);
    },
    whenTaken: (peer, tell) => receiver.whenTaken(peer, tell),
  });
  messages.on(ASK_LEASE, (peer, r) => leases.grantor.onLeaseRequest(peer, r));
  messages.onAsync(LEASE_GRANTED, (peer, r) => leases.holder.onGranted(peer, r));
  messages.on(PIN, (peer, r) => leases.grantor.onPin(peer, r));
  messages.on(PINNED, (peer, r) => leases.holder.onPinned(peer, r));
  messages.on(RETURN, (peer, r) => leases.grantor.onReturn(peer, r));
  messages.on(RECALL, (peer, recall) => leases.holder.onRecall(peer, recall));
  return { locks, leases };
}
