// The console's view of the cluster: the ring, the nodes, joins and leaves, key groups and other sites.
import { api } from './api.js';
import { showCharts } from './charts.js';
import { ask, drawn, el, show, table } from './dom.js';
import { count, short, size, span } from './words.js';

/** The elements of the view, which are created only once. */
let parts = null;

const HEAD = [
  '#No.',
  'Node',
  'State',
  '#Share',
  '#Keys',
  '#Memory',
  '#Disk',
  '#Busy',
  '#Ops/s',
  '#Hints for it',
  '#Fetching',
  'Zone',
  'Up for',
  '',
];

const GROUP_HEAD = ['Group', 'Prefixes', 'State', 'Majority', 'Coordinator', 'Voters', '#Configuration'];

const SITE_HEAD = ['Site', 'State', '#Nodes', '#Lag'];

/** Returns true if a node runs and waits to become a member. */
const isWaiting = (n) => n.up && !n.member && !n.leaving;

export function showCluster(section, state) {
  const { overview, about } = state;
  if (overview === null) return;
  parts ??= build(section, about.rights);
  show(parts.ring, overview.ring, drawn);
  parts.facts.textContent = `${keysOf(overview)}, ${count(overview.partitions)} partitions, layout ${overview.layout}`;
  if (parts.join) parts.join.hidden = !overview.nodes.some(isWaiting);
  showNodes(overview.nodes, about.rights, overview.moving > 0);
  const table = parts.body.parentElement;
  table.classList.toggle(
    'no-zones',
    overview.nodes.every((n) => n.zone === ''),
  );
  table.classList.toggle(
    'at-rest',
    overview.nodes.every((n) => n.fetching === 0),
  );
  const { site, sites = [], groups = [] } = overview;
  parts.groups.hidden = groups.length === 0 && overview.groupChange === undefined;
  parts.groupsList.hidden = groups.length === 0;
  parts.groupChange.hidden = overview.groupChange === undefined;
  parts.groupChange.textContent = `The list of groups: ${overview.groupChange ?? ''}.`;
  show(parts.groupsBody, groups, () => groups.map(groupRow));
  parts.sites.hidden = sites.length === 0;
  parts.sitesTitle.textContent = site ? `Other sites (this is site ${site})` : 'Other sites';
  show(parts.sitesBody, sites, () => sites.map(siteRow));
  parts.coordinator.hidden = overview.singleCoordinator === undefined;
  parts.coordinator.textContent = `${overview.singleCoordinator ?? ''} coordinates all keys (cluster-coordinators), as the lead.`;
  parts.master.hidden = overview.sentinelMaster === undefined;
  parts.master.textContent = `${overview.sentinelMaster ?? ''} is the master that is named to Sentinel clients.`;
  parts.waits.hidden = overview.waits.length === 0;
  show(parts.waitsList, overview.waits, (waits) =>
    waits.map(({ what, advice }) => el('li', {}, what, el('div', { class: 'muted' }, advice))),
  );
  showCharts(parts.charts, state);
}

function keysOf({ keys, isExact }) {
  if (keys === null) return 'An unknown number of keys';
  return `${isExact ? '' : 'About '}${count(keys)} ${keys === 1 ? 'key' : 'keys'}`;
}

function groupRow({ name, prefixes, state, hasMajority, coordinator, voters, term }) {
  const voterWords = voters.map(({ address, state }) => (state === 'up' ? address : `${address} (${state})`));
  return el(
    'tr',
    { class: state === 'serving' ? null : 'ill' },
    el('td', {}, name),
    el('td', {}, el('code', {}, prefixes.join(' '))),
    el('td', { 'data-label': 'State' }, state.replace('-term', ' configuration').replace('-', ' ')),
    el('td', { 'data-label': 'Majority' }, hasMajority ? 'yes' : 'no'),
    el('td', { 'data-label': 'Coordinator' }, coordinator || '–'),
    el('td', { 'data-label': 'Voters' }, voterWords.join(', ') || '–'),
    el('td', { class: 'n', 'data-label': 'Configuration' }, count(term)),
  );
}

