// Shows hashes, lists, sets, sorted sets and streams, one page of items at a time.
import { api } from './api.js';
import { ask, el, fragment, table } from './dom.js';
import { valueBox } from './editor.js';
import { bytesOf, count, formattedJson, nameOf, shortName, size, textOf } from './words.js';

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
  set: {
    head: ['Member'],
    filter: true,
    edit: 'set-member',
    remove: 'remove-member',
    add: 'set-member',
    label: 'Add a member …',
  },
  zset: {
    head: ['Member', '#Score'],
    filter: true,
    edit: 'set-score',
    remove: 'remove-scored',
    add: 'set-score',
    label: 'Add a member …',
  },
  list: {
    head: ['#Index', 'Element'],
    edit: 'set-element',
    remove: 'remove-element',
    add: 'add-element',
    label: 'Add at the end …',
  },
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
  /** Counts the searches, so that a late response to an earlier one can be ignored. */
  let searches = 0;
  const list = table('Content', [...type.head, ''], []);
  const body = list.querySelector('tbody');
  const status = el('p', { class: 'muted', role: 'status' });
  const next = el('button', { type: 'button', onclick: () => more() }, 'Show more');
  const more = async () => {
    const search = searches;
    next.hidden = true;
    status.textContent = 'Reading …';
    try {
      let page;
      // Each request scans only a small part of the collection, so a rare name takes many requests.
      for (let steps = 0; steps < MOST_STEPS; steps++) {
        page = await api('page', { db: shown.db, key: shown.key, match: bytesOf(match), from });
        if (search !== searches) return;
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
      if (search !== searches) return;
      status.textContent = error.message;
      next.hidden = false;
    }
  };
  const filter = el('input', { type: 'search', id: 'filter', placeholder: 'all', spellcheck: 'false' });
  const find = (event) => {
    event.preventDefault();
    searches++;
    match = filter.value;
    from = '';
    body.replaceChildren();
    void more();
  };
  section.append(
    el(
      'section',
      { class: 'card items' },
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
    cut > 0 ? el('p', { class: 'muted' }, `and ${size(cut)} more: too large to be edited here`) : null,
  );
}

function row(shown, type, item) {
  const isNumber = (i) => type.head[i].startsWith('#');
  const cells = [item.name, item.value].slice(0, type.head.length).map((bytes, i) => {
    if (!isNumber(i)) return cell(bytes, i === type.head.length - 1 ? item.cut : 0);
    return el('td', { class: 'n' }, bytes);
  });
  const name = shortName(item.name);
  const button = (label, kind, onclick) =>
    el('button', { type: 'button', class: kind, 'aria-label': `${label} ${name}`, onclick }, label);
  const buttons = !shown.rights.write
    ? []
    : [
        type.edit && item.cut === 0 ? button('Edit', 'small', () => edit(shown, type, item)) : null,
        type.remove ? button('Remove', 'small danger', () => remove(shown, type, item)) : null,
      ];
  return el('tr', {}, cells, el('td', { class: 'actions' }, buttons));
}

/** Creates the field for a column of an item. A score has one line, so that Enter saves it. */
function box(id, column, bytes) {
  if (column !== '#Score') return valueBox(id, column, bytes);
  const input = el('input', { id, inputmode: 'decimal', autocomplete: 'off', value: bytes });
  return { label: el('label', { for: id }, 'Score'), input, read: () => bytesOf(input.value.trim()) };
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
  const old = item.value ?? item.name;
  const { label, input, read } = box('item', type.head.at(-1), old);
  const readChange = () => ({ do: type.edit, name: item.name, value: read(), old });
  ask(`Change ${shortName(item.name)}`, [label, input], [changeAction(shown, 'Save', 'main', readChange)]);
}

function add(shown, type) {
  const hasName = type.head.length > 1 && type.add !== 'add-element';
  const name = hasName ? box('item-name', type.head[0], '') : null;
  const value = box('item', type.head.at(-1), '');
  const readChange = () => ({ do: type.add, name: name?.read(), value: value.read(), old: null });
  ask(
    type.label.replace(' …', ''),
    [name?.label, name?.input, value.label, value.input],
    [changeAction(shown, 'Add', 'main', readChange)],
  );
}

function remove(shown, type, { name, value, digest }) {
  const action = changeAction(shown, 'Remove', 'danger', () => ({ do: type.remove, name, old: value, digest }));
  const what = shown.type === 'list' ? `element ${name}, ${shortName(value)}` : shortName(name);
  ask(`Remove ${what}?`, [], [action]);
}
