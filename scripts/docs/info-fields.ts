/**
 * The meaning of each field of `INFO` that Redis lacks, for docs/reference/METRICS.md.
 * `compat-tests/server/docs.test.ts` compares this table with the fields that running nodes report, so a new field
 * needs a line here.
 */

import { LARGE_CONTEXT_INTERVALS } from '../../src/base/limits.ts';
import { WAIT_REASONS } from '../../src/connection/wait-reasons.ts';

export interface FieldTopic {
  readonly title: string;
  /** The section of `INFO` that has the fields. */
  readonly section: string;
  readonly introduction: string;
  /** Maps a field's name to its meaning. `<n>` in a name stands for any number. */
  readonly fields: Readonly<Record<string, string>>;
}

export const INFO_TOPICS: readonly FieldTopic[] = [
  {
    title: 'The process',
    section: 'server',
    introduction: 'These fields identify the node.',
    fields: {
      gramme_version: 'The release of Gramme. `redis_version` is the release of Redis that it imitates.',
      runtime: 'The JavaScript runtime and its version.',
      node_id: 'The id of the node, which it keeps in its data directory.',
      start_command: 'The shell command that starts this node again, without secrets; empty if it is embedded.',
      availability_zone: 'The value of `availability-zone`, or else of `cluster-zone`.',
    },
  },
  {
    title: 'Paused clients',
    section: 'clients',
    introduction: 'These fields show the effect of `CLIENT PAUSE`.',
    fields: {
      paused_reason: '`client_pause` during a pause, otherwise `none`.',
      paused_actions: 'The commands that are held back: `all`, `write` or `none`.',
      paused_timeout_milliseconds: 'The time until the pause ends.',
    },
  },
  {
    title: 'Waiting commands',
    section: 'clients',
    introduction:
      'Each field counts the commands that wait for one thing now, including those that other nodes have forwarded. The ordinary wait of a reply for its replicas is not counted.',
    fields: Object.fromEntries(
      Object.entries(WAIT_REASONS).map(([name, what]) => [`waiting_${name}`, `They wait for ${what}.`]),
    ),
  },
  {
    title: 'Sessions',
    section: 'clients',
    introduction: 'A node counts the verdicts that it has given, wherever their sessions were.',
    fields: {
      sessions: 'The connections that have a session.',
      sessions_opened: 'The sessions since the start.',
      verdicts_reply: 'The unanswered requests that had run, and got their replies.',
      verdicts_again: 'Those that had not run, and were sent again.',
      verdicts_skipped: 'Those that had not run, but were overtaken by a later write.',
      verdicts_doubt: 'Those that stayed in doubt.',
    },
  },
  {
    title: 'The heap',
    section: 'memory',
    introduction: 'Gramme adds one field to those of Redis.',
    fields: { mem_heap_limit: 'The size in bytes to which the JavaScript heap may grow.' },
  },
  {
    title: 'Health',
    section: 'persistence',
    introduction:
      'A field that gives a reason is empty while all is well. A node without a disk lacks the four fields and metrics that measure it.',
    fields: {
      ready: '1 if the node is [ready](../MONITORING.md#probes), otherwise 0.',
      not_ready: 'Why the node is not ready.',
      cluster_trouble: "Why this node may not show all of its cluster's keys.",
      clock_trouble: 'What is wrong with the clock of this node or of a peer. The metric is 1 while something is.',
      clock_error_ms: "How far this machine's clock is ahead of the time that the node uses.",
      redis_files: "[Redis's files](../MIGRATING.md#take-over-a-directory) that still lie in `dir`.",
      disk_trouble: 'Why the disk refuses writes.',
      disk_size_bytes: 'The size of the file system that has the data.',
      disk_free_bytes: 'The free space that the node may use on it.',
      disk_used_percent: 'Its used share, as `df` counts it.',
      disk_full_in_seconds:
        'The time until it is full at the present rate; -1 without a forecast, or +Inf in the metric.',
    },
  },
  {
    title: 'Peers and the bus',
    section: 'cluster',
    introduction: 'The bus is the set of connections over which nodes talk to each other.',
    fields: {
      cluster_known_nodes: 'Nodes that this node knows, including itself.',
      cluster_size: 'Nodes that own partitions.',
      peers_alive: 'Other nodes that this node believes healthy.',
      peers_suspect: 'Other nodes that have not answered in time.',
      peers_down: 'Other nodes that are unreachable.',
      bus_links: 'Open connections with other nodes.',
      bus_bytes_in: 'Bytes received from other nodes.',
      bus_bytes_out: 'Bytes sent to other nodes.',
      bus_frames_in: 'Frames (messages) received from other nodes.',
      bus_frames_out: 'Frames sent to other nodes.',
      bus_queue_full: "Times that a message did not fit into a slow peer's queue, and had to wait.",
    },
  },
  {
    title: 'The ring',
    section: 'dynamo',
    introduction: 'A partition is a range of slots, and is the unit in which nodes hold keys.',
    fields: {
      members: 'Members of the cluster.',
      member: '1 if this node is one of them.',
      layout_version: 'The version of the ring that this node has.',
      slots: 'The number of slots.',
      partitions: 'The number of partitions.',
      replicas_n: "This node's `cluster-n`. `DYNAMO RING` has the number that is in effect.",
      partitions_held: 'Partitions of which this node is a replica.',
      partitions_coordinated: 'Partitions that this node coordinates now.',
      partitions_tenured:
        'Coordinated partitions that are in sync: the node knows that it has missed no write to them.',
      partitions_moving: 'Partitions whose new replicas do not have everything yet.',
      partitions_to_fetch: 'Moving partitions that this node has yet to fetch.',
      partitions_fetched: 'Partitions that this node has fetched as a new replica.',
      partitions_stray: 'Partitions of which this node holds keys without being a replica.',
      partitions_owed:
        'The same, but 0 if all those keys are copies that commands have leased, which no replica lacks.',
      single_coordinator: '1 while one node coordinates all keys (see `cluster-coordinators`).',
      takeover_percent:
        'Below 100 while the node [warms up](../CLUSTER.md#warming-nodes) and others coordinate some of its keys.',
    },
  },
  {
    title: 'Commands',
    section: 'dynamo',
    introduction: "A node runs a command itself, or forwards it to the coordinator of the command's key.",
    fields: {
      commands_local: 'Commands that this node ran as the coordinator.',
      commands_as_replica: 'Reads that this node answered as a replica.',
      commands_forwarded: 'Commands that this node forwarded.',
      commands_served_for_others: 'Commands that this node ran for other nodes.',
      commands_retried: 'Forwarded commands that were sent again.',
      commands_answered_by_writes: 'Forwarded commands whose reply arrived with the replicated write.',
      commands_answered_by_receipts:
        'Commands on a group that were repeated here after a failover, and got their original replies.',
      commands_freshened:
        'Commands that first read from R replicas, because the coordinator might have missed a write, or because of their option `R`.',
      commands_in_doubt: 'Commands whose clients were told `it may have run`.',
      commands_under_way: "Clients' commands that are in flight: accepted, and not answered yet.",
      inputs_held: "Times that a client's input had to wait for commands in flight.",
    },
  },
  {
    title: 'Leases',
    section: 'dynamo',
    introduction:
      'A command whose keys have several coordinators runs on one node, which acquires leases on the other keys. The names of these fields call a lease a "lend".',
    fields: {
      commands_borrowing: 'Commands that ran with leases.',
      commands_waited_for_lend: 'Commands that waited for a key that was leased to another node.',
      borrowed_prefixes:
        'Sets of key prefixes on which scripts have [recently acquired leases](../MONITORING.md#the-advice-to-declare-a-group).',
      lends_given: 'Leases granted to other nodes.',
      lends_taken: 'Leases acquired from other nodes.',
      lends_refused: 'Requests for a lease that this node refused.',
      lends_recalled: 'Leases revoked in favour of an older command.',
      lends_expired: 'Leases that expired before they were returned.',
      lends_late: 'Leases that were returned after they had ended.',
    },
  },
  {
    title: 'Replication',
    section: 'dynamo',
    introduction: 'In a healthy cluster, `acks_with_news`, `writes_undone` and `reruns` stay at 0.',
    fields: {
      events: 'Writes of keys, including those that came from other nodes.',
      actor: "The name under which this node's writes appear in causal contexts.",
      writes_replicated: 'Writes that this node sent to replicas.',
      writes_taken: 'Writes that this node received as a replica.',
      writes_degraded: 'Writes that fewer than W nodes acknowledged.',
      writes_failed: 'Writes that got fewer copies than they must have, and so the error `INDOUBT`.',
      writes_dropped: 'Writes that were given up because no replica had confirmed them.',
      writes_undone: 'Writes that were rolled back before the client got a reply.',
      reruns: 'Commands that were run again.',
      acks_with_news: 'Acknowledgements from replicas that had newer state than the coordinator.',
      reads_with_read_lease:
        'Reads that this node has answered alone, under its [read lease](../CONSISTENCY.md#read-leases).',
      reads_without_read_lease: 'Reads of ordinary keys that another replica had to confirm.',
      read_lease_revocations: 'Times that writes at this node waited for the end of a read lease that it had granted.',
      reads_compared: 'Reads for which this node compared its copy with that of a replica.',
      quorum_reads:
        'Reads of R replicas, made because the coordinator might have missed a write, or for the option `R`.',
      quorum_reads_hedged: 'Quorum reads that asked a further node because the first ones were slow.',
      quorum_reads_failed: 'Quorum reads that too few replicas answered.',
      reads_with_1_sibling: 'Reads that found a single version of their key.',
      'reads_with_<n>_siblings': 'Reads that found n [siblings](../MERGING.md), for n from 2 to 9.',
      reads_with_10_or_more_siblings: 'Reads that found 10 or more siblings.',
      changes_with_large_contexts: `Changes that left a key with a causal context of more than ${LARGE_CONTEXT_INTERVALS} intervals.`,
    },
  },
  {
    title: 'Repair',
    section: 'dynamo',
    introduction:
      'A replica that has missed writes gets them through hints, read repair, and anti-entropy, which compares the Merkle trees of two replicas.',
    fields: {
      hints_held: 'Keys that wait here for a replica that has missed writes to them.',
      hints_added: 'Hints that this node has recorded.',
      hints_delivered: 'Hinted keys that their replicas now have on disk.',
      read_repairs: 'Keys sent to a replica because a read found that it was behind.',
      states_sent: 'Whole states of keys that this node sent to other nodes.',
      states_received: 'Whole states of keys that this node received.',
      indexes_rebuilding: '1 while the node builds its search indexes after a start.',
      trees_ready: 'Merkle trees that are built, out of all partitions. Anti-entropy skips a partition without one.',
      exchange_rounds: 'Rounds of anti-entropy that this node has begun with a peer.',
      exchanges: 'Comparisons of one partition with one peer.',
      exchange_differences: 'Keys that anti-entropy found to differ.',
      exchange_bytes: 'Bytes that anti-entropy has exchanged.',
      keys_exchanged: 'Keys that anti-entropy has sent or fetched.',
      keys_damaged_elsewhere:
        'Keys of which two replicas had the same history but different data, so that one copy is damaged.',
      strays_handed_over: 'Keys that this node held without being a replica, and has passed to their replicas.',
      tombstones_reaped: 'Deleted keys whose tombstones have been removed for good.',
    },
  },
  {
    title: 'Key groups',
    section: 'dynamo',
    introduction: 'Only a node with [key groups](../GROUPS.md) reports these fields.',
    fields: {
      groups: 'Groups that are declared.',
      groups_serving: 'Groups that have a coordinator.',
      groups_voting: 'Groups in which this node has a vote.',
      groups_catching_up: 'Groups in which this node votes, and still fetches writes that it has missed.',
      groups_coordinated: 'Groups that this node coordinates.',
      groups_moving: 'Groups whose voters are about to change. They also count in `partitions_moving`.',
      groups_list_changing: '1 in the state `list-changing`, also after the last group was removed.',
      groups_change_under_way:
        '1 while the list of groups is changed online. It is also there without groups, once a change has begun.',
      group_ballots: 'Elections that this node has won. If it rises without restarts, links or disks are stalling.',
      group_commands: "Commands that this node has run through a group's log.",
    },
  },
  {
    title: 'Linked sites',
    section: 'dynamo',
    introduction: 'Only a node with [sites](../SITES.md) reports these fields. They leave out forgotten sites.',
    fields: {
      site_name: 'The name of this site.',
      sites: 'Other sites that are linked with this one.',
      sites_in_step: 'Other sites that get each write as it is made.',
      sites_unreachable: 'Other sites of which this node does not reach all keys.',
      site_lag_ms:
        'The longest lag of any other site. All sites have the writes of this node that are older than this.',
      'site<n>': 'One other site: its `name`, `id`, `state`, `nodes`, `linked_nodes` and `lag_ms`.',
      site_nodes_refused: 'Nodes of other sites that answer and are not admitted.',
      site_records_sent: 'Writes sent to other sites as they were made.',
      site_records_taken: 'Writes received from other sites as they were made.',
      site_records_dropped: 'Writes left to anti-entropy because a link was down or too slow. They are not lost.',
      site_keys_exchanged: 'Keys that anti-entropy with other sites has exchanged.',
      site_bytes_sent: 'Bytes sent to other sites.',
      site_bytes_received: 'Bytes received from other sites.',
      site_owner_differs: 'The sites whose `site-owner` differs from that of this site.',
    },
  },
  {
    title: 'Settings',
    section: 'dynamo',
    introduction: '`gramme status` uses these fields to find [settings](../SETTINGS.md) that differ between nodes.',
    fields: {
      settings_of_cluster: 'A digest of the users, and of each cluster-wide directive that differs from its default.',
      settings_of_node: 'The same for the directives that each node sets itself, but that should be equal.',
      settings_changed: 'Cluster-wide settings that have been changed.',
      weak_guards: 'Safety directives that cannot have their intended effect on this node.',
      'weak_guard<n>': 'The description of one such directive.',
    },
  },
  {
    title: 'Secrets and TLS',
    section: 'dynamo',
    introduction:
      '`gramme status` uses these fields to follow [a change of the secret or of TLS](../SECURITY.md#changes-node-by-node). Links are listed by the bus or site address of their other end.',
    fields: {
      tls_certificate_expires_in_seconds:
        "Time until the node's certificate expires, negative afterwards. Without TLS the field is empty, and the metric +Inf.",
      tls_certificate_issuer: 'The authority that has signed that certificate.',
      secret_changing: '1 while the node accepts two secrets.',
      links_with_old_secret: 'The links that use `cluster-secret` although the node has a `cluster-new-secret`.',
      tls_optional: '1 while the node accepts both TLS and plain text from other nodes.',
      links_without_tls: 'The links that are in plain text although the node offers TLS for them.',
      links_not_renewed: 'The links that the node fails to move to its present secrets and TLS settings.',
      link_renewal_trouble: 'Why the first of those links is not renewed.',
    },
  },
  {
    title: 'Storage',
    section: 'dynamo',
    introduction: 'A write goes to the journal first, and a checkpoint later moves it into the data file.',
    fields: {
      engine: 'The value of `engine`.',
      journal_policy: 'When the journal is synced to disk (`appendfsync`).',
      journal_backlog_bytes: 'Bytes of the journal that no checkpoint has moved into the data file yet.',
      journal_batches: 'Batches of writes that the journal has stored.',
      journal_fsyncs: 'Fsyncs of the journal.',
      replayed_events: 'Writes that the node replayed from the journal when it started.',
      folded_rows: 'Rows that checkpoints have written into the data file.',
      fold_last_ms: 'The duration of the last checkpoint.',
      resident_bytes: 'Estimated bytes of keys and values in memory.',
      resident_limit_bytes: 'The limit for `resident_bytes`.',
      keys_loaded: 'Keys that were read from disk into memory.',
      keys_unloaded: 'Keys that left memory and stay on disk.',
      leaves_loaded: 'Parts of large collections that were read from disk into memory.',
      leaves_unloaded: 'Parts of large collections that left memory and stay on disk.',
      warming_up: '1 while the node loads keys from disk into memory after a start.',
      keys_damaged: 'Keys that are damaged on disk, and not replaced yet.',
      keys_healed: 'Damaged rows that were replaced by a good copy.',
      scrubs: 'Completed passes of the scrub, which checks all rows on disk.',
      integrity_check: '`running` until the first scrub has ended, then `ok`; or a description of the trouble.',
    },
  },
  {
    title: 'Latency and background work',
    section: 'dynamo',
    introduction:
      "Latencies are measured within the node, so they leave out the client's network. Percentiles are accurate to an eighth. Each `wait_*` field has `count` and `ms` since the start, and `recent_count`, `recent_ms` and `recent_longest_ms` for the last 5 minutes ([Why is it slow?](../MONITORING.md#why-is-it-slow)).",
    fields: {
      sla_ms: 'The latency target, `sla-ms`.',
      sla_requests: 'Requests since the start or `CONFIG RESETSTAT`.',
      sla_attained: 'The percentage of those requests that were answered within the target.',
      sla_p50_ms: 'The median latency of the last minute.',
      sla_p99_ms: 'The 99th percentile of the last minute.',
      sla_p999_ms: 'The 99.9th percentile of the last minute.',
      wait_stall: 'Stalls of the event loop.',
      wait_disk: 'Waits for the disk.',
      wait_replicas: 'Waits for replicas.',
      wait_borrowing: 'Waits for leases on keys of other coordinators.',
      background_share: 'The share of time that [background work](../MONITORING.md#background-work) may take.',
      background_rested_ms: 'The time for which background work has paused in favour of clients.',
      background_worked_ms: 'The time that each kind of background work has taken.',
      history_events: 'Events that the node has [recorded](../MONITORING.md#what-happened) since its start.',
    },
  },
  {
    title: 'Events',
    section: 'events',
    introduction: 'You must ask for this section by name. `INFO everything` leaves it out.',
    fields: { 'event<n>': "One entry of the node's [list of events](../MONITORING.md#what-happened)." },
  },
];
