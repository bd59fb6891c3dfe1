/**
 * Switches for mutation testing. Each switch plants a bug by disabling one rule that the design relies on, so that a
 * test can show that the simulator's checkers detect the bug. Each comment below describes the bug.
 *
 * All switches are off, and only the simulator's tests set them. They are plain fields of one object and are read only
 * where the rule is applied, so a check costs a load and a branch that is never taken.
 */
export const breaks = {
  /** A node drops a hint or a stray key once the home replica has the key in memory, before it is on that disk. */
  dropsUnsynced: false,
  /** A merge of two states keeps only the sibling with the latest timestamp. */
  joinsByTimestamp: false,
  /** Tombstones are reaped while some node still holds hints for the partition. */
  reapsDespiteHints: false,
  /** Tombstones are reaped while replicated writes or state transfers are in flight. */
  reapsDespiteFrames: false,
  /** Tombstones are reaped while the home replicas differ or other nodes still hold copies. */
  reapsDespiteCopies: false,
  /** A write claims to follow its node's previous write even across a crash, which hides writes that were lost. */
  hidesGaps: false,
  /** A replica forgets a removal that arrives before the write that it removes. */
  forgetsRemovals: false,
  /** The context tokens that clients get omit the remembered removals of writes that have not arrived yet. */
  tokensWithoutRemovals: false,
  /** A cluster member compacts the context of a key that it overwrites, which is only safe on a standalone node. */
  compactsAlone: false,
  /** A forwarded command is sent again even if the other members report that its write may have been applied. */
  resendsBlindly: false,
  /** A forwarded write is committed although no other node has accepted it. */
  standsAlone: false,
  /** A coordinator always assumes that it is in sync with its partitions. */
  assumesInSync: false,
  /** A replica's newer state is merged, but the reply that was computed from the older state is still sent. */
  repliesDespiteNewerState: false,
  /** A replica accepts a conditional write that was based on an older state than its own. */
  takesStale: false,
  /** Each node drops expired rows by its own clock, without replicating the removal. */
  dropsByOwnClock: false,
  /** Each node uses its own wall clock instead of the time that the cluster agrees on. */
  trustsOwnClock: false,
  /** A copy that has lost an entry is merged although its context is equal, so the loss spreads as a deletion. */
  joinsLosses: false,
  /** After a stall, a coordinator treats acknowledgements that it has not read yet as missing. */
  givesUpAfterStall: false,
  /** A node that was busy assumes that it is still in sync, although its peers may have missed its busy signals. */
  trustsBusySignals: false,
  /** A node whose main thread hangs keeps sending busy signals to its peers for ever. */
  waitsForHungNode: false,
  /** A grantor continues to serve the keys on which it has granted a lease. */
  servesGranted: false,
  /** A command's messages and notifications are sent while the command may still be rolled back and run again. */
  tellsAtOnce: false,
  /** Commands that announce writes, such as `PUBLISH`, do not wait for the earlier writes of their connection. */
  overtakesWrites: false,
  /** A forwarded command's messages are published by the node that ran it, instead of by the client's node. */
  publishesWhereRun: false,
  /** A record is sent to other sites before its write is committed. */
  feedsUndecided: false,
  /** A record goes to a node of the other site that does not coordinate its key. */
  feedsReplica: false,
  /** A node does not pass a record from another site on to the key's replicas. */
  keepsFeedToItself: false,
  /** A node that does not coordinate a partition drops its dirty flag (another site has missed a write) unsent. */
  losesDirtyFlags: false,
  /** Expired keys are removed without waiting for writes from other sites, which may have extended their TTL. */
  expiresWithoutSites: false,
  /** Tombstones are reaped without checking with the other sites. */
  reapsWithoutSites: false,
  /** A new site is linked even if its flush floors would delete existing keys. */
  takesStrangersFloors: false,
  /** A voter of a key group responds before its log is on disk. */
  votesFromMemory: false,
  /** A voter whose disk was rolled back keeps voting, even if its peers have detected the rollback. */
  votesAfterRollback: false,
  /** A new leader of a key group adopts the longest log, regardless of that log's ballot. */
  adoptsLongest: false,
  /** An entry is trimmed from a key group's log once it is decided, before a majority has it in its store. */
  settlesEarly: false,
  /** A journal batch holds no reply if any of its records is in a key group's log, although the others are not. */
  countsMixedBatchAsLogged: false,
  /** A read in a key group is answered without a majority confirming the leader's ballot. */
  readsUnconfirmed: false,
  /** A new leader that has missed entries starts serving without first comparing its store with other voters. */
  leadsUncompared: false,
  /** A key group changes its configuration before the new voters have received its keys. */
  changesVotersUncopied: false,
  /** A key group's coordinator runs a retried command without checking for the receipt of an earlier run. */
  repeatsBlindly: false,
  /** A missing receipt is taken as proof that a command has not run, although the table of receipts has a gap. */
  repeatsDespiteGap: false,
  /** A command that has written nothing runs again after a later write of its connection. */
  repeatsOvertaken: false,
  /** A delayed request runs although its command has been retried since. */
  runsStaleRequests: false,
  /** A node goes on serving the keys that a change of the list of groups moves. */
  servesMovingKeys: false,
  /** A node moves its keys to a new list of groups without waiting for the votes of all members. */
  movesWithoutVotes: false,
  /** A node forgets at a restart that it has voted for a change of the list of groups. */
  forgetsVote: false,
  /** A node hands stray keys over while other members may still place them by the former list of groups. */
  handsOverWhileMoving: false,
  /** A change of the list of groups ends before the moved keys have reached their new replicas. */
  endsMoveEarly: false,
  /** A node counts the votes for another change of the list of groups as votes for its own. */
  countsRivalVotes: false,
  /** A configuration file from before an online change of the list of groups counts as a request. */
  obeysOldFile: false,
  /** A walk over the keys goes on across a change of the list of groups. */
  walksAcrossMove: false,
  /** A node that has started or stalled coordinates all its partitions at once, without warming up. */
  takesOverAtOnce: false,
  /** The commands of a session go on after a change of routes, without a renewal. */
  skipsValidation: false,
  /**
   * A report counts as proof that a session's command has not run, although its records do not reach back far enough.
   */
  ignoresReach: false,
  /** A session's client is told the reply of a write that only one replica has accepted. */
  trustsOneReplica: false,
  /** Under `write-min-nodes 1`, a session's write is committed although no other node has accepted it. */
  decidesAlone: false,
  /** A write that one replica has is completed although a competing write has passed it. */
  ignoresLaterWrite: false,
  /** The replay for a subscriber that has moved leaves out the messages of one node. */
  replaysTooFew: false,
  /** A node that reaches no peer confirms a message that only it has. */
  confirmsLoneMessage: false,
  /** An append that must be synced resolves when the operating system has its record. */
  repliesBeforeSync: false,
  /** A single server replies to a write before the operating system has it. */
  repliesBeforeWrite: false,
  /** A start reads the records that a reused file of a log has from its earlier use. */
  readsReusedFiles: false,
  /** The lead relies on its last grants of a read lease without looking at a clock. */
  ignoresLeaseClock: false,
  /** A node that has granted a read lease writes before the lead has confirmed the revocation. */
  writesBeforeRevocation: false,
  /** The lead keeps its read lease after it has rolled a write back. */
  keepsLeaseAfterRollback: false,
  /** A part of a split read is answered although its keys have changed since its mark. */
  ignoresChangeNumbers: false,
  /** A part of a split read is answered although a key has expired between the origin's time and its own. */
  ignoresTimeOfRead: false,
  /** A part of a split read is answered although its node has another flush floor than the origin. */
  ignoresFloorOfRead: false,
  /** A split read is repeated without the later reads of its connection that share a key with it. */
  repeatsReadAlone: false,
};

export type Break = keyof typeof breaks;
