// Shows hashes, lists, sets, sorted sets and streams, one page of items at a time.
import { api } from './api.js';
import { ask, el, fragment, table } from './dom.js';
import { bytesOf, count, formattedJson, fromHex, hexOf, nameOf, size, textOf } from './words.js';

/** A search that finds no item pauses after this many requests, until the user asks for more. */
export const MOST_STEPS = 15;

/** The columns of each type, and the changes that the page offers for it. */
const TYPES = {
  hash: {
    head: ['Field', 'Value'],
    filter: true,
    edit: 'set-field',
    remove: 'remove-field',
    add: 'set-field',
    label: 'Add a field …',
  },
  set: { head: ['Member'], filter: true, remove: 'remove-member', add: 'add-member', label: 'Add a member …' },
  zset: {
    head: ['Member', '#Score'],
    filter: true,
    edit: 'set-score',
    remove: 'remove-scored',
    add: 'set-score',
    label: 'Add a member …',
  },
  list: { head: ['#Index', 'Element'], edit: 'set-element', add: 'add-element', label: 'Add at the end …' },
  stream: { head: ['Id', 'Fields'], remove: 'remove-entry' },
};

/**
 * @param {{
 *   db: number, key: string, type: string, rights: any, change: (what: any) => Promise<void>, again: () => any
 * }} shown
 */
export function showCollection(section, shown) {
  const type = TYPES[shown.type];
  let from = '';
  let match = '';
  const list = table('Content', [...type.head, ''], []);
  const body = list.querySelector('tbody');
  const status = el('p', { class: 'muted', role: 'status' });
  const next = el('button', { type: 'button', onclick: () => more() }, 'Show more');
  const more = async () => {
    const asked = match;
    next.hidden = true;
    status.textContent = 'Reading …';
    try {
      let page;
      // Each request scans only a small part of the collection, so a rare name takes many requests.
      for (let steps = 0; steps < MOST_STEPS; steps++) {
        page = await api('page', { db: shown.db, key: shown.key, match: bytesOf(match), from });
        if (asked !== match) return;
        from = page.next;
        if (page.items.length > 0 || from === '') break;
      }
      body.append(fragment(page.items.map((item) => row(shown, type, item))));
      const n = body.childElementCount;
      status.textContent =
        from === ''
          ? n === 0
            ? 'Nothing here has such a name.'
            : `${count(n)} shown: that is all`
          : `${count(n)} shown`;
      next.hidden = from === '';
    } catch (error) {
      status.textContent = error.message;
      next.hidden = false;
    }
  };
  const filter = el('input', { type: 'search', id: 'filter', placeholder: 'all', spellcheck: 'false' });
  const find = (event) => {
    event.preventDefault();
    match = filter.value;
    from = '';
    body.replaceChildren();
    void more();
  };
  section.append(
    el(
      'section',
      { class: 'card' },
      type.filter
        ? el(
            'form',
            { class: 'row', onsubmit: find },
            el('label', { for: 'filter' }, 'Only'),
            filter,
            el('button', { type: 'submit' }, 'Find'),
          )
        : null,
      list,
      status,
      el(
        'p',
        { class: 'buttons' },
        next,
        type.add && shown.rights.write
          ? el('button', { type: 'button', onclick: () => add(shown, type) }, type.label)
          : null,
      ),
    ),
  );
  void more();
}

function cell(bytes, cut) {
  const text = textOf(bytes);
  const shown = text === null ? nameOf(bytes) : (formattedJson(text) ?? text);
  return el(
    'td',
    {},
    el('div', { class: 'value' }, shown),
    cut > 0 ? el('p', { class: 'muted' }, `and ${size(cut)} more`) : null,
  );
}

function row(shown, type, item) {
  const isNumber = (i) => type.head[i].startsWith('#');
  const cells = [item.name, item.value].slice(0, type.head.length).map((bytes, i) => {
    if (!isNumber(i)) return cell(bytes, i === type.head.length - 1 ? item.cut : 0);
    return el('td', { class: 'n' }, bytes);
  });
  const name = nameOf(item.name);
  const button = (label, kind, onclick) =>
    el('button', { type: 'button', class: kind, 'aria-label': `${label} ${name}`, onclick }, label);
  const buttons =
    !shown.rights.write || item.cut > 0
      ? []
      : [
          type.edit ? button('Edit', 'small', () => edit(shown, type, item)) : null,
          type.remove ? button('Remove', 'small danger', () => remove(shown, type, item)) : null,
        ];
  return el('tr', {}, cells, el('td', { class: 'actions' }, buttons));
}

/** Creates a text area for a value, and a function that converts the area's text back into bytes. */
function box(id, bytes) {
  const text = textOf(bytes);
  const input = el('textarea', {
    id,
    rows: Math.min(12, (text ?? '').split('\n').length + 1),
    spellcheck: 'false',
    value: text ?? hexOf(bytes),
  });
  const read = () => {
    const value = text === null ? fromHex(input.value) : bytesOf(input.value);
    if (value === null) throw new Error('These are not pairs of hex digits.');
    return value;
  };
  return { input, read, note: text === null ? ' (hex)' : '' };
}

/** Creates a dialog's action, which sends the change that `readChange` returns and then shows the key again. */
function changeAction(shown, label, kind, readChange) {
  const run = async () => {
    await shown.change(readChange());
    void shown.again();
  };
  return { label, kind, run };
}

function edit(shown, type, item) {
  const { input, read, note } = box('item', item.value);
  const readChange = () => ({ do: type.edit, name: item.name, value: read(), old: item.value });
  ask(
    `Change ${nameOf(item.name)}`,
    [el('label', { for: 'item' }, `${type.head[1].replace('#', '')}${note}`), input],
    [changeAction(shown, 'Save', 'main', readChange)],
  );
}

function add(shown, type) {
  const isElement = type.add === 'add-element';
  const hasValue = type.head.length > 1;
  const name = isElement ? null : box('item-name', '');
  const value = hasValue ? box('item', '') : null;
  const label = (text) => text.replace('#', '');
  const readChange = () => {
    const what = { do: type.add, name: name?.read(), value: value?.read() };
    return type.add === 'set-field' ? { ...what, old: null } : what;
  };
  ask(
    type.label.replace(' …', ''),
    [
      name === null ? null : [el('label', { for: 'item-name' }, label(type.head[0])), name.input],
      value === null ? null : [el('label', { for: 'item' }, label(type.head[1])), value.input],
    ],
    [changeAction(shown, 'Add', 'main', readChange)],
  );
}

function remove(shown, type, item) {
  const action = changeAction(shown, 'Remove', 'danger', () => ({ do: type.remove, name: item.name }));
  ask(`Remove ${nameOf(item.name).slice(0, 200)}?`, [], [action]);
}
