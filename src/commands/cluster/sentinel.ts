/**
 * Implements `SENTINEL`, for clients that ask Sentinels for their master. All nodes name the elected master
 * (`server/failover/master-election`).
 *
 * The command exists only at `sentinel-port`, because some tools treat any server that answers it as a Sentinel, and
 * expect no data there.
 */

import { ReplyError, RetryableError } from '../../base/errors.ts';
import { traitsOf } from '../../connection/client-libraries.ts';
import type { Endpoint } from '../../services/keyspace/endpoints.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { pairs, replyValue } from '../core/reply-values.ts';

const NO_MASTER = new ReplyError('ERR No such master with that name');
const LINK_FIELDS = [
  ['link-pending-commands', 0],
  ['link-refcount', 1],
  ['last-ping-sent', 0],
  ['last-ok-ping-reply', 0],
  ['last-ping-reply', 0],
  ['down-after-milliseconds', 30_000],
] as const;
const VOTE_FIELDS = [
  ['last-hello-message', 0],
  ['voted-leader', '?'],
  ['voted-leader-epoch', 0],
] as const;

/** Returns the id of the node that the client is to use, provided that `namesMaster` is true. */
const masterId = ({ server }: CommandContext): string => server.election?.master ?? server.nodeId;

function masterPlace(c: CommandContext): Endpoint {
  const { routing, endpoints } = c.server;
  const { connection } = c.client;
  return routing === null ? endpoints.ofLoneNode(connection) : endpoints.of(masterId(c), connection);
}

/** Returns false if this node names no master, so that the client asks the next Sentinel. */
const namesMaster = ({ server }: CommandContext): boolean => server.election?.master !== null;

/** Returns the ids of the other members that are healthy, and that have a Sentinel port. */
function others({ server }: CommandContext): string[] {
  if (server.routing === null) return [];
  const { peers, ring } = server.routing.cluster;
  return [...server.election!.sentinels.keys()].filter((id) => peers.isHealthy(id) && ring.isMember(id));
}

const quorumOf = ({ server }: CommandContext) => ((server.routing?.cluster.ring.members.length ?? 1) >> 1) + 1;

function nameOf({ server }: CommandContext): string {
  return server.config.get('sentinel-master-name');
}

/** Throws unless the client has named the configured master. */
function checkName(c: CommandContext): void {
  if (c.argv.str(2) !== nameOf(c)) throw NO_MASTER;
}

function reply({ out }: CommandContext, fields: readonly (readonly [string, string | number])[]): void {
  replyValue(out, pairs(fields.flat().map(String)));
}

function replyMaster(c: CommandContext): void {
  const { host, port } = masterPlace(c);
  const sentinels = others(c).length;
  reply(c, [
    ['name', nameOf(c)],
    ['ip', host],
    ['port', port],
    ['runid', masterId(c)],
    ['flags', 'master'],
    ...LINK_FIELDS,
    ['info-refresh', 0],
    ['role-reported', 'master'],
    ['role-reported-time', 0],
    ['config-epoch', 0],
    ['num-slaves', 0],
    ['num-other-sentinels', sentinels],
    ['quorum', quorumOf(c)],
    ['failover-timeout', 0],
    ['parallel-syncs', 1],
  ]);
}

/** Ruby's redis-client takes this code for a failed connection, and so tries again if no Sentinel names a master. */
const MASTER_UNKNOWN = new RetryableError('MASTERDOWN This node knows no master at the moment. Ask another Sentinel');
const I_DONT_KNOW = new ReplyError('IDONTKNOW This node knows no master at the moment. Ask another Sentinel');

/** Replies with the master's address. To Redisson, nil means that the name is wrong, and it asks no other Sentinel. */
function masterAddress(c: CommandContext): void {
  const isKnownName = c.argv.str(2) === nameOf(c);
  if (isKnownName && namesMaster(c)) {
    const { host, port } = masterPlace(c);
    replyValue(c.out, [host, String(port)]);
    return;
  }
  const { asksNextSentinelAfter: answer } = traitsOf(c.client, c.argv);
  if (!isKnownName || answer === 'nil') c.out.nilArray();
  else throw answer === 'IDONTKNOW' ? I_DONT_KNOW : MASTER_UNKNOWN;
}

