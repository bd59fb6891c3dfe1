// A text area for a value, which gives back the same bytes wherever the user has changed nothing.
import { el } from './dom.js';
import { bytesOf, fromHex, hexOf, textOf } from './words.js';

/** Stands for a carriage return, because a text area turns each one into a line feed. */
const RETURN = '←';

/**
 * Chooses the form in which a value is edited.
 * @returns {{note: string, text: string, encode: (edited: string) => string | null}}
 */
export function formOf(bytes) {
  const text = textOf(bytes);
  if (text === null || (text.includes('\r') && text.includes(RETURN)))
    return { note: ', as hex', text: hexOf(bytes), encode: fromHex };
  if (!text.includes('\r')) return { note: '', text, encode: bytesOf };
  const [note, stored, shown] = /\r(?!\n)|(?<!\r)\n/.test(text)
    ? [`, with ${RETURN} for \\r`, '\r', RETURN]
    : [', whose lines end in \\r\\n', '\r\n', '\n'];
  return { note, text: text.replaceAll(stored, shown), encode: (edited) => bytesOf(edited.replaceAll(shown, stored)) };
}

/** Creates a text area with its label. `read` returns the edited bytes, and throws if they can't be read. */
export function valueBox(id, title, bytes, leastRows = 2) {
  const { note, text, encode } = formOf(bytes);
  const rows = Math.min(6 * leastRows, Math.max(leastRows, text.split('\n').length + 1));
  const input = el('textarea', { id, rows, spellcheck: 'false', value: text });
  const read = () => {
    const value = encode(input.value);
    if (value === null) throw new Error('These are not pairs of hex digits.');
    return value;
  };
  return { label: el('label', { for: id }, title + note), input, read };
}
