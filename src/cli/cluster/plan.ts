/** `gramme plan|commit|leave|repair`: the commands that change the ring or repair its replicas. */

import { setTimeout as sleep } from 'node:timers/promises';
import { pushAll } from '../../base/lists.ts';
import { shortId } from '../../status/health.ts';
import type { ToolConnection } from '../client/connection.ts';
import { hasMajority, NO_MAJORITY } from '../client/node-fitness.ts';
import {
  type Fields,
  infoFields,
  listOf,
  pairs,
  print,
  printLine,
  printProgress,
  sayJson,
  type Target,
  withNode,
} from '../client/node-options.ts';
import { showProgress } from '../client/progress.ts';
import { clusterStatus } from './status.ts';
import type { WaitOptions } from './wait-options.ts';

/** How often the progress of a transfer is read, in ms. */
const POLL_MS = 250;

function sayUnchanged(target: Target): void {
  if (target.json) sayJson({ change: false });
  else printLine('nothing to change: every known node has its share');
}

export async function plan(target: Target & { remove?: string[] }): Promise<void> {
  await withNode(target, async (node) => {
    const remove = target.remove ?? [];
    const reply = await node.call('DYNAMO', 'PLAN', remove.length > 0 ? ['REMOVE', ...remove] : []);
    if (reply === null) return sayUnchanged(target);
    const { text, nodes, ...rest } = pairs(reply);
    const isUp = ({ state }: Fields) => state === 'self' || state === 'alive';
    const up = (await nodesAt(node)).filter(isUp).map(({ id }) => id);
    for (const { id, change } of listOf(nodes))
      if (change === 'joins' && !up.includes(id))
        printProgress(
          `warning: node ${shortId(String(id))} would join, but is not up. Start it, or run CLUSTER FORGET`,
        );
    if (target.json) sayJson({ change: true, ...rest, nodes: listOf(nodes) });
    else printLine(`${text}\n\nrun 'gramme commit' on this node to apply it`);
  });
}

/**
 * Waits until no partition is being transferred and the voters of all key groups match the new layout. If the node is
 * not a member, also waits until it has handed over all its stray keys and is no longer a voter.
 */
async function awaitTransfers(node: ToolConnection, options: WaitOptions): Promise<Record<string, unknown>> {
  const started = Date.now();
  const limit = (options.timeout ?? 0) * 1000;
  let most = 0;
  let progress = '';
  using _progress = options.json ? null : showProgress(() => progress);
  for (;;) {
    const ring = pairs(await node.call('DYNAMO', 'RING'));
    const info = infoFields(String(await node.call('INFO', 'dynamo')));
    const moving = Number(ring['moving']);
    const strays = info['member'] === '0' ? Number(info['partitions_stray'] ?? 0) : 0;
    const groups = Number(info[info['member'] === '0' ? 'groups_voting' : 'groups_moving'] ?? 0);
    // A key group lies in one partition, which may have been counted already.
    const open = Math.max(moving + strays, groups);
    const seconds = (Date.now() - started) / 1000;
    most = Math.max(most, open);
    progress = `${most - open} of ${most} partitions in place, ${Math.round(seconds)} s`;
    if (open === 0 || options.wait === false || (limit > 0 && seconds * 1000 > limit)) {
      if (open > 0 && options.wait !== false)
        throw new Error(
          `${open} partitions are still in transfer after ${Math.round(seconds)} s; the transfer goes on`,
        );
      return { layout: ring['layout'], moving, strays, seconds };
    }
    await sleep(POLL_MS);
  }
}

/** Commits the plan of this node. If there is none, it makes and shows one first. */
async function commitOn(node: ToolConnection, target: Target): Promise<number | null> {
  try {
    return Number(await node.call('DYNAMO', 'COMMIT'));
  } catch (error) {
    if (!String(error).includes('nothing is planned')) throw error;
  }
  const reply = await node.call('DYNAMO', 'PLAN');
  if (reply === null) return null;
  if (!target.json) printLine(`${pairs(reply)['text']}\n`);
  return Number(await node.call('DYNAMO', 'COMMIT'));
}

