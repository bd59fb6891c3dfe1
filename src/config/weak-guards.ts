/**
 * Finds *weak guards*: safety settings that can't have their intended effect at present, such as a `write-min-nodes`
 * above the number of replicas. The server still runs, because a growing cluster may meet the setting later. `INFO`,
 * `gramme status` and the log at startup report each weak guard.
 */
import type { Config } from './config.ts';
import { copiesAsked } from './replica-directives.ts';

export interface GuardFacts {
  /** Number of replicas of each key, and number of distinct machines among the members. */
  copies: number;
  hosts: number;
  /** True if the cluster has more members than a key has replicas. */
  isTooLargeForLead?: boolean;
  /** Anybody may log in as the default user. */
  isDefaultOpen: boolean;
  /** The names of the other sites. */
  sites: readonly string[];
}

/** Returns one sentence for each weak guard. */
export function weakGuards(config: Config, facts: GuardFacts): string[] {
  return [...ofCopies(config, facts), ...ofAccess(config, facts), ...ofSites(config, facts)];
}

const when = (is: boolean, sentence: string) => (is ? [sentence] : []);

function ofCopies(config: Config, { copies, hosts, isTooLargeForLead = false }: GuardFacts): string[] {
  // A server has these minimums so that they apply as soon as it gets a second member.
  const isOnlyMember = copies === 1 && config.num('cluster-n') > 1;
  const minimums = isOnlyMember ? [] : ['write-min-nodes', 'read-min-nodes'];
  const asked = {
    ...Object.fromEntries(minimums.map((name) => [name, config.num(name)])),
    'min-replicas-to-write': copiesAsked(config),
    'durable-writes': config.num('durable-writes') + 1,
  };
  const wantsDisk = config.get('appendfsync') === 'always' || config.num('durable-writes') > 0;
  return [
    ...Object.entries(asked).flatMap(([name, n]) =>
      when(n > copies, `${name} asks for more copies than there are (${copies}), so commands go on with fewer`),
    ),
    ...when(
      hosts < copies,
      'several replicas of a key are on one machine, since too few members differ in cluster-host',
    ),
    ...when(
      isTooLargeForLead && config.get('cluster-coordinators') === 'one',
      'cluster-coordinators one has no effect, because a lead needs every member to hold every key',
    ),
    ...when(
      wantsDisk && config.get('engine') === 'memory',
      'engine memory keeps nothing on disk, whatever appendfsync and durable-writes say',
    ),
  ];
}

function ofAccess(config: Config, { isDefaultOpen }: GuardFacts): string[] {
  return when(
    config.get('requirepass') !== '' && isDefaultOpen,
    'requirepass is set, but the default user has nopass and needs no password',
  );
}

function ofSites(config: Config, { sites }: GuardFacts): string[] {
  const own = config.get('site-name');
  const owners = new Set(config.list('site-owner').filter((_, i) => i % 2 === 1));
  return [...owners].flatMap((owner) => {
    const bearers = [own, ...sites].filter((name) => name === owner).length;
    return [
      ...when(bearers === 0, `site-owner names ${owner}, and no site is known by that name: its keys can't be written`),
      ...when(bearers > 1, `site-owner names ${owner}, and ${bearers} sites have that site-name: each writes its keys`),
    ];
  });
}
