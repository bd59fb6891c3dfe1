/**
 * Implements Redis's keyspace notifications (`notify-keyspace-events`), which publish changes of keys on Pub/Sub
 * channels. The node that makes a change publishes the notification, and only after the write is committed.
 */

import { EVENT_CLASSES } from '../config/value-forms.ts';
import { CHANNEL } from '../connection/subscriptions.ts';
import { EVENT_CHANNELS } from '../services/pubsub/unkept-channels.ts';
import type { Dispatch } from './execution/dispatch.ts';

/** Prefixes a name with its length. Names may contain any byte, so a separator alone could not delimit them. */
const withLength = (name: string) => `${name.length}:${name}`;

/**
 * Installs the listener that publishes notifications. `letters` is the value of `notify-keyspace-events`, which selects
 * the events and channels.
 */
export function publishKeyspaceEvents(dispatch: Dispatch, letters: string): void {
  const { keys, server } = dispatch;
  const { listener } = keys;
  const chosen = new Set(letters.replace('A', () => EVENT_CLASSES));
  const wantsKeys = /[KE]/.test(letters);
  listener.wantsFields = chosen.has('h') && /[STIV]/.test(letters);
  if (!wantsKeys && !listener.wantsFields) {
    listener.notify = null;
    return;
  }
  const publish = (channel: string, message: string) => {
    if (server.config.get('notify-keyspace-scope') === 'node') server.channels.outbox.publishLocally(channel, message);
    else server.channels.outbox.notify(CHANNEL, channel, message);
  };

  function publishFields(db: number, event: string, key: string, fields: readonly string[]): void {
    const list = fields.map(withLength).join();
    if (chosen.has('S')) publish(`${EVENT_CHANNELS.S}${db}__:${key}`, `${event}|${list}`);
    if (chosen.has('T')) publish(`${EVENT_CHANNELS.T}${db}__:${event}`, `${withLength(key)}|${list}`);
    // Subscribers take the first line break in the channel's name as the end of the key, so keys that contain a line
    // break are skipped.
    if (chosen.has('I') && !key.includes('\n'))
      for (const field of fields) publish(`${EVENT_CHANNELS.I}${db}__:${key}\n${field}`, event);
    if (chosen.has('V')) publish(`${EVENT_CHANNELS.V}${db}__:${event}|${key}`, list);
  }

  listener.notify = (database, event, key, kind, fields) => {
    // The `new` event (class `n`) is only for keys that a command creates here, not for keys that are replicated from
    // another node.
    if (!chosen.has(kind) || (kind === 'n' && !dispatch.isRunning)) return;
    if (!wantsKeys && fields === undefined) return;
    const db = keys.databasesByNumber.indexOf(database);
    const send = () => {
      if (chosen.has('K')) publish(`${EVENT_CHANNELS.K}${db}__:${key}`, event);
      if (chosen.has('E')) publish(`${EVENT_CHANNELS.E}${db}__:${event}`, key);
      if (fields !== undefined) publishFields(db, event, key, fields);
    };
    if (listener.removalEffects === null) dispatch.effect(send);
    else listener.removalEffects.push(send);
  };
}