export async function commit(target: WaitOptions): Promise<void> {
  await withNode(target, async (node) => {
    const version = await commitOn(node, target);
    if (version === null) return sayUnchanged(target);
    if (!target.json) printLine(`layout ${version} is committed`);
    const members = (await nodesAt(node)).filter((n) => n['member'] === 1);
    const end = await awaitTransfers(node, target);
    const staying = (await nodesAt(node)).filter((n) => n['member'] === 1);
    const missing = members.find(({ id }) => !staying.some((n) => n['id'] === id));
    if (missing !== undefined)
      throw new Error(`another layout has won, in which node ${missing['id']} is no member: run 'gramme plan' again`);
    if (target.json) sayJson({ change: true, ...end });
    else if (target.wait !== false) printLine('every partition is in its place');
  });
}

const nodesAt = async (node: ToolConnection) => listOf(pairs(await node.call('DYNAMO', 'RING'))['nodes']);

/** Checks a node before it is told to leave. The node refuses only the commit that follows. */
export const lacksMajority = async (node: ToolConnection): Promise<boolean> => !hasMajority(await nodesAt(node));

export async function leave(target: WaitOptions): Promise<void> {
  await withNode(target, async (node) => {
    // A plan includes all known nodes, but only `gramme commit` may make a waiting node a member.
    const joining = listOf(pairs(await node.call('DYNAMO', 'PLAN'))['nodes']).find((n) => n['change'] === 'joins');
    if (joining !== undefined)
      throw new Error(`node ${joining['id']} waits to join: first run 'gramme commit', or stop and forget that node`);
    const nodes = await nodesAt(node);
    if (!nodes.some((n) => n['state'] !== 'self' && n['member'] === 1 && n['leaving'] === 0))
      throw new Error('no other member can take over the keys of this node');
    if (await lacksMajority(node)) throw new Error(NO_MAJORITY);
    await node.call('DYNAMO', 'LEAVE');
    const id = String(nodes.find((n) => n['state'] === 'self')?.['id']);
    if (!target.json) printLine(`node ${shortId(id)} at ${target.host}:${target.port} is leaving`);
    const reply = await node.call('DYNAMO', 'PLAN');
    if (reply !== null) await node.call('DYNAMO', 'COMMIT');
    const end = await awaitTransfers(node, target);
    if (target.wait !== false && (await nodesAt(node)).some((n) => n['state'] === 'self' && n['member'] === 1))
      throw new Error("another layout has won, and the node is still a member: run 'gramme leave' again");
    if (target.json) sayJson({ left: true, ...end });
    else if (target.wait === false) printLine("stop it only when 'gramme may-stop --wait' on this node says yes");
    else printLine('the other nodes have everything that this one held: it can be stopped');
  });
}

/** Returns the reasons why `DYNAMO REPAIR` would skip members now, since its reply does not name them. */
async function repairObstacles(node: ToolConnection, target: Target): Promise<string[]> {
  const [nodes, status] = await Promise.all([nodesAt(node), clusterStatus(target)]);
  if (nodes.length === 1 && nodes[0]['member'] === 1) return [];
  return nodes.flatMap(({ id, address, state, member }) => {
    if (member === 0) return state === 'self' ? `${address} is no member` : [];
    if (state !== 'self' && state !== 'alive') return `${address} is out of reach (${state})`;
    const [built, all] = status.nodes.find((n) => n.id === id)?.treesReady.split('/') ?? [];
    return Number(built) < Number(all) ? `${address} is still building its Merkle trees` : [];
  });
}

export async function repair(partition: number | undefined, target: Target): Promise<void> {
  await withNode(target, async (node) => {
    const before = await repairObstacles(node, target);
    const started = Date.now();
    let differences = Number(await node.call('DYNAMO', 'REPAIR', partition === undefined ? [] : [String(partition)]));
    // A node compares only its own partitions, so in a cluster of more than N members all others must compare too.
    const ring = pairs(await node.call('DYNAMO', 'RING'));
    const others = listOf(ring['nodes']).filter((n) => n['member'] === 1 && n['state'] === 'alive');
    const compare = async (other: ToolConnection) => {
      pushAll(before, await repairObstacles(other, target));
      return Number(await other.call('DYNAMO', 'REPAIR'));
    };
    for (const { address } of partition === undefined && others.length >= Number(ring['n']) ? others : [])
      differences += await withNode(target, compare, String(address));
    print(target, { differences, seconds: (Date.now() - started) / 1000 });
    const obstacles = before.length > 0 ? before : await repairObstacles(node, target);
    if (obstacles.length > 0) throw new Error(`not all replicas were compared: ${[...new Set(obstacles)].join('; ')}`);
  });
}
