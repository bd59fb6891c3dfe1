/**
 * Changes the cluster's membership from the console. Each change first shows what would move, and then does exactly
 * that.
 *
 * A plan exists only on the node that made it. The plan is therefore computed again before a commit. If the new plan
 * differs from the one that was shown, the new plan is shown instead of being committed.
 */
import { byAddress } from '../../status/ring-svg.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { NO_MAJORITY } from '../client/node-fitness.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { lacksMajority } from '../cluster/plan.ts';
import { Refused } from './http.ts';
import { ask } from './nodes.ts';
import type { Observer } from './observer.ts';

export interface PlannedNode {
  node: string;
  change: string;
  before: number;
  after: number;
  gains: number;
  loses: number;
}

export interface ShownPlan {
  from: number;
  to: number;
  partitions: number;
  moved: number;
  copies: number;
  nodes: PlannedNode[];
  warning?: string;
}

/**
 * A change of the membership. `join` adds all known nodes, `remove` drops a node that is lost, and `leave` makes a
 * running node hand over its keys.
 */
export type Step = { kind: 'join' } | { kind: 'remove' | 'leave'; id: string };

/** Returns what a step would move, or null if it would change nothing. */
export async function previewStep(observer: Observer, step: Step): Promise<ShownPlan | null> {
  return previewOn(await plannerOf(observer, step), observer, step);
}

/**
 * Commits a step, unless its plan has changed since the preview.
 * @param shown the plan that `previewStep` returned
 * @returns null if the step was committed, or else the new plan
 */
export async function commitStep(observer: Observer, step: Step, shown: unknown): Promise<ShownPlan | null> {
  const planner = await plannerOf(observer, step);
  const now = await previewOn(planner, observer, step);
  if (now === null) throw new Refused('there is nothing to change any more');
  if (JSON.stringify(now) !== JSON.stringify(shown)) return now;
  if (step.kind !== 'leave') {
    await ask(planner, 'DYNAMO', 'COMMIT');
    return null;
  }
  const leaving = observer.status.nodes.find((n) => n.id === step.id);
  if (leaving === undefined) throw new Refused('there is no such node');
  const node = await observer.nodes.at(observer.addressOf(leaving), 'plan');
  if (await lacksMajority(node)) throw new Refused(NO_MAJORITY);
  await ask(node, 'DYNAMO', 'LEAVE');
  if ((await ask(node, 'DYNAMO', 'PLAN')) !== null) await ask(node, 'DYNAMO', 'COMMIT');
  return null;
}

/** Connects to a node that can plan the step. A node can't make a plan that leaves itself out. */
async function plannerOf(observer: Observer, step: Step): Promise<ToolConnection> {
  if (step.kind === 'join') return observer.nodes.any('plan');
  const other = observer.status.nodes.find((n) => n.id !== step.id && n.up && n.member);
  if (other === undefined)
    throw new Refused('no other member is up to take over the keys of this node: start one first');
  return observer.nodes.at(observer.addressOf(other), 'plan');
}

async function previewOn(node: ToolConnection, observer: Observer, step: Step): Promise<ShownPlan | null> {
  const plan = await ask(node, 'DYNAMO', 'PLAN', ...(step.kind === 'join' ? [] : ['REMOVE', step.id]));
  // Planning again discards the preview's plan, which would expel a running node if somebody committed it.
  if (step.kind === 'leave') await ask(node, 'DYNAMO', 'PLAN');
  if (plan === null) return null;
  const p = pairs(plan);
  const num = (value: Reply | undefined) => Number(value ?? 0);
  return {
    ...{ from: num(p['from']), to: num(p['to']), partitions: num(p['partitions']) },
    ...{ moved: num(p['partitions-moved']), copies: num(p['replicas-moved']) },
    ...(step.kind === 'remove' && p['warning'] !== undefined && { warning: String(p['warning']) }),
    nodes: listOf(p['nodes'])
      .map((n) => ({
        node: observer.nameOf(n['id']),
        change: String(n['change']),
        ...{ before: num(n['replicas-before']), after: num(n['replicas-after']) },
        ...{ gains: num(n['gains']), loses: num(n['loses']) },
      }))
      .sort((a, b) => byAddress({ address: a.node }, { address: b.node })),
  };
}
