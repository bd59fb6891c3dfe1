/** The reasons for which a command can wait, and their counts. `server/execution/suspension` begins and ends every wait. */

/** Says for each reason what the command waits for. */
export const WAIT_REASONS = {
  disk: 'its keys to be read from disk, or long work that precedes it',
  restart: 'its next run, because a run has found that it needs more keys or a reply of another node',
  reply: 'the reply of work that it has started, as `WAIT` does',
  blocked: 'the result of a blocking command such as `BLPOP`',
  woken_client: 'a blocked client that was woken for one of its keys, and goes first',
  pause: 'the end of `CLIENT PAUSE`',
  output: "room in the node's output",
  memory: 'the disk to catch up with the writes',
  turn: 'its turn among the commands that store large results',
  checkpoint: 'a checkpoint that makes room on a full disk',
  held_key: 'a `SORT` that needs its key unchanged',
  moving_keys: 'its keys to move into or out of a key group',
  start: 'this node to serve, after its start or a stall',
  stop: 'nothing, because this node is stopping',
  earlier_commands: 'the earlier commands of its connection',
  quorum_read: 'a read of its keys from other replicas',
  leases: 'leases on the keys of other nodes',
  leased_key: 'the end of a lease that another command has on one of its keys',
  handover: 'the last writes of the node that has coordinated its keys before',
  rerun: 'an earlier write that was rolled back, and runs again',
  undecided_write: 'the outcome of an earlier write that may be rolled back',
  backlog: 'the replicas to acknowledge earlier writes',
  group: "its key group's keys to be loaded, or room in the group's log",
} as const;

export type WaitReason = keyof typeof WAIT_REASONS;
export type WaitCounts = Record<WaitReason, number>;

export function noWaits(): WaitCounts {
  return Object.fromEntries(Object.keys(WAIT_REASONS).map((reason) => [reason, 0])) as WaitCounts;
}

/** How often any server of this process has begun each kind of wait. The simulator shows by it what its runs reach. */
export const timesWaited = noWaits();
