// Shows a string. If concurrent writes have left siblings, shows them side by side until the user resolves them.
import { api } from './api.js';
import { compared } from './diff.js';
import { el, fragment } from './dom.js';
import { bytesOf, formattedJson, fromHex, hexLines, hexOf, moment, size, textOf } from './words.js';

/** JSON is indented only up to this many bytes, and a hex dump ends after as many. */
const SET_OUT_BYTES = 256 * 1024;

/** Chooses how a value is shown: as indented JSON, as text, or as a hex dump. */
function readable(bytes) {
  const text = textOf(bytes);
  if (text === null) return { form: 'bytes', text: hexLines(bytes.slice(0, SET_OUT_BYTES)) };
  const json = bytes.length > SET_OUT_BYTES ? null : formattedJson(text);
  return json === null ? { form: 'text', text } : { form: 'JSON', text: json };
}

/**
 * @param {{
 *   db: number, key: string, rights: any, found: any,
 *   render: (found: any, notice: {kind: string, text: string}) => void
 * }} shown
 */
export function showString(section, shown) {
  const { found } = shown;
  if (found.versions.length > 1) {
    section.append(fragment(siblings(shown)));
    return;
  }
  const [version] = found.versions;
  if (version === undefined) return;
  const { form, text } = readable(version.value);
  const isPart = found.context === '';
  const card = el(
    'section',
    { class: 'card', 'aria-label': 'Value' },
    el(
      'p',
      { class: 'muted' },
      [
        form,
        written(version),
        isPart ? `the first ${size(version.value.length)}: it is too long to be changed here` : null,
      ]
        .filter((x) => x)
        .join(' · '),
    ),
    el('pre', { tabindex: 0, 'aria-label': 'Value' }, text),
  );
  if (shown.rights.settle && !isPart) {
    const edit = el(
      'button',
      {
        type: 'button',
        onclick: () => {
          card.replaceChildren(editor(shown, version.value, 'Save', 'New value'));
          card.querySelector('textarea').focus();
        },
      },
      'Edit',
    );
    card.append(el('p', { class: 'buttons' }, edit));
  }
  section.append(card);
}

function written({ at, node }) {
  if (at === 0) return '';
  return `written ${moment(at)}${node === '' ? ' by a node that has left, or is down' : ` at ${node}`}`;
}

function siblings(shown) {
  const { versions } = shown.found;
  const texts = versions.map((v) => readable(v.value));
  const cards = versions.map((version, i) => {
    // Each version is compared with the latest one, and the latest with the second.
    const marked = compared(texts[i].text, texts[i === 0 ? 1 : 0].text);
    const keep = el(
      'button',
      { type: 'button', onclick: (event) => save(shown, version.value, event.target) },
      'Keep this one',
    );
    return el(
      'section',
      { class: 'card version', 'aria-label': `Version ${i + 1}` },
      el(
        'h3',
        {},
        `Version ${i + 1}`,
        i === 0 ? el('span', { class: 'muted' }, ' the latest: a plain GET shows it') : null,
      ),
      el('p', { class: 'muted' }, written(version)),
      el(
        'pre',
        { tabindex: 0, 'aria-label': `Value of version ${i + 1}` },
        marked.map(({ text, isOwn }) => (isOwn ? el('mark', {}, text) : text)),
      ),
      shown.rights.settle ? el('p', { class: 'buttons' }, keep) : null,
    );
  });
  return [
    el(
      'p',
      { class: 'notice' },
      `This key has ${versions.length} siblings, written by clients that had not seen each other's write. The differences are highlighted.`,
    ),
    el('div', { class: 'versions' }, cards),
    shown.rights.settle
      ? el(
          'section',
          { class: 'card', 'aria-label': 'Merged value' },
          editor(shown, versions[0].value, 'Save in place of all', 'Or write a new value that replaces them all'),
        )
      : null,
  ].filter((x) => x !== null);
}

/** Creates an editor for the value. Text is edited as it is, and anything else as hex digits. */
function editor(shown, bytes, label, title) {
  const text = textOf(bytes);
  const box = el('textarea', {
    id: 'edited',
    rows: Math.min(24, Math.max(4, (text ?? '').split('\n').length + 1)),
    spellcheck: 'false',
    value: text ?? hexOf(bytes),
  });
  const problem = el('p', { class: 'problem', role: 'alert' });
  const button = el(
    'button',
    {
      type: 'button',
      class: 'main',
      onclick: () => {
        const value = text === null ? fromHex(box.value) : bytesOf(box.value);
        problem.textContent = value === null ? 'These are not pairs of hex digits.' : '';
        if (value !== null) void save(shown, value, button, problem);
      },
    },
    label,
  );
  const json =
    text !== null && formattedJson(text) !== null
      ? el(
          'button',
          {
            type: 'button',
            onclick: () => {
              box.value = formattedJson(box.value) ?? box.value;
              box.rows = Math.min(24, box.value.split('\n').length + 1);
            },
          },
          'Format as JSON',
        )
      : null;
  const isOnly = shown.found.versions.length < 2;
  const back = isOnly
    ? el('button', { type: 'button', onclick: () => shown.render(shown.found, { kind: 'done', text: '' }) }, 'Cancel')
    : null;
  return el(
    'div',
    {},
    el('label', { for: 'edited' }, text === null ? `${title}, as hex` : title),
    box,
    problem,
    el('p', { class: 'buttons' }, button, json, back),
  );
}

/** Replaces only the versions that were shown. A value that another client has written meanwhile is kept and shown. */
async function save(shown, value, button, problem = null) {
  const { db, key, found, render } = shown;
  button.disabled = true;
  try {
    const now = await api('settle', { db, key, value, context: found.context, deadline: found.deadline });
    const isAlone = now.versions.length === 1 && now.versions[0].value === value;
    render(
      now,
      isAlone
        ? { kind: 'done', text: 'Saved.' }
        : {
            kind: 'late',
            text: 'Somebody else wrote the key at the same time. Both values are kept, and these are the versions now.',
          },
    );
  } catch (error) {
    button.disabled = false;
    if (problem === null) render(found, { kind: 'late', text: error.message });
    else problem.textContent = error.message;
  }
}
