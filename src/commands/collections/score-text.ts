/** Formats a score for a reply. The directive `shortest-doubles` chooses between `0.1` and `0.10000000000000001`. */
import { formatDigits, formatDouble } from '../../base/double.ts';
import type { CommandContext } from '../core/command.ts';

export function scoreText({ server }: CommandContext, score: number): string {
  return Number.isSafeInteger(score) || server.config.bool('shortest-doubles')
    ? formatDouble(score)
    : formatDigits(score, 17);
}
