/** How replies print a score: `0.1` or `0.10000000000000001`, by `shortest-doubles`. */
import { formatAllDigits, formatDouble } from '../../base/double.ts';
import type { CommandContext } from '../core/command.ts';

export function scoreText({ server }: CommandContext, score: number): string {
  return Number.isSafeInteger(score) || server.config.bool('shortest-doubles')
    ? formatDouble(score)
    : formatAllDigits(score);
}
