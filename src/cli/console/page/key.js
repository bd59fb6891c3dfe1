// Shows one key: its type, its replicas, and the actions that apply to the whole key.
import { api } from './api.js';
import { showFilter } from './bloom.js';
import { showCollection } from './collection.js';
import { showDocument } from './document.js';
import { ask, el, fragment, secondsField, table } from './dom.js';
import { showString } from './string.js';
import { count, DOCUMENT, FILTER, lastsExactly, moment, secondsUntil, shortName, size, typeName } from './words.js';

/** Identifies the key that is shown, so that a late response for another key can be ignored. */
let current = null;

const ITEMS = { hash: 'fields', set: 'members', zset: 'members', list: 'elements', stream: 'entries' };
const TYPES = { zset: 'sorted set' };

export async function showKey(section, state, db, key) {
  // The key is read again after a typed command, because the command may have changed it.
  const name = JSON.stringify([db, key, state.linesRun]);
  if (current === name && section.shownFacts === name) return;
  current = name;
  section.shownFacts = name;
  section.replaceChildren(el('p', { class: 'muted centre' }, 'Reading …'));
  try {
    const found = await api('read', { db, key });
    if (current !== name) return;
    render({ section, state, db, key }, found);
    // A narrow window shows either the list or the key, so the list is hidden now.
    if (matchMedia('(max-width: 59.99rem)').matches) section.querySelector('h2').focus();
  } catch (error) {
    if (current === name) section.replaceChildren(el('p', { class: 'problem card', role: 'alert' }, error.message));
  }
}

/** @param {{section: any, state: any, db: number, key: string}} place */
function render(place, found) {
  const { section, state, db, key } = place;
  const { rights, maxTtlSeconds } = state.about;
  // This event lets the list of keys update the key's row.
  section.dispatchEvent(new CustomEvent('keyread', { detail: { db, key, found } }));
  const again = async () => {
    section.shownFacts = null;
    await showKey(section, state, db, key);
    section.querySelector('h2')?.focus();
  };
  const heading = el('h2', { class: 'name', tabindex: -1 }, shortName(key));
  if (found.type === 'none') {
    section.replaceChildren(el('div', { class: 'card' }, heading, el('p', {}, 'There is no such key any more.')));
    return;
  }
  const items = ITEMS[found.type] ? `${count(found.size)} ${ITEMS[found.type]}` : null;
  const facts = [
    TYPES[found.type] ?? typeName(found.type),
    found.type === 'string' ? size(found.size) : items,
    found.bytes === null ? null : `${size(found.bytes)} of memory`,
    lastsExactly(found.deadline),
    found.group ? `in the group ${found.group} (linearizable)` : null,
    `read at ${moment(Date.now())}`,
  ];
  const whereabouts = el('div', { 'aria-live': 'polite' });
  const buttons = [
    el('button', { type: 'button', onclick: again }, 'Read again'),
    el('button', { type: 'button', onclick: () => locate(whereabouts, db, key) }, 'Where is it?'),
    rights.write
      ? el('button', { type: 'button', onclick: () => setTtl(found, maxTtlSeconds, change, again) }, 'TTL …')
      : null,
    rights.remove
      ? el('button', { type: 'button', class: 'danger', onclick: () => remove(db, key, again) }, 'Delete …')
      : null,
  ];
  const body = el('div', {});
  section.replaceChildren(
    el(
      'div',
      { class: 'card' },
      heading,
      el('p', { class: 'muted' }, facts.filter((f) => f !== null).join(' · ')),
      el('p', { class: 'buttons' }, buttons),
      withheld(rights, found.type),
      whereabouts,
    ),
    body,
  );
  const change = async (what) => {
    await api('change', { db, key, change: what });
  };
  if (found.type === 'string')
    showString(body, { db, key, rights, found, render: (next, notice) => settled(place, next, notice) });
  else if (ITEMS[found.type]) showCollection(body, { db, key, type: found.type, rights, change, again });
  else if (found.type === DOCUMENT) showDocument(body, { db, key, rights, change, again });
  else if (found.type === FILTER) void showFilter(body, { db, key });
  else body.append(el('p', { class: 'card' }, `The page can't show a ${found.type}.`));
}

