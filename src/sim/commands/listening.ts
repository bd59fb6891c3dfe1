/**
 * Lets a connection listen to side effects, and reads them from the push messages that it has got. The listener of a
 * contest and the model (`single-node`) both use this file, so that they listen in the same way.
 */
import type { KeyEvent } from '../checkers/effects.ts';
import type { Pushed, Words } from '../world/strict-client.ts';

/** The directive under which a node publishes every event, also on a channel for each field of a hash. */
export const ALL_EVENTS = ['notify-keyspace-events', 'KEIAnoc'];

/** Returns the commands after which a connection gets the invalidations of all keys with this prefix. */
export function broadcasting(prefix: string): Words[] {
  return [
    ['hello', '3'],
    ['client', 'tracking', 'on', 'bcast', 'prefix', prefix],
  ];
}

/** Returns the commands after which a connection gets the invalidations of the keys that it reads. */
export function tracking(): Words[] {
  return [
    ['hello', '3'],
    ['client', 'tracking', 'on'],
  ];
}

/** Returns the commands after which a connection gets the events and the invalidations of all keys with this prefix. */
export function listening(prefix: string): Words[] {
  return [...broadcasting(prefix), ['psubscribe', `__*keyspace*@?__:${prefix}*`]];
}

/**
 * Returns the keyspace events among these messages. A cluster publishes `hexpired` when it removes the field, which may
 * be after writes to other fields. So that event keeps its place only on the field's channel, and on the key's channel
 * it is returned as if it had a channel of its own.
 */
export function eventsIn(pushes: readonly Pushed[]): KeyEvent[] {
  return pushes
    .filter(({ items }) => items[0] === 'pmessage')
    .map(({ items, atMs }) => {
      const [channel, message] = items.slice(2).map(String);
      const isApart = message === 'hexpired' && channel.startsWith('__keyspace');
      return { channel: isApart ? `${channel} (apart)` : channel, message, atMs };
    });
}

/** Returns true if this message invalidates the key, by its name or with the whole cache. */
export function invalidates({ items: [kind, keys] }: Pushed, key: string): boolean {
  return kind === 'invalidate' && (!Array.isArray(keys) || keys.includes(key));
}
