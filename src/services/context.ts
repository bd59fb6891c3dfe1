/** The `Server` interface, through which commands reach the node's services without importing `src/server`. */

import type { Cluster } from '../cluster/cluster.ts';
import type { ListChanges } from '../cluster/list/list-changes.ts';
import type { Config } from '../config/config.ts';
import type { AclLog } from '../connection/acl-log.ts';
import type { Client } from '../connection/client.ts';
import type { ConnectionMemory } from '../connection/connection-memory.ts';
import type { Users } from '../connection/users.ts';
import type { WatchedKeys } from '../connection/watched-keys.ts';
import type { BasicPorts } from '../ports/clock.ts';
import type { Host } from '../ports/host.ts';
import type { CertificateFacts, Transport } from '../ports/transport.ts';
import type { Argv } from '../resp/argv.ts';
import type { ReplyWriter } from '../resp/reply.ts';
import type { Sites } from '../sites/sites.ts';
import type { Store } from '../store/store.ts';
import type { WritableKeyspace } from '../store/write/writable-keyspace.ts';
import type { PreferredNode } from './failover/preferred-node.ts';
import type { Referral } from './failover/referral.ts';
import type { AllKeys } from './keyspace/all-keys.ts';
import type { DefinitionQuorum } from './keyspace/definition-quorum.ts';
import type { Endpoints } from './keyspace/endpoints.ts';
import type { Flushes } from './keyspace/flushes.ts';
import type { SiteOwnerCheck } from './keyspace/site-owner-check.ts';
import type { RepeatedChanges } from './metadata/repeated-changes.ts';
import type { SettingsExchange } from './metadata/settings-exchange.ts';
import type { Channels } from './pubsub/pubsub.ts';
import type { Tracking } from './pubsub/tracking.ts';
import type { Functions } from './scripting/functions.ts';
import type { Scripts } from './scripting/scripts.ts';
import type { Searches } from './search/searches.ts';
import type { DiskTrend } from './stats/disk-trend.ts';
import type { HotKeys } from './stats/hot-keys.ts';
import type { Meters } from './stats/meters.ts';

/** What commands may know about routing. */
export interface Routing {
  readonly cluster: Cluster;
  /** Number of replicas of each key. */
  readonly replicas: number;
  /** Routing counters since the node started. */
  readonly stats: Readonly<Record<string, number>>;
  readonly backpressure: { readonly underWay: number; readonly timesHeld: number };
  /**
   * Implements `WAIT`. `count` resolves with the number of additional replicas that have the connection's writes, as
   * soon as there are enough or the timeout has passed.
   */
  readonly waitForReplicas: {
    count(client: Client, wanted: number, timeoutMs: number, onDisk: boolean): Promise<number>;
    whenGroupWritesAreHere(client: Client): Promise<unknown>;
  };
}

/** Figures about all connected clients, from the latest periodic pass over them. */
export interface ClientCensus {
  /** The memory of all clients, in bytes, as `maxmemory-clients` counts it. */
  readonly bytes: number;
  /** The number of clients that have recently sent or received data. */
  readonly active: number;
  /** The most input that one client had waiting, and the most unsent output, in bytes. */
  readonly largestInput: number;
  readonly largestOutput: number;
}

export interface Waits {
  /** The number of blocked clients. `timedClients` counts those whose wait has a timeout. */
  readonly clients: number;
  readonly timedClients: number;
  /** The number of keys that clients are blocked on. `neededKeys` counts those whose deletion unblocks a client. */
  readonly keys: number;
  readonly neededKeys: number;
}

export interface StopOptions {
  /** The client that has sent `SHUTDOWN`. Its connection ends last, when everything is on disk. */
  readonly requester?: Client;
  /** True if clients get no time to move to another node. */
  readonly isUrgent?: boolean;
}

/** What a node knows of the master that the Sentinel ports name (`server/failover/master-election`). */
export interface Election {
  /** The id of the master, or null if this node names none. */
  readonly master: string | null;
  /** The peers that have a Sentinel port, by their ids. */
  readonly sentinels: ReadonlyMap<string, { readonly port: number }>;
}

/** The roles that this node reports to StackExchange.Redis (`server/failover/multiplexer-roles`). */
export interface Roles {
  /** Returns true if `assign` must finish before the client is told a role. */
  lacksRole(client: Client): boolean;
  assign(client: Client): Promise<void>;
  isReplicaFor(client: Client): boolean;
  /** Returns true if only the elected master calls itself a master to the client's program. */
  followsMaster(client: Client): boolean;
  /** Notes that the client has sent `ECHO`. Returns a promise if the reply must wait. */
  onEcho(client: Client, text: string): Promise<void> | null;
}

/** What has become of a request of a session: its reply as RESP, or why it has none. */
export type Verdict = Buffer | 'AGAIN' | 'REPUBLISH' | 'SKIPPED' | 'DOUBT';

