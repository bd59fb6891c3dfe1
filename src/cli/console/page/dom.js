// Builds DOM elements without parsing HTML, so that data from keys, nodes and clients is always treated as text.
import { count } from './words.js';

/**
 * Creates an element.
 * @param {string} tag
 * @param {Record<string, any>} [attributes] names that begin with `on` add listeners; null and false are left out
 * @param {...any} children elements and text; null is left out
 * @returns {any}
 */
export function el(tag, attributes = {}, ...children) {
  return filled(document.createElement(tag), attributes, children);
}

function filled(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith('on')) node.addEventListener(name.slice(2), value);
    else if (name === 'value') node.value = value;
    else node.setAttribute(name, value === true ? '' : String(value));
  }
  node.append(fragment(children.flat(2)));
  return node;
}

/** Joins any number of elements and texts, so that they can be inserted as one. Null is left out. */
export function fragment(children) {
  const all = document.createDocumentFragment();
  for (const child of children) if (child !== null && child !== undefined) all.append(child);
  return all;
}

const SVG = 'http://www.w3.org/2000/svg';
const DRAWN = ['svg', 'defs', 'pattern', 'rect', 'g', 'title', 'path', 'text'];

/** Creates the SVG elements of a picture that is given as `[tag, attributes, ...children]`. */
export function drawn(picture) {
  if (typeof picture === 'string') return document.createTextNode(picture);
  const [tag, attributes, ...children] = picture;
  if (!DRAWN.includes(tag)) throw new Error(`no picture has <${tag}>`);
  const node = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) if (!name.startsWith('on')) node.setAttribute(name, value);
  node.append(fragment(children.map(drawn)));
  return node;
}

/** Replaces an element's content only if the facts have changed, so that the focus and the selection are kept. */
export function show(node, facts, make) {
  const text = JSON.stringify(facts);
  if (node.shownFacts === text) return;
  node.shownFacts = text;
  node.replaceChildren(fragment([make(facts)].flat()));
}

/** Creates a text with a button that copies it. */
export function copyable(text) {
  const button = el('button', { type: 'button', class: 'small', 'aria-label': `Copy ${text}` }, 'Copy');
  button.addEventListener('click', async () => {
    await navigator.clipboard.writeText(text);
    button.textContent = 'Copied';
    setTimeout(() => {
      button.textContent = 'Copy';
    }, 1500);
  });
  return el('span', { class: 'copyable' }, el('code', {}, text), button);
}

/**
 * Opens a dialog. The Escape key closes it, and the Enter key in a one-line field runs its first action.
 * @param {string} title
 * @param {any[]} content
 * @param {{label: string, kind?: string, run: () => Promise<any>}[]} actions an action closes the dialog when it
 *   succeeds, and shows its error there when it fails
 */
export function ask(title, content, actions) {
  const problem = el('p', { class: 'problem', role: 'alert' });
  const buttons = actions.map(({ label, kind, run }) =>
    el('button', { type: 'button', class: kind ?? null, onclick: () => attempt(run) }, label),
  );
  const attempt = async (run) => {
    for (const button of buttons) button.disabled = true;
    problem.textContent = '';
    try {
      if ((await run()) !== false) dialog.close();
    } catch (error) {
      problem.textContent = error.message;
    }
    for (const button of buttons) button.disabled = false;
  };
  const cancel = el(
    'button',
    { type: 'button', onclick: () => dialog.close() },
    actions.length > 0 ? 'Cancel' : 'Close',
  );
  const heading = el('h2', { id: 'asked' }, title);
  const dialog = el(
    'dialog',
    { 'aria-labelledby': 'asked' },
    heading,
    content,
    problem,
    el('p', { class: 'buttons' }, buttons, cancel),
  );
  dialog.addEventListener('keydown', (event) => {
    if (event.key !== 'Enter' || event.isComposing || event.target.tagName !== 'INPUT') return;
    event.preventDefault();
    buttons[0].click();
  });
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

/** Creates a field for a TTL. `read` returns its seconds, or 0 if it may be empty and is, and throws for anything else. */
export function secondsField(attributes, max) {
  const input = el('input', { type: 'number', min: 1, max, step: 1, ...attributes });
  const read = () => {
    if (!input.checkValidity()) throw new Error(`Give a whole number of seconds from 1 to ${count(max)}.`);
    return Number(input.value);
  };
  return { input, read };
}

/**
 * Creates a table that can be scrolled with the keyboard if it is too wide.
 * @param {string} label
 * @param {string[]} head
 * @param {any[]} rows
 */
export function table(label, head, rows) {
  const cells = head.map((text) =>
    el(
      'th',
      { scope: 'col', class: text.startsWith('#') ? 'n' : null },
      text === '' ? el('span', { class: 'unseen' }, 'Actions') : text.replace('#', ''),
    ),
  );
  return el(
    'div',
    { class: 'scroll', tabindex: 0, role: 'region', 'aria-label': label },
    el('table', {}, el('thead', {}, el('tr', {}, cells)), el('tbody', {}, rows)),
  );
}
