/**
 * What starts this server again, for the console to offer when it is down. It must have all arguments: without its
 * `--dir` the node would come back empty.
 */
import { parseArguments, SECRET } from '../../config/config.ts';

/** Beside SECRET: a command's new name is as good as a password. */
const ALSO_SECRET = /secret|pass|^rename-command$/;
const SEVERAL_WORDS = ['user', 'rename-command'];

/** The text as one word of a shell. */
export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** A secret becomes a variable, and the shell refuses the command until that is set. */
export function startCommand(directory: string, executable: string, args: readonly string[]): string {
  let count = 0;
  const words = args.flatMap((arg, i) => {
    // only the parser knows which directive a word belongs to
    const { settings } = parseArguments(args.slice(0, i + 1));
    const begins = settings.length > count;
    count = settings.length;
    const name = settings.at(-1)?.name ?? '';
    if (!SECRET.test(name) && !ALSO_SECRET.test(name)) return [shellWord(arg)];
    const variable = `\${YOUR_${name.toUpperCase().replace(/\W/g, '_')}:?}`;
    return begins ? [shellWord(`--${name}`), SEVERAL_WORDS.includes(name) ? variable : `"${variable}"`] : [];
  });
  return `cd ${shellWord(directory)} && ${[shellWord(executable), ...words].join(' ')}`;
}

/** '' where systemd starts it, under a user of its own, and where its configuration came through a pipe. */
export function ownStartCommand(args: readonly string[]): string {
  const isService = process.ppid === 1 && process.env['INVOCATION_ID'] !== undefined;
  return isService || parseArguments(args).file === '-' ? '' : startCommand(process.cwd(), process.argv[1], args);
}
