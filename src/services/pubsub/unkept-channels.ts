/**
 * Lists the channels on which the server itself publishes. Their messages go only to the nodes with subscribers, and no
 * node keeps them. So a subscriber that may hear one of them learns of a gap whenever it loses its node.
 */
import { literalPrefixOf } from '../../base/glob.ts';
import { CHANNEL, PATTERN, SHARD, type Subscriptions } from '../../connection/subscriptions.ts';

/** The beginnings of the channels of keyspace events, by their letters in `notify-keyspace-events`. */
export const EVENT_CHANNELS = {
  K: '__keyspace@',
  E: '__keyevent@',
  S: '__subkeyspace@',
  T: '__subkeyevent@',
  I: '__subkeyspaceitem@',
  V: '__subkeyspaceevent@',
} as const;
/** The channel of client-side caching, which no pattern hears. */
export const INVALIDATIONS = '__redis__:invalidate';

const PREFIXES: readonly string[] = Object.values(EVENT_CHANNELS);
const isOfEvents = (channel: string) => PREFIXES.some((prefix) => channel.startsWith(prefix));

function mayMatchEvents(pattern: string): boolean {
  const literal = literalPrefixOf(pattern);
  return isOfEvents(literal) || (literal !== pattern && PREFIXES.some((prefix) => prefix.startsWith(literal)));
}

/**
 * Returns true if these subscriptions may get a message that is not kept. Those of sharded channels never are.
 * @param hasEvents true if keyspace events are on
 */
export function mayHearUnkept({ names }: Subscriptions, hasEvents: boolean): boolean {
  if (names[SHARD].size > 0 || names[CHANNEL].has(INVALIDATIONS)) return true;
  return hasEvents && (names[CHANNEL].keys().some(isOfEvents) || names[PATTERN].keys().some(mayMatchEvents));
}
