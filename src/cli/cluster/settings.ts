/**
 * Finds settings, users and releases that should be equal on all members but differ. Also finds safety settings that
 * cannot have their intended effect, called weak guards (docs/SETTINGS.md).
 */
import { GUARD_DIRECTIVES } from '../../config/cluster-directives.ts';
import { quoteWord } from '../../config/config.ts';
import { clockTime, type Problem } from '../../status/health.ts';
import type { ToolConnection } from '../client/connection.ts';
import { infoFields, listOf } from '../client/node-options.ts';
import type { ChangedSetting } from './status-model.ts';

export interface MemberInfo {
  address: string;
  info: Record<string, string>;
}

/** `gramme status` prints this many of the latest changes. */
const SHOWN_CHANGES = 8;

export const addressesOf = (members: readonly MemberInfo[]) => members.map(({ address }) => address).join(', ');

const releaseOf = ({ info }: MemberInfo) => info['gramme_version'];

/** Returns the addresses of the members that have each value, or null if all members have the same value. */
function sidesOf(members: readonly MemberInfo[], of: (member: MemberInfo) => string): Map<string, string> | null {
  const sides = [...Map.groupBy(members, of)];
  return sides.length > 1 ? new Map(sides.map(([value, side]) => [value, addressesOf(side)])) : null;
}

/** Compares a field of `INFO` that has a digest for each name. */
function differences(members: readonly MemberInfo[], field: string): { name: string; what: string }[] {
  const telling = members.filter(({ info }) => info[field] !== undefined);
  const digestsOf = ({ info }: MemberInfo) =>
    new Map(info[field].split(',').map((pair) => pair.split('=') as [string, string]));
  const names = new Set(telling.flatMap((member) => [...digestsOf(member).keys()]));
  return [...names].sort().flatMap((name) => {
    // A node has no digest for a default, and that of another release may be the value which the others have set.
    const releases = new Set(telling.filter((member) => digestsOf(member).has(name)).map(releaseOf));
    const compared = telling.filter((member) => releases.has(releaseOf(member)));
    const sides = sidesOf(compared, (member) => digestsOf(member).get(name) ?? '');
    if (sides === null) return [];
    const [first, ...others] = sides.values();
    const differ = name === 'users' ? 'the users differ' : `${name} differs`;
    return [{ name, what: `${differ} between ${first} and ${others.join(' and ')}` }];
  });
}

function releaseFinding(members: readonly MemberInfo[]): Problem[] {
  const sides = sidesOf(members, releaseOf);
  if (sides === null) return [];
  const words = [...sides].map(([release, who]) => `${release} at ${who}`);
  return [{ what: `the releases differ: ${words.join('; ')}`, advice: 'finish the upgrade (docs/UPGRADING.md)' }];
}

function guardFindings(members: readonly MemberInfo[]): Problem[] {
  const guardsOf = ({ info }: MemberInfo) =>
    Array.from({ length: Number(info['weak_guards'] ?? 0) }, (_, i) => info[`weak_guard${i}`]);
  return [...new Set(members.flatMap(guardsOf))].map((guard) => {
    const at = members.filter((member) => guardsOf(member).includes(guard)).map(({ address }) => address);
    return {
      what: at.length === members.length ? guard : `at ${at.join(', ')}: ${guard}`,
      advice: 'change the settings so that the directive can take effect, or remove the directive (docs/SETTINGS.md)',
    };
  });
}

/** Finds a value of `cluster-n` that the members have, but that is not in effect yet. */
function replicaCountFinding(members: readonly MemberInfo[], n: number): Problem[] {
  const [requested, ...others] = new Set(members.map(({ info }) => info['replicas_n']));
  if (requested === undefined || others.length > 0 || Number(requested) === n) return [];
  return [
    {
      what: `cluster-n is ${requested}, but the cluster still has N = ${n}`,
      advice: 'the change begins by itself when all members are up with that value',
    },
  ];
}

/**
 * Returns the findings about the members' settings. During a rolling upgrade all findings are only warnings, because
 * each step of an upgrade waits until the cluster has no problems.
 * @param n The number of replicas that is in effect.
 */
export function settingFindingsOf(
  members: readonly MemberInfo[],
  n: number,
): { problems: Problem[]; warnings: Problem[] } {
  const releases = releaseFinding(members);
  const ofCluster = differences(members, 'settings_of_cluster');
  const advised = ({ name, what }: { name: string; what: string }): Problem => ({
    what,
    advice:
      name === 'users'
        ? 'ACL LIST at each node shows the difference. ACL SETUSER, DELUSER or LOAD at the node that is right updates all nodes'
        : `CONFIG SET ${name} at any node sets one value on all nodes`,
  });
  // Users and limits that differ are only warnings, because they do not put acknowledged writes at risk.
  const isGuard = ({ name }: { name: string }) => GUARD_DIRECTIVES.includes(name);
  const ofNodes = differences(members, 'settings_of_node').map(({ what }) => ({
    what,
    advice: 'give all nodes the same line in their configuration',
  }));
  const sites = new Set(members.flatMap(({ info }) => info['site_owner_differs']?.split(',').filter(Boolean) ?? []));
  const ofSites = [...sites].map((site) => ({
    what: `site-owner differs between this site and ${site}, so both may write a key, or neither`,
    advice: 'CONFIG SET site-owner to the same value in each site',
  }));
  const serious = [...ofCluster.filter(isGuard).map(advised), ...ofSites, ...replicaCountFinding(members, n)];
  const warnings = [...ofCluster.filter((x) => !isGuard(x)).map(advised), ...ofNodes, ...guardFindings(members)];
  if (releases.length > 0) return { problems: [], warnings: [...releases, ...serious, ...warnings] };
  return { problems: serious, warnings };
}

/**
 * Returns the settings that were changed since the cluster began, the latest first. The list is empty if the user may
 * not see them.
 */
export async function askChangedSettings(node: ToolConnection): Promise<ChangedSetting[]> {
  const changed = Number(infoFields(String(await node.call('INFO', 'dynamo')))['settings_changed'] ?? 0);
  const rows = changed === 0 ? [] : listOf(await node.call('DYNAMO', 'SETTINGS').catch(() => null));
  return rows
    .filter(({ at }) => Number(at) > 0)
    .map(({ name, value, by, at }) => ({
      name: String(name),
      value: value === null ? null : String(value),
      by: String(by),
      at: Number(at),
    }));
}

export function settingLines(settings: readonly ChangedSetting[]): string[] {
  const words = (text: string) => text.split(' ').map(quoteWord).join(' ');
  const lines = settings.slice(0, SHOWN_CHANGES).flatMap(({ name, value, by, at }) => {
    const how = value === null ? 'is deleted' : name.startsWith('user ') ? 'is set' : words(value);
    return [`setting        ${words(name)} ${how}`, `               by ${words(by)}, ${clockTime(at, Date.now())}`];
  });
  const more = settings.length - SHOWN_CHANGES;
  return more > 0 ? [...lines, `               and ${more} earlier ones: DYNAMO SETTINGS lists all`] : lines;
}
