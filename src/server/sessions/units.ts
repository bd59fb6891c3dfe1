/** Reads the requests that a client passes to `DYNAMO RESOLVE`, and finds out what each of them may have done. */
import type { Command, CommandTable } from '../../commands/core/table.ts';
import { Argv } from '../../resp/argv.ts';
import { RequestParser } from '../../resp/parser.ts';

/**
 * What a request may have done. A later value includes the earlier ones.
 * - `none`: it has changed nothing but its connection.
 * - `messages`: it may have published messages, which its request spells out.
 * - `keys`: it may have written its keys.
 * - `found`: it is a script that names no key, and may have written any keys.
 * - `more`: it may have had an effect that only a node without other members records, as `FLUSHDB` has.
 * - `unknown`: it may have had an effect that nothing records, as `CONFIG SET` has.
 */
const EFFECTS = ['none', 'messages', 'keys', 'found', 'more', 'unknown'] as const;
export type Effect = (typeof EFFECTS)[number];

/** One command, or a whole transaction. Its outcome is recorded under the number of its last request. */
export interface Unit {
  /** The positions of its first and its last request among those of `RESOLVE`. */
  readonly first: number;
  last: number;
  readonly keys: string[];
  effect: Effect;
  /** True if it may use keys that it has not named: those of its own group, or any if it has named none. */
  usesAnyKey: boolean;
  /** True if its reply may follow a deadline, and its items may have been put back. */
  readonly isBlocking: boolean;
  /** True for a script or transaction, which may have left a note. */
  readonly mayHaveNote: boolean;
}

const HARMLESS = new Set(
  'ping echo time info select multi exec discard watch unwatch wait waitaof client|id client|caching'.split(' '),
);

/** These commands have the flag `readonly`, but a second run would do or return something else than the first. */
const NOT_REPEATABLE = /^(ft\.cursor|dynamo\|groups)/;

const isRead = ({ spec, write, fullName }: Command) =>
  spec.flags.includes('readonly') && !write && !NOT_REPEATABLE.test(fullName);

function effectOf(command: Command | null, keys: readonly string[]): Effect {
  if (command === null) return 'unknown';
  if (HARMLESS.has(command.fullName) || isRead(command)) return 'none';
  if (command.fullName === 'publish') return 'messages';
  // The commands of search run further commands, which have no stamp.
  if ((!command.mayReplicate && !command.becomes) || command.group === 'search') return 'unknown';
  if (keys.length === 0 && command.becomes) return 'found';
  return keys.length > 0 && !command.local ? 'keys' : 'more';
}

function usesAnyKey(command: Command | null, keys: readonly string[]): boolean {
  if (command === null) return true;
  if (HARMLESS.has(command.fullName)) return false;
  return (
    command.becomes || command.spec.findsKeys === true || (keys.length === 0 && (command.write || isRead(command)))
  );
}

/** Returns the command and the keys of a request. The command is null if the bytes are not exactly one known command. */
export function parse(
  table: CommandTable,
  request: Buffer,
): { command: Command | null; argv: Argv | null; keys: string[] } {
  const sent = new Argv();
  const isWhole = new RequestParser().next(sent, request, 0, request.length) === request.length && sent.argc > 0;
  const argv = isWhole ? table.fromClient(sent) : null;
  const command = argv && table.resolve(argv);
  if (command === null) return { command, argv, keys: [] };
  const hasArity = command.arity > 0 ? argv!.argc === command.arity : argv!.argc >= -command.arity;
  return { command, argv, keys: hasArity ? table.keysOf(command, argv!) : [] };
}

/** What the resolving node knows about scripts. */
export interface ScriptKnowledge {
  /** Returns true if a script's source shows that it uses only the keys that it names. */
  namesAllKeys(command: Command, argv: Argv): boolean;
  /** True if every gateway records a transaction that has a script and names no key. 0.11.0 does not. */
  readonly recordsKeyless: boolean;
}
const NO_KNOWLEDGE: ScriptKnowledge = { namesAllKeys: () => false, recordsKeyless: false };

export function unitsOf(table: CommandTable, requests: readonly Buffer[], scripts = NO_KNOWLEDGE): Unit[] {
  const withScripts = new Set<Unit>();
  const units: Unit[] = [];
  let transaction: Unit | null = null;
  for (const [i, request] of requests.entries()) {
    const { command, argv, keys } = parse(table, request);
    const name = command?.fullName;
    // An `EXEC` without its `MULTI` may have run anything.
    const known = name === 'exec' && transaction === null ? null : command;
    const isBlocking = known?.blocks ?? false;
    const mayHaveNote = name === 'multi' || (known?.becomes ?? false);
    const unit: Unit = transaction ?? {
      first: i,
      last: i,
      keys: [],
      effect: 'none',
      usesAnyKey: false,
      isBlocking,
      mayHaveNote,
    };
    if (transaction === null) units.push(unit);
    unit.last = i;
    for (const key of keys) unit.keys.push(key);
    unit.effect = EFFECTS[Math.max(EFFECTS.indexOf(unit.effect), EFFECTS.indexOf(effectIn(transaction, known, keys)))];
    const isScript = known?.group === 'scripting' && known.becomes;
    if (isScript) withScripts.add(unit);
    unit.usesAnyKey ||= usesAnyKey(known, keys) && !(isScript && keys.length > 0 && scripts.namesAllKeys(known, argv!));
    if (name === 'multi') transaction = unit;
    else if (name === 'exec' || name === 'discard' || name === 'reset') transaction = null;
  }
  for (const unit of units) {
    if (unit.effect === 'messages' && unit.keys.length > 0) unit.effect = 'keys';
    else if (unit.effect === 'keys' && unit.keys.length === 0)
      unit.effect = scripts.recordsKeyless && withScripts.has(unit) ? 'found' : 'more';
  }
  return units;
}

/** The messages and scripts of a transaction with keys have an effect only with its write or its note, so they need no record. */
function effectIn(transaction: Unit | null, command: Command | null, keys: readonly string[]): Effect {
  const effect = effectOf(command, keys);
  const isPart = effect === 'found' || (effect === 'more' && command!.group === 'pubsub');
  return transaction !== null && isPart ? 'keys' : effect;
}