/** The sessions of clients (`server/sessions`). */
export interface SessionService {
  /** What a new session would cover (`connection/stamp`). */
  readonly coverage: number;
  /** The sessions that are open, those since the start, and the memory of all records. */
  readonly stats: { readonly open: number; readonly opened: number; readonly bytes: number };
  /** The number of requests that have had each verdict at this node. */
  readonly verdicts: Readonly<Record<'reply' | 'again' | 'skipped' | 'doubt', number>>;
  /** Opens a session on the client's connection, and returns its token. */
  open(client: Client): string;
  /** @param ageMs how long ago the request with the number `first` was sent */
  resolve(client: Client, token: string, first: number, ageMs: number, requests: readonly Buffer[]): Promise<Verdict[]>;
  /** Returns the name of a session of the client's user. Throws if the token is not that of such a session. */
  nameOf(client: Client, token: string): string;
}

export interface Server extends Meters, BasicPorts {
  readonly sessions: SessionService;
  /** Null on a node without peers or without `sentinel-port`. */
  readonly election: Election | null;
  /** Null if `election` is null. */
  readonly roles: Roles | null;
  readonly config: Config;
  /** Memory budgets in bytes: `command` for one command's input or writes, and `objects` for objects on the heap. */
  readonly memory: { readonly command: number; readonly objects: number; readonly reply: number };
  readonly hotKeys: HotKeys;
  readonly host: Host;
  readonly transport: Pick<Transport, 'awaitThreads'>;
  readonly keys: WritableKeyspace;
  readonly store: Store;
  readonly allKeys: AllKeys;
  readonly listChanges: ListChanges;
  readonly endpoints: Endpoints;
  readonly flushes: Flushes;
  readonly channels: Channels;
  readonly tracking: Tracking;
  readonly scripts: Scripts;
  readonly functions: Functions;
  readonly searches: Searches;
  readonly users: Users;
  readonly aclLog: AclLog;
  /** Connected clients by id, in order of arrival. */
  readonly clients: Map<number, Client>;
  readonly census: ClientCensus;
  readonly connectionMemory: ConnectionMemory;
  readonly watchedKeys: WatchedKeys;
  /** Clients in MONITOR mode. */
  readonly monitors: Set<Client>;
  /** The id of this run, 40 hex digits that change at each start. `nodeId` is the node's permanent id. */
  readonly runId: string;
  readonly nodeId: string;
  readonly startedMs: number;
  /** Closes a client; with `afterReply`, when everything written has been sent. */
  closeClient(client: Client, afterReply: boolean): void;
  /** Gives a reset connection a new identity. Returns false if a new connection would be refused, and then ends it. */
  renewClient(client: Client): boolean;
  /** Writes bytes to a client outside of a command (pushes, MONITOR lines). */
  push(client: Client, write: (out: ReplyWriter) => void): void;
  /** Runs a command wherever its keys are, and returns its reply. */
  ask(argv: Argv, db: number, resp: 2 | 3, askedBy?: Client): Promise<Buffer>;
  /** Unblocks a client. Returns false if the client is not blocked. */
  unblock(client: Client, withError: boolean): boolean | Promise<boolean>;
  waits(): Waits;
  readonly clientPause: {
    readonly untilMs: number;
    readonly writesOnly: boolean;
    /** Clients whose commands wait for the end of a pause. */
    readonly waiting: ReadonlyMap<Client, unknown>;
    /**
     * Implements `CLIENT PAUSE`: holds back all commands, or only writes, until `untilMs`. Passing 0 ends the pause.
     */
    pause(untilMs: number, writesOnly: boolean): void;
  };
  readonly diskTrend: DiskTrend;
  /** Access to the other nodes; null for a node that is configured without any. */
  readonly routing: Routing | null;
  /** Says whether clients should use another node; null for a node without peers. */
  readonly referral: Referral | null;
  /** Null on a node without peers. */
  readonly preferredNode: Pick<PreferredNode, 'id'> | null;
  /** Null unless `cluster-enabled` is set. */
  readonly repeatedChanges: RepeatedChanges | null;
  readonly definitionQuorum: DefinitionQuorum;
  /** Replication with other sites; null for a node without peers. */
  readonly sites: Sites | null;
  readonly sharedSettings: SettingsExchange | null;
  /** Compares `site-owner` between sites; null if this node has no links to other sites. */
  readonly siteOwnerCheck: SiteOwnerCheck | null;
  /** The reason why this node may be missing some of its cluster's data; null if no reason is known. */
  readonly whyIncomplete: string | null;
  /** A description of a problem with this node's clock or a peer's clock; null if there is none. */
  readonly clockTrouble: string | null;
  /** Descriptions of the safety settings that cannot have their intended effect (docs/SETTINGS.md). */
  readonly weakGuards: readonly string[];
  /** The certificate that this node presents, or null if none of its ports speaks TLS. */
  readonly certificate: CertificateFacts | null;
  /** Stops the server cleanly; resolves when everything is on disk. */
  shutdown(options?: StopOptions): Promise<void>;
}
