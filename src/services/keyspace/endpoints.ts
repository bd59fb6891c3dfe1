/**
 * Tracks the endpoint at which clients reach each node: its address, its plain or TLS port, and its host name.
 *
 * Gossip carries only one client address, with the plain port. A node that has a TLS port or a host name tells them
 * to its peers (`cluster/events/peer-fact`).
 */

import { hostAndPort } from '../../base/address.ts';
import { TELL_ENDPOINT } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { PeerFact } from '../../cluster/events/peer-fact.ts';
import type { Config } from '../../config/config.ts';
import type { Connection } from '../../ports/transport.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'membership' | 'ring'>;

const TELL_MS = 5000;

/** The parts of a node's endpoint that gossip does not carry. */
interface Announced {
  /** 0 for none. */
  tlsPort: number;
  /** '' for none. */
  hostname: string;
}

export interface Endpoint extends Announced {
  /** As the node announces it: an IP address without brackets, or a name. */
  ip: string;
  /** 0 for none. */
  plainPort: number;
  busPort: number;
  /** The port for the requesting client: the TLS port if it uses TLS, else the plain one, or the only one there is. */
  port: number;
  /** The host name if `cluster-preferred-endpoint-type` asks for it and there is one; otherwise `ip`. */
  host: string;
}

export class Endpoints {
  private readonly config: Config;
  private readonly cluster: ClusterView | null;
  /** Null on a node without a cluster. */
  readonly announced: PeerFact<typeof TELL_ENDPOINT.question> | null;

  constructor(config: Config, cluster: ClusterView | null) {
    this.config = config;
    this.cluster = cluster;
    this.announced =
      cluster &&
      new PeerFact(
        { rpc: cluster.rpc, type: TELL_ENDPOINT, timeoutMs: TELL_MS },
        {
          peers: () => cluster.peers.byId.values(),
          own: () => (this.own.tlsPort > 0 || this.own.hostname !== '' ? this.own : undefined),
        },
      );
    for (const name of ['cluster-announce-hostname', 'cluster-announce-tls-port'])
      config.onChange(name, () => void this.announced?.tell(this.own));
  }

  private get own(): Announced {
    const { config } = this;
    const real = config.num('tls-port');
    // a node with TLS only has one port for clients, so `cluster-announce-port` can mean no other
    const only = real > 0 && config.num('port') === 0 ? config.num('cluster-announce-port') : 0;
    return {
      tlsPort: config.num('cluster-announce-tls-port') || only || real,
      hostname: config.get('cluster-announce-hostname'),
    };
  }

  /** A node's addresses as it reports them itself; those in the layout may be old. */
  private addresses(id: string): { client: string; bus: string } {
    const { membership, ring } = this.cluster!;
    return membership.memberOf(id) ?? ring.layout?.members.find((m) => m.id === id) ?? { client: ':0', bus: ':0' };
  }

  /**
   * Returns the endpoint of a node of the cluster.
   * @param asker the connection of the requesting client; null for none
   */
  of(id: string, asker: Connection | null): Endpoint {
    const { self } = this.cluster!;
    const { client, bus } = this.addresses(id);
    const { host: ip, port } = hostAndPort(client);
    let announced = id === self ? this.own : this.announced!.heard.get(id);
    if (announced === undefined) {
      // Port 0 means that the node has only TLS. It has not sent its port, so assume that a node on another machine
      // uses the same TLS port as this node.
      const isAlike = port === 0 && ip !== hostAndPort(this.addresses(self).client).host;
      announced = { tlsPort: isAlike ? this.own.tlsPort : 0, hostname: '' };
    }
    const plainPort = port === announced.tlsPort ? 0 : port;
    return this.endpoint(ip, plainPort, hostAndPort(bus).port, announced, asker);
  }

  /** This node, when it has no cluster. */
  ofLoneNode(asker: Connection | null): Endpoint {
    const local = hostAndPort(asker?.local ?? '');
    // a unix socket has no port
    const ip = this.config.get('cluster-announce-ip') || (local.port > 0 ? local.host : '127.0.0.1');
    const port = this.config.num('port') && (this.config.num('cluster-announce-port') || this.config.num('port'));
    return this.endpoint(ip, port, 0, this.own, asker);
  }

  private endpoint(
    ip: string,
    plainPort: number,
    busPort: number,
    node: Announced,
    asker: Connection | null,
  ): Endpoint {
    const { tlsPort, hostname } = node;
    const ownTls = this.config.num('tls-port');
    const speaksTls = asker?.isTls || (ownTls > 0 && hostAndPort(asker?.local ?? '').port === ownTls);
    const byName = hostname !== '' && this.config.get('cluster-preferred-endpoint-type') === 'hostname';
    const port = speaksTls ? tlsPort || plainPort : plainPort || tlsPort;
    return { ip, plainPort, tlsPort, busPort, hostname, port, host: byName ? hostname : ip };
  }
}

/**
 * Returns the host that clients should connect to, in Redis's notation: `?` if the host name is missing, and null for
 * "the host that you sent this command to".
 */
export function preferredHost(type: string, { ip, hostname }: Endpoint): string | null {
  if (type === 'ip') return ip;
  return type === 'hostname' ? hostname || '?' : null;
}
