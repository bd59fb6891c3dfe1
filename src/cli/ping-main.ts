/**
 * The entry point of `gramme ping`. Health checks run that command every few seconds, and loading the rest of the tool
 * would cost many times more than the check itself.
 */
import { addPingCommand } from './cluster/ping.ts';
import { emptyProgram, runProgram } from './program.ts';

/** Resolves with the exit code. The arguments begin with `ping`. */
export function main(argv: string[]): Promise<number> {
  const program = emptyProgram();
  addPingCommand(program);
  return runProgram(program, argv);
}
