/**
 * Refuses, by name, the options and expressions of Redis that Gramme lacks. Almost any word is a valid legacy path, so
 * without these checks a client would get a wrong answer in place of an error.
 */
import { ReplyError } from '../../base/errors.ts';
import { type Path, unsupportedInPath } from '../../json/path.ts';
import type { Argv } from '../../resp/argv.ts';

export const NO_FPHA = new ReplyError('ERR FPHA is not supported: numbers are kept as doubles');
const NO_FORMAT = new ReplyError('ERR FORMAT is not supported: values are given and returned as JSON text');
const FORMAT_NAME = /^(strings?|json|expand1?)$/;

/**
 * Throws if argument i is the option `FORMAT`. Documents often have a member `format`, so the word remains a path if it
 * is the only argument after the key, or if it is neither in capitals nor followed by the name of a format.
 */
export function refuseFormat(argv: Argv, i: number): void {
  if (argv.argc === 3 || !argv.is(i, 'FORMAT')) return;
  if (argv.str(i) === 'FORMAT' || (i + 1 < argv.argc && FORMAT_NAME.test(argv.lower(i + 1)))) throw NO_FORMAT;
}

/**
 * Throws if a path without matches is a projection in Redis 8.10, such as `$.a~` or `-$.a`. The parser cannot refuse
 * these paths, because they also name members such as `a~`.
 */
export function refuseProjection({ text }: Path): void {
  const operator = /^[-+](?=\$)|~$/.exec(text);
  if (operator !== null) throw unsupportedInPath(`the operator \`${operator[0]}\``);
}
