/**
 * Judges whether a node of Gramme can show all writes that its cluster has acknowledged, and finds a node that can.
 *
 * Gramme serves on both sides of a network partition, so a node that is cut off answers without any error. The tool
 * must therefore ask the node which members it reaches.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { hostAndPort } from '../../base/address.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { dial } from '../client/dial.ts';
import { type Address, infoFields, listOf, pairs } from '../client/node-options.ts';
import { login } from '../copy/key-reader.ts';

/** The timeout for a member to accept a connection, and for a node to reply, in ms. */
const PROBE_MS = 1000;
const ANSWER_MS = 5000;
/**
 * A member that the others don't reach may have taken writes alone if it has accepted connections for this many ms.
 * A shorter time means nothing, because a node that stops also accepts connections for a moment.
 */
const APART_MS = 3000;
/** A voter applies the writes of a key group with the next heartbeat. This is more than its interval, in ms. */
const GROUP_LAG_MS = 300;

/** Thrown if a node may lack writes that other nodes have. */
export class UnfitNodeError extends Error {}

interface Member {
  id: string;
  address: string;
  isReached: boolean;
}

async function numberOf(server: ToolConnection, directive: string, usual: number): Promise<number> {
  const reply = await server.ask(ANSWER_MS, 'CONFIG', 'GET', directive).catch(() => null);
  return Number((reply as Reply[] | null)?.[1]) || usual;
}

export class GrammeNodes {
  private readonly named: Address;
  /** The members as of the last check. */
  private members: Member[] = [];
  /** For each absent member that has accepted connections, when it first and last did so. */
  private readonly apart = new Map<string, { first: number; last: number }>();
  /** The number of replicas that an acknowledged write usually has, and the number that it has at least. */
  private copies = { usual: 1, least: 1 };

  constructor(named: Address) {
    this.named = named;
  }

  get isCluster(): boolean {
    return this.members.length > 1;
  }

  private at(address: string): Address {
    return { ...this.named, ...hostAndPort(address) };
  }

  /**
   * Finds a node that reaches all the replicas which it needs. A node of another cluster is returned only if no node of
   * the known one answers. Rejects with the reason if there is no such node.
   */
  async choose(): Promise<{ address: Address; isSameCluster: boolean }> {
    let stranger: Address | null = null;
    let failure: Error | null = null;
    const addresses = [this.named, ...this.members.map(({ address }) => this.at(address))];
    for (const address of addresses) {
      try {
        const isFirst = this.members.length === 0;
        const members = await this.readFrom(address);
        if (!this.isSameCluster(members)) {
          stranger ??= address;
          continue;
        }
        this.members = members;
        if (isFirst) for (const member of members) addresses.push(this.at(member.address));
        this.expectFit(address);
        return { address, isSameCluster: true };
      } catch (error) {
        if (!(failure instanceof UnfitNodeError)) failure = error as Error;
      }
    }
    if (stranger === null || failure instanceof UnfitNodeError) throw failure;
    this.members = [];
    return { address: (await this.choose()).address, isSameCluster: false };
  }

  private async readFrom(address: Address): Promise<Member[]> {
    const server = await login(address);
    try {
      const members = await membersOf(server);
      const usual = Math.min(await numberOf(server, 'cluster-w', 2), await numberOf(server, 'cluster-n', 3));
      const least = await numberOf(server, 'write-min-nodes', 1);
      this.copies = { usual: Math.max(usual, least), least };
      return members;
    } finally {
      server.drop();
    }
  }

  /** A node that has lost its data has a new id, and a member that was started without its cluster is alone. */
  private isSameCluster(members: readonly Member[]): boolean {
    const kept = this.members.filter(({ id }) => members.some((member) => member.id === id));
    return this.members.length === 0 || 2 * kept.length > this.members.length;
  }

  private expectFit({ host, port }: Address): void {
    const { length } = this.members.filter(({ isReached }) => !isReached);
    if (length >= this.copies.usual)
      throw new UnfitNodeError(`${host}:${port} does not reach ${length} of the ${this.members.length} members`);
  }

