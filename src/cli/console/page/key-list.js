// Shows the keys that a search has found as a tree. Only open folders are drawn, and details are requested only for
// their keys.
import { api } from './api.js';
import { el, fragment } from './dom.js';
import { contentOf } from './tree.js';
import { count, lasts, shortName, size, typeName } from './words.js';

/** @typedef {import('./tree.js').Folder} Folder */
/** @typedef {{type: string, deadline: number, bytes: number | null, group: string}} Facts */
/**
 * @typedef {object} Found
 * @property {number} db
 * @property {Set<string>} names
 * @property {string} first the key whose name was typed, which is listed first if it was found
 * @property {boolean} isAll true if the search has ended
 * @property {string} separators
 * @property {(key: string) => string} linkTo
 * @property {(prefix: string) => string | null} linkToAll a search for all keys of a folder; null if there is none
 */

/** This many rows of a folder are drawn at a time. */
const PAGE_ROWS = 100;
/** With no more keys than this, all folders begin open. */
const FEW_KEYS = 20;

/**
 * Describes a key's type, size, expiry and group in one line.
 * @param {Facts | null} facts null if they could not be fetched
 */
function inWords(facts) {
  if (facts === null) return '';
  const { type, bytes, deadline, group } = facts;
  if (type === 'none') return 'gone';
  return [
    typeName(type),
    bytes === null ? '' : size(bytes),
    deadline === 0 ? '' : lasts(deadline),
    group && `group ${group}`,
  ]
    .filter((x) => x)
    .join(' · ');
}

export class KeyList {
  /** @type {HTMLUListElement} */
  element = el('ul', { class: 'found', 'aria-label': 'Keys that were found' });
  /** @type {Found} */
  #found;
  /** @type {string | null} */
  #current = null;
  /**
   * Whether each folder is open, by prefix, once it has been opened or closed.
   * @type {Map<string, boolean>}
   */
  #isOpen = new Map();
  /** How many rows of a folder are wanted, by prefix. @type {Map<string, number>} */
  #rows = new Map();
  /** @type {Map<string, Promise<Facts | null>>} */
  #facts = new Map();

  /** Forgets the folders and the details of the last search. */
  clear() {
    for (const known of [this.#isOpen, this.#rows, this.#facts]) known.clear();
    this.element.replaceChildren();
  }

  /** @param {Found} found */
  draw(found) {
    this.#found = found;
    const { names, first } = found;
    const { scrollTop } = this.element;
    const focused = /** @type {any} */ (document.activeElement)?.rowName;
    const content = contentOf({ prefix: '', keys: [...names].filter((name) => name !== first) }, found.separators);
    this.element.replaceChildren();
    this.#fill(this.element, '', names.has(first) ? [first, ...content] : content, 0);
    this.element.scrollTop = scrollTop;
    if (focused !== undefined)
      this.#all()
        .find((row) => row.rowName === focused)
        ?.focus({ preventScroll: true });
  }

  /**
   * Highlights the row of the selected key.
   * @param {string | null} key
   */
  mark(key) {
    this.#current = key;
    for (const row of this.#all()) {
      if (key !== null && row.rowName === `key ${key}`) row.setAttribute('aria-current', 'true');
      else row.removeAttribute('aria-current');
    }
  }

  /**
   * Updates a key's row with newer facts.
   * @param {string} key
   * @param {Facts} facts
   */
  learn(key, facts) {
    this.#facts.set(key, Promise.resolve(facts));
    const row = this.#all().find(({ rowName }) => rowName === `key ${key}`);
    if (row !== undefined) row.lastElementChild.textContent = inWords(facts);
  }

  /** @returns {(HTMLElement & {rowName?: string})[]} */
  #all() {
    return Array.from(this.element.querySelectorAll('a, summary'));
  }

  /**
   * Draws the rows of a folder from `from` on, as far as they are wanted.
   * @param {HTMLElement} list
   * @param {string} prefix
   * @param {(Folder | string)[]} content
   * @param {number} from
   */
  #fill(list, prefix, content, from) {
    const to = Math.min(content.length, this.#rows.get(prefix) ?? PAGE_ROWS);
    for (let at = from; at < to; at += PAGE_ROWS) {
      const page = content.slice(at, Math.min(to, at + PAGE_ROWS));
      this.#askAbout(page.filter((x) => typeof x === 'string'));
      list.append(fragment(page.map((x) => (typeof x === 'string' ? this.#key(prefix, x) : this.#folder(prefix, x)))));
    }
    if (to === content.length) return;
    const showMore = () => {
      more.remove();
      this.#rows.set(prefix, to + PAGE_ROWS);
      this.#fill(list, prefix, content, to);
      /** @type {HTMLElement} */ (list.children[to].querySelector('a, summary')).focus();
    };
    const label = `Show more (${count(content.length - to)} left)`;
    const more = el(
      'li',
      { class: 'more' },
      el('button', { type: 'button', class: 'small', onclick: showMore }, label),
    );
    list.append(more);
  }

  /** @param {string[]} names */
  #askAbout(names) {
    const keys = names.filter((key) => !this.#facts.has(key));
    if (keys.length === 0) return;
    const answer = api('facts', { db: this.#found.db, keys }).catch(() => []);
    for (const [i, key] of keys.entries())
      this.#facts.set(
        key,
        answer.then((all) => all[i] ?? null),
      );
  }

  /**
   * Creates the row of a key.
   * @param {string} prefix the prefix of the key's folder
   * @param {string} key
   */
  #key(prefix, key) {
    const facts = el('span', { class: 'muted' });
    void this.#facts.get(key).then((known) => {
      facts.textContent ||= inWords(known);
    });
    const link = el(
      'a',
      { href: this.#found.linkTo(key), 'aria-current': key === this.#current ? 'true' : null },
      el('span', { class: 'name' }, shortName(key.slice(prefix.length) || key)),
      facts,
    );
    link.rowName = `key ${key}`;
    return el('li', {}, link);
  }

  /**
   * @param {string} above the prefix of the folder that it is in
   * @param {Folder} folder
   */
  #folder(above, folder) {
    const { prefix, keys } = folder;
    const { names, isAll, separators, linkToAll } = this.#found;
    const list = el('ul');
    const summary = el(
      'summary',
      {},
      el('span', { class: 'name' }, shortName(prefix.slice(above.length))),
      ' ',
      el('span', { class: 'muted' }, `${count(keys.length)}${isAll ? '' : '+'} keys`),
    );
    summary.rowName = `folder ${prefix}`;
    const open = this.#isOpen.get(prefix) ?? (names.size <= FEW_KEYS || this.#current?.startsWith(prefix) === true);
    const details = el('details', { open }, summary);
    const fill = () => {
      if (list.parentElement !== null) return;
      const all = isAll ? null : linkToAll(prefix);
      if (all !== null) details.append(el('p', { class: 'more' }, el('a', { href: all }, 'Look only in this folder')));
      details.append(list);
      this.#fill(list, prefix, contentOf(folder, separators), 0);
    };
    summary.addEventListener('click', () => {
      this.#isOpen.set(prefix, !details.open);
      fill();
    });
    if (open) fill();
    return el('li', {}, details);
  }
}
