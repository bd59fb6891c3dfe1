/**
 * Decides the fate of the commands that had no reply when their connection was lost.
 *
 * The invariant is that no write runs twice, so a write that was sent fails as *in doubt*. A read is sent again, unless
 * it could then see such a write that the program has sent after it. A pipeline or transaction is sent again whole or
 * not at all.
 */
import type { Command } from 'ioredis';
import { kindOf, nameOf } from './command-kinds.ts';
import { aborted, inDoubt } from './errors.ts';
import { copyOf, isSettled, positionInPipeline, rejectQuietly } from './ioredis-internals.ts';
import { LOST_MULTI, type Session, type Transaction } from './session.ts';

const NOT_REPEATED =
  'the connection was lost before the reply, and the command was not sent again; it has changed nothing';

export interface Rules {
  /** The value of `autoResendUnfulfilledCommands`. */
  readonly resends: boolean;
  /** True if the node has announced its stop, and so has closed a blocked connection by design. */
  readonly isStop: boolean;
}

/**
 * Fails the commands that must not be sent again. Returns the others in their order, and the number of those in doubt.
 * Plain ioredis never fails a command here, so libraries such as socket.io leave theirs without a handler.
 */
export function settleUnanswered(commands: readonly Command[], session: Session, rules: Rules) {
  const transactions = session.transactionsOf(commands);
  const transactionOf = (command: Command) => transactions.get(command) ?? null;
  const mayHaveWritten = (command: Command) => {
    const transaction = transactionOf(command);
    return transaction === null ? kindOf(command) === 'write' : isInDoubt(transaction);
  };
  const mayRepeat = (unit: readonly Command[], precedesDoubt: boolean) => {
    const [first] = unit;
    const standsAlone = unit.length === 1 && (rules.isStop || !positionInPipeline(first));
    if (standsAlone && kindOf(first) === 'blocking') return !transactionOf(first);
    const isWhole = !positionInPipeline(first) && (transactionOf(first)?.multi ?? first) === first;
    const hasWatch = unit.some((command) => transactionOf(command)?.isWatched && transactionOf(command)?.end);
    return isWhole && !precedesDoubt && !hasWatch && !unit.some(mayHaveWritten);
  };

  const units = unitsOf(commands, transactionOf);
  const lastDoubt = units.findLastIndex((unit) => unit.some(mayHaveWritten));
  const again: Command[] = [];
  let doubts = 0;
  for (const [i, unit] of units.entries()) {
    const isRepeated = rules.resends && !unit.every(isSettled) && mayRepeat(unit, i < lastDoubt);
    for (const command of unit) {
      const transaction = transactionOf(command);
      const kind = kindOf(command);
      // The commands that follow a setting rely on it, for example on its database.
      if (kind === 'setting' && transaction === null) again.push(copyOf(command));
      else if (isRepeated) again.push(command);
      else if (mayHaveWritten(command) || (transaction === null && kind === 'blocking')) {
        rejectQuietly(command, inDoubt());
        doubts++;
      } else if (kind === 'discard' || kind === 'unwatch') command.resolve(Buffer.from('OK'));
      else if (kind === 'exec' && transaction?.isWatched) command.resolve(null);
      else rejectQuietly(command, aborted(transaction === null ? NOT_REPEATED : LOST_MULTI));
    }
  }
  session.onClose(session.open !== null && again.includes(session.open.multi));
  return { again, doubts };
}

function isInDoubt({ end, hasWrites }: Transaction): boolean {
  return hasWrites && end !== null && nameOf(end) === 'exec';
}

/** Divides the commands into the runs that share a fate: single commands, pipelines and transactions. */
function unitsOf(commands: readonly Command[], transactionOf: (command: Command) => Transaction | null): Command[][] {
  const units: Command[][] = [];
  for (const [i, command] of commands.entries()) {
    const transaction = transactionOf(command);
    const before = commands[i - 1] as Command | undefined;
    const continuesPipeline = (positionInPipeline(command) ?? 0) > ((before && positionInPipeline(before)) ?? Infinity);
    if (before && (continuesPipeline || (transaction !== null && transaction === transactionOf(before))))
      units.at(-1)!.push(command);
    else units.push([command]);
  }
  return units;
}
