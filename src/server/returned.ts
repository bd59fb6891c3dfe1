/**
 * Forwarded commands that have come back: their node is lost, or has not begun them.
 *
 * They wait until nothing of their connection is at another node, and are then sent again in order. Those whose keys
 * now have several coordinators are sent alone, since nothing else keeps them in order. Commands that others have run
 * after such a write meanwhile do not count and run again too.
 *
 * A command that has written nothing has left its name nowhere. When its node is lost, later commands of its connection
 * may have written already, and a second run would see that. So its reply is sent early, before any of those writes
 * leaves the node (`Serving.replyEarly`). The early reply counts if the lost node has written something later; the
 * replicas that hold copies are asked about that, and take no such write afterwards (`cluster/fences`). Otherwise it does
 * not count, because nobody has compared it.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Peer } from '../cluster/peers.ts';
import { ASK_RUN_BY } from '../cluster/rpc.ts';
import type { Timers } from '../ports/clock.ts';
import type { Client } from '../session/client.ts';

/** How long others are asked about a lost node's writes, in ms; longer if links are slow (`roundTrips`). */
const ASK_MS = 250;
/**
 * How long a node waits for messages of the lost one that may still arrive, in ms, besides two round trips; and how
 * often it looks.
 */
const LINGER_MS = 50;
const LOOK_MS = 5;

interface Command {
  readonly id: number;
  readonly connection: Client | null;
  readonly write: boolean;
  /** The early reply of a node, and which node that is. */
  early: Buffer | null;
  readonly earlyBy: Peer | null;
  /** Nobody need be asked what has run after it: that was done since it was last sent, or it has not begun. */
  isAsked: boolean;
  /** Its former nodes. */
  readonly tried: readonly Peer[] | null;
}

export class Returned<C extends Command> {
  private readonly cluster: Cluster;
  private readonly timers: Timers;
  /** Identifies this process in the names of its commands. */
  private readonly tag: number;
  /** Continues with a command: its early reply stands, or it has none any more and must run. */
  private readonly release: (command: C) => void;
  /** Do several nodes coordinate its keys? */
  private readonly isSpread: (command: C) => boolean;
  private readonly byConnection = new Map<Client, Map<number, C>>();
  /** Connections for which others are being asked what has run, or whose commands are being sent at the moment. */
  private readonly busy = new Set<Client>();

  constructor(
    cluster: Cluster,
    timers: Timers,
    tag: number,
    release: (command: C) => void,
    isSpread: (command: C) => boolean,
  ) {
    this.cluster = cluster;
    this.timers = timers;
    this.tag = tag;
    this.release = release;
    this.isSpread = isSpread;
    cluster.rpc.on(ASK_RUN_BY, (_, r, w) => this.answer(r, w));
  }

  get size(): number {
    let n = 0;
    if (this.byConnection.size > 0) for (const list of this.byConnection.values()) n += list.size;
    return n;
  }

  find(id: number): C | undefined {
    for (const list of this.byConnection.values()) if (list.has(id)) return list.get(id);
    return undefined;
  }

  delete({ id, connection }: C): boolean {
    return connection !== null && (this.byConnection.get(connection)?.delete(id) ?? false);
  }

  /** Has a write come back that the command's connection has sent before it? */
  isBefore(command: C): boolean {
    return this.hasEarlier(command, true);
  }

  /** The same for any command. */
  hasEarlier({ id, connection }: C, mustWrite = false): boolean {
    const list = connection === null ? undefined : this.byConnection.get(connection);
    if (list !== undefined) for (const x of list.values()) if (x.id < id && (x.write || !mustWrite)) return true;
    return false;
  }

  add(command: C, connection: Client): void {
    connection.underWay.barrier = true;
    const list = this.byConnection.get(connection);
    if (list === undefined) this.byConnection.set(connection, new Map([[command.id, command]]));
    else list.set(command.id, command);
    this.goOn(connection);
  }

  /** This node may have begun to serve. */
  goOnAll(): void {
    for (const connection of [...this.byConnection.keys()]) this.goOn(connection);
  }

