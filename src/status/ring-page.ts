/**
 * Renders the status page of the ring (section 4.8.1 of the Dynamo paper) as HTML, and its data as JSON. As in
 * `gramme console`, `health` provides the summary and `ring-svg` draws the ring.
 *
 * Both forms are read-only. Nodes join and leave through the command line, because this port has no password.
 *
 * The page is complete without its script, which only fetches the page again every two seconds and replaces the old
 * content. So all HTML is generated in one place, which escapes all external data. The page loads no other resources,
 * and its Content-Security-Policy forbids everything that is not part of the page.
 */
import { hash } from 'node:crypto';
import type { GroupStatus } from '../cluster/group-status.ts';
import { type DiskRoom, diskRoomOf } from '../commands/admin/vitals.ts';
import { groupsOf } from '../commands/cluster/groups.ts';
import { clusterOf, type RingFacts, type RingNode, ringFacts } from '../commands/cluster/ring-facts.ts';
import type { Page } from '../ports/pages.ts';
import type { Plan } from '../ring/plan.ts';
import type { Server } from '../services/context.ts';
import { roomFindings } from './disk-health.ts';
import { groupProblems } from './group-health.ts';
import { type AllWell, allWell, DAMAGE_ADVICE, DOUBT_ADVICE, shortId, stateWords, WRITES_ADVICE } from './health.ts';
import { escapeHtml, toHtml } from './markup.ts';
import { RING_SCRIPT } from './ring-page-script.ts';
import { byAddress, drawRing, RING_STYLE } from './ring-svg.ts';

/** A suspected node is shown as down after this many seconds without a message. */
const SILENT_SECONDS = 5;

/** What a page shows. */
export interface RingView {
  readonly ring: RingFacts;
  /** For each partition the index in `ring.nodes` of its first owner. */
  readonly owners: readonly number[];
  /** Keys for which this node keeps hints, by owner. */
  readonly hints: ReadonlyMap<string, number>;
  readonly plan: Plan | null;
  /** As `Server.doubt`. */
  readonly doubt?: string | null;
  /** As `Store.trouble`. */
  readonly damage?: string | null;
  /** Why its disk takes no writes. */
  readonly refusal?: string | null;
  readonly room?: DiskRoom | null;
  /** Clients reach this node with TLS only. */
  readonly needsTls?: boolean;
  readonly groups?: readonly GroupStatus[];
  /** As `Groups.isListChanging`. */
  readonly isListChanging?: boolean;
  /** Ms since 1970. */
  readonly now: number;
}

/** The pages about the ring, for the metrics port. */
export function ringPages(server: Server): Page[] {
  const page: Page = {
    path: '/',
    type: 'text/html; charset=utf-8',
    headers: { 'content-security-policy': POLICY, 'referrer-policy': 'no-referrer' },
    body: () => ringHtml(viewOf(server)),
  };
  const json: Page = {
    path: '/ring.json',
    type: 'application/json; charset=utf-8',
    body: () => `${JSON.stringify(ringJson(viewOf(server)))}\n`,
  };
  return [page, json];
}

function viewOf(server: Server): RingView {
  const ring = ringFacts(server);
  const own = {
    ring,
    now: server.clock.now(),
    doubt: server.whyIncomplete,
    damage: server.store.trouble,
    needsTls: server.config.num('port') === 0,
    refusal: server.store.journal.failure,
    room: diskRoomOf(server),
  };
  const cluster = clusterOf(server);
  if (cluster === null) {
    // alone it owns them all; while it waits for its cluster, none
    const owners = ring.layout === 0 ? [] : new Array<number>(ring.partitions).fill(0);
    return { ...own, owners, hints: new Map(), plan: null };
  }
  const { members, owners } = cluster.ring.layout!;
  const places = new Map(ring.nodes.map((x, i) => [x.id, i]));
  const indices = members.map((m) => places.get(m.id)!);
  return {
    ...own,
    owners: owners.map((o) => indices[o]),
    groups: groupsOf(server),
    isListChanging: cluster.groups.isListChanging,
    hints: cluster.hints.byOwner(),
    plan: cluster.membership.planner.pendingPlan,
  };
}

/** In percent, with two digits behind the point. */
const percent = (share: number) => Math.round(share * 10_000) / 100;

