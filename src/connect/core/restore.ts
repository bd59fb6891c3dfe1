/** Gives a new link the state of the program's connection. Until that has succeeded, the link takes no request. */

import { encode, fieldOf, NodeError, type Value, type Words } from '../wire/values.ts';
import type { Link, Step } from './link.ts';
import type { Request } from './request.ts';
import type { Scripts } from './scripts.ts';
import type { Settings } from './settings.ts';

/** Asks a node for a goodbye and for the ids of messages. Any error in reply is ignored. */
export const GREETING = ['CLIENT', 'CAPA', 'goodbye', 'message-ids'];

export const isRefusal = (reply: Value, code: string) => reply instanceof NodeError && reply.message.startsWith(code);

export function step(words: Words, accepts?: Step['accepts']): Step {
  return { bytes: encode(words), accepts };
}

/** Returns the request with the text of its script in place of the SHA1, if the link may lack that script. */
export function withScript(link: Link, request: Request, scripts: Scripts): Buffer | null {
  if (link.loaded === null || !request.name.startsWith('evalsha')) return null;
  const sha = request.word(1);
  const text = link.loaded.has(sha) ? undefined : scripts.textOf(sha);
  if (text === undefined) return null;
  // A queued script is loaded only if its transaction runs.
  if (request.transaction === null) link.loaded.add(sha);
  return encode([request.name.replace('sha', ''), text, ...request.words.slice(2)]);
}

export interface Restoration {
  readonly settings: Settings;
  readonly scripts: Scripts;
  /** True if the program has been told its id, and may name it in a `REDIRECT`. */
  readonly needsId: boolean;
  /** Called for a subscription to which the user has lost the right. Any other failure may be one of this node. */
  onDenied(error: Error): void;
}

export function restore(link: Link, restoration: Restoration, then: () => void): void {
  const { settings, scripts } = restoration;
  const { transaction } = settings;
  const queued = transaction?.phase === 'open' ? transaction.queued : null;
  const steps = [...loginSteps(link, restoration), ...listeningSteps(restoration)];
  if (queued !== null) steps.push(step(['MULTI']));
  // The queued commands leave only when `MULTI` is confirmed, or they might run at once. An error fails the `EXEC`.
  const again = (request: Request) => ({
    bytes: withScript(link, request, scripts) ?? request.bytes,
    accepts: () => true,
  });
  link.ask(steps, () => link.ask(queued?.map(again) ?? [], then));
}

function loginSteps(link: Link, { settings, needsId }: Restoration): Step[] {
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
    link.greeting = 'sent';
    const onReply = (reply: Value) => {
      if (isRefusal(reply, 'NOAUTH')) link.greeting = 'refused';
      return true;
    };
    steps.push(step(GREETING, onReply));
  }
  for (const words of lines.values()) steps.push(step(words));
  return steps;
}

function listeningSteps({ settings, onDenied }: Restoration): Step[] {
  const steps: Step[] = [];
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
