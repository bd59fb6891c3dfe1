/**
 * Evaluates conditions on a string's current value, for SET, DELEX and DELIFEQ. A client may compare the value's digest
 * (DIGEST) instead of sending the whole value.
 */
import { ReplyError, wrongArity } from '../../base/errors.ts';
import { STRING } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { deleteKey } from '../core/args.ts';
import { type CommandContext, family, keyAt, RO_ACCESS } from '../core/command.ts';
import { CONDITION_WORDS } from '../core/table.ts';
import { xxh3 } from './xxh3.ts';

const DIGEST_LENGTH = 16;

const NO_DIGEST = new ReplyError(`ERR must be exactly ${DIGEST_LENGTH} hexadecimal characters`);
const NO_CONDITION = new ReplyError('ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE');
const NO_STRING = new ReplyError('ERR Key should be of string type if conditions are specified');
const WRONG_COUNT = wrongArity('delex');

/** Returns the condition that argument i names, or null if the argument is not a condition. */
export function conditionAt(argv: Argv, i: number): string | null {
  for (const word of CONDITION_WORDS) if (argv.is(i, word)) return word;
  return null;
}

function digestOf(o: StoredKey): string {
  return xxh3(Buffer.from(o.text(), 'latin1'));
}

/** Returns true if the string meets the condition. A missing key is unequal to every value and digest. */
export function isMet(condition: string, o: StoredKey | null, match: string): boolean {
  const isEqual = condition === 'IFEQ' || condition === 'IFDEQ';
  if (o === null) return !isEqual;
  if (condition === 'IFEQ' || condition === 'IFNE') return (o.text() === match) === isEqual;
  if (match.length !== DIGEST_LENGTH) throw NO_DIGEST;
  return (digestOf(o) === match.toLowerCase()) === isEqual;
}

/** Returns true if the key meets the condition in the arguments of DELEX. Throws if there is no valid one. */
function meetsArguments(argv: Argv, o: StoredKey): boolean {
  if (o.type !== STRING) throw NO_STRING;
  const condition = conditionAt(argv, 2);
  if (condition === null) throw NO_CONDITION;
  return isMet(condition, o, argv.str(3));
}

function delex(c: CommandContext): void {
  const { argv, keys, db } = c;
  if (argv.argc !== 2 && argv.argc !== 4) throw WRONG_COUNT;
  const o = keys.peekForWrite(db, argv.str(1), c.slot(1));
  const matches = o !== null && (argv.argc === 2 || meetsArguments(argv, o));
  if (matches) deleteKey(c, o);
  c.out.int(Number(matches));
}

function delifeq(c: CommandContext): void {
  const { argv, keys, db } = c;
  const o = keys.findStringForWrite(db, argv.str(1), c.slot(1));
  const matches = o !== null && isMet('IFEQ', o, argv.str(2));
  if (matches) deleteKey(c, o);
  c.out.int(Number(matches));
}

function digest(c: CommandContext): void {
  const o = c.keys.findString(c.db, c.argv.str(1), c.slot(1));
  if (o === null) c.out.nil();
  else c.out.bulk(digestOf(o));
}

export const conditionCommands = family({ group: 'string', categories: ['string'] }, [
  {
    name: 'delex',
    arity: -2,
    flags: ['write', 'fast'],
    keys: [keyAt(1, 'RW', 'delete', 'variable_flags')],
    summary: 'Deletes a key; a string only where it holds, or does not hold, a value, or one with a digest.',
    since: '8.4.0',
    complexity: 'O(1) for IFEQ/IFNE, O(N) for IFDEQ/IFDNE where N is the length of the string value.',
    syntax: 'key [IFEQ value | IFNE value | IFDEQ digest:integer | IFDNE digest:integer]',
    handler: delex,
  },
  {
    name: 'delifeq',
    arity: 3,
    flags: ['write'],
    keys: [keyAt(1, 'RM', 'access', 'delete')],
    summary: "Deletes a string that holds this value. It is Valkey's; Redis has DELEX.",
    since: '9.0.0',
    syntax: 'key value',
    handler: delifeq,
  },
  {
    name: 'digest',
    arity: 2,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Gives the digest of a string: XXH3, 16 hexadecimal digits.',
    since: '8.4.0',
    complexity: 'O(N) where N is the length of the string value.',
    syntax: 'key',
    handler: digest,
  },
]);
