/**
 * Decides whether a node may be stopped now. That is the case if every key stays available and keeps its other
 * replicas, with all writes, and if each of the other members can take over this node's work at once.
 *
 * A problem of the node itself does not forbid the stop, because a restart may fix it. Warnings, clocks and other sites
 * do not forbid it either, because a stop makes none of them worse. An expired certificate does, because open links
 * outlast it, but a restarted node gets no new ones.
 */
import { pushAll } from '../../base/lists.ts';
import { whyNotReady } from '../client/node-fitness.ts';
import { RENEW_ADVICE } from './security.ts';
import type { ClusterStatus, ListedGroup, NodeStatus } from './status-model.ts';

export interface StopReason {
  what: string;
  /** True if waiting does not help, because the reason follows from the size or the settings of the cluster. */
  isLasting: boolean;
}

export interface StopFacts {
  /** The id of the node that is to stop. */
  id: string;
  status: Pick<ClusterStatus, 'nodes' | 'n' | 'moving' | 'groups' | 'groupChange'>;
  /** The `INFO` of each node that answers, by node id. */
  infos: ReadonlyMap<string, Record<string, string>>;
  /** The node's reply to `CONFIG GET` for `STOP_SETTINGS`. */
  settings: Record<string, unknown>;
}

/** The settings that make commands fail when too few nodes are left, and the one that makes links need certificates. */
export const STOP_SETTINGS = [
  'tls-cluster',
  'majority-keys',
  'read-min-nodes',
  'write-min-nodes',
  'durable-writes',
  'min-replicas-to-write',
  'min-replicas-max-lag',
];

const forNow = (what: string): StopReason => ({ what, isLasting: false });
const lasting = (what: string): StopReason => ({ what, isLasting: true });
const counted = (n: number, thing: string) => `${n} ${thing}${n === 1 ? '' : 's'}`;

export const expiredAt = (address: string): StopReason =>
  lasting(`the certificate of ${address} has expired, so a restart would cut nodes off: ${RENEW_ADVICE}`);

function ofCertificates({ status, infos, settings }: StopFacts): StopReason[] {
  if (settings['tls-cluster'] === 'no') return [];
  const hasExpired = ({ id, reason }: NodeStatus) =>
    reason === 'certificate expired' || Number(infos.get(id)?.['tls_certificate_expires_in_seconds']) < 0;
  return status.nodes.filter((node) => node.member && hasExpired(node)).map(({ address }) => expiredAt(address));
}

/** Returns of how many partitions a node has keys to hand over. */
export const owedPartitions = (info: Readonly<Record<string, string>>) => Number(info['partitions_owed'] ?? 0);

/** Returns the reasons why the node may not stop. The list is empty if it may. */
export function reasonsNotToStop(facts: StopFacts): StopReason[] {
  const { id, status, infos } = facts;
  const self = status.nodes.find((node) => node.id === id)!;
  const info = infos.get(id) ?? {};
  const others = status.nodes.filter((node) => node.member && node !== self);
  const strays = owedPartitions(info);
  const reasons = hintsAt(self, status.nodes).map(({ hints, to }) => forNow(`this node holds ${hints} for ${to}`));
  if (strays > 0) reasons.push(forNow(`this node has yet to hand over keys of ${counted(strays, 'partition')}`));
  if (status.groupChange?.isUnderWay) reasons.push(forNow('the list of groups is changing, which needs every member'));
  // A node that has left is no member any more, even while its partitions are still being transferred.
  if (status.moving > 0 && (self.member || self.leaving || self.keys > 0))
    reasons.push(forNow(`${counted(status.moving, 'partition')} in transfer`));
  pushAll(
    reasons,
    (status.groups ?? []).flatMap((group) => ofGroup(group, id)),
  );
  if (Number(info['groups'] ?? 0) > 0 && status.groups === undefined && self.member)
    reasons.push(lasting('there are groups of keys, and this user may not run DYNAMO GROUPS to see their voters'));
  if (!self.member) return reasons;
  const ofOthers = others.flatMap((node) => ofOther(node, self, others, facts));
  const expired = others.length === 0 ? [] : ofCertificates(facts);
  return [...ofSize(others.length, facts).map(lasting), ...expired, ...ofOthers.map(forNow), ...reasons];
}

