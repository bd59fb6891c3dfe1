/** Prepares a user's text for a log or a message: shortens it for a log in memory, or quotes it for a shell. */

/** The most bytes of one text in such a log. */
const LOGGED_TEXT_BYTES = 16 * 1024;

export function loggedText(text: string): string {
  if (text.length <= LOGGED_TEXT_BYTES) return text;
  // A slice of a string would keep the whole string alive, so the beginning is copied.
  const beginning = Buffer.from(text.slice(0, LOGGED_TEXT_BYTES), 'latin1').latin1Slice();
  return `${beginning}... (${text.length - LOGGED_TEXT_BYTES} more bytes)`;
}

/** Quotes a text as one word for `sh`, unless it has no character with a meaning there. */
export function shellWord(text: string): string {
  return /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
