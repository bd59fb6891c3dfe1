// The console's view of the events, slow commands, clients and errors of all nodes.
import { api } from './api.js';
import { el, show, table } from './dom.js';
import { count, moment, size, span } from './words.js';

const LOOK_MS = 5000;

let parts = null;

export function showActivity(section) {
  if (parts !== null) return;
  parts = { events: el('div'), slow: el('div'), clients: el('div'), errors: el('div'), refused: el('div') };
  section.append(
    parts.refused,
    el('section', { class: 'card' }, el('h2', {}, 'Events'), parts.events),
    el('section', { class: 'card' }, el('h2', {}, 'Slow commands'), parts.slow),
    el('section', { class: 'card' }, el('h2', {}, 'Clients'), parts.clients),
    el('section', { class: 'card' }, el('h2', {}, 'Errors'), parts.errors),
  );
  const lookAgain = async () => {
    if (!section.hidden && !document.hidden && getSelection()?.isCollapsed !== false) await look();
    setTimeout(lookAgain, LOOK_MS);
  };
  void lookAgain();
}

const cell = (content) => (content instanceof Element ? content : el('td', {}, content));
/** Creates a table row from cells and texts. */
const row = (contents) => el('tr', {}, contents.map(cell));
/** Creates a right-aligned table cell. */
const n = (text) => el('td', { class: 'n' }, text);

async function look() {
  try {
    const { events, slow, clients, clientCount, errors, refused } = await api('activity');
    show(parts.refused, refused, () =>
      refused.length === 0
        ? null
        : el(
            'div',
            { class: 'notice late' },
            refused.map((why) => el('p', {}, `Could not be asked: ${why}`)),
          ),
    );
    show(parts.events, events, () =>
      events.length === 0
        ? el('p', { class: 'muted' }, 'No node reports an event.')
        : table(
            'Events',
            ['When', 'Kind', 'What'],
            events.map((e) => row([moment(e.at), e.kind, e.text])),
          ),
    );
    show(parts.slow, slow, () =>
      slow.length === 0
        ? el('p', { class: 'muted' }, 'No command has been slow. (`slowlog-log-slower-than` says what that means.)')
        : table(
            'Slow commands',
            ['#Took', 'Command', 'When', 'Node', 'Client'],
            slow.map((s) =>
              row([
                n(`${count(s.ms)} ms`),
                el('td', {}, el('code', { class: 'value' }, s.command)),
                moment(s.at),
                s.node,
                s.client,
              ]),
            ),
          ),
    );
    show(parts.clients, clients, () => [
      el(
        'p',
        { class: 'muted' },
        `${count(clientCount)} connected beside the console${clientCount > clients.length ? `; the ${count(clients.length)} that were busy last` : ''}`,
      ),
      clients.length === 0
        ? null
        : table(
            'Clients',
            ['Client', 'Name', 'User', 'Last command', '#Idle', '#Connected for', '#Memory', 'Node'],
            clients.map((c) =>
              row([
                c.address,
                c.name || '–',
                c.user,
                c.command,
                n(span(c.idle)),
                n(span(c.age)),
                n(size(c.memory)),
                c.node,
              ]),
            ),
          ),
    ]);
    show(parts.errors, errors, () =>
      errors.length === 0
        ? el('p', { class: 'muted' }, 'No command has ended with an error.')
        : table(
            'Errors',
            ['Error', '#Times', 'Last', 'Node'],
            errors.map((e) => row([e.error, n(count(e.count)), e.at === 0 ? 'earlier' : moment(e.at), e.node])),
          ),
    );
  } catch (error) {
    parts.refused.shownFacts = null;
    parts.refused.replaceChildren(el('p', { class: 'notice late' }, error.message));
  }
}
