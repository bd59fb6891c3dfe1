// The dialog that creates a key.
import { api } from './api.js';
import { ask, el, secondsField } from './dom.js';
import { bytesOf } from './words.js';

/**
 * The label of each type, and the labels for its first item, which is needed because a collection can't be empty.
 * @type {Record<string, {label: string, name?: string, value: string}>}
 */
const TYPES = {
  string: { label: 'string', value: 'Value' },
  hash: { label: 'hash', name: 'First field', value: 'Value' },
  list: { label: 'list', value: 'First element' },
  set: { label: 'set', value: 'First member' },
  zset: { label: 'sorted set', name: 'Score', value: 'First member' },
  stream: { label: 'stream', name: 'First field', value: 'Value' },
  json: { label: 'JSON', value: 'Document' },
};

/**
 * @param {string} label
 * @param {HTMLElement} input
 * @returns {HTMLElement}
 */
const field = (label, input) => el('p', { class: 'field' }, el('label', { for: input.id }, label), input);

/**
 * @param {number} db
 * @param {number} maxTtlSeconds
 * @param {(key: string) => void} made receives the new key's name, as bytes
 */
export function askForNewKey(db, maxTtlSeconds, made) {
  const plain = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };
  const key = el('input', { id: 'new-key', ...plain });
  const type = el(
    'select',
    { id: 'new-type', onchange: () => showType() },
    Object.entries(TYPES).map(([value, { label }]) => el('option', { value }, label)),
  );
  const name = el('input', { id: 'new-name', ...plain });
  const value = el('textarea', { id: 'new-value', rows: 3, ...plain });
  const seconds = secondsField({ id: 'new-seconds', placeholder: 'for ever' }, maxTtlSeconds);
  const [nameField, valueField] = [field('', name), field('', value)];
  const showType = () => {
    const parts = TYPES[type.value];
    nameField.hidden = parts.name === undefined;
    nameField.firstChild.textContent = parts.name ?? '';
    valueField.firstChild.textContent = parts.value;
  };
  showType();
  const create = async () => {
    if (key.value === '') throw new Error('Give the key a name.');
    const item = { type: type.value, name: bytesOf(name.value), value: bytesOf(value.value) };
    await api('create', { db, key: bytesOf(key.value), ...item, seconds: seconds.read() });
    made(bytesOf(key.value));
  };
  ask(
    db === 0 ? 'A new key' : `A new key in database ${db}`,
    [field('Name', key), field('Type', type), nameField, valueField, field('Seconds to live', seconds.input)],
    [{ label: 'Create', kind: 'main', run: create }],
  );
}