  /**
   * Waits until the node has received what its peers have acknowledged so far. Throws if the node is unfit. Resolves
   * with the reason if an absent member may have acknowledged writes that no other node has, and otherwise with null.
   * @param isFinal true if the writes of the last moment count too
   */
  async check(server: ToolConnection, address: Address, isFinal: boolean): Promise<string | null> {
    if (isFinal && this.isCluster) await sleep(GROUP_LAG_MS);
    if (this.isCluster) await awaitPeers(server);
    this.members = await membersOf(server);
    this.expectFit(address);
    const absent = this.members.filter(({ isReached }) => !isReached);
    if (absent.length < this.copies.least && this.apart.size === 0) return null;
    for (const member of this.members)
      if (await (member.isReached ? this.holdsHints(member) : this.mayWriteAlone(member)))
        return `the member ${member.address} may have acknowledged writes that the other nodes lack`;
    return null;
  }

  /** Returns false only if the member's process is gone, and was not seen to run without its cluster. */
  private async mayWriteAlone({ id, address }: Member): Promise<boolean> {
    const now = performance.now();
    const seen = this.apart.get(id);
    const isGone = await dial({ ...this.at(address), isSecure: false }, PROBE_MS).then(
      (socket) => socket.destroy() === null,
      (error: Error) => error.message.includes('ECONNREFUSED'),
    );
    if (isGone) return seen !== undefined && seen.last - seen.first >= APART_MS;
    this.apart.set(id, { first: seen?.first ?? now, last: now });
    return true;
  }

  /** Returns true if a member that was cut off has not yet handed over the writes that it has taken meanwhile. */
  private async holdsHints({ id, address }: Member): Promise<boolean> {
    if (!this.apart.has(id)) return false;
    const server = await login(this.at(address)).catch(() => null);
    const hints = pairs((await server?.ask(ANSWER_MS, 'DYNAMO', 'HINTS').catch(() => null)) ?? null);
    server?.drop();
    if (this.members.some((member) => member.isReached && Number(hints[member.id]) > 0)) return true;
    this.apart.delete(id);
    return false;
  }
}

/** Waits for a round trip from the node to every peer, or until that peer counts as unreachable. */
const awaitPeers = (server: ToolConnection) => server.call('PUBSUB', 'NUMPAT').catch(() => server.call('DBSIZE'));

async function membersOf(server: ToolConnection): Promise<Member[]> {
  const ring = pairs(await server.ask(ANSWER_MS, 'DYNAMO', 'RING'));
  const members = listOf(ring['nodes']).filter(({ member, leaving }) => member === 1 && leaving !== 1);
  if (members.length === 0) throw new Error('the node has not joined a cluster');
  return members.map(({ id, address, state }) => ({
    id: String(id),
    address: String(address),
    isReached: state === 'self' || state === 'alive',
  }));
}

/**
 * Returns why a reading through this connection may have missed acknowledged writes. Returns null if it can't have.
 */
export async function whyPartial(server: ToolConnection, address: Address): Promise<string | null> {
  const status = async () => infoFields(String(await server.call('INFO', 'everything').catch(() => '')));
  const first = await status();
  if (first['master_link_status'] === 'down')
    return `${address.host}:${address.port} may not show all keys: it is a replica that has lost the link to its primary`;
  if (first['cluster_trouble'])
    return `${address.host}:${address.port} may not show all keys: ${first['cluster_trouble']}`;
  if (!(Number(first['members']) > 1)) return null;
  await awaitPeers(server);
  const { members, peers_alive, peers_suspect, peers_down } = await status();
  if (Number(peers_alive) >= Number(members) - 1 && peers_suspect === '0' && peers_down === '0') return null;
  const nodes = new GrammeNodes(address);
  await nodes.choose().catch(() => {});
  return nodes.check(server, address, false).catch((error: Error) => error.message);
}