function siteRow({ name, state, nodes, lagMs }) {
  return el(
    'tr',
    { class: state === 'unreachable' ? 'ill' : null },
    el('td', {}, name),
    el('td', {}, state.replace('-', ' ')),
    el('td', { class: 'n', 'data-label': 'Nodes' }, count(nodes)),
    el('td', { class: 'n', 'data-label': 'Lag' }, lagMs < 1000 ? `${lagMs} ms` : span(lagMs / 1000)),
  );
}

function build(section, rights) {
  const ring = el('div', {});
  const facts = el('p', { class: 'muted centre' });
  const rows = new Map();
  const list = table('Nodes', HEAD, []);
  const join = rights.members
    ? el(
        'p',
        {},
        el(
          'button',
          { type: 'button', onclick: () => preview({ kind: 'join' }, 'Make every known node a member') },
          'Plan with the new nodes …',
        ),
      )
    : null;
  const withheld = rights.members
    ? null
    : el('p', { class: 'muted' }, `The user ${rights.user} may not change the members, so those buttons are missing.`);
  const sitesTitle = el('h2', {});
  const sitesList = table('Other sites', SITE_HEAD, []);
  const sites = el('div', { class: 'sites' }, sitesTitle, sitesList);
  const groupsList = table('Groups of keys', GROUP_HEAD, []);
  const groupChange = el('p', { class: 'muted', role: 'status' });
  const groups = el('section', { class: 'card groups' }, el('h2', {}, 'Groups of keys'), groupsList, groupChange);
  const coordinator = el('p', { class: 'muted' });
  const master = el('p', { class: 'muted' });
  const waitsList = el('ol', {});
  const waits = el('section', { class: 'card waits' }, el('h2', {}, 'What commands have waited for'), waitsList);
  const charts = el('div', {});
  section.append(
    el(
      'div',
      { class: 'split' },
      el('section', { class: 'card', 'aria-label': 'The ring' }, ring, facts),
      el('section', { class: 'card' }, el('h2', {}, 'Nodes'), list, coordinator, master, join, withheld, sites),
    ),
    groups,
    waits,
    charts,
  );
  const [body, groupsBody, sitesBody] = [list, groupsList, sitesList].map((x) => x.querySelector('tbody'));
  return {
    ring,
    facts,
    rows,
    body,
    join,
    groups,
    groupsList,
    groupChange,
    groupsBody,
    sites,
    sitesTitle,
    sitesBody,
    coordinator,
    master,
    waits,
    waitsList,
    charts,
  };
}

function diskOf(room) {
  if (room === null) return '–';
  const trend = room.secondsLeft === null ? '' : `\nfull in ${span(room.secondsLeft)}`;
  return `${Math.floor(room.usedPercent)} % of ${size(room.sizeBytes)}\n${size(room.freeBytes)} free${trend}`;
}

function stateOf(n, isMoving) {
  if (n.up && n.leaving && !n.member)
    return isMoving || n.strays > 0 || n.votes > 0 ? 'handing over' : 'left: may be stopped';
  const words = [n.up ? 'up' : n.reason || 'down'];
  if (!n.member) words.push(n.leaving ? 'has left' : 'no member');
  else if (n.leaving) words.push('leaving');
  return words.join(', ');
}

/** Updates the rows in place, so that a button keeps the focus while the numbers beside it change. */
function showNodes(nodes, rights, isMoving) {
  const ids = new Set(nodes.map((n) => n.id));
  const hasSpare = nodes.some(isWaiting);
  for (const [id, row] of parts.rows)
    if (!ids.has(id)) {
      row.remove();
      parts.rows.delete(id);
    }
  for (const n of nodes) {
    let row = parts.rows.get(n.id);
    if (row === undefined) {
      row = el(
        'tr',
        {},
        HEAD.map((name) => el('td', { class: name.startsWith('#') ? 'n' : null, 'data-label': name.replace('#', '') })),
      );
      parts.rows.set(n.id, row);
      parts.body.append(row);
    }
    row.className = n.up ? '' : 'ill';
    const gone = n.up ? null : '–';
    const texts = [
      n.number,
      n.address,
      stateOf(n, isMoving),
      `${(n.share * 100).toFixed(1)} %`,
      gone ?? count(n.keys),
      gone ?? n.memory,
      gone ?? diskOf(n.room),
      n.busyPercent === null ? '–' : `${Math.round(n.busyPercent)} %`,
      gone ?? short(n.opsPerSecond),
      count(n.waiting),
      count(n.fetching),
      n.zone || '–',
      gone ?? span(n.uptimeSeconds),
    ];
    texts.forEach((text, i) => {
      if (row.cells[i].textContent !== String(text)) row.cells[i].textContent = text;
    });
    if (rights.members && nodes.filter((m) => m.member).length > 1)
      show(row.cells[HEAD.length - 1], [n.id, n.address, n.member, n.up, n.leaving, hasSpare], () =>
        actions(n, hasSpare),
      );
  }
}

