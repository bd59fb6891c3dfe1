/** The reasons for which a command can wait, and their counts. `server/execution/suspension` begins and ends every wait. */

/** Says for each reason what commands wait for. `INFO` and the manual show this table. */
export const WAIT_REASONS = {
  disk: 'their keys to be read from disk, or for long work that is done in slices',
  restart: 'their next run, because a run has found that they need more keys or a reply of another node',
  reply: 'the reply of work that they have started, as `WAIT` does',
  blocked: 'the result of a blocking command such as `BLPOP`',
  woken_client: 'a blocked client that was woken for one of their keys, and goes first',
  pause: 'the end of `CLIENT PAUSE`',
  output: "room in the node's output",
  memory: 'the disk to catch up with the writes',
  turn: 'their turn among the commands that store large results',
  checkpoint: 'a checkpoint that makes room on a full disk',
  held_key: 'a `SORT` that needs their key unchanged',
  moving_keys: 'their keys to move into or out of a key group',
  start: 'this node to serve, after its start or a stall',
  session: 'a majority to confirm that their session is not fenced',
  stop: 'the end of their connection, because this node is stopping',
  earlier_commands: 'the earlier commands of their connection',
  quorum_read: 'a read of their keys from other replicas',
  leases: 'leases on the keys of other nodes',
  leased_key: 'the end of a lease that another command has on one of their keys',
  handover: 'the last writes of the node that has coordinated their keys before',
  read_lease: 'the end of a read lease that this node has granted to the lead',
  rerun: 'an earlier write that was rolled back, and runs again',
  undecided_write: 'the outcome of an earlier write that may be rolled back',
  backlog: 'the replicas to acknowledge earlier writes',
  group: "their key group's keys to be loaded, or room in the group's log",
} as const;

export type WaitReason = keyof typeof WAIT_REASONS;
export type WaitCounts = Record<WaitReason, number>;

export function noWaits(): WaitCounts {
  return Object.fromEntries(Object.keys(WAIT_REASONS).map((reason) => [reason, 0])) as WaitCounts;
}

/** How often any server of this process has begun each kind of wait. The simulator shows by it what its runs reach. */
export const timesWaited = noWaits();
