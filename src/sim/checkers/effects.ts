/**
 * Compares the *side effects* of a contest, which are its keyspace events and cache invalidations, with those of a
 * single node. The search for one order (`one-order`) calls this file for each write that it places, so the replies and
 * the side effects must fit the same order.
 *
 * Each channel must have exactly the events of the single node. An invalidation must follow each key's last change, and
 * each read whose reply has become stale. Only these differences are allowed, which the manual states:
 * - A key's events may come in any order if a write has used it together with a key that may have another coordinator.
 * - `expired` and `hexpired` come late, but before the events of the next write to that key or field.
 * - An invalidation may come more than once, or without a change.
 * - A script's read is judged only if the script names the key.
 * - Unless the cluster is healthy from the start of a contest until 1 s after its end, events may be lost or out of
 *   order, and invalidations are not judged. A group's events must still never be doubled or false.
 */

/** A keyspace event. Each channel is about one key. */
export interface KeyEvent {
  channel: string;
  message: string;
  /** When it has arrived, in monotonic ms. */
  atMs: number;
}

/** What a single node has sent to its listeners because of one step. */
export interface SideEffects {
  events: readonly KeyEvent[];
  invalidated: readonly string[];
}

/** A client that would still answer from its cache at the end, because no invalidation has come for the key. */
export interface Keeper {
  who: string;
  key: string;
  /** Since when the client has kept the key, in monotonic ms. */
  sinceMs: number;
}

/** What the clients of the cluster have heard. */
export interface Heard {
  /** The events that no step has explained yet, in the order of their arrival. */
  events: readonly KeyEvent[];
  /** True if a failure may have lost events. No failure excuses an event too many. */
  mayLackEvents: boolean;
  /** Returns true if the events of this channel must have arrived in the order of the writes. */
  isOrdered(channel: string): boolean;
  keepers: readonly Keeper[];
}

/** Fits every order, so that only the replies are judged. */
export const NOTHING_HEARD: Heard = { events: [], mayLackEvents: true, isOrdered: () => false, keepers: [] };

/**
 * Returns what is left to explain after a step that was sent at `invokeMs` and has these side effects on a single node.
 * Returns a complaint if the clients of the cluster have heard something else.
 */
export function explain(heard: Heard, invokeMs: number, effects: SideEffects): Heard | string {
  const stale = heard.keepers.find(({ key, sinceMs }) => sinceMs < invokeMs && effects.invalidated.includes(key));
  if (stale !== undefined)
    return `invalidates ${stale.key}, which ${stale.who} has kept since ${stale.sinceMs.toFixed(1)},`;
  const events = [...heard.events];
  for (const event of effects.events) {
    const { channel, message } = event;
    const isOrdered = heard.isOrdered(channel);
    const at = events.findIndex((x) => x.channel === channel && (isOrdered || x.message === message));
    if (at >= 0 && events[at].message === message) events.splice(at, 1);
    else if (!heard.mayLackEvents) {
      const instead = events.filter((x) => x.channel === channel).map((x) => x.message);
      return `publishes ${showEvents([event])}, where the cluster goes on with [${instead.join(', ')}],`;
    }
  }
  return { ...heard, events };
}

export function showEvents(events: readonly KeyEvent[]): string {
  return events.map(({ channel, message }) => `${message} on ${channel.replace('\n', ' ')}`).join(', ');
}