/** Returns a member's buttons. A plan that removes a node also adds every waiting node, and is then a replacement. */
function actions(n, hasSpare) {
  if (!n.member || n.leaving) return null;
  const button = (label, onclick) =>
    el('button', { type: 'button', class: 'small', 'aria-label': `${label} ${n.address}`, onclick }, label);
  if (n.up) return button('Leave …', () => preview({ kind: 'leave', id: n.id }, `${n.address} leaves`));
  const step = { kind: 'remove', id: n.id };
  const title = `Replace ${n.address}`;
  if (hasSpare) return button('Replace …', () => preview(step, title));
  const steps = REPLACEMENT_STEPS.map((text) => el('li', {}, text));
  return [
    button('Replace …', () => ask(title, [el('ol', {}, steps)], [])),
    ' ',
    button('Remove …', () => preview(step, `Remove ${n.address} for good`)),
  ];
}

const REPLACEMENT_STEPS = [
  'Make sure that the lost node does not start again on its old directory.',
  "Give the new machine a member's configuration file, with its own addresses and with cluster-auto-join no.",
  'Start the new node on an empty data directory.',
  'When this page lists the new node, press Replace again. It shows what would move before anything changes.',
];

const EXPLAINED = {
  join: 'Clients are served while the partitions move.',
  leave: 'The node hands over its keys. Stop it only when gramme may-stop --wait on that node says yes.',
  remove:
    'Only for a node that will never come back: the writes that only this node holds are lost. A node that is only down catches up by itself.',
};

/** Returns a warning if the keys would have fewer copies after a plan. */
function fewerCopies({ nodes, partitions }) {
  const copies = (when) => Math.round(nodes.reduce((sum, n) => sum + n[when], 0) / partitions);
  if (copies('after') >= copies('before')) return null;
  const words = `Every key would have fewer copies, ${copies('after')} instead of ${copies('before')}, because no node takes its place. Consider adding a node first.`;
  return el('p', { class: 'problem' }, words);
}

/** Shows what a step would move, together with a button that commits the step. */
async function preview(step, title, changed = false) {
  let plan;
  try {
    plan = await api('preview', { step });
  } catch (error) {
    ask(title, [el('p', { class: 'problem' }, error.message)], []);
    return;
  }
  if (plan === null) {
    ask(title, [el('p', {}, 'There is nothing to change: every node has its share.')], []);
    return;
  }
  const rows = plan.nodes.map((n) =>
    el(
      'tr',
      {},
      el('td', {}, n.node),
      el('td', {}, n.change),
      [`${count(n.before)} → ${count(n.after)}`, count(n.gains), count(n.loses)].map((text) =>
        el('td', { class: 'n' }, text),
      ),
    ),
  );
  const isReplacement = step.kind === 'remove' && plan.nodes.some((n) => n.change === 'joins');
  const labels = { join: 'Commit', leave: 'Let it leave', remove: isReplacement ? 'Replace it' : 'Remove it' };
  const commit = async () => {
    const other = await api('commit', { step, shown: plan });
    if (other !== null) void preview(step, title, true);
  };
  ask(
    title,
    [
      changed ? el('p', { class: 'problem' }, 'The cluster has changed meanwhile. This is what would move now:') : null,
      el(
        'p',
        {},
        plan.copies === 0
          ? `Nothing has to be fetched. ${EXPLAINED[step.kind]}`
          : `${count(plan.copies)} copies of partitions would be fetched by their new replicas. ${EXPLAINED[step.kind]}`,
      ),
      fewerCopies(plan),
      plan.warning ? el('p', { class: 'problem' }, plan.warning) : null,
      table('What would move', ['Node', 'Change', '#Partitions', '#Fetches', '#Hands off'], rows),
    ],
    [
      {
        label: labels[step.kind],
        kind: step.kind === 'remove' ? 'danger' : 'main',
        run: commit,
      },
    ],
  );
}