/** The facts for programs. Shares are percentages. */
export function ringJson({ ring, owners, hints, plan }: RingView): object {
  return {
    node: shortId(ring.nodes.find((x) => x.state === 'self')?.id ?? ''),
    layout: ring.layout,
    partitions: ring.partitions,
    n: ring.n,
    moving: ring.moving,
    imbalance: percent(ring.imbalance),
    members: ring.nodes.filter((x) => x.member).length,
    nodes: ring.nodes.map((x) => ({
      id: shortId(x.id),
      address: x.address,
      host: x.host,
      zone: x.zone,
      weight: x.weight,
      member: x.member,
      leaving: x.leaving,
      state: x.state,
      share: percent(x.share),
      off: percent(x.off),
      partitions: x.partitions,
      replicas: x.replicas,
      hints: hints.get(x.id) ?? 0,
      fetching: x.moving,
    })),
    owners,
    plan: plan && {
      from: plan.fromVersion,
      to: plan.toVersion,
      partitionsMoved: plan.partitionsMoved,
      tokensMoved: plan.tokensMoved,
      replicasMoved: plan.replicasMoved,
      imbalanceBefore: percent(plan.imbalanceBefore),
      imbalanceAfter: percent(plan.imbalanceAfter),
      nodes: plan.nodes.map((x) => ({
        id: shortId(x.id),
        change: x.change,
        replicasBefore: x.replicasBefore,
        replicasAfter: x.replicasAfter,
        fetches: x.gains,
        handsOff: x.loses,
      })),
    },
  };
}

// ---------------------------------------------------------------------- HTML

/** Is it there, as this node sees it? */
function isUp({ state, silent }: RingNode): boolean {
  return state === 'self' || state === 'alive' || (state === 'suspect' && (silent ?? 0) < SILENT_SECONDS);
}

function problemsOfGroups({ ring, groups = [], isListChanging = false }: RingView) {
  const addressOf = (id: string) => ring.nodes.find((x) => x.id === id)?.address ?? shortId(id);
  const absent = ring.nodes.filter((x) => x.member && !isUp(x)).map((x) => x.address);
  return groupProblems(
    groups.map((group) => ({
      ...group,
      lossReportedAt: group.hasLostWrites ? ['this node'] : [],
      voters: group.voters.map(({ id, state, hangs }) => ({ address: addressOf(id), state, hangs })),
    })),
    { absent, isListChanging, isMoving: ring.moving > 0 },
  );
}

function outlook(view: RingView): AllWell {
  const { ring, hints, now, doubt, damage } = view;
  const self = ring.nodes.find((x) => x.state === 'self');
  const seen = {
    hasLayout: ring.layout > 0,
    n: ring.n,
    partitions: ring.partitions,
    nodes: ring.nodes.map((x) => ({
      ...x,
      up: isUp(x),
      heardAt: x.silent === null ? null : now - x.silent * 1000,
      start: '',
    })),
    moving: ring.moving,
    secondsLeft: null,
    waiting: [...hints.values()].reduce((sum, n) => sum + n, 0),
    problems: [
      ...(doubt ? [{ what: `this node may not show all keys: ${doubt}`, advice: DOUBT_ADVICE }] : []),
      ...(damage ? [{ what: `this node has damage: ${damage}`, advice: DAMAGE_ADVICE }] : []),
      ...(view.refusal
        ? [{ what: `this node takes no writes: ${view.refusal}`, advice: WRITES_ADVICE }]
        : roomFindings('this node', view.room ?? null, 'problem')),
      ...problemsOfGroups(view),
    ],
    warnings: roomFindings('this node', view.room ?? null, 'warning'),
    stoppedGroups: view.groups?.filter(({ state }) => state !== 'serving').map(({ name }) => name),
    target: `--port ${self?.address.slice(self.address.lastIndexOf(':') + 1)}${view.needsTls ? ' --tls' : ''}`,
  };
  return allWell(seen, now);
}

function drawing({ ring }: RingView): string {
  const nodes = [...ring.nodes]
    .sort(byAddress)
    .map((x, i) => ({ ...x, number: i + 1, up: isUp(x), fetching: x.moving }));
  return toHtml(drawRing({ nodes, partitions: ring.partitions, moving: ring.moving, secondsLeft: null }));
}

/** Each state has a symbol as well as a colour, so that it does not depend on colour alone. */
const SIGNS = { well: '✓', busy: '…', warned: '!', ill: '!' };

function headline(view: RingView): string {
  const { state, sentence, advice } = outlook(view);
  const items = advice.map(
    ({ what, command }) =>
      `<li>${escapeHtml(what)}${command === '' ? '' : `: <code>${escapeHtml(command)}</code>`}</li>`,
  );
  return `<h1 class="${state}"><span aria-hidden="true">${SIGNS[state]}</span> ${escapeHtml(sentence)}</h1>
${items.length === 0 ? '' : `<ul>${items.join('')}</ul>`}`;
}

const cell = (text: string | number, tag = 'td') => `<${tag}>${escapeHtml(String(text))}</${tag}>`;
const number = (value: string | number) => `<td class="n">${escapeHtml(String(value))}</td>`;
const signed = (value: number) => `${value >= 0 ? '+' : ''}${value.toFixed(1)} %`;

