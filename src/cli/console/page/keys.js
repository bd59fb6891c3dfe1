// The console's Keys view, which searches for keys and shows the selected key.
import { api } from './api.js';
import { MOST_STEPS } from './collection.js';
import { el, show } from './dom.js';
import { showKey } from './key.js';
import { KeyList } from './key-list.js';
import { askForNewKey } from './new-key.js';
import { bytesOf, count, textOf } from './words.js';

/** A search pauses when it has found this many more keys. */
const STEP_KEYS = 10_000;
/** The page holds at most this many key names. The next constant limits their total size in bytes. */
const MOST_KEYS = 100_000;
const MOST_NAME_BYTES = 32 * 1024 * 1024;

/** The choices of separators at which key names are split into folders. */
const SEPARATORS = {
  ':': 'Folders by :',
  '/': 'Folders by /',
  '.': 'Folders by .',
  ':/.': 'By : / .',
  '': 'Plain list',
};

/**
 * The parameters of the search in the page's URL.
 * @typedef {{db: string, text: string, siblings: boolean, separators: string}} Asked
 */

let parts = null;
/** @type {Asked} */
let asked;
/**
 * The latest search: the string that identifies it, the keys that it has found, and the cursor at which it continues.
 */
let search = newSearch(null);

/** @param {string | null} name */
function newSearch(name) {
  return { name, cursor: '0', isAll: false, names: /** @type {Set<string>} */ (new Set()), bytes: 0, note: '' };
}

/**
 * @param {Asked} asked
 * @param {string | null} key
 */
function address({ db, text, siblings, separators }, key = null) {
  const query = new URLSearchParams({ db, text });
  if (siblings) query.set('siblings', 'yes');
  if (separators !== ':') query.set('by', separators);
  if (key !== null) query.set('key', key);
  return `#keys?${query}`;
}

/**
 * @param {HTMLElement} section
 * @param {any} state
 * @param {URLSearchParams} query
 */
export function showKeys(section, state, query) {
  if (state.about === null) return;
  parts ??= build(section, state);
  const before = asked;
  const by = query.get('by');
  asked = {
    db: query.get('db') ?? '0',
    text: query.get('text') ?? '',
    siblings: query.has('siblings'),
    separators: Object.hasOwn(SEPARATORS, by) ? by : ':',
  };
  const key = query.get('key');
  showDatabases(state);
  showForm();
  section.classList.toggle('one', key !== null);
  parts.list.mark(key);
  // The search starts again after a typed command, because the command may have changed any key.
  const name = JSON.stringify([asked.db, asked.text, asked.siblings, state.linesRun]);
  if (search.name !== name) {
    search = newSearch(name);
    parts.list.clear();
    void more();
  } else if (before.separators !== asked.separators) draw();
  parts.back.href = address(asked);
  if (key === null)
    show(parts.key, null, () => el('p', { class: 'muted centre' }, 'Choose a key to see what it holds.'));
  else void showKey(parts.key, state, Number(asked.db), key);
}

/** Offers the databases that have keys, as of the latest poll. */
export function showDatabases({ about, overview }) {
  if (parts === null) return;
  const used = about.rights.select ? (overview?.databases ?? []) : [];
  const numbers = [...new Set([0, ...used, Number(asked.db)])].sort((a, b) => a - b);
  show(parts.db, numbers, () => numbers.map((n) => el('option', { value: n }, `database ${n}`)));
  parts.db.hidden = numbers.length < 2;
  if (parts.db.value !== asked.db) parts.db.value = asked.db;
}

function showForm() {
  if (document.activeElement !== parts.text) parts.text.value = asked.text;
  parts.siblings.checked = asked.siblings;
  parts.separators.value = asked.separators;
}

/**
 * @param {HTMLElement} section
 * @param {any} state
 */
