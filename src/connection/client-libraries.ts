/**
 * The client libraries that a node treats specially, with a row for each. Other code asks for a trait, and never for a
 * library's name.
 *
 * A library is recognised by the name that it gives with `CLIENT SETINFO`. Old releases that give none are recognised
 * by how they spell the command with which they ask for the master. A program is recognised by its connections' names.
 */
import type { Argv } from '../resp/argv.ts';

/** The name of the connections of `gramme bench`. */
export const BENCH_NAME = 'gramme-bench';

export interface Traits {
  /** The end of one connection makes it drop the others at once, with their commands in flight. */
  endsOtherConnections?: true;
  /** It asks the next Sentinel only after this answer, and not after `MASTERDOWN`. */
  asksNextSentinelAfter?: 'nil' | 'IDONTKNOW';
  /** It keeps a connection to every server that it has heard of (`services/failover/stackexchange`). */
  isMultiplexer?: true;
  /** It takes any reply to `CLUSTER NODES` as a sign of a Redis Cluster, even from a server with several databases. */
  ignoresDatabases?: true;
  /** It adds up the keys of all nodes that `CLUSTER` names. */
  probesTopology?: true;
  /** It adds up nothing, and wants the slot map with each slot's coordinator whatever the directives are. */
  routesByRing?: true;
}

interface Library extends Traits {
  /** The start of the library's name. */
  readonly name?: string;
  readonly version?: RegExp;
  /** For a program: the names that it gives with `CLIENT SETNAME`. */
  readonly connectionName?: RegExp;
  /** For a library without a name: the first two words of its request for the master, and its only protocol. */
  readonly spelling?: { words: string; resp?: 2 };
}

/** The first row that matches applies. */
const LIBRARIES: readonly Library[] = [
  { connectionName: /^redisinsight/, probesTopology: true },
  // ioredis puts a prefix before the name of the connection that fetches the map.
  { connectionName: new RegExp(`${BENCH_NAME}$`), routesByRing: true },
  { name: 'go-redis', endsOtherConnections: true },
  { name: 'predis', asksNextSentinelAfter: 'IDONTKNOW' },
  // StackExchange.Redis before 2.7.20
  { name: 'SE.Redis', version: /^2\.([0-6]|7\.1?\d)(\.|$)/, isMultiplexer: true, ignoresDatabases: true },
  { name: 'SE.Redis', isMultiplexer: true },
  // older releases of Predis
  { spelling: { words: 'SENTINEL get-master-addr-by-name', resp: 2 }, asksNextSentinelAfter: 'IDONTKNOW' },
  // redis-rb 4
  { spelling: { words: 'sentinel get-master-addr-by-name' }, asksNextSentinelAfter: 'nil' },
];

const USUAL: Traits = {};

/** What a connection has told about its library. */
interface Told {
  readonly name: string;
  readonly libName: string;
  readonly libVersion: string;
  readonly resp: 2 | 3;
}

/** @param command the client's present command, if its spelling may tell the library */
export function traitsOf(told: Told, command?: Argv): Traits {
  const { libName, libVersion, resp } = told;
  const words = libName === '' && command !== undefined ? `${command.str(0)} ${command.str(1)}` : null;
  const matches = ({ name, version, spelling, connectionName }: Library) => {
    if (connectionName !== undefined) return connectionName.test(told.name);
    if (name === undefined) return spelling!.words === words && (spelling!.resp ?? resp) === resp;
    return libName.startsWith(name) && (version?.test(libVersion) ?? true);
  };
  return LIBRARIES.find(matches) ?? USUAL;
}
