/** What `Cluster` and its parts get from the rest of the node. */

import type { Turns } from '../background/turns.ts';
import type { Beacon } from '../ports/beacon.ts';
import type { BasicPorts } from '../ports/clock.ts';
import type { TlsOptions, Transport } from '../ports/transport.ts';
import type { KeyGroup } from '../ring/key-groups.ts';
import type { Store } from '../store/store.ts';
import type { Secrets } from './bus/credentials.ts';
import type { AddressOptions } from './discovery/own-address.ts';
import type { Tick } from './events/cluster-events.ts';
import type { ListChanges } from './list/list-changes.ts';
import type { ClusterPast, MembershipOptions } from './membership/membership-deps.ts';
import type { RouteOptions } from './replication/routes.ts';

export interface ClusterOptions extends MembershipOptions, RouteOptions, Secrets {
  /** Returns whether one node coordinates all keys, or each node its own share. */
  wantsLead: () => boolean;
  /** Returns the value of `colocate-auto`. */
  colocatesUnasked: () => boolean;
  /** Returns the delay between a key's expiry time and its removal while there are other members, in ms. */
  expireSettle: () => number;
  /** Returns true if the operator has chosen `expire-settle`. */
  isSettleGiven: () => boolean;
  /** Returns how long the removal of an expired key waits for an unreachable member, in ms. */
  expireWait: () => number;
  seeds: readonly string[];
  /** The memory for each queue of data for one peer, in bytes. */
  queueBytes: number;
  tls: TlsOptions | null;
  /** The addresses on which the bus listens. An optional address is skipped if it cannot be bound. */
  binds: readonly { host: string; isOptional: boolean }[];
  port: number;
  /** The addresses that this node announces to other nodes and to clients. */
  address: AddressOptions;
}

export interface ClusterDeps extends BasicPorts {
  store: Store;
  transport: Transport;
  beacon: Beacon;
  turns: Turns;
  options: ClusterOptions;
  past: ClusterPast;
  listChanges: ListChanges;
  /** Applies flush floors, by database. A flush floor is the timestamp up to which a flush has deleted all writes. */
  adoptFloors: (floors: readonly number[]) => Promise<void>;
  /** Returns true if `site-owner` gives the key group to another site. */
  isOwnedElsewhere: (group: KeyGroup) => boolean;
  tick: Tick;
  /** Messages with more bytes than this are sent in parts (`cluster/bus/fragments`). */
  partBytes?: number;
}
