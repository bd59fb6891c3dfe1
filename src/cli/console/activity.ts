/**
 * Collects the slow requests and commands, clients and errors of all nodes into one list each, and fetches the top
 * keys, for the console.
 */

import type { Reply } from '../client/connection.ts';
import { hasSlowRequests, requestsOf, slowest } from '../cluster/slow-requests.ts';
import type { ListedRequest, NodeStatus } from '../cluster/status-model.ts';
import { gatherTop, type Top, type TopOptions } from '../top/gather.ts';
import { ask, CLIENT_NAME, TYPED_NAME, textOf } from './nodes.ts';
import type { Observer } from './observer.ts';
import type { SentCommands } from './own-work.ts';

/** This many entries are requested from each node's slow log. */
const SLOW_COMMANDS = 1024;
/** A list has at most this many rows. It keeps the slowest commands, or the busiest clients. */
const ROWS = 500;
/** A command is cut after this many characters. */
const COMMAND_CHARS = 500;
const TOP: TopOptions = { hotMs: 3000, sizesMs: 10_000, count: 20, separator: ':', depth: 1 };
/** Matches the polling commands of `gramme status`, whose connection has no name. */
const LOOKS = /^(INFO (everything|events)|DYNAMO (RING|HINTS|GROUPS|GROUPS COLOCATED|GROUPS CHANGE|SLOW))$/;

export interface SlowCommand {
  node: string;
  /** When the command ran, in ms since 1970. */
  at: number;
  ms: number;
  command: string;
  client: string;
}

export interface ListedClient {
  node: string;
  address: string;
  name: string;
  user: string;
  command: string;
  /** The connection's age and its idle time, in seconds. */
  age: number;
  idle: number;
  /** The connection's memory, in bytes. */
  memory: number;
}

export interface CountedError {
  node: string;
  error: string;
  count: number;
  /** When the count last rose, in ms since 1970. It is 0 if that was before the console started. */
  at: number;
}

export interface Activity {
  events: ReturnType<Observer['events']>;
  requests: ListedRequest[];
  slow: SlowCommand[];
  clients: ListedClient[];
  /** The number of all clients, including those that are not listed. The connections of consoles are not counted. */
  clientCount: number;
  errors: CountedError[];
  /** The number of all nodes, of those that are up, and of those that have given their slow log and their clients. */
  nodes: { all: number; up: number; slow: number; clients: number };
  /** The requests that failed: the addresses of the nodes, and the error. */
  refused: { addresses: string[]; why: string }[];
}

export async function activity(observer: Observer): Promise<Activity> {
  const { nodes, status } = observer;
  const up = status.nodes.filter((n) => n.up);
  const refused = new Map<string, string[]>();
  const all = async <T>(
    command: string[],
    read: (reply: Reply, node: NodeStatus) => T[],
    asked = up,
  ): Promise<T[][]> => {
    const lists = await Promise.all(
      asked.map(async (node) => {
        try {
          return read(await ask(await nodes.at(observer.addressOf(node), 'activity'), command), node);
        } catch (error) {
          const why = error instanceof Error ? error.message : String(error);
          refused.getOrInsertComputed(why, () => []).push(node.address);
          return null;
        }
      }),
    );
    return lists.filter((list) => list !== null);
  };
  const [slowLogs, clientLists] = await Promise.all([
    all(['SLOWLOG', 'GET', String(SLOW_COMMANDS)], (reply, node) => slowCommands(reply, node, nodes.sent)),
    all(['CLIENT', 'LIST'], (reply, node) => clientList(textOf(reply), node.address)),
  ]);
  // Both logs need the same right, so a user without it is refused only once.
  const logging = slowLogs.length === 0 ? [] : up.filter(({ id }) => hasSlowRequests(observer.info.get(id)));
  const requests = (await all(['DYNAMO', 'SLOW'], requestsOf, logging)).flat();
  const [slow, clients] = [slowLogs.flat(), clientLists.flat()];
  return {
    nodes: { all: status.nodes.length, up: up.length, slow: slowLogs.length, clients: clientLists.length },
    events: observer.events().slice(0, ROWS),
    requests: slowest(requests.filter(({ name }) => name !== CLIENT_NAME)),
    slow: slow.sort((a, b) => b.ms - a.ms).slice(0, ROWS),
    clients: clients.sort((a, b) => a.idle - b.idle || b.memory - a.memory).slice(0, ROWS),
    clientCount: clients.length,
    errors: errorCounts(observer).sort((a, b) => b.at - a.at || b.count - a.count),
    refused: [...refused].map(([why, addresses]) => ({ addresses: [...new Set(addresses)].sort(), why })),
  };
}

function slowCommands(reply: Reply, { address: node, clockOffset }: NodeStatus, sent: SentCommands): SlowCommand[] {
  const isOwn = ([, at, micros, args, , name]: Reply[]) => {
    if (name === CLIENT_NAME || (!name && LOOKS.test((args as string[]).join(' ')))) return true;
    // A command that a node of 0.11.0 has forwarded has no client's name, and the console prepares the connection of a
    // typed line.
    const beganAt = (Number(at) - clockOffset) * 1000 - Number(micros) / 1000;
    return (!name || name === TYPED_NAME) && sent.has(args as string[], beganAt);
  };
  const others = textOf(((reply ?? []) as Reply[][]).filter((entry) => !isOwn(entry))) as Reply[][];
  return others.map(([, at, micros, args, client]) => ({
    ...{ node, at: Number(at) * 1000, ms: Number(micros) / 1000, client: String(client ?? '') },
    command: (args as string[]).join(' ').slice(0, COMMAND_CHARS),
  }));
}

function clientList(reply: Reply, node: string): ListedClient[] {
  return String(reply)
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => {
      const fields = new Map(line.split(' ').map((f) => [f.slice(0, f.indexOf('=')), f.slice(f.indexOf('=') + 1)]));
      const text = (name: string) => fields.get(name) ?? '';
      return {
        ...{ node, address: text('addr'), name: text('name'), user: text('user') },
        command: text('cmd').replace('|', ' '),
        ...{ age: Number(text('age')), idle: Number(text('idle')), memory: Number(text('tot-mem')) },
      };
    })
    .filter(({ name }) => name !== CLIENT_NAME);
}

/** Returns the error counts from the latest poll. */
function errorCounts({ status, info, errorAt }: Observer): CountedError[] {
  return status.nodes.flatMap(({ id, address }) =>
    Object.entries(info.get(id) ?? {}).flatMap(([name, value]) => {
      const found = /^errorstat_(.+)$/.exec(name);
      if (found === null) return [];
      const count = Number(value.replace('count=', ''));
      return [{ node: address, error: found[1], count, at: errorAt.get(`${id} ${name}`) ?? 0 }];
    }),
  );
}

export async function topKeys(observer: Observer): Promise<Top> {
  const { nodes, status } = observer;
  const members = status.nodes.filter((n) => n.member);
  const asked = members.map(async (node) => {
    const { id, address, up, reason } = node;
    if (!up) return { id, address, connection: new Error(reason) };
    return { id, address, connection: await nodes.at(observer.addressOf(node), 'top').catch((error: Error) => error) };
  });
  return gatherTop(await Promise.all(asked), status.partitions, TOP);
}
