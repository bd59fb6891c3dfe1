/** The text of `npm run sim -- --help`. It lists the simulator's options, features and faults. */
import { FAULTS, type Fault, NAMED_FAULTS, SITE_FAULTS } from '../faults/nemesis.ts';
import { FEATURES } from './plan.ts';

const FAULT_MEANINGS: Record<Fault, string> = {
  slow: 'The network is slow.',
  loss: 'The network loses packets.',
  break: 'Connections break.',
  cut: 'The network is partitioned.',
  clog: 'The traffic on some links is held up for a while.',
  swizzle: 'Nodes are clogged one by one, and released in another order.',
  pause: 'A process is stopped for a while.',
  stutter: 'All processes pause for a moment, again and again.',
  lead: 'Nodes change their minds about whether one node coordinates all keys.',
  kill: 'A process is killed.',
  power: 'A machine loses power.',
  clock: 'Clocks are off by up to 90 s, and one clock at a time by an hour, a day or a year.',
  full: 'A disk is full.',
  slowdisk: 'A disk is slow.',
  join: 'A node joins.',
  leave: 'A node leaves.',
  wipe: 'A node loses its disk.',
  link: 'One link is down, and both its ends reach all other nodes.',
  busy: "A node's main thread is blocked, while its beacon keeps running.",
  hungdisk: 'Calls to a disk, or only its fsyncs, do not return for up to 40 s.',
  rollback: 'A volume is put back to a snapshot, sometimes while other nodes are cut off.',
  outage: "A majority of a group's voters is killed.",
  'site-cut': 'A site is cut off from all others, from one other, in one direction, or on some links.',
  thin: 'Each link between sites carries between 1 and 9 KB a second.',
  'site-lost': 'The last site is destroyed some time after a DYNAMO SITES WAIT, and is forgotten.',
  address: 'A node is killed, and starts at another address.',
  'leave-kill': 'A node dies while it leaves. This needs more members than replicas.',
  'site-forget': 'A site that still runs is removed, perhaps while it is cut off.',
  checkpoint: 'A process ends during a checkpoint, or right after it.',
};

const rows = (entries: string[][]) => entries.map(([name, meaning]) => `  ${name.padEnd(22)}${meaning}`).join('\n');
const faultRows = (faults: readonly Fault[]) => rows(faults.map((fault) => [fault, FAULT_MEANINGS[fault]]));
const IN_ALL: readonly Fault[] = [...FAULTS, ...SITE_FAULTS];

export const HELP = `Usage: npm run sim -- (--seed N | --seeds A-B) [options]

Each seed draws whatever the options leave open. The exit code is 0 if every check has passed.

The run:
  --nodes 3,5           Sets the number of nodes. The seeds take several numbers in turn.
  --sites 3,1           Runs linked sites of these sizes. If it is repeated, the seeds take the shapes in turn.
  --seconds S           Injects faults for this many simulated seconds.
  --faults a,b          Sets the faults. It also takes "all" and "none".
  --features a,b        Sets the features. It also takes "all".
  --limits name=N,...   Lowers only these limits. "usual" keeps those of a real server.
  --strict              Judges the order of commands over the whole run. A network partition excuses nothing.
  --linearizable        Puts all keys into one key group. It implies --strict, and any process may die at any time.
  --mixed               Lets nodes join and leave during other faults.
  --regroup             Adds the feature "regroup" to those that the seed draws.
  --colocate            Like --regroup, but most changes move keys into or out of the colocated set.
  --parts BYTES         Splits the messages between nodes into parts of this size.

More work for the feature "keys". Each option takes its share of the operations, such as 0.3:
  --bursts              pipelines
  --multi               commands over several keys
  --transfers           transactions and scripts
  --messages            published messages, and subscribers that do not wait for their confirmations
  --jobs                queues whose jobs LMOVE takes to a second list
  --json                JSON documents with counters and growing arrays
  --groups              streams that a consumer group reads (not key groups)
  --direct              commands that go straight to a key's first replica; a fifth by default

Output:
  --trace               Prints every message, command, log line and fault.
  --history KEY         Prints what clients did to this key.
  --reached             Lists the limits that no run has reached, and counts the waits of commands by reason.

Other kinds of run:
  --operators N         Takes N actions of operators, such as moving addresses or restoring backups, in place of faults.
                        With --regroup, the list of groups changes before each action.
  --sessions            Runs programs on the real client core, with sessions. The seed draws everything else.
  --cuts                Like --sessions, but only the links of one node fail, on three, five or seven nodes.
  --moves               Like --sessions, but one node fails while keys enter or leave the colocated set.
  --reads               Checks that no read under a read lease is stale. The seed draws everything else.
  --splits              Checks that MGET, EXISTS and TOUCH are isolated on six nodes. The seed draws everything else.
  --wait-scenes         Plays the scenes of rare waits and of the ends of connections, and prints their digests.

Features:
${rows(Object.entries(FEATURES))}

The faults of "all":
${faultRows(FAULTS)}

With --sites, "all" also has these:
${faultRows(SITE_FAULTS)}

Faults that "all" leaves out. Runs with leave-kill or site-forget are long, and much faster with --features keys:
${faultRows(NAMED_FAULTS.filter((fault) => !IN_ALL.includes(fault)))}
`;
