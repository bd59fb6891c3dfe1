/** A simulated cluster, and the clients that the scenes about failover share. */
import { probePages } from '../../status/probes.ts';
import type { ClusterOptions, Machine } from '../cluster.ts';
import type { SimClient } from '../world/client.ts';
import { GroupScene } from './group-scene.ts';

export const DURABLE = [['write-min-nodes', '2']];
export const REDIRECTING = [
  ['cluster-enabled', 'yes'],
  ['cluster-redirects', 'yes'],
];

/** A connection that stays open. `heard` has the texts of its messages, and `endedAt` is in monotonic ms. */
export interface Session {
  readonly client: SimClient;
  readonly heard: string[];
  endedAt: number | null;
  send(...words: string[]): Promise<unknown>;
}

export class FailoverScene extends GroupScene {
  constructor(nodes: number, settings: readonly (readonly string[])[] = [], options: Partial<ClusterOptions> = {}) {
    super(nodes, { ...options, settings });
  }

  /** Opens a connection, and sends its first command. */
  async session(at: Machine, ...first: string[]): Promise<Session> {
    const client = this.client();
    const send = async (...words: string[]) => {
      const outcome = await client.call(at.address, words, 60_000);
      return outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`;
    };
    const session: Session = { client, heard: [], endedAt: null, send };
    client.onMessage = (message) => session.heard.push(String((message as string[]).at(-1)));
    client.onLost = () => (session.endedAt ??= this.time.monotonic());
    await send(...first);
    return session;
  }

  /** Returns the hosts that a node's slot map names, as masters or as replicas. */
  async hostsInMap(at: Machine): Promise<string[]> {
    const ranges = (await this.call(at, 'CLUSTER', 'SLOTS')) as [number, number, ...string[][]][];
    return [...new Set(ranges.flatMap(([, , ...nodes]) => nodes.map(([host]) => host)))].sort();
  }

  /** Returns why a probe fails, or null if it succeeds. */
  probe(at: Machine, url: string): string | null {
    const [path, query] = url.split('?');
    const page = probePages(at.server!).find((one) => one.path === path)!;
    return page.whyUnavailable!(new URLSearchParams(query));
  }
}