  /** Something of the connection has been answered, or has come back. */
  goOn(connection: Client): void {
    if (connection.underWay.away > 0 || this.busy.has(connection)) return;
    // if this node has stood still, answers and early replies are still unread
    if (this.cluster.starting.isOn) return;
    const list = this.byConnection.get(connection);
    if (list === undefined) return;
    const lost = this.lostBefore(connection, list);
    if (lost.size === 0) {
      this.sendAgain(connection);
      return;
    }
    this.busy.add(connection);
    Promise.all([...lost].map(([peer, ids]) => this.ask(connection, peer, ids))).finally(() => {
      this.busy.delete(connection);
      this.sendAgain(connection);
    });
  }

  /** Writes that may have run after another of the commands, by their former node. */
  private lostBefore({ underWay }: Client, list: ReadonlyMap<number, C>): Map<Peer, number[]> {
    const lost = new Map<Peer, number[]>();
    const all = inOrder(list);
    for (const { id, early, earlyBy, tried, isAsked } of all) {
      // of several the earliest: what is asked for it is valid for the others as well
      for (const peer of isAsked ? [] : (tried ?? [])) {
        // without a link nothing late can come: only an early reply is left to be judged
        if (lost.has(peer) || underWay.hasRunAfter(peer, id) || (peer.link === null && !(early && earlyBy === peer)))
          continue;
        const ids = all.filter((x) => x.write && x.id > id && x.tried?.includes(peer)).map((x) => x.id);
        lost.set(peer, ids);
      }
    }
    for (const command of all) command.isAsked = true;
    return new Map([...lost].filter(([, ids]) => ids.length > 0));
  }

  private async ask({ underWay }: Client, lost: Peer, ids: readonly number[]): Promise<void> {
    const { fences, peers, requests, rpc, self } = this.cluster;
    const fill = (w: ByteWriter) => {
      w.str(lost.id);
      w.u32(this.tag);
      w.varint(ids.length);
      for (const id of ids) w.u53(id);
    };
    fences.raise(lost, this.tag, ids[ids.length - 1]);
    for (const id of ids) if (requests.get(this.tag, id)?.by === lost.id) underWay.hasRun(lost, id);
    const others = [...peers.byId.values()].filter((peer) => peer !== lost && peer.id !== self && peer.isHealthy);
    const answers = others.map((peer) =>
      rpc.call(peer, ASK_RUN_BY, fill, ASK_MS + 2 * this.roundTrips(peer)).then(
        (r) => underWay.hasRun(lost, r.u53()),
        () => {},
      ),
    );
    await Promise.all(answers);
  }

  /** Says which of some writes is the last that a node has run to which the asker has no link; 0 for none. */
  private async answer(r: ByteReader, w: ByteWriter): Promise<void> {
    const { fences, peers, requests } = this.cluster;
    const lost = peers.get(r.str());
    const tag = r.u32();
    const ids = Array.from({ length: r.varint() }, () => r.u53());
    const lingerMs = LINGER_MS + this.roundTrips(lost);
    for (let ms = 0; ms < lingerMs && lost.mayAnswer; ms += LOOK_MS)
      await new Promise<void>((resolve) => void this.timers.after(LOOK_MS, resolve));
    fences.raise(lost, tag, ids.at(-1) ?? 0);
    w.u53(ids.findLast((id) => requests.get(tag, id)?.by === lost.id) ?? 0);
  }

  /** Two of them, in ms. */
  private roundTrips(peer: Peer): number {
    return 2 * this.cluster.peers.latencyMs(peer);
  }

  private sendAgain(connection: Client): void {
    const list = this.byConnection.get(connection);
    if (list === undefined) return;
    this.byConnection.delete(connection);
    const { underWay } = connection;
    underWay.turn++;
    const all = inOrder(list);
    for (const command of all)
      if (command.early !== null && !underWay.hasRunAfter(command.earlyBy, command.id)) command.early = null;
    const spread = all.findIndex((command) => command.early === null && this.isSpread(command));
    const now = spread < 0 ? all.length : Math.max(1, spread);
    if (now < all.length) this.byConnection.set(connection, new Map(all.slice(now).map((c) => [c.id, c])));
    this.busy.add(connection);
    for (const command of all.slice(0, now)) this.release(command);
    this.busy.delete(connection);
    this.goOn(connection);
  }
}

/** In the order in which their connection has sent them; they come back in any order. */
function inOrder<C extends Command>(list: ReadonlyMap<number, C>): C[] {
  return [...list.values()].sort((a, b) => a.id - b.id);
}
