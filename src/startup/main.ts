/**
 * The entry point of `bin/gramme-server`. It installs the signal handlers before it imports the server, because that
 * import is the slowest part of startup and a container may be stopped meanwhile.
 */
import { inlineLargerFunctions } from '../platform/os/compiler.ts';
import { Signals } from '../platform/os/signals.ts';

const signals = new Signals();

/**
 * Runs a server until it is told to stop. Resolves with the process's exit code.
 * @param defaults another command line, which `argv` and its file override
 */
export async function main(argv: string[], defaults: string[] = []): Promise<number> {
  inlineLargerFunctions();
  const { run } = await import('./run.ts');
  return run(argv, defaults, signals);
}
