/**
 * Builds the shell command that restarts this server, which the console offers when the node is down. The command must
 * include all arguments: without its `--dir`, for example, the node would start empty.
 */
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { tryOr } from '../../base/errors.ts';
import { parseArguments, SECRET } from '../../config/config.ts';

/** Further directives to hide, beside those of `SECRET`. The new name of a renamed command is as good as a password. */
const ALSO_SECRET = /secret|pass|^rename-command$/;
const SEVERAL_WORDS = ['user', 'rename-command'];

/** Quotes a text as one shell word. */
export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * Returns the file that holds the cluster secret of these arguments, or null if there is none. `gramme local` keeps
 * such a file, named `secret`, beside the data directories of its nodes.
 */
function secretFileOf(directory: string, args: readonly string[]): string | null {
  const { settings } = parseArguments(args);
  const given = (name: string) => settings.findLast((setting) => setting.name === name)?.values[0];
  const file = resolve(directory, given('dir') ?? '.', '..', 'secret');
  const holdsSecret = () => statSync(file).isFile() && readFileSync(file, 'utf8').trim() === given('cluster-secret');
  return tryOr(holdsSecret, false) ? file : null;
}

/**
 * Returns a shell command that contains no secret. The command reads the cluster secret of `gramme local` from its
 * file. Any other secret becomes a variable, and the shell refuses the command until the variable is set.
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
    const file = name === 'cluster-secret' ? secretFileOf(directory, args) : null;
    const value = file === null ? `\${YOUR_${name.toUpperCase().replace(/\W/g, '_')}:?}` : `$(cat ${shellWord(file)})`;
    return begins ? [shellWord(`--${name}`), SEVERAL_WORDS.includes(name) ? value : `"${value}"`] : [];
  });
  return `cd ${shellWord(directory)} && ${[shellWord(executable), ...words].join(' ')}`;
}

/** Returns this process's start command, or '' if systemd runs it or its configuration came through a pipe. */
export function ownStartCommand(args: readonly string[]): string {
  const isService = process.ppid === 1 && process.env['INVOCATION_ID'] !== undefined;
  return isService || parseArguments(args).file === '-' ? '' : startCommand(process.cwd(), process.argv[1], args);
}
