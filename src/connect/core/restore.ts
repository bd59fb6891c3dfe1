/** Gives a new link the state of the program's connection. Until that has succeeded, the link takes no request. */

import { encode, fieldOf, NodeError, type Value, type Words } from '../wire/values.ts';
import type { Link, Step } from './link.ts';
import { OPEN_SESSION } from './link-session.ts';
import type { Request } from './request.ts';
import type { Scripts } from './scripts.ts';
import type { Settings } from './settings.ts';

/** Asks a node for a goodbye, for the ids of messages, and to answer for its whole cluster. Any error in reply is ignored. */
export const GREETING = ['CLIENT', 'CAPA', 'goodbye', 'message-ids', 'whole-cluster'];

/** While a link is subscribed to this channel, `PUBSUB NUMSUB` waits, because it would count the subscriber twice. */
const MOVING = '__gramme__:moving';

export const isRefusal = (reply: Value, code: string) => reply instanceof NodeError && reply.message.startsWith(code);

export function step(words: Words, accepts?: Step['accepts']): Step {
  return { bytes: encode(words), accepts };
}

export interface Restoration {
  readonly settings: Settings;
  readonly scripts: Scripts;
  /** Returns the bytes with which a queued command is sent again. */
  bytesOf(request: Request): Buffer;
  /** True if the subscriber's old link is still open. */
  readonly overlaps: boolean;
  /** True if the program has been told its id, and may name it in a `REDIRECT`. */
  readonly needsId: boolean;
  /** Called for a subscription to which the user has lost the right. Any other failure may be one of this node. */
  onDenied(error: Error): void;
  /** True if the link opens a session. `resolve` settles the requests of a lost link there, and then calls back. */
  readonly opensSession: boolean;
  resolve(then: () => void): void;
}

export function restore(link: Link, restoration: Restoration, then: () => void): void {
  const steps = loginSteps(link, restoration);
  const { session, host } = link;
  const opens = restoration.opensSession && session.isDue(host.sessions);
  const onToken = (reply: Value) => {
    session.begin(host.sessions);
    session.onReply(reply);
    return true;
  };
  if (opens) steps.push(step(OPEN_SESSION, onToken));
  link.ask(steps, () => restoration.resolve(() => restoreRest(link, restoration, then)));
}

function restoreRest(link: Link, restoration: Restoration, then: () => void): void {
  const { settings } = restoration;
  const { transaction } = settings;
  const queued = transaction?.phase === 'open' ? transaction.queued : null;
  const steps = listeningSteps(link, restoration);
  if (queued !== null) steps.push(step(['MULTI']));
  // The queued commands leave only when `MULTI` is confirmed, or they might run at once. An error fails the `EXEC`.
  const again = (request: Request) => ({
    bytes: restoration.bytesOf(request),
    accepts: () => true,
  });
  link.ask(steps, () => link.ask(queued?.map(again) ?? [], then));
}

/** Ends the restoration of a link, once any older link of its subscriber has closed. */
export function unmark(link: Link, then: () => void): void {
  link.ask(link.isMarked ? [step(['UNSUBSCRIBE', MOVING], () => true)] : [], then);
}

function loginSteps(link: Link, { settings, scripts, needsId }: Restoration): Step[] {
  const { login, protocol, lines } = settings;
  const noteId = (id: Value | undefined) => {
    if (typeof id === 'number') link.id = id;
    return typeof id === 'number';
  };
  const steps = login === null ? [] : [step(['AUTH', ...login])];
  if (protocol === 3) steps.push(step(['HELLO', '3'], (reply) => noteId(fieldOf(reply, 'id'))));
  else if (needsId) steps.push(step(['CLIENT', 'ID'], (reply) => noteId(reply) || isRefusal(reply, 'NOPERM')));
  // A circuit's first link is greeted behind the program's own login.
  if (link.loaded !== null && link.host.maySayGoodbye) {
    link.isGreeted = true;
    steps.push(step(GREETING, () => true));
  }
  for (const words of lines.values()) steps.push(step(words));
  for (const sha of settings.scripts) {
    const text = scripts.textOf(sha);
    if (text !== undefined) steps.push(step(['SCRIPT', 'LOAD', text], () => true));
  }
  return steps;
}

function listeningSteps(link: Link, { settings, overlaps, onDenied }: Restoration): Step[] {
  link.isMarked = overlaps && settings.transaction === null && link.host.report?.saysGoodbye === true;
  const steps = link.isMarked ? [step(['SUBSCRIBE', MOVING], () => true)] : [];
  for (const [command, names] of Object.entries(settings.subscriptions))
    for (const name of names) {
      const accepts = (reply: Value) => {
        if (!isRefusal(reply, 'NOPERM')) return false;
        settings.setSubscribed(command, name, false);
        onDenied(reply as NodeError);
        return true;
      };
      steps.push(step([command, name], accepts));
    }
  if (settings.isMonitor) steps.push(step(['MONITOR']));
  return steps;
}
