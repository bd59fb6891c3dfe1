// Finding keys, and the one that is looked at.
import { api } from './api.js';
import { MOST_STEPS } from './collection.js';
import { el, show } from './dom.js';
import { showKey } from './key.js';
import { bytesOf, count, lasts, nameOf, size } from './words.js';

let parts = null;
/** What was searched for last, and where the search goes on. */
let search = { asked: null, cursor: '0' };

const address = (db, text, key) => `#keys?${new URLSearchParams({ db, text, ...(key === null ? {} : { key }) })}`;

export function showKeys(section, state, query) {
  if (state.about === null) return;
  parts ??= build(section, state.about.databases);
  const db = query.get('db') ?? '0';
  const text = query.get('text') ?? '';
  const key = query.get('key');
  parts.db.value = db;
  if (document.activeElement !== parts.text) parts.text.value = text;
  section.classList.toggle('one', key !== null);
  const asked = JSON.stringify([db, text]);
  if (search.asked !== asked) {
    search = { asked, cursor: '0' };
    parts.list.replaceChildren();
    void more();
  }
  markCurrent(key);
  parts.back.href = address(db, text, null);
  if (key === null)
    show(parts.key, null, () => el('p', { class: 'muted centre' }, 'Choose a key to see what it holds.'));
  else void showKey(parts.key, state, Number(db), key);
}

function markCurrent(key) {
  for (const link of parts.list.querySelectorAll('a')) {
    if (link.keyName === key) link.setAttribute('aria-current', 'true');
    else link.removeAttribute('aria-current');
  }
}

function build(section, databases) {
  const go = (event) => {
    event.preventDefault();
    const next = address(db.value, text.value, null);
    if (location.hash === next) search.asked = null;
    location.hash = next;
    if (search.asked === null) dispatchEvent(new HashChangeEvent('hashchange'));
  };
  const numbers = [...new Set([0, ...databases])].sort((a, b) => a - b);
  const db = el(
    'select',
    { 'aria-label': 'Database', onchange: go },
    numbers.map((n) => el('option', { value: n }, `database ${n}`)),
  );
  db.hidden = numbers.length < 2;
  const text = el('input', {
    type: 'search',
    id: 'sought',
    placeholder: 'all keys',
    autocomplete: 'off',
    spellcheck: 'false',
    'aria-describedby': 'how',
  });
  const list = el('ul', { class: 'found' });
  const status = el('p', { class: 'muted', role: 'status' });
  const next = el('button', { type: 'button', onclick: () => more() }, 'Look for more');
  const back = el('a', { class: 'back' }, '← All keys');
  const key = el('div', { id: 'key' });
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
      ),
      list,
      status,
      next,
    ),
    el('div', { class: 'shown' }, back, key),
  );
  return { db, text, list, status, next, back, key };
}

async function more() {
  const { asked } = search;
  const [db, text] = JSON.parse(asked);
  parts.next.hidden = true;
  parts.status.textContent = 'Looking …';
  try {
    let found;
    for (let steps = 0; steps < MOST_STEPS; steps++) {
      found = await api('search', { db: Number(db), text: bytesOf(text), cursor: search.cursor });
      if (search.asked !== asked) return;
      search.cursor = found.cursor;
      if (found.keys.length > 0 || found.cursor === '0') break;
    }
    const there = new Set(Array.from(parts.list.querySelectorAll('a'), (a) => a.keyName));
    for (const key of found.keys) if (!there.has(key.key)) parts.list.append(row(db, text, key));
    const n = parts.list.childElementCount;
    const isAll = found.cursor === '0';
    parts.status.textContent =
      n === 0
        ? isAll
          ? 'No key has such a name.'
          : 'None yet, and not all have been looked at.'
        : `${count(n)} ${n === 1 ? 'key' : 'keys'}${isAll ? '' : ' so far'}`;
    parts.next.hidden = isAll;
    markCurrent(new URLSearchParams(location.hash.split('?')[1]).get('key'));
  } catch (error) {
    parts.status.textContent = error.message;
    parts.next.hidden = false;
  }
}

function row(db, text, { key, type, deadline, bytes }) {
  const facts = [type, bytes === null ? null : size(bytes), deadline === 0 ? null : lasts(deadline)].filter(
    (x) => x !== null,
  );
  const link = el(
    'a',
    { href: address(db, text, key) },
    el('span', { class: 'name' }, nameOf(key)),
    el('span', { class: 'muted' }, facts.join(' · ')),
  );
  link.keyName = key;
  return el('li', {}, link);
}
