/**
 * Sorts the commands of the command table by how random runs use them. The lists here hold only the exceptions, so a
 * new command is sent and judged without a change to this file.
 *
 * - A command on keys is *judged*: its replies must be those of a single node (`checkers/one-order`).
 * - Any other command is only *sent* (`chatter`). It must get one reply, which is not an internal error.
 * - A few commands are *left out*, because they would undo what a run is about.
 */
import type { CommandSpec } from '../../commands/core/command.ts';
import { CommandTable } from '../../commands/core/table.ts';
import { COMMANDS } from '../../commands/index.ts';

/** A command or subcommand that clients can send. */
export interface Entry {
  /** The name as `COMMAND` prints it, such as `get` or `client|list`. */
  readonly name: string;
  readonly spec: CommandSpec;
}

export const TABLE = new CommandTable(COMMANDS);

export const ENTRIES: readonly Entry[] = COMMANDS.filter((spec) => spec.internal === undefined).flatMap(
  (spec) =>
    spec.subcommands?.map((sub) => ({ name: `${spec.name}|${sub.name}`, spec: sub })) ?? [{ name: spec.name, spec }],
);

/** The commands that no random run sends, each with its reason. */
export const LEFT_OUT: Readonly<Record<string, string>> = {
  shutdown: 'Only the nemesis may stop a node, because it knows which failures a cluster must survive.',
  flushall: 'It would delete the keys that the checkers judge. FLUSHDB is sent in a database of its own.',
  debug: 'Its subcommands block, crash or damage a node on purpose.',
  pfselftest: 'It computes for seconds, and uses no key.',
  'cluster|forget': 'Only the nemesis changes the members.',
  'cluster|meet': 'Only the nemesis changes the members.',
  'dynamo|leave': 'Only the nemesis changes the members.',
  'dynamo|commit': 'Only the nemesis changes the members.',
  'dynamo|links': 'Only the nemesis cuts links, because the checkers must know when a cluster was healthy.',
  'dynamo|backup': 'The simulated disk makes no backups.',
  'dynamo|download': 'The simulated disk makes no backups.',
};

/**
 * The commands on keys that are sent, but whose replies are not compared with a single node's, each with its reason.
 */
export const NOT_JUDGED: Readonly<Record<string, string>> = {
  dget: 'A context names the nodes that have written. The checker `siblings` judges this command.',
  dset: 'A context names the nodes that have written. The checker `siblings` judges this command.',
  ddel: 'A context names the nodes that have written. The checker `siblings` judges this command.',
  'dynamo|peek': "It shows one node's own copy.",
  'dynamo|explain': 'It describes the nodes.',
  pfdebug: 'It shows and changes the encoding, which replicas may choose differently.',
  xidmprecord: 'What it records expires after some seconds, so the reply depends on the time.',
};

function hasKeys({ spec }: Entry): boolean {
  return (spec.keys ?? []).some(({ flags }) => !flags.includes('not_key'));
}

export const SENT = ENTRIES.filter(({ name }) => !(name in LEFT_OUT));

/** The commands that a contest draws from. Scripts and transactions are judged too, as containers of these commands. */
export const JUDGED = SENT.filter(
  (entry) => hasKeys(entry) && !(entry.name in NOT_JUDGED) && !['scripting', 'transactions'].includes(entry.spec.group),
);

export function entryNamed(name: string): Entry {
  const entry = ENTRIES.find((x) => x.name === name);
  if (entry === undefined) throw new Error(`no command has the name ${name}`);
  return entry;
}
