/**
 * Builds the shell command that restarts this server, which the console offers when the node is down. The command must
 * include all arguments: without its `--dir`, for example, the node would start empty.
 */
import { shellWord } from '../../base/logged-text.ts';
import { parseArguments, SECRET } from '../../config/config.ts';

/** Further directives to hide, beside those of `SECRET`. The new name of a renamed command is as good as a password. */
const ALSO_SECRET = /secret|pass|^rename-command$/;
const SEVERAL_WORDS = ['user', 'rename-command'];

/**
 * Returns a shell command that contains no secret. Each secret becomes a variable, and the shell refuses the command
 * until the variable is set.
 */
export function startCommand(directory: string, executable: string, args: readonly string[]): string {
  let count = 0;
  const words = args.flatMap((arg, i) => {
    // Only the parser knows which directive a word belongs to.
    const { settings } = parseArguments(args.slice(0, i + 1));
    const begins = settings.length > count;
    count = settings.length;
    const name = settings.at(-1)?.name ?? '';
    if (!SECRET.test(name) && !ALSO_SECRET.test(name)) return [shellWord(arg)];
    const value = `\${YOUR_${name.toUpperCase().replace(/\W/g, '_')}:?}`;
    return begins ? [shellWord(`--${name}`), SEVERAL_WORDS.includes(name) ? value : `"${value}"`] : [];
  });
  return `cd ${shellWord(directory)} && ${[shellWord(executable), ...words].join(' ')}`;
}

/** Returns this process's start command, or '' if systemd runs it or its configuration came through a pipe. */
export function ownStartCommand(args: readonly string[]): string {
  const isService = process.ppid === 1 && process.env['INVOCATION_ID'] !== undefined;
  return isService || parseArguments(args).file === '-' ? '' : startCommand(process.cwd(), process.argv[1], args);
}
