/**
 * Implements `client-output-buffer-limit`: detects clients that read their output too slowly, so that they can be
 * closed before the output fills the memory.
 */

import type { Config } from '../config/config.ts';
import type { Client } from './client.ts';

/** Offsets of the client classes in the directive's words. Each has a name, a hard limit, a soft limit and seconds. */
const NORMAL = 0;
const PUBSUB = 8;

/** Returns true if the client's unsent output exceeds the limits of its class. Call it whenever that output grows. */
export function isTooSlow(client: Client, config: Config, now: number): boolean {
  const unsent = client.unsentBytes;
  if (unsent === 0) {
    client.output.slowSince = 0;
    return false;
  }
  const at = client.subscriptions === null ? NORMAL : PUBSUB;
  const [hard, soft, seconds] = config
    .list('client-output-buffer-limit')
    .slice(at + 1, at + 4)
    .map(Number);
  if (soft === 0 || unsent <= soft) client.output.slowSince = 0;
  else client.output.slowSince ||= now;
  const slowFor = client.output.slowSince === 0 ? -1 : (now - client.output.slowSince) / 1000;
  return (hard > 0 && unsent > hard) || slowFor > seconds;
}
