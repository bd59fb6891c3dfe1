// Sends the page's API requests to the console. The page's URL has the access key in its path, so relative URLs include
// the key too.
import { sentenceOf } from './errors.js';

const ENDED =
  'The console does not answer, so it may have ended. Start gramme console again, and open its new address.';
const RESTARTED = 'The console has been started again, and has a new address. Open the address that it has printed.';

/** Sends a request, and resolves with its result. Rejects with an error whose message can be shown to the user. */
export async function api(question, asked = {}) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(asked) };
  const answer = await fetch(`api/${question}`, request).catch(() => null);
  if (answer?.status === 403) throw new Error(RESTARTED);
  const said = await answer?.json().catch(() => undefined);
  if (said === undefined) throw new Error(ENDED);
  if (!answer.ok) throw new Error(sentenceOf(said.error));
  return said;
}
