// The console's command line, with the typed lines and their replies. The history is never stored, because a line may
// contain a password.
import { api } from './api.js';
import { el, show } from './dom.js';
import { bytesOf, shortName } from './words.js';

/** The number of lines that the arrow keys can recall, and the number of replies that stay on the page. */
const HISTORY_LINES = 200;
const SHOWN_REPLIES = 50;

/** @type {{node: HTMLSelectElement, input: HTMLInputElement} | null} */
let parts = null;

/** The lines that were typed, and the place among them that the arrow keys have reached. */
class History {
  /** @type {string[]} */
  #lines = [];
  #at = 0;
  /** The text that was in the input before the user began to browse the history. */
  #draft = '';

  /** @param {string} line */
  add(line) {
    if (this.#lines.at(-1) !== line) this.#lines.push(line);
    if (this.#lines.length > HISTORY_LINES) this.#lines.shift();
    this.#at = this.#lines.length;
  }

  /**
   * @param {number} by -1 for an earlier line, 1 for a later one
   * @param {string} typed
   */
  step(by, typed) {
    if (this.#at === this.#lines.length) this.#draft = typed;
    this.#at = Math.max(0, Math.min(this.#lines.length, this.#at + by));
    return this.#lines[this.#at] ?? this.#draft;
  }
}

/**
 * @param {HTMLElement} section
 * @param {{overview: any, linesRun: number}} state
 */
export function showCommands(section, state) {
  if (state.overview === null) return;
  parts ??= build(section, state);
  const { node, input } = parts;
  // The chosen node stays selected even while it is down, because a line such as SHUTDOWN must not go to another.
  const chosen = node.value || state.overview.entry;
  const addresses = [...new Set([chosen, ...state.overview.nodes.map((n) => n.address)])].sort();
  show(node, addresses, () => addresses.map((value) => el('option', { value }, value)));
  node.value = chosen;
  input.focus();
}

/**
 * @param {HTMLElement} section
 * @param {{linesRun: number}} state
 */
function build(section, state) {
  const history = new History();
  let db = 0;
  /** Each line waits for this promise, so that lines run in the order in which they were typed. */
  let turn = Promise.resolve();
  const log = el('div', { class: 'replies', role: 'log', 'aria-label': 'Replies', tabindex: 0 });
  const node = el('select', { 'aria-label': 'Node' });
  const prompt = el('span', { class: 'name' }, '>');
  const sign = () => (db === 0 ? '>' : `[${db}]>`);

  /** @param {string} line */
  const enter = (line) => {
    const address = node.value;
    const where = el('span', { class: 'muted' }, `${address}${sign()} `);
    const reply = el('pre', { class: 'muted' }, '…');
    log.append(el('div', {}, el('p', { class: 'name' }, where, shortName(bytesOf(line))), reply));
    if (log.childElementCount > SHOWN_REPLIES) log.firstElementChild.remove();
    log.scrollTop = log.scrollHeight;
    turn = turn.then(async () => {
      where.textContent = `${address}${sign()} `;
      const ran = await api('run', { node: address, db, line: bytesOf(line) }).catch((error) => ({
        text: error.message,
        isError: true,
        db,
      }));
      db = ran.db;
      state.linesRun++;
      prompt.textContent = sign();
      reply.className = ran.isError ? 'problem' : '';
      reply.textContent = ran.text;
      if (ran.isCut) reply.after(el('p', { class: 'muted' }, 'The reply is longer: this is its beginning.'));
      log.scrollTop = log.scrollHeight;
    });
  };

  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    const by = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (by === undefined || event.isComposing) return;
    event.preventDefault();
    input.value = history.step(by, input.value);
  };
  /** @param {ClipboardEvent} event */
  const onpaste = (event) => {
    // Pasting several lines is refused, because the browser would join them into one command.
    if (!/[\r\n]/.test(event.clipboardData.getData('text').trim())) return;
    event.preventDefault();
    log.append(el('p', { class: 'problem' }, 'Paste one line at a time.'));
    log.scrollTop = log.scrollHeight;
  };
  const input = el('input', {
    class: 'name',
    'aria-label': 'Command',
    'aria-describedby': 'typing',
    placeholder: 'DGET cart',
    autocomplete: 'off',
    autocapitalize: 'off',
    autocorrect: 'off',
    spellcheck: 'false',
    onkeydown,
    onpaste,
  });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const line = input.value.trim();
    input.value = '';
    input.focus();
    if (line === '') return;
    history.add(line);
    if (line.toLowerCase() === 'clear') log.replaceChildren();
    else enter(line);
  };
  section.append(
    el(
      'div',
      { class: 'card' },
      el('div', { class: 'row apart' }, el('h2', {}, 'Commands'), node),
      log,
      el('form', { class: 'row', onsubmit }, prompt, input, el('button', { type: 'submit', class: 'main' }, 'Run')),
      el(
        'p',
        { class: 'muted', id: 'typing' },
        'Quote as in redis-cli. ↑ and ↓ bring back earlier lines, and ',
        el('code', {}, 'clear'),
        ' takes the replies away.',
      ),
    ),
  );
  return { node, input };
}
