// Sends the page's API requests to the console. The page's URL has the access key in its path, so relative URLs include
// the key too.

/** Sends a request, and resolves with its result. Rejects with an error whose message can be shown to the user. */
export async function api(question, asked = {}) {
  let answer;
  try {
    answer = await fetch(`api/${question}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(asked),
    });
  } catch {
    throw new Error(
      '`gramme console` does not answer: it may have been ended. Start it again, and use the new address.',
    );
  }
  const said = await answer.json().catch(() => ({ error: `the answer can't be read (${answer.status})` }));
  if (!answer.ok) throw new Error(said.error);
  return said;
}