function row(x: RingNode, i: number, hints: number): string {
  // The class name is our own, and never text from another node.
  const kind = isUp(x) ? 'well' : 'ill';
  return [
    `<tr class="${kind}"><td class="n">${i + 1}</td>`,
    cell(shortId(x.id)),
    cell(x.address),
    cell(stateWords(x.state === 'self' ? 'this node' : x.state, x)),
    cell(x.zone === '' ? '-' : x.zone),
    number(x.weight),
    number(`${percent(x.share).toFixed(1)} %`),
    number(signed(percent(x.off))),
    number(x.partitions),
    number(x.replicas),
    number(hints),
    number(x.moving),
    '</tr>',
  ].join('');
}

const COLUMNS = ['no.', 'node', 'address', 'seen as', 'zone', 'weight', 'share', 'off', 'first owner of', 'replicas'];
const COUNTS = ['hints kept here for it', 'fetching'];

function planned(p: Plan): string {
  const rows = p.nodes
    .filter((x) => x.change !== 'stays' || x.gains > 0 || x.loses > 0)
    .map(
      (x) =>
        `<tr>${cell(shortId(x.id))}${cell(x.change)}${number(`${x.replicasBefore} → ${x.replicasAfter}`)}${number(x.gains)}${number(x.loses)}</tr>`,
    );
  return `<h2>Planned: layout ${p.fromVersion} → ${p.toVersion}</h2>
<p>${p.partitionsMoved} partitions change hands, ${p.replicasMoved} copies are fetched, imbalance ${percent(p.imbalanceBefore).toFixed(1)} % → ${percent(p.imbalanceAfter).toFixed(1)} %. <code>gramme commit</code> applies this plan.</p>
<table><thead><tr>${['node', 'change', 'replicas', 'fetches', 'hands off'].map((t) => cell(t, 'th')).join('')}</tr></thead>
<tbody>${rows.join('\n')}</tbody></table>`;
}

export function ringHtml(view: RingView): string {
  const { ring, hints, plan } = view;
  const facts = [
    ring.layout === 0 ? 'waiting to join a cluster' : `layout ${ring.layout}`,
    `${ring.partitions} partitions`,
    `N = ${ring.n}`,
    `imbalance ${percent(ring.imbalance).toFixed(1)} %`,
    ring.moving === 0 ? 'nothing moving' : `${ring.moving} partitions moving`,
  ];
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Gramme</title>
<style>${STYLE}</style>
</head>
<body>
<main>
${headline(view)}
<p>${facts.map(escapeHtml).join(' · ')}</p>
${drawing(view)}
<div class="wide" tabindex="0" role="region" aria-label="Nodes"><table><thead><tr>${[...COLUMNS, ...COUNTS].map((t) => cell(t, 'th')).join('')}</tr></thead>
<tbody>
${[...ring.nodes]
  .sort(byAddress)
  .map((x, i) => row(x, i, hints.get(x.id) ?? 0))
  .join('\n')}
</tbody></table></div>
${plan === null ? '' : planned(plan)}
<p class="small">As this node sees it. To add or remove nodes: <code>gramme plan</code>, <code>commit</code>, <code>leave</code>. Also here: <a href="/ring.json">ring.json</a>, <a href="/metrics">metrics</a>.</p>
</main>
<p id="stale" hidden>No answer: what is shown is old.</p>
<script>${RING_SCRIPT}</script>
</body>
</html>
`;
}

const STYLE = `
:root{color-scheme:light dark;--ill:#b3261e}
@media (prefers-color-scheme:dark){:root{--ill:#ffb4ab}}
body{font:15px/1.45 system-ui,sans-serif;margin:2rem auto;max-width:64rem;padding:0 1rem}
h1{font-size:1.4rem;margin:0}h2{font-size:1.1rem}
.wide{overflow-x:auto}
table{border-collapse:collapse;width:100%}
th,td{text-align:left;padding:.3rem .6rem;border-bottom:1px solid #8884}
.n{text-align:right;white-space:nowrap;font-variant-numeric:tabular-nums}
.ill{color:var(--ill)}
.small{opacity:.8}
#stale{position:fixed;top:0;left:0;right:0;margin:0;padding:.3rem;text-align:center;background:#b3261e;color:#fff}
${RING_STYLE}`;

const hashOf = (text: string) => `'sha256-${hash('sha256', text, 'base64')}'`;

/** Allows only the page's own style and script, and requests to its own address. */
const POLICY = [
  "default-src 'none'",
  `style-src ${hashOf(STYLE)}`,
  `script-src ${hashOf(RING_SCRIPT)}`,
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
].join('; ');
