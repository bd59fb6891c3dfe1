/**
 * `client-output-buffer-limit`: closes clients that take too little of what they are sent, before that fills the
 * memory.
 */

import type { Config } from '../config/config.ts';
import type { Client } from './client.ts';

/** Positions in the directive's words: the name, the hard limit, the soft one, and seconds of each class. */
const NORMAL = 0;
const PUBSUB = 8;

/** Does a client have more unsent output than its class may? Called whenever there may be more of it. */
export function isTooSlow(client: Client, config: Config, now: number): boolean {
  const unsent = client.connection.pending();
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
