// Shows a string. If concurrent writes have left siblings, shows them side by side until the user resolves them.
import { api } from './api.js';
import { compared } from './diff.js';
import { el, fragment } from './dom.js';
import { valueBox } from './editor.js';
import {
  formattedJson,
  hexLines,
  lastsExactly,
  moment,
  size,
  textOf,
  withoutSpaces,
  withSpacesShown,
} from './words.js';

/** JSON is indented only up to this many bytes, and a hex dump ends after as many. */
const SET_OUT_BYTES = 256 * 1024;

const TOO_LONG = 'The value is too long to be edited here.';
const NOT_READ =
  'The key is too large to be edited here, and it may have siblings that are not shown. "Where is it?" counts them.';

const isWhole = (version) => version.value.length === version.size;

/**
 * Chooses how a version is shown: as indented JSON, as text, or as a hex dump. `part` says so if only the beginning is.
 * @param {boolean} showsSpaces true to leave text as it is, and make its white space visible
 */
function readable(version, showsSpaces = false) {
  const bytes = version.value;
  // A truncated text may end in the middle of a character.
  const text = textOf(isWhole(version) ? bytes : bytes.replace(/[\xc0-\xff][\x80-\xbf]{0,3}$/, ''));
  const shownBytes = text === null ? Math.min(bytes.length, SET_OUT_BYTES) : bytes.length;
  const part = shownBytes < version.size ? `only the first ${size(shownBytes)} of ${size(version.size)} are shown` : '';
  if (text === null) return { form: 'bytes', part, text: hexLines(bytes.slice(0, shownBytes)) };
  if (showsSpaces) return { form: 'text', part, text: withSpacesShown(text) };
  const json = bytes.length > SET_OUT_BYTES ? null : formattedJson(text);
  return json === null ? { form: 'text', part, text } : { form: 'JSON', part, text: json };
}

/** Creates a line of facts, without those that are empty. */
const facts = (...all) => el('p', { class: 'muted' }, all.filter((x) => x).join(' · '));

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
  const { form, part, text } = readable(version);
  const card = el(
    'section',
    { class: 'card', 'aria-label': 'Value' },
    facts(form, written(version), part),
    el('pre', { tabindex: 0, 'aria-label': 'Value' }, text),
    isWhole(version) && found.context !== '' ? null : facts(found.context === '' ? NOT_READ : TOO_LONG),
  );
  if (shown.rights.settle && isWhole(version) && found.context !== '') {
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
  const bare = versions.map(({ value }) => withoutSpaces(textOf(value) ?? value));
  const showsSpaces = new Set(bare).size < new Set(versions.map(({ value }) => value)).size;
  const texts = versions.map((version) => readable(version, showsSpaces));
  const cards = versions.map((version, i) => {
    // Each version is compared with the latest one, and the latest with the second.
    const marked = compared(texts[i].text, texts[i === 0 ? 1 : 0].text);
    const keep = el(
      'button',
      { type: 'button', onclick: (event) => save(shown, { digest: version.digest, at: version.at }, event.target) },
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
      facts(size(version.size), lastsExactly(version.deadline), written(version), texts[i].part),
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
      showsSpaces ? ' Some differ only in white space, so it is shown as ·, →, ← and ↵.' : null,
    ),
    el('div', { class: 'versions' }, cards),
    shown.rights.settle
      ? el(
          'section',
          { class: 'card', 'aria-label': 'Merged value' },
          versions.every(isWhole)
            ? [
                editor(shown, versions[0].value, 'Save in place of all', 'Or write a new value that replaces them all'),
                facts(versions.some((v) => v.deadline !== 0) && 'The new value gets the TTL of version 1.'),
              ]
            : facts('The values are too long to be edited here, but you can keep one of them.'),
        )
      : null,
  ].filter((x) => x !== null);
}

function editor(shown, bytes, label, title) {
  const text = textOf(bytes);
  const { label: heading, input: box, read } = valueBox('edited', title, bytes, 4);
  const problem = el('p', { class: 'problem', role: 'alert' });
  const button = el(
    'button',
    {
      type: 'button',
      class: 'main',
      onclick: () => {
        try {
          void save(shown, { value: read() }, button, problem);
        } catch (error) {
          problem.textContent = error.message;
        }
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
  return el('div', {}, heading, box, problem, el('p', { class: 'buttons' }, button, json, back));
}

/** Replaces only the versions that were shown. A value that another client has written meanwhile is kept and shown. */
async function save(shown, chosen, button, problem = null) {
  const { db, key, found, render } = shown;
  button.disabled = true;
  try {
    const digests = found.versions.map(({ digest }) => digest);
    const now = await api('settle', { db, key, chosen, context: found.context, digests });
    render(now, outcomeOf(now));
  } catch (error) {
    button.disabled = false;
    if (problem === null) render(found, { kind: 'late', text: error.message });
    else problem.textContent = error.message;
  }
}

/** Returns the notice for a key's state just after a value was saved. */
function outcomeOf({ versions, context, saved }) {
  const isThere = context === '' ? versions.length > 0 : versions.some(({ digest }) => digest === saved);
  if (isThere && versions.length === 1) return { kind: 'done', text: 'Saved.' };
  const text = isThere
    ? 'Somebody else wrote the key at the same time. Both values are kept, and these are the versions now.'
    : 'The value was saved, but the key has changed or expired since.';
  return { kind: 'late', text };
}
