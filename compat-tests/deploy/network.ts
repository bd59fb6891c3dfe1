/** The network between containers: a bridge, a name server, and a namespace with an address for each container. */
import { execFileSync } from 'node:child_process';
import { type Lookup, serveNames } from './dns.ts';

/** Reserved for examples (RFC 5737). */
const SUBNET = '198.51.100';
/** The test's own address, and that of the name server. */
export const GATEWAY = `${SUBNET}.1`;

export interface Link {
  readonly address: string;
  /** The file of the network namespace. */
  readonly namespace: string;
  remove(): void;
}

function ip(options: string[], ...commands: string[]): void {
  execFileSync('ip', [...options, '-batch', '-'], { input: commands.join('\n') });
}

/** It follows from the address, so that no neighbour remembers a wrong one when an address is used again. */
function hardwareAddress(host: number): string {
  return `02:47:00:00:00:${host.toString(16).padStart(2, '0')}`;
}

export class Network {
  /** Each has some of the names. */
  readonly zones: Lookup[] = [];
  /** Whether a container gets the address that has been free for longest, and not one that nobody has had. */
  reusesAddresses = false;
  private readonly freed: number[] = [];
  private lastHost = 1;

  constructor() {
    ip(
      [],
      'link set lo up',
      `link add switch address ${hardwareAddress(1)} up type bridge`,
      `address add ${GATEWAY}/24 dev switch`,
    );
    serveNames(GATEWAY, (name) => this.zones.flatMap((zone) => zone(name)));
  }

  /** Forgets the containers of an earlier test, which have all been removed. */
  reset(): void {
    this.zones.length = this.freed.length = 0;
    this.reusesAddresses = false;
  }

  attach(): Link {
    const host = (this.reusesAddresses ? this.freed.shift() : undefined) ?? ++this.lastHost;
    const [name, address] = [`host${host}`, `${SUBNET}.${host}`];
    ip(
      [],
      `netns add ${name}`,
      `link add ${name} up master switch type veth peer eth0 address ${hardwareAddress(host)} netns ${name}`,
    );
    ip(
      ['-netns', name],
      'link set lo up',
      'link set eth0 up',
      `address add ${address}/24 dev eth0`,
      `route add default via ${GATEWAY}`,
    );
    let isRemoved = false;
    const remove = () => {
      if (isRemoved) return;
      isRemoved = true;
      ip([], `link delete ${name}`, `netns delete ${name}`);
      this.freed.push(host);
    };
    return { address, namespace: `/run/netns/${name}`, remove };
  }
}
