/**
 * Keys that a script in a cluster uses without having named them. They are added to its arguments. If this node has
 * them to itself anyway, the script continues. Otherwise it looks ahead for more (`commands/core/lookahead`), and runs
 * again.
 */
import { ReplyError } from '../../base/errors.ts';
import { MAX_UNNAMED_KEYS } from '../../base/limits.ts';
import type { Argv } from '../../resp/argv.ts';
import { type CommandContext, type NeededKey, RunAgain } from '../core/command.ts';
import { isStep, Lookahead, NIL } from '../core/lookahead.ts';
import type { Command } from '../core/table.ts';
import { addKeys, namedBy } from './transactions.ts';

export const TOO_MANY_KEYS = new ReplyError('ERR the script needs too many keys that it does not name');

/** For one run of a script. */
export class UnnamedKeys {
  private readonly c: CommandContext;
  /** The script is part of a transaction. */
  private readonly isPart: boolean;
  /** The keys that the whole command has named or needed; null until that is asked. */
  private known: Set<string> | null = null;
  /** Those that are not in its arguments yet. */
  private needed: NeededKey[] = [];
  private steps: Set<string> | null = null;

  constructor(c: CommandContext) {
    this.c = c;
    this.isPart = c.whole !== c.argv;
  }

  /** The script calls a command with keys. Returns a made-up reply if that must not run. */
  onCall(command: Command, part: Argv, db: number): Buffer | null {
    const { c } = this;
    const before = this.needed.length;
    let step = isStep(command) ? command.name : null;
    let mustAsk = false;
    let isCold = false;
    this.known ??= namedBy(c.whole, c.table);
    for (const i of c.table.keyPositions(command.spec, part) ?? []) {
      const key = part.str(i);
      const number = part.databaseOf(i, db);
      const database = c.keys.databasesByNumber[number];
      const name = `${number}:${key}`;
      if (step !== null) step += ` ${key.length}:${name}`;
      if (!this.known.has(name)) {
        this.known.add(name);
        this.needed.push([number, key]);
        if (!c.mayAlsoUse(database, key, part.slot(i, c.keys.groups))) mustAsk = true;
      }
      if (mustAsk || c.lookahead !== null) isCold ||= !c.keys.isResident(database, key, part.slot(i, c.keys.groups));
    }
    // a script's arguments and a transaction's count such keys in the same place
    const added = c.whole.int(1);
    if (!this.isPart && added + this.needed.length > MAX_UNNAMED_KEYS) {
      if (c.lookahead === null) throw TOO_MANY_KEYS;
      this.needed.length = before;
      throw new RunAgain();
    }
    if (c.lookahead === null && !mustAsk) {
      if (step !== null) (this.steps ??= new Set()).add(step);
      return null;
    }
    const now = c.server.clock.monotonic();
    c.lookahead ??= new Lookahead(this.steps ?? new Set(), added, now);
    c.lookahead.onCall(this.needed.length - before, now);
    if (c.lookahead.isOver(now) || command.follows || command.spec.findsKeys) throw new RunAgain();
    if (command.write) return c.lookahead.replyTo(command, step);
    return isCold ? NIL : null;
  }

  /** A command that the script has called has added keys to the arguments by itself. */
  onArgumentsChanged(): void {
    this.addToArguments();
    this.known = null;
  }

  addToArguments(): void {
    if (this.needed.length > 0) addKeys(this.c, this.needed.splice(0));
  }
}
