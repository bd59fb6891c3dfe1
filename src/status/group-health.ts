/**
 * Describes what is wrong with a key group and what an operator can do, for `gramme status`, the console and the status
 * page.
 */

import type { HungPart } from '../cluster/consensus/disk-watch.ts';
import type { GroupState, VoterState } from '../cluster/group-status.ts';
import type { Problem } from './health.ts';

export interface SeenGroup {
  readonly name: string;
  readonly state: GroupState;
  readonly voters: readonly { readonly address: string; readonly state: VoterState; readonly hangs: HungPart }[];
  readonly votersAreHomes: boolean;
  /** The addresses of the nodes which report that the group may have lost acknowledged writes. */
  readonly lossReportedAt: readonly string[];
}

/** What is known of the rest of the cluster. */
export interface AroundGroups {
  /** The addresses of the members that do not answer. */
  readonly absent: readonly string[];
  readonly isListChanging: boolean;
  /** Partitions are in transfer. */
  readonly isMoving: boolean;
}

const OR_REPLACE = 'or replace a node that is lost for good: start a new one, then gramme plan --remove ID';

export function groupProblems(groups: readonly SeenGroup[], around: AroundGroups): Problem[] {
  if (!around.isListChanging)
    return [
      ...groups.flatMap((group) => problemOf(group, around) ?? []),
      ...hungDisks(groups),
      ...groups.flatMap(lossOf),
    ];
  return [
    {
      what: 'linearizable-keys has changed, and no key is served until all members are up with the new list',
      advice: waitForAll(around),
    },
  ];
}

const HUNG_CALLS: Record<Exclude<HungPart, ''>, string> = {
  reads: 'a read of data.db',
  checkpoints: 'a checkpoint',
  journal: 'a write or an fsync of the journal',
  log: 'a write of groups.db',
};

function hungDisks(groups: readonly SeenGroup[]): Problem[] {
  const voters = groups.flatMap((group) => group.voters);
  const calls = new Map(voters.flatMap(({ address, hangs }) => (hangs === '' ? [] : [[address, HUNG_CALLS[hangs]]])));
  return [...calls].map(([address, call]) => ({
    what: `${address} has a disk that hangs: ${call} does not finish`,
    advice: 'check its disk. Meanwhile other voters coordinate its groups, if a majority of their disks works',
  }));
}

function lossOf({ name, lossReportedAt }: SeenGroup): Problem[] {
  if (lossReportedAt.length === 0) return [];
  return [
    {
      what: `the group ${name} may have lost acknowledged writes, because a voter's disk was rolled back`,
      advice: `check the group's keys, and then run DYNAMO ACCEPT-LOSS at ${lossReportedAt.join(', ')} (docs/GROUPS.md)`,
    },
  ];
}

function waitForAll({ absent }: AroundGroups): string {
  if (absent.length === 0) return 'wait while the members hand over the keys; if it lasts, their logs say why';
  return `start ${absent.join(', ')} with the same linearizable-keys, ${OR_REPLACE}`;
}

function problemOf(group: SeenGroup, around: AroundGroups): Problem | null {
  const about = (what: string, advice: string) => ({ what: `the group ${group.name} ${what}`, advice });
  switch (group.state) {
    case 'list-changing':
    case 'first-term':
      return about('waits for its first configuration of voters, which needs all members', waitForAll(around));
    case 'no-majority':
      return about('has no majority, and serves nothing', regainMajority(group));
    case 'electing':
      return about(
        'has no coordinator, though a majority of its voters is up',
        'an election takes a second or two; if it lasts, look at the logs and disks of the voters',
      );
    case 'serving':
      if (group.votersAreHomes || around.isMoving) return null;
      return about(
        'has other voters than its replicas',
        around.absent.length === 0
          ? 'the replicas become its voters automatically; stop no node until then'
          : `the replicas become its voters when most of them are up: start ${around.absent.join(', ')}, ${OR_REPLACE}`,
      );
  }
}

function regainMajority({ name, voters }: SeenGroup): string {
  if (voters.length === 0) return 'start this node with the directives of its cluster';
  const force = `DYNAMO GROUPS FORCE ${name}, after which acknowledged writes may be missing (docs/TROUBLE.md#a-group-whose-majority-is-lost-for-good)`;
  const inState = (state: VoterState) => voters.filter((x) => x.state === state).map((x) => x.address);
  const replaced = inState('replaced');
  if (2 * replaced.length >= voters.length)
    return `the disks of ${replaced.join(', ')} were emptied or restored. Unless the former disks come back: ${force}`;
  return `start or reconnect ${inState('down').join(', ')}. Only if a majority is lost for good: ${force}`;
}
