// Shows the cluster's hot keys, large keys and sizes by prefix. Measuring puts load on the nodes, so it starts only on
// a click.
import { api } from './api.js';
import { el, fragment, table } from './dom.js';
import { count, moment, shortName, size, typeName } from './words.js';

export function showTop(section) {
  if (section.hasChildNodes()) return;
  const result = el('div', { 'aria-live': 'polite' });
  const button = el('button', { type: 'button', class: 'main', onclick: () => measure(button, result) }, 'Measure');
  const about = 'Counts the commands of all nodes for 3 s, and then measures keys for up to 10 s.';
  section.append(el('section', { class: 'card' }, el('div', { class: 'row' }, button, muted(about))), result);
}

async function measure(button, result) {
  button.disabled = true;
  result.replaceChildren(muted('Measuring …'));
  try {
    const { hot, sizes, notes } = await api('top');
    result.replaceChildren(fragment(notes.map(notice)), hotCard(hot), largeCard(sizes), prefixCard(sizes));
  } catch (error) {
    result.replaceChildren(notice(error.message));
  }
  button.disabled = false;
}

const muted = (text) => el('p', { class: 'muted' }, text);
const notice = (text) => el('p', { class: 'notice late' }, text);
const cell = (content) => el('td', {}, content);
/** Creates a right-aligned table cell. */
const n = (text) => el('td', { class: 'n' }, text);
const share = (part, whole) => n(`${(whole === 0 ? 0 : (100 * part) / whole).toFixed(1)} %`);
const keyCell = ({ db, key }) => cell(el('a', { href: `#keys?${new URLSearchParams({ db, key })}` }, shortName(key)));

function card(title, about, head, rows) {
  const list = rows.map((cells) => el('tr', {}, cells));
  return el(
    'section',
    { class: 'card' },
    el('h2', {}, title),
    muted(about),
    list.length ? table(title, head, list) : null,
  );
}

function hotCard({ seconds, calls, cpuMicroseconds, netBytes, keys }) {
  return card(
    'Hot keys',
    `${count(calls / seconds)} calls a second on all keys, at ${moment(Date.now())}`,
    ['Key', '#Database', '#Calls a second', '#Calls', '#Processor', '#Traffic', 'Mostly at'],
    keys.map((x) => [
      ...[keyCell(x), n(String(x.db)), n(count(x.calls / seconds)), share(x.calls, calls)],
      ...[share(x.cpuMicroseconds, cpuMicroseconds), share(x.netBytes, netBytes), cell(x.address)],
    ]),
  );
}

function largeCard({ keys, measuredKeys, bytes, largest }) {
  return card(
    'Large keys',
    `${measuredKeys < keys ? 'About ' : ''}${count(keys)} keys take ${size(bytes)} for each replica`,
    ['Key', '#Database', 'Type', '#Size', '#In memory'],
    largest.map((x) => [
      keyCell(x),
      n(String(x.db)),
      cell(typeName(x.type) || '?'),
      n(size(x.bytes)),
      n(size(x.memoryBytes)),
    ]),
  );
}

function prefixCard({ bytes, memoryBytes, prefixes }) {
  return card(
    'Memory by prefix',
    `${size(memoryBytes)} of ${size(bytes)} are in memory`,
    ['Prefix', '#Keys', '#Size', '#Share', '#In memory'],
    prefixes.map((x) => [
      cell(x.prefix === '' ? el('span', { class: 'muted' }, 'none') : shortName(x.prefix)),
      ...[n(count(x.keys)), n(size(x.bytes)), share(x.bytes, bytes), n(size(x.memoryBytes))],
    ]),
  );
}