function hintsAt(holder: NodeStatus, nodes: readonly NodeStatus[]): { id: string; hints: string; to: string }[] {
  return Object.entries(holder.hints)
    .filter(([, n]) => n > 0)
    .map(([id, n]) => ({ id, hints: counted(n, 'hint'), to: nodes.find((x) => x.id === id)?.address ?? id }));
}

function ofSize(others: number, { status, settings }: StopFacts): string[] {
  if (others === 0) return ['this is a single node: nothing is served while it is stopped'];
  if (status.n === 1) return ['cluster-n is 1: no other node has the keys of this one'];
  const replicas = Math.min(status.n, others + 1);
  const number = (name: string) => Number(settings[name] ?? 0);
  const needs: [setting: string, nodes: number][] = [
    ['read-min-nodes', number('read-min-nodes')],
    ['write-min-nodes', number('write-min-nodes')],
    ['min-replicas-to-write', number('min-replicas-max-lag') === 0 ? 0 : number('min-replicas-to-write') + 1],
  ];
  const reasons = needs
    .filter(([, nodes]) => Math.min(nodes, replicas) > others)
    .map(([setting, nodes]) => `${setting} needs ${nodes} nodes, and ${others} would be left`);
  // Only a key's own replicas make durable copies, so further members do not help.
  if (number('durable-writes') >= replicas - 1) reasons.push(`durable-writes needs all ${replicas} replicas of a key`);
  if (settings['majority-keys'] && replicas < 3) reasons.push('majority-keys need both of their 2 replicas');
  return reasons;
}

function ofOther(node: NodeStatus, self: NodeStatus, others: readonly NodeStatus[], facts: StopFacts): string[] {
  const { address } = node;
  if (!node.up) return [`${address} is not up (${node.reason})`];
  const notReady = whyNotReady(facts.infos.get(node.id)!);
  if (notReady !== null) return [`${address} is not ready: ${notReady}`];
  const unseen = others.filter((other) => other !== node && other.up && node.sees[other.id] !== 'alive');
  // Hints for the node that stops do not forbid the stop. They wait for its return, like the hints of later writes.
  const hints = hintsAt(node, facts.status.nodes).filter(({ id }) => id !== self.id);
  return [
    node.disk && `${address} takes no writes: ${node.disk}`,
    node.damage && `${address} has damage: ${node.damage}`,
    node.doubt && `${address} may not have all its keys: ${node.doubt}`,
    node.layout === self.layout ? '' : `${address} has layout ${node.layout}, and this node ${self.layout}`,
    ...unfinishedStart(facts.infos.get(node.id)!).map((what) => `${address} ${what}`),
    ...unseen.map((other) => `${address} does not reach ${other.address}`),
    ...hints.map(({ hints, to }) => `${address} holds ${hints} for ${to}`),
  ].filter((what) => what !== '');
}

/**
 * Returns the work that a ready node still does after its start. The node serves meanwhile, because the other nodes
 * coordinate the keys and agree among themselves. It could not stand in for one of them without a pause.
 */
function unfinishedStart(info: Record<string, string>): string[] {
  const [built, trees] = (info['trees_ready'] ?? '0/0').split('/').map(Number);
  const groups = Number(info['groups_catching_up'] ?? 0);
  return [
    built < trees ? `has built ${built} of its ${trees} Merkle trees` : '',
    groups > 0 ? `is catching up with ${counted(groups, 'group')}` : '',
    info['indexes_rebuilding'] === '1' ? 'is building its search indexes' : '',
  ].filter((what) => what !== '');
}

function ofGroup({ name, state, voters, votersAreHomes }: ListedGroup, id: string): StopReason[] {
  if (!voters.some((voter) => voter.id === id)) return [];
  const left = voters.filter((voter) => voter.id !== id && voter.state === 'up').length;
  if (2 * left <= voters.length) {
    const what = `the group ${name} would have no majority: ${left} of ${counted(voters.length, 'voter')} would be up`;
    return [{ what, isLasting: voters.length < 3 && votersAreHomes }];
  }
  if (state !== 'serving') return [forNow(`the group ${name} does not serve yet (${state})`)];
  return votersAreHomes ? [] : [forNow(`the group ${name} is about to change its voters`)];
}
