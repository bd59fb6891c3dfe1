// The console's view of the events, slow requests and commands, clients and errors of all nodes.
import { api } from './api.js';
import { el, show, table } from './dom.js';
import { sentenceOf } from './errors.js';
import { count, moment, size, span } from './words.js';

const LOOK_MS = 5000;

let parts = null;

export function showActivity(section) {
  if (parts !== null) return;
  parts = Object.fromEntries(
    ['events', 'requests', 'slow', 'clients', 'errors', 'refused'].map((name) => [name, el('div')]),
  );
  section.append(
    parts.refused,
    el('section', { class: 'card events' }, el('h2', {}, 'Events'), parts.events),
    el('section', { class: 'card' }, el('h2', {}, 'Slowest requests'), parts.requests),
    el('section', { class: 'card' }, el('h2', {}, 'Slow commands'), parts.slow),
    el('section', { class: 'card' }, el('h2', {}, 'Clients'), parts.clients),
    el('section', { class: 'card errors' }, el('h2', {}, 'Errors'), parts.errors),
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

const muted = (text) => el('p', { class: 'muted' }, text);

/** Returns a sentence about what `answered` of the nodes have reported, which claims nothing of the others. */
function reported(sentence, answered, { all }) {
  if (answered === 0) return muted('This is not known, because no node could be asked.');
  return muted(
    answered < all ? `${sentence}, on the ${answered} of ${all} nodes that could be asked.` : `${sentence}.`,
  );
}

async function look() {
  try {
    const { events, requests, slow, clients, clientCount, errors, refused, nodes } = await api('activity');
    show(parts.refused, refused, () =>
      refused.length === 0
        ? null
        : el(
            'div',
            { class: 'notice late' },
            refused.map(({ addresses, why }) =>
              el('p', {}, `${addresses.join(', ')} could not be asked. ${sentenceOf(why)}`),
            ),
          ),
    );
    show(parts.events, [events, nodes], () =>
      events.length === 0
        ? reported('There has been no event', nodes.up, nodes)
        : table(
            'Events',
            ['When', 'Kind', 'What'],
            events.map((e) => row([moment(e.at), e.kind, e.text])),
          ),
    );
    show(parts.requests, [requests, nodes], () =>
      requests.length === 0
        ? reported('No request of the last five minutes has taken slow-request-ms', nodes.slow, nodes)
        : table(
            'Slowest requests',
            ['#Took', 'Request', 'Waited for', 'When', 'Node', 'Client'],
            requests.map((r) =>
              row([
                n(`${count(r.ms)} ms`),
                el('td', {}, el('code', { class: 'value' }, `${r.command} ${r.key}`)),
                r.cause,
                moment(r.at),
                r.node,
                `${r.client} ${r.name}`,
              ]),
            ),
          ),
    );
    show(parts.slow, [slow, nodes], () =>
      slow.length === 0
        ? reported('No command has been slow, as slowlog-log-slower-than defines it', nodes.slow, nodes)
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
    show(parts.clients, [clients, clientCount, nodes], () => [
      reported(`${count(clientCount)} connected beside the console`, nodes.clients, nodes),
      clientCount > clients.length ? muted(`These are the ${count(clients.length)} that were busy last.`) : null,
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
    show(parts.errors, [errors, nodes], () =>
      errors.length === 0
        ? reported('No command has ended with an error', nodes.up, nodes)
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
