/**
 * Parses the options with which `BF.RESERVE` and `BF.INSERT` create a filter. As in Redis, the two commands have
 * different errors.
 */

import { parseDouble } from '../../base/double.ts';
import { ReplyError, wrongArity } from '../../base/errors.ts';
import { parseInt64 } from '../../base/integer.ts';
import { type Settings, USUAL_SETTINGS } from '../../crdt/collections/bloom-shape.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CommandContext } from '../core/command.ts';

export const MAX_CAPACITY = 2 ** 30;
export const MAX_EXPANSION = 32_768;
/** The highest error rate that is used. A higher rate is reduced to this one. */
const MAX_ERROR = 0.25;
const MAX_RESERVE_ARGUMENTS = 7;

export function wholeNumber(argv: Argv, i: number, bad: string): number {
  const n = parseInt64(argv.str(i));
  if (n === null) throw new ReplyError(bad);
  return Number(n);
}

function within(argv: Argv, i: number, least: number, most: number, bad: string, name?: string): number {
  const n = wholeNumber(argv, i, bad);
  if (n >= least && n <= most) return n;
  throw new ReplyError(name === undefined ? bad : `ERR ${name} must be in the range [${least}, ${most}]`);
}

function errorRate(argv: Argv, i: number, bad: string, outside = bad): number {
  const error = parseDouble(argv.str(i));
  if (!(error > 0 && error < 1)) throw new ReplyError(Number.isNaN(error) ? bad : outside);
  return Math.min(error, MAX_ERROR);
}

/** Parses the options of `BF.RESERVE`. As in Redis, unknown words are ignored. */
export function reserveSettings(c: CommandContext): Settings {
  const { argv } = c;
  if (argv.argc > MAX_RESERVE_ARGUMENTS) throw wrongArity('bf.reserve');
  const error = errorRate(argv, 2, 'ERR bad error rate', 'ERR error rate must be in the range (0.000000, 1.000000)');
  const capacity = within(argv, 3, 1, MAX_CAPACITY, 'ERR bad capacity', 'capacity');
  const find = (word: string) => [4, 5, 6].find((i) => i < argv.argc && argv.is(i, word));
  const isScaling = find('NONSCALING') === undefined;
  const at = find('EXPANSION');
  if (at === undefined) return { ...USUAL_SETTINGS, capacity, error, isScaling };
  if (at + 1 === argv.argc) throw new ReplyError('ERR no expansion');
  const expansion = within(argv, at + 1, 0, MAX_EXPANSION, 'ERR bad expansion', 'expansion');
  if (expansion > 0 && !isScaling) throw new ReplyError('Nonscaling filters cannot expand');
  return { capacity, error, expansion, isScaling: expansion > 0 };
}

/** Parses the options of `BF.INSERT`. The returned settings are null with `NOCREATE`. */
export function insertSettings(c: CommandContext): [settings: Settings | null, firstItem: number] {
  const { argv } = c;
  const settings = { ...USUAL_SETTINGS };
  let creates = true;
  let i = 1;
  const next = () => {
    if (++i === argv.argc) throw wrongArity('bf.insert');
    return i;
  };
  while (!argv.is(next(), 'ITEMS')) {
    if (argv.is(i, 'NOCREATE')) creates = false;
    else if (argv.is(i, 'NONSCALING')) settings.isScaling = false;
    else if (argv.is(i, 'ERROR')) settings.error = errorRate(argv, next(), 'Bad error rate');
    else if (argv.is(i, 'CAPACITY')) settings.capacity = within(argv, next(), 1, MAX_CAPACITY, 'Bad capacity');
    else if (argv.is(i, 'EXPANSION')) settings.expansion = within(argv, next(), 0, MAX_EXPANSION, 'Bad expansion');
    else throw new ReplyError('Unknown argument received');
  }
  if (settings.expansion === 0) settings.isScaling = false;
  return [creates ? settings : null, next()];
}