function build(section, state) {
  /** @param {Event} event */
  const go = (event) => {
    event.preventDefault();
    const next = address({ db: db.value, text: text.value, siblings: siblings.checked, separators: separators.value });
    if (event.type === 'submit') search.name = null;
    if (location.hash === next) dispatchEvent(new HashChangeEvent('hashchange'));
    else location.hash = next;
  };
  const db = el('select', { 'aria-label': 'Database', onchange: go });
  const text = el('input', {
    type: 'search',
    id: 'sought',
    placeholder: 'all keys',
    autocomplete: 'off',
    spellcheck: 'false',
    'aria-describedby': 'how',
  });
  const siblings = el('input', { type: 'checkbox', onchange: go });
  const separators = el(
    'select',
    { 'aria-label': 'Folders', onchange: go },
    Object.entries(SEPARATORS).map(([value, label]) => el('option', { value }, label)),
  );
  const create = el(
    'button',
    { type: 'button', onclick: () => askForNewKey(Number(asked.db), state.about.maxTtlSeconds, made) },
    'New key …',
  );
  const list = new KeyList();
  const status = el('p', { class: 'muted', role: 'status' });
  const next = el('button', { type: 'button', onclick: () => more() }, 'Look for more');
  const back = el('a', { class: 'back' }, '← All keys');
  const key = el('div', { id: 'key' });
  key.addEventListener('keyread', ({ detail }) => keepUpWith(detail.db, detail.key, detail.found));
  section.append(
    el(
      'div',
      { class: 'card finder' },
      el(
        'form',
        { onsubmit: go, role: 'search' },
        el('label', { for: 'sought' }, 'Find keys'),
        el('div', { class: 'row' }, text, db, el('button', { type: 'submit', class: 'main' }, 'Find')),
        el('p', { class: 'muted', id: 'how' }, 'A part of the name, or a pattern: ', el('code', {}, 'user:*:cart')),
        el('label', { class: 'choice' }, siblings, 'Only keys with siblings'),
        el('div', { class: 'row apart' }, separators, state.about.rights.write ? create : null),
      ),
      list.element,
      status,
      next,
    ),
    el('div', { class: 'shown' }, back, key),
  );
  return { db, text, siblings, separators, list, status, next, back, key };
}

/**
 * Shows a key that was just created, and lists all keys beside it.
 * @param {string} key
 */
function made(key) {
  search.name = null;
  parts.key.shownFacts = null;
  const next = address({ ...asked, text: '', siblings: false }, key);
  if (location.hash === next) dispatchEvent(new HashChangeEvent('hashchange'));
  else location.hash = next;
}

/**
 * Updates the list after a key was read. A deleted key leaves the list, and so does a key whose siblings were resolved
 * if the search is for siblings.
 * @param {number} db
 * @param {string} key
 * @param {import('./key-list.js').Facts & {versions: unknown[], context: string}} found
 */
function keepUpWith(db, key, found) {
  if (db !== Number(asked.db)) return;
  parts.list.learn(key, { type: found.type, deadline: found.deadline, bytes: found.bytes, group: found.group });
  // A string without a context was too long for its versions to be read, so it may still have siblings.
  const isSettled = found.type !== 'string' || (found.context !== '' && found.versions.length < 2);
  if (!(found.type === 'none' || (asked.siblings && isSettled)) || !search.names.delete(key)) return;
  draw();
  showStatus();
}

function draw() {
  parts.list.draw({
    db: Number(asked.db),
    names: search.names,
    first: bytesOf(asked.text),
    isAll: search.isAll,
    separators: asked.separators,
    linkTo: (key) => address(asked, key),
    linkToAll: (prefix) => {
      const text = `${textOf(prefix)?.replace(/[*?[\\]/g, '\\$&')}*`;
      return textOf(prefix) === null || text === asked.text ? null : address({ ...asked, text });
    },
  });
}

const isFull = () => search.names.size >= MOST_KEYS || search.bytes >= MOST_NAME_BYTES;

function showStatus() {
  const { names, isAll, note } = search;
  const what = `${count(names.size)} ${names.size === 1 ? 'key' : 'keys'}${asked.siblings ? ' with siblings' : ''}`;
  const none = asked.siblings ? `No ${asked.text === '' ? '' : 'such '}key has siblings.` : 'No key has such a name.';
  let words = `${what} so far`;
  if (isAll) words = names.size === 0 ? none : what;
  else if (isFull()) words = `${what}: the page holds no more. Look in one folder, or for a part of the name.`;
  else if (names.size === 0) words = 'None yet, and not all have been looked at.';
  parts.status.textContent = note || words;
}

async function more() {
  const mine = search;
  const question = { db: Number(asked.db), text: bytesOf(asked.text), siblings: asked.siblings };
  const enough = mine.names.size + STEP_KEYS;
  parts.next.hidden = true;
  mine.note = 'Looking …';
  showStatus();
  try {
    for (let steps = 0; steps < MOST_STEPS && !mine.isAll && mine.names.size < enough && !isFull(); steps++) {
      const { keys, cursor } = await api('search', { ...question, cursor: mine.cursor });
      if (search !== mine) return;
      mine.cursor = cursor;
      mine.isAll = cursor === '0';
      for (const key of keys) {
        mine.names.add(key);
        mine.bytes += key.length;
      }
      if (keys.length > 0 || mine.isAll) draw();
    }
    mine.note = '';
  } catch (error) {
    if (search !== mine) return;
    mine.note = error.message;
  }
  showStatus();
  parts.next.hidden = mine.isAll || isFull();
}
