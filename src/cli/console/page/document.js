// Shows a JSON document, or the values that a path matches in it. The text is never parsed, because parsing would round
// large integers and reorder members.
import { api } from './api.js';
import { el } from './dom.js';
import { bytesOf, indented, shortName, size } from './words.js';

const ROOT = '$';

/**
 * @typedef {{
 *   db: number, key: string, rights: any, change: (what: any) => Promise<void>, again: () => Promise<void>
 * }} Shown
 */

/** Decodes and indents JSON. Decoding is lenient, because a truncated text may end in the middle of a character. */
const setOut = (bytes) => indented(new TextDecoder().decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0))));

/** @param {Shown} shown */
export function showDocument(section, shown) {
  const path = el('input', {
    id: 'path',
    value: ROOT,
    autocomplete: 'off',
    autocapitalize: 'off',
    spellcheck: 'false',
  });
  const body = el('div', {});
  let latest = 0;
  const read = async () => {
    const [turn, asked] = [++latest, path.value.trim() || ROOT];
    const content = await api('document', { db: shown.db, key: shown.key, path: bytesOf(asked) }).then(
      (found) => (found.text === null ? outline(found.outline) : view(found, asked === ROOT, body, shown)),
      (error) => el('p', { class: 'problem', role: 'alert' }, error.message),
    );
    if (turn === latest) body.replaceChildren(content);
  };
  const onsubmit = (event) => {
    event.preventDefault();
    void read();
  };
  const form = el(
    'form',
    { class: 'path', onsubmit },
    el('label', { for: 'path' }, 'Path'),
    path,
    el('button', {}, 'Show'),
  );
  section.append(el('section', { class: 'card', 'aria-label': 'Document' }, form, body));
  void read();
}

function outline({ type, names }) {
  const example = { array: ', such as $[0:10]', object: ', such as $.name' }[type] ?? '';
  return el(
    'div',
    {},
    el('p', {}, `This ${type} is too large to be shown whole. Give the path of a part${example}.`),
    names.length > 0 ? el('pre', { tabindex: 0, 'aria-label': 'Members' }, names.map(shortName).join('\n')) : null,
  );
}

function view({ text, isCut }, isRoot, body, shown) {
  const edit = () => {
    body.replaceChildren(editor(text, shown));
    body.querySelector('textarea').focus();
  };
  const words = isCut
    ? `The first ${size(text.length)}: it is too long to be changed here.`
    : `${size(text.length)} of text`;
  return el(
    'div',
    {},
    el('p', { class: 'muted' }, words),
    el('pre', { tabindex: 0, 'aria-label': 'Value' }, setOut(text)),
    isRoot && !isCut && shown.rights.documents
      ? el('p', { class: 'buttons' }, el('button', { type: 'button', onclick: edit }, 'Edit'))
      : null,
  );
}

function editor(old, { change, again }) {
  const value = setOut(old);
  const rows = Math.min(24, Math.max(4, value.split('\n').length + 1));
  const box = el('textarea', { id: 'edited', rows, spellcheck: 'false', value });
  const problem = el('p', { class: 'problem', role: 'alert' });
  const save = async () => {
    button.disabled = true;
    try {
      await change({ do: 'set-document', value: bytesOf(box.value), old });
      await again();
    } catch (error) {
      problem.textContent = error.message;
      button.disabled = false;
    }
  };
  const button = el('button', { type: 'button', class: 'main', onclick: save }, 'Save');
  const cancel = el('button', { type: 'button', onclick: again }, 'Cancel');
  return el(
    'div',
    {},
    el('label', { for: 'edited' }, 'New document'),
    box,
    problem,
    el('p', { class: 'buttons' }, button, cancel),
  );
}