function sentinels(c: CommandContext): void {
  checkName(c);
  const ids = others(c);
  c.out.array(ids.length);
  for (const id of ids) {
    const { host } = c.server.endpoints.of(id, c.client.connection);
    reply(c, [
      ['name', id],
      ['ip', host],
      ['port', c.server.election!.sentinels.get(id)!.port],
      ['runid', id],
      ['flags', 'sentinel'],
      ...LINK_FIELDS,
      ...VOTE_FIELDS,
    ]);
  }
}

/** Returns the section `Sentinel` of `INFO`. */
export function sentinelInfo(c: CommandContext): [string, string | number][] {
  const { host, port } = masterPlace(c);
  const place = namesMaster(c) ? `status=ok,address=${host}:${port}` : 'status=odown,address=?:0';
  return [
    ['sentinel_masters', 1],
    ['sentinel_tilt', 0],
    ['sentinel_tilt_since_seconds', -1],
    ['sentinel_total_tilt', 0],
    ['sentinel_running_scripts', 0],
    ['sentinel_scripts_queue_length', 0],
    ['sentinel_simulate_failure_flags', 0],
    ['master0', `name=${nameOf(c)},${place},slaves=0,sentinels=${1 + others(c).length}`],
  ];
}

type Entry = Pick<CommandSpec, 'name' | 'arity' | 'summary' | 'handler'> & Partial<CommandSpec>;

function sub(entry: Entry): CommandSpec {
  return {
    group: 'sentinel',
    categories: [],
    flags: ['loading', 'stale'],
    since: '2.8.4',
    complexity: 'O(N) where N is the number of nodes',
    syntax: entry.arity === 3 ? 'master-name' : '',
    ...entry,
  };
}

/** Replies with an empty list of replicas. Clients that want to read from a replica then use the master. */
const noReplicas = (c: CommandContext): void => {
  checkName(c);
  c.out.array(0);
};

export const sentinelCommands: CommandSpec[] = [
  {
    ...container('sentinel', 'sentinel', '2.8.4', 'Tells programs that ask Sentinels where their master is.', [
      sub({
        name: 'ckquorum',
        arity: 3,
        summary: 'Tells how many nodes answer.',
        handler: (c) => {
          checkName(c);
          const n = 1 + others(c).length;
          if (n < quorumOf(c))
            throw new ReplyError(
              `NOQUORUM ${n} usable Sentinels. Not enough available Sentinels to reach the majority`,
            );
          c.out.simple(`OK ${n} usable Sentinels. Quorum and failover authorization can be reached`);
        },
      }),
      sub({
        name: 'get-master-addr-by-name',
        arity: 3,
        summary: 'Names the node that the client is to use.',
        handler: masterAddress,
      }),
      helpCommand('sentinel', '6.2.0'),
      sub({
        name: 'master',
        arity: 3,
        summary: 'Describes the node that GET-MASTER-ADDR-BY-NAME names.',
        handler: (c) => {
          checkName(c);
          if (!namesMaster(c)) throw NO_MASTER;
          replyMaster(c);
        },
      }),
      sub({
        name: 'masters',
        arity: 2,
        summary: 'Describes that node as the only master.',
        handler: (c) => {
          const hasMaster = namesMaster(c);
          c.out.array(hasMaster ? 1 : 0);
          if (hasMaster) replyMaster(c);
        },
      }),
      sub({ name: 'myid', arity: 2, summary: "This node's id.", handler: (c) => c.out.bulk(c.server.nodeId) }),
      sub({ name: 'replicas', arity: 3, summary: 'Names no replicas.', since: '5.0.0', handler: noReplicas }),
      sub({ name: 'sentinels', arity: 3, summary: 'Names the other nodes that are healthy.', handler: sentinels }),
      sub({ name: 'slaves', arity: 3, summary: 'Names no replicas.', handler: noReplicas }),
    ]),
    flags: ['loading', 'stale'],
  },
];