/** Tells a user who lacks a right why its buttons are missing. */
function withheld({ user, write, settle, documents, remove }, type) {
  const mayEdit = { string: settle, [DOCUMENT]: documents }[type] ?? write;
  const jobs = [mayEdit ? '' : 'edit it', write ? '' : 'set its TTL', remove ? '' : 'delete it'].filter((job) => job);
  if (jobs.length === 0) return null;
  const list = new Intl.ListFormat('en', { type: 'disjunction' }).format(jobs);
  return el(
    'p',
    { class: 'muted' },
    `The user ${user} may read this key but may not ${list}, so those buttons are missing.`,
  );
}

/** Shows the key's state after a write, together with a notice. */
function settled(place, found, notice) {
  render(place, found);
  if (notice.text !== '')
    place.section.prepend(el('p', { class: `notice ${notice.kind}`, role: 'alert' }, notice.text));
  // The element that had the focus has been replaced.
  place.section.querySelector('h2')?.focus();
}

function remove(db, key, again) {
  ask(
    `Delete ${shortName(key)}?`,
    [el('p', {}, 'The key and its value are deleted. This can not be undone.')],
    [
      {
        label: 'Delete',
        kind: 'danger',
        run: async () => {
          await api('change', { db, key, change: { do: 'remove' } });
          void again();
        },
      },
    ],
  );
}

function setTtl({ deadline }, maxTtlSeconds, change, again) {
  const value = deadline === 0 ? 3600 : Math.max(1, secondsUntil(deadline));
  const { input, read } = secondsField({ id: 'seconds', required: true, value }, maxTtlSeconds);
  const set = async (seconds) => {
    await change({ do: 'expire', seconds });
    void again();
  };
  const actions = [{ label: 'Set', kind: 'main', run: () => set(read()) }];
  if (deadline !== 0) actions.push({ label: 'Keep it for ever', kind: '', run: () => set(0) });
  ask(
    'When should the key expire?',
    [el('p', {}, el('label', { for: 'seconds' }, 'Seconds from now '), input)],
    actions,
  );
}

/** Shows the replicas of a key, and whether they agree. */
async function locate(section, db, key) {
  section.replaceChildren(el('p', { class: 'muted' }, 'Asking its replicas …'));
  try {
    const { holders, hints, agree, partition } = await api('where', { db, key });
    const replicas = holders.filter((h) => h.role === 'replica');
    const silent = replicas.filter((h) => h.holds === 'no answer').length;
    const words =
      silent > 0
        ? `${replicas.length - silent} of its ${replicas.length} replicas answer${agree ? ', and agree' : '; they do not agree yet'}.`
        : agree
          ? `Its ${replicas.length === 1 ? 'replica has it' : `${replicas.length} replicas agree`}.`
          : 'Its replicas do not agree yet: a write is still in flight, or waits for repair.';
    const rows = holders.map((h) =>
      el(
        'tr',
        {},
        el('td', {}, h.node),
        el('td', {}, h.isCoordinator ? `${h.role}, coordinates it` : h.role),
        el(
          'td',
          {},
          h.copy < 0
            ? h.holds
            : `${agree ? 'the same' : `state ${String.fromCharCode(65 + h.copy)}`}${h.siblings > 1 ? `, ${h.siblings} versions` : ''}`,
        ),
      ),
    );
    section.replaceChildren(
      el('p', {}, words),
      table('Where it is', ['Node', 'Role', 'Holds'], rows),
      fragment(
        hints.map((h) =>
          el(
            'p',
            {},
            `${h.heldBy} keeps a hint for ${h.owner}, and delivers the write when that node is reachable again.`,
          ),
        ),
      ),
      el('p', { class: 'muted' }, `Partition ${partition}, looked at ${moment(Date.now())}`),
    );
  } catch (error) {
    section.replaceChildren(el('p', { class: 'problem' }, error.message));
  }
}
