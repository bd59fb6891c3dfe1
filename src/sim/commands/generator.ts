/**
 * Makes random commands from the syntax strings of the command table. The generator chooses among a command's options,
 * and `vocabulary` supplies a value for each argument by its name.
 */
import { type Argument, parseSyntax } from '../../commands/core/syntax.ts';
import { Argv } from '../../resp/argv.ts';
import type { SeededRandom } from '../world/random.ts';
import { type Entry, TABLE } from './catalog.ts';
import { FORMS } from './forms.ts';
import { allows, type Scope, valueFor } from './vocabulary.ts';

/** The share of optional arguments that a command gets. */
const OPTION_SHARE = 0.35;
/** The share of commands in which one argument is replaced by a word that no command expects. */
const JUNK_SHARE = 0.03;
/** The arguments that count the repetitions of the next repeatable argument. */
const COUNTS = ['numkeys', 'numfields', 'numids'];
const REPETITIONS = [1, 1, 1, 2, 2, 3];

const parsed = new Map<Entry, Argument[]>();

/** Returns a random form of the command, all of whose keys are in the scope. */
export function generate(entry: Entry, scope: Scope): string[] {
  const { random } = scope;
  const name = entry.name.split('|');
  const forms = FORMS[entry.name];
  if (forms !== undefined) return [...name, ...random.pick(forms)(scope)];
  const syntax = parsed.getOrInsertComputed(entry, () => parseSyntax(entry.spec.syntax, entry.spec.keys?.length ?? 0));
  let words = [...name, ...new Sentence(entry, scope).all(syntax)];
  // Like `$`, the id `+` fixes a starting point before the wait. Such a command does not happen at one moment.
  if (entry.name === 'xread' && words.includes('BLOCK')) words = words.map((word) => (word === '+' ? '0' : word));
  if (words.length === name.length || random.next() >= JUNK_SHARE) return words;
  const spoilt = words.with(name.length + random.int(words.length - name.length), 'junk');
  return keysOf(spoilt).join() === keysOf(words).join() ? spoilt : words;
}

/** Returns the keys that a command names. */
export function keysOf(words: readonly string[]): string[] {
  const argv = Argv.from(words);
  const command = TABLE.resolve(argv);
  return (command && TABLE.keyPositions(command.spec, argv))?.map((i) => words[i]) ?? [];
}

/**
 * The arguments of one command. All its repeatable arguments are repeated equally often, so that their counts agree.
 */
class Sentence {
  private readonly entry: Entry;
  private readonly scope: Scope;
  private readonly random: SeededRandom;
  private readonly repetitions: number;

  constructor(entry: Entry, scope: Scope) {
    this.entry = entry;
    this.scope = scope;
    this.random = scope.random;
    this.repetitions = this.random.pick(REPETITIONS);
  }

  all(list: readonly Argument[]): string[] {
    const isPresent = (a: Argument) => !a.optional || (this.allows(a) && this.random.next() < shareOf(a));
    return list.filter(isPresent).flatMap((argument) => this.repeated(argument));
  }

  private allows({ token }: Argument): boolean {
    return token === undefined || allows(this.entry, token, this.scope);
  }

  private repeated(argument: Argument): string[] {
    const token = argument.token === undefined ? [] : [argument.token];
    const each = Array.from({ length: argument.multiple ? this.repetitions : 1 }, () => this.once(argument));
    return argument.multipleToken ? each.flatMap((words) => [...token, ...words]) : [...token, ...each.flat()];
  }

  private once(argument: Argument): string[] {
    if (argument.type === 'pure-token') return [];
    if (argument.type === 'block') return this.all(argument.arguments!);
    if (argument.type === 'oneof') {
      const choices = argument.arguments!.filter((choice) => this.allows(choice));
      return choices.length === 0 ? [] : this.repeated(this.random.pick(choices));
    }
    return [COUNTS.includes(argument.name) ? String(this.repetitions) : valueFor(this.entry, argument, this.scope)];
  }
}

/** Most commands do little without their optional list, as `PFADD` shows. */
function shareOf({ multiple, token }: Argument): number {
  return multiple && token === undefined ? 0.9 : OPTION_SHARE;
}
