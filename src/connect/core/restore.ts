/**
 * Gives a new upstream connection the state of the program's connection. Until that has succeeded, the upstream
 * connection takes no request.
 */

import { encode, fieldOf, NodeError, type Value, type Words } from '../wire/values.ts';
import type { Heard } from './heard.ts';
import type { Request } from './request.ts';
import type { Scripts } from './scripts.ts';
import type { Settings } from './settings.ts';
import type { Step, UpstreamConnection } from './upstream-connection.ts';
import { OPEN_SESSION } from './upstream-session.ts';

/**
 * Asks a node for a goodbye, for the ids of messages, for what it takes to resume, and to answer for its whole cluster. Any error in reply is
 * ignored.
 */
export const GREETING = ['CLIENT', 'CAPA', 'goodbye', 'message-ids', 'resume', 'whole-cluster'];

/**
 * While an upstream connection is subscribed to this channel, `PUBSUB NUMSUB` waits, because it would count the
 * subscriber twice.
 */
const MOVING = '__gramme__:moving';

export const isRefusal = (reply: Value, code: string) => reply instanceof NodeError && reply.message.startsWith(code);

export function step(words: Words, accepts?: Step['accepts']): Step {
  return { bytes: encode(words), accepts };
}

export interface Restoration {
  readonly settings: Settings;
  readonly scripts: Scripts;
  readonly heard: Heard;
  /** Returns the bytes with which a queued command is sent again. */
  bytesOf(request: Request): Buffer;
  /** True if the subscriber's old upstream connection is still open. */
  readonly overlaps: boolean;
  /** True if the program has been told its id, and may name it in a `REDIRECT`. */
  readonly needsId: boolean;
  /** Called for a subscription to which the user has lost the right. Any other failure may be one of this node. */
  onDenied(error: Error): void;
  /**
   * Called when it is known whether the node replays all that the subscriber has missed.
   * @param isYoung true if the node lacks messages, and has started too recently to have as many as its peers
   */
  onResumed(isYoung: boolean): void;
  /**
   * True if the upstream connection opens a session. `resolve` settles the requests of a lost upstream connection
   * there, and then calls back.
   */
  readonly opensSession: boolean;
  resolve(then: () => void): void;
}

export function restore(upstream: UpstreamConnection, restoration: Restoration, then: () => void): void {
  const steps = loginSteps(upstream, restoration);
  const { session, host } = upstream;
  const opens = restoration.opensSession && session.isDue(host.sessions);
  const onToken = (reply: Value) => {
    session.begin(host.sessions);
    session.onReply(reply);
    return true;
  };
  if (opens) steps.push(step(OPEN_SESSION, onToken));
  upstream.ask(steps, () => restoration.resolve(() => restoreRest(upstream, restoration, then)));
}

function restoreRest(upstream: UpstreamConnection, restoration: Restoration, then: () => void): void {
  const { settings } = restoration;
  const { transaction } = settings;
  const queued = transaction?.phase === 'open' ? transaction.queued : null;
  const steps = listeningSteps(upstream, restoration);
  if (queued !== null) steps.push(step(['MULTI']));
  // The queued commands leave only when `MULTI` is confirmed, or they might run at once. An error fails the `EXEC`.
  const again = (request: Request) => ({
    bytes: restoration.bytesOf(request),
    accepts: () => true,
  });
  upstream.ask(steps, () => upstream.ask(queued?.map(again) ?? [], then));
}

/** Ends the restoration of an upstream connection, once any older upstream connection of its subscriber has closed. */
export function unmark(upstream: UpstreamConnection, then: () => void): void {
  upstream.ask(upstream.isMarked ? [step(['UNSUBSCRIBE', MOVING], () => true)] : [], then);
}

function loginSteps(upstream: UpstreamConnection, { settings, scripts, needsId }: Restoration): Step[] {
  const { login, protocol, lines } = settings;
  const noteId = (id: Value | undefined) => {
    if (typeof id === 'number') upstream.id = id;
    return typeof id === 'number';
  };
  const steps = login === null ? [] : [step(['AUTH', ...login])];
  if (protocol === 3) steps.push(step(['HELLO', '3'], (reply) => noteId(fieldOf(reply, 'id'))));
  else if (needsId) steps.push(step(['CLIENT', 'ID'], (reply) => noteId(reply) || isRefusal(reply, 'NOPERM')));
  // A circuit's first upstream connection is greeted behind the program's own login.
  if (upstream.loaded !== null && upstream.host.maySayGoodbye) {
    upstream.isGreeted = true;
    steps.push(step(GREETING, () => true));
  }
  for (const words of lines.values()) steps.push(step(words));
  for (const sha of settings.scripts) {
    const text = scripts.textOf(sha);
    if (text !== undefined) steps.push(step(['SCRIPT', 'LOAD', text], () => true));
  }
  return steps;
}

function listeningSteps(upstream: UpstreamConnection, restoration: Restoration): Step[] {
  const { settings, overlaps, onDenied } = restoration;
  // `PUBSUB NUMSUB` counts no patterns, and their user may lack the right to `SUBSCRIBE`.
  const isCounted = settings.subscribed > settings.subscriptions.psubscribe.size;
  upstream.isMarked =
    overlaps && isCounted && settings.transaction === null && upstream.host.report?.saysGoodbye === true;
  const steps = upstream.isMarked ? [step(['SUBSCRIBE', MOVING], () => true)] : [];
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
  return steps.concat(resumingSteps(upstream, restoration));
}

function resumingSteps(upstream: UpstreamConnection, { settings, heard, onResumed }: Restoration): Step[] {
  const { position } = heard;
  if (position === null || settings.subscribed === 0) return [];
  upstream.resumption = 'asked';
  const accepts = (reply: Value) => {
    upstream.resumption = reply === 'OK' ? 'complete' : 'none';
    if (reply instanceof NodeError) heard.forgetPosition();
    onResumed(reply === 'YOUNG');
    return true;
  };
  return [step(['DYNAMO', 'RESUME', position], accepts)];
}
