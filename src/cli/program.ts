/** The frame of the `gramme` tool: its own options, and the rules that turn a command's outcome into an exit code. */
import { constants } from 'node:os';
import { Command, CommanderError } from 'commander';
import { VERSION } from '../base/version.ts';
import { UsageError } from './client/usage-error.ts';

/** Returns the tool without any commands. */
export function emptyProgram(): Command {
  return new Command('gramme')
    .description('Looks after Gramme servers.')
    .version(VERSION, '-v, --version')
    .exitOverride()
    .showHelpAfterError()
    .helpOption('--help', 'show this help');
}

/**
 * Runs the command that the arguments name, and resolves with the exit code.
 * @param code returns the exit code of a command that has not thrown
 */
export async function runProgram(program: Command, argv: string[], code = () => 0): Promise<number> {
  // A reader that closes the pipe early, as in `gramme status | head`, is no failure once the command has its result.
  // Before that, the tool ends as SIGPIPE would end it.
  let isDone = false;
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') process.exit(isDone ? code() : 128 + constants.signals.SIGPIPE);
    throw error;
  });
  if (argv.length === 0) {
    program.outputHelp();
    return 0;
  }
  try {
    await program.parseAsync(argv, { from: 'user' });
    isDone = true;
    return code();
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2;
    process.stderr.write(`gramme: ${error instanceof Error ? error.message : String(error)}\n`);
    return error instanceof UsageError ? 2 : 1;
  }
}
