/**
 * Manages the console's connections to the nodes. They are ordinary client connections of one user, opened on demand
 * and reopened when lost. While the node named on the command line is unreachable, another node is used instead.
 */

import type { Socket } from 'node:net';
import { addressOf, hostAndPort } from '../../base/address.ts';
import { bytesOf } from '../../config/file-text.ts';
import { type Reply, ToolConnection, type Words } from '../client/connection.ts';
import { dial } from '../client/dial.ts';
import { type Address, CONNECT_MS } from '../client/node-options.ts';
import { askForAllKeys } from '../copy/key-reader.ts';
import { OwnWork, SentCommands } from './own-work.ts';

/** Matches the errors of a node that has just started or has left its cluster. Another node should then be asked. */
const NOT_READY = /\b(LOADING|CLUSTERDOWN)\b/;

/** The name of the console's connections in `CLIENT LIST`. */
export const CLIENT_NAME = 'gramme-console';
/** The name of a connection that runs a typed line, which is the user's work and not the console's. */
export const TYPED_NAME = 'gramme-console-command';
/** How long a node has for a login, a ping or a question about the cluster, in ms. */
export const ANSWER_MS = 5000;

/** Decodes the strings of a reply, which have one character per byte, as UTF-8. */
export function textOf(reply: Reply): Reply {
  if (typeof reply === 'string') return Buffer.from(reply, 'latin1').toString('utf8');
  return Array.isArray(reply) ? reply.map(textOf) : reply;
}

/**
 * Sends a command whose reply is due within `ANSWER_MS`. A command on keys is sent with `call` instead, and may take as
 * long as its node answers pings, because the node may first have to load or sort a large collection.
 */
export const ask = (node: Asked, ...args: Words[]): Promise<Reply> => node.ask(ANSWER_MS, ...args);

/** A connection whose strings have one character per byte. `ask` rejects if the node replies with an error. */
interface Asked {
  /** The connection's name in `CLIENT LIST`, if that is not `CLIENT_NAME`. */
  readonly clientName?: string;
  ask(timeoutMs: number, ...args: Words[]): Promise<Reply>;
  close(): void;
}

export const forBytes = (socket: Socket, work: OwnWork): ToolConnection => new CountingConnection(socket, work);

class CountingConnection extends ToolConnection {
  private readonly work: OwnWork;

  constructor(socket: Socket, work: OwnWork) {
    super(socket, true);
    this.work = work;
  }

  override call(...args: Words[]): Promise<Reply> {
    return this.work.count(args.flat(), super.call(...args));
  }
}

export class Nodes {
  /** The address of the node that was named on the command line. */
  readonly named: string;
  readonly address: Address;
  readonly sent = new SentCommands();
  private readonly ownWork = new Map<string, OwnWork>();
  /** The addresses of the cluster's nodes, in the order in which they are tried. */
  private known: string[];
  private readonly open = new Map<string, Promise<ToolConnection>>();
  private isClosed = false;

  constructor(address: Address) {
    this.address = address;
    this.named = addressOf(address);
    this.known = [this.named];
  }

  /** The address of the entry node, which is queried about the whole cluster. */
  get entry(): string {
    return this.known[0];
  }

  get user(): string {
    return this.address.user || 'default';
  }

  /** Records the addresses of the cluster's nodes. The nodes that are up are tried first. */
  learn(up: readonly string[], others: readonly string[]): void {
    const first = up.includes(this.entry) ? [this.entry] : [];
    this.known = [...new Set([...first, ...up, this.named, ...others])];
  }

  /**
   * Returns a connection to one node, which stays open.
   * @param purpose selects the connection, so that requests for different purposes do not wait for one another
   */
  async at(address: string, purpose: string): Promise<ToolConnection> {
    if (this.isClosed) throw new Error('the console has ended');
    const name = `${purpose} ${address}`;
    const there = this.open.get(name);
    if (there !== undefined) {
      const node = await there.catch(() => null);
      if (node !== null && node.failure === null) return node;
      // The first caller that finds the connection lost removes it, and the others share the new connection.
      if (this.open.get(name) === there) this.open.delete(name);
      return this.at(address, purpose);
    }
    const opening = this.connect(address, forBytes);
    this.open.set(name, opening);
    opening.catch(() => this.open.get(name) === opening && this.open.delete(name));
    return opening;
  }

  private async connect<C extends Asked>(address: string, over: (socket: Socket, ownWork: OwnWork) => C): Promise<C> {
    const { user, password } = this.address;
    const login = user === '' ? [password] : [user, password];
    const place = { ...this.address, ...hostAndPort(address) };
    const node = over(await dial(place, CONNECT_MS), this.ownWorkAt(address));
    if (node instanceof ToolConnection) node.dropIfFrozen(place, ANSWER_MS);
    try {
      // A user without a password must log in too, or the connection would have the rights of the default user.
      if (login.join('') !== '') await ask(node, 'AUTH', login.map(bytesOf));
      // Some users may not set a name, and the console works without one.
      await ask(node, 'CLIENT', 'SETNAME', node.clientName ?? CLIENT_NAME).catch(() => null);
      await askForAllKeys({ call: (...args) => ask(node, ...args) });
      return node;
    } catch (error) {
      node.close();
      throw error;
    }
  }

  ownWorkAt(address: string): OwnWork {
    return this.ownWork.getOrInsertComputed(address, () => new OwnWork(this.sent));
  }

  /** Runs `work` on a connection that nothing else uses, and closes it. Only nodes of the cluster are dialled. */
  async alone<C extends Asked, T>(
    address: string,
    db: number,
    over: (socket: Socket, ownWork: OwnWork) => C,
    work: (node: C) => Promise<T>,
  ): Promise<T> {
    if (this.isClosed) throw new Error('the console has ended');
    if (!this.known.includes(address)) throw new Error(`${address} is not a node of this cluster`);
    const node = await this.connect(address, over);
    try {
      if (db > 0) await ask(node, 'SELECT', String(db));
      return await work(node);
    } finally {
      node.close();
    }
  }

  /** Returns a connection to the entry node, or else to the first other node that accepts one. */
  any(purpose: string): Promise<ToolConnection> {
    return this.first(purpose, async (node) => node);
  }

  /**
   * Runs `question` on the node named on the command line, or else on the first other node that answers, which is
   * preferred from then on. A stalled node still accepts connections, so only a reply counts as an answer. An error
   * reply is passed on without trying another node.
   */
  async first<T>(purpose: string, question: (node: ToolConnection) => Promise<T>): Promise<T> {
    let failure: unknown = null;
    for (const address of [...this.known]) {
      let node: ToolConnection | null = null;
      try {
        node = await this.at(address, purpose);
        const answer = await question(node);
        this.known = [address, ...this.known.filter((a) => a !== address)];
        return answer;
      } catch (error) {
        if (node !== null && node.failure === null && !NOT_READY.test(String(error))) throw error;
        failure ??= error;
      }
    }
    throw failure;
  }

  /** Returns a connection on which the database is selected. */
  async database(db: number, purpose = 'keys'): Promise<ToolConnection> {
    const node = await this.any(`${purpose} ${db}`);
    // A new connection is in database 0, so users who may not run `SELECT` can still use that database.
    if (db > 0) await ask(node, 'SELECT', String(db));
    return node;
  }

  close(): void {
    this.isClosed = true;
    for (const node of this.open.values()) node.then((n) => n.close()).catch(() => {});
    this.open.clear();
  }
}
