/** Collects each member's report on the key groups, and combines the reports for `gramme status` and the console. */

import type { HungPart } from '../../cluster/consensus/disk-watch.ts';
import { GROUP_STATES, type GroupState, type VoterState } from '../../cluster/group-status.ts';
import { groupProblems } from '../../status/group-health.ts';
import type { Problem } from '../../status/health.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { type Fields, listOf } from '../client/node-options.ts';
import { type ColocationView, colocationViewOf } from './colocation.ts';
import { groupChangeOf, groupChangeWords, isChangingKeys } from './group-change.ts';
import type { ClusterStatus, GroupChange, ListedGroup, NodeStatus } from './status-model.ts';

/** One node's report on the key groups. */
export interface GroupView {
  /** The rows of `DYNAMO GROUPS`, or null if the user may not run that command. */
  rows: Fields[] | null;
  isSettled: boolean;
  isListChanging: boolean;
  colocation?: ColocationView;
  change?: GroupChange;
}

export interface MemberGroups extends GroupView {
  address: string;
}

const words = (reply: Reply) => (reply as Reply[]).map(String);

/** Returns true if a node's `INFO dynamo` shows that all groups serve, and that neither voters nor the list change. */
export function areGroupsSettled(info: Record<string, string>): boolean {
  if (info['groups'] === undefined) return true;
  return (
    info['groups_serving'] === info['groups'] && info['groups_moving'] === '0' && info['groups_list_changing'] === '0'
  );
}

/** Asks a node for its key groups, but only if its `INFO` shows that there is something to report. */
export async function askGroups(
  node: Pick<ToolConnection, 'ask'>,
  info: Record<string, string>,
  timeoutMs: number,
): Promise<GroupView> {
  const count = (field: string) => Number(info[field] ?? 0);
  const askRows = () => node.ask(timeoutMs, 'DYNAMO', 'GROUPS').then(listOf, () => null);
  const askSet = () => node.ask(timeoutMs, 'DYNAMO', 'GROUPS', 'COLOCATED').then(colocationViewOf, () => undefined);
  const askChange = () => node.ask(timeoutMs, 'DYNAMO', 'GROUPS', 'CHANGE').then(groupChangeOf, () => undefined);
  const [rows, colocation, change] = await Promise.all([
    count('groups') > 0 ? askRows() : [],
    'colocated_prefixes' in info ? askSet() : undefined,
    'groups_change_under_way' in info ? askChange() : undefined,
  ]);
  return {
    change,
    rows,
    isSettled: areGroupsSettled(info),
    isListChanging: count('groups_list_changing') > 0,
    colocation,
  };
}

/**
 * Returns each key group as reported by the best-informed member: the one with the latest configuration, and among
 * those the one that reports the best state.
 */
export function groupsOf(members: readonly MemberGroups[], nodes: readonly NodeStatus[]): ListedGroup[] {
  const addressOf = (id: string) => nodes.find((n) => n.id === id)?.address ?? id.slice(0, 8);
  const told = members.flatMap(({ address, rows }) => (rows ?? []).map((row) => ({ address, row })));
  const rank = (row: Fields) => GROUP_STATES.indexOf(row['state'] as GroupState);
  told.sort((a, b) => Number(b.row['term']) - Number(a.row['term']) || rank(a.row) - rank(b.row));
  return [...new Set(told.map(({ row }) => String(row['name'])))].sort().map((name) => {
    const all = told.filter(({ row }) => row['name'] === name);
    const [{ row }] = all;
    return {
      name,
      prefixes: words(row['prefixes']),
      slot: Number(row['slot']),
      state: row['state'] as GroupState,
      term: Number(row['term']),
      voters: listOf(row['voters']).map(({ id, state, hangs }) => ({
        id: String(id),
        address: addressOf(String(id)),
        state: state as VoterState,
        hangs: (hangs ?? '') as HungPart,
      })),
      coordinator: row['coordinator'] === '' ? '' : addressOf(String(row['coordinator'])),
      hasMajority: row['majority'] === 1,
      votersAreHomes: row['voters-are-homes'] === 1,
      lossReportedAt: all.filter((x) => x.row['lost-writes'] === 1).map(({ address }) => address),
      notServedAt: all.filter((x) => x.row['state'] !== 'serving').map(({ address }) => address),
    };
  });
}

/** Returns the change of the list as the member that knows of the latest one reports it, if there has been a change. */
export function latestGroupChange(members: readonly MemberGroups[]): GroupChange | undefined {
  const all = members.flatMap(({ change }) => change ?? []).filter((x) => x.isUnderWay || x.lastOutcome !== 'none');
  return all.sort((a, b) => b.lastVersion - a.lastVersion || Number(b.isUnderWay) - Number(a.isUnderWay))[0];
}

function adviceOn({ obstacle, steps }: GroupChange): string {
  if (obstacle === '' && steps > 0)
    return 'wait until it has ended; commands on the keys of each step wait for a moment';
  if (obstacle === '') return 'wait until it has ended; commands on the keys that move wait or get TRYAGAIN';
  if (obstacle.endsWith(' is full'))
    return 'the change goes on when that disk has room. Enlarge it, or DEL keys that do not move. As a last resort, FLUSHDB and FLUSHALL work now at that member';
  return 'the change goes on by itself when that is mended. Replace or remove a member that is lost for good (docs/MEMBERS.md)';
}

function changeProblemsOf({ groupChange: change }: ClusterStatus): Problem[] {
  if (change === undefined || !isChangingKeys(change)) return [];
  return [{ what: `the list of groups is ${groupChangeWords(change)}`, advice: adviceOn(change) }];
}

export function groupProblemsOf(members: readonly MemberGroups[], status: ClusterStatus): Problem[] {
  const { groups = [], nodes, moving } = status;
  const absent = nodes.filter((n) => n.member && !n.up).map((n) => n.address);
  const isListChanging = members.some((member) => member.isListChanging);
  const changing = changeProblemsOf(status);
  // A new group has no voters until the change ends.
  const founded = groups.filter(({ state }) => state !== 'first-term' || changing.length === 0);
  const problems = groupProblems(founded, { absent, isListChanging, isMoving: moving > 0 });
  if (isListChanging || changing.length > 0) return [...changing, ...problems];
  for (const { name, state, notServedAt } of groups)
    if (state === 'serving' && notServedAt.length > 0)
      problems.push({
        what: `the group ${name} is not served at ${notServedAt.join(', ')}`,
        advice: 'look at the links from there to its coordinator; clients of the other nodes are served',
      });
  for (const { address, rows, isSettled } of members)
    if (rows === null && !isSettled)
      problems.push({
        what: `${address} has a group that does not serve, or whose voters change`,
        advice: 'run gramme status as a user who may run DYNAMO GROUPS, to see which group and why',
      });
  return problems;
}
