// The entry point of the console's page. It switches between the views, and shows the health summary above them.
import { showActivity } from './activity.js';
import { api } from './api.js';
import { showCluster } from './cluster.js';
import { showCommands } from './commands.js';
import { copyable, el, show } from './dom.js';
import { showDatabases, showKeys } from './keys.js';
import { showTop } from './top.js';
import { moment } from './words.js';

const LOOK_MS = 2000;
const VIEWS = { cluster: showCluster, keys: showKeys, top: showTop, commands: showCommands, activity: showActivity };
const SIGNS = { well: '✓', busy: '…', warned: '!', ill: '!' };

/**
 * The state that all views share: the user's rights, the latest poll of the cluster, the samples for the charts, and
 * the number of typed commands that have run.
 */
const state = { about: null, overview: null, samples: [], linesRun: 0 };

const byId = (id) => document.getElementById(id);

/** Returns the view and its parameters from the URL's fragment, such as `#keys?db=0&key=cart`. */
function place() {
  const [view, query] = location.hash.slice(1).split('?');
  return { view: Object.hasOwn(VIEWS, view) ? view : 'cluster', query: new URLSearchParams(query ?? '') };
}

function showView() {
  const { view, query } = place();
  for (const name of Object.keys(VIEWS)) byId(name).hidden = name !== view;
  for (const link of document.querySelectorAll('nav a')) {
    if (link.getAttribute('href') === `#${view}`) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  document.title = `Gramme: ${view}`;
  VIEWS[view](byId(view), state, query);
}

function headline({ state: mood, sentence, advice }) {
  const items = advice.map(({ what, command }) => el('li', {}, what, command === '' ? null : copyable(command)));
  return [
    el(
      'h1',
      { class: mood },
      el('span', { class: 'sign', 'aria-hidden': 'true' }, SIGNS[mood]),
      el('span', { role: 'status' }, sentence),
    ),
    items.length === 0 ? null : el('ul', { class: 'advice' }, items),
  ];
}

async function look() {
  const lost = byId('lost');
  try {
    state.about ??= await api('about');
    const overview = await api('overview', { after: state.samples.at(-1)?.at ?? 0 });
    for (const sample of overview.samples) state.samples.push(sample);
    while (state.samples.length > 0 && state.samples[0].at < overview.now - 15 * 60_000) state.samples.shift();
    state.overview = overview;
    lost.hidden = true;
    byId('user').textContent = `${state.about.rights.user} at ${overview.entry}`;
    show(byId('headline'), overview.allWell, headline);
    if (place().view === 'cluster') showCluster(byId('cluster'), state);
    showDatabases(state);
  } catch (error) {
    lost.textContent =
      state.overview === null
        ? error.message
        : `${error.message} The page shows the state at ${moment(state.overview.now)}.`;
    lost.hidden = false;
  }
}

async function lookAgain() {
  if (!document.hidden) await look();
  setTimeout(lookAgain, LOOK_MS);
}

addEventListener('hashchange', showView);
// Following the link would replace the URL's fragment, which names the view.
document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  byId('main').focus();
});
await look();
showView();
setTimeout(lookAgain, LOOK_MS);
