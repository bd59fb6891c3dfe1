/**
 * Draws the ring as SVG, with one arc per node whose length is the node's share of all replicas. The drawing stays
 * readable with 3, 30 or 300 nodes: each node has a number that the list beside the ring repeats, and unreachable nodes
 * are hatched and get a marker.
 *
 * The positions of individual partitions are not drawn. Partitions are assigned to the nodes in turn, so such a drawing
 * would be 1,024 stripes.
 */

import { pushAll } from '../base/lists.ts';
import type { RingNode } from '../commands/cluster/ring-facts.ts';
import { count, duration } from './health.ts';
import type { Drawn } from './markup.ts';

export interface DrawnNode extends Pick<RingNode, 'address' | 'zone' | 'share' | 'replicas'> {
  /** What the list calls it. */
  readonly number: number;
  readonly up: boolean;
  /** The number of partitions that the node has yet to fetch. */
  readonly fetching: number;
}

export interface RingDrawing {
  readonly nodes: readonly DrawnNode[];
  readonly partitions: number;
  readonly moving: number;
  readonly secondsLeft: number | null;
}

/** Radii of the arcs, and of what is written outside of them, in the drawing's units. */
const INNER = 74;
const OUTER = 112;
const OUTSIDE = 118;
const WIDTH = 360;
const HEIGHT = 290;
/** An arc that is shorter than this has no number, and up to twice that a small one. */
const NUMBER_UNITS = 12;
/**
 * The space that a marker needs on its circle. A marker that would touch another is left out; the list still shows its
 * node.
 */
const LABEL_UNITS = 52;
/** From one line of words to the next. */
const LINE_UNITS = 12;
/** Longer zone names are truncated. */
const ZONE_CHARS = 10;
/** Of white between two arcs; less where there are many. */
const GAP_UNITS = 2;
const COLOURS = 6;
/** With this many nodes or more, colours identify zones instead of nodes. */
const MANY_NODES = 13;

const TURN = 2 * Math.PI;
const round = (x: number) => Math.round(x * 100) / 100;
const at = (turn: number, radius: number) =>
  `${round(Math.sin(turn * TURN) * radius)} ${round(-Math.cos(turn * TURN) * radius)}`;

/** A piece of the ring; turns go from 0 to 1, clockwise from the top. */
function arc(from: number, to: number): string {
  const end = Math.min(to, from + 0.9999);
  const long = end - from > 0.5 ? 1 : 0;
  return `M${at(from, OUTER)}A${OUTER} ${OUTER} 0 ${long} 1 ${at(end, OUTER)}L${at(end, INNER)}A${INNER} ${INNER} 0 ${long} 0 ${at(from, INNER)}Z`;
}

/** Words in the middle of a piece of the ring. */
function inside(turn: number, text: string, kind: string): Drawn {
  const [x, y] = at(turn, (INNER + OUTER) / 2)
    .split(' ')
    .map(Number);
  return ['text', { x, y: round(y + 4), class: kind }, text];
}

/** Lines of words beside the ring, which begin or end there. */
function outside(turn: number, lines: readonly string[], kind: string): Drawn[] {
  const [x, y] = at(turn, OUTSIDE).split(' ').map(Number);
  const side = Math.abs(x) < OUTSIDE / 5 ? '' : x > 0 ? ' right' : ' left';
  const first = y + 4 + ((y / OUTSIDE) * lines.length - (lines.length - 1)) * (LINE_UNITS / 2);
  return lines.map((text, i) => ['text', { x, y: round(first + i * LINE_UNITS), class: kind + side }, text]);
}

/** Made when it is first needed, as it takes 15 ms of a start. */
let inOrder: Intl.Collator | null = null;

/** People look for nodes by their addresses: this is the order of lists, and of the numbers. */
export function byAddress(a: { readonly address: string }, b: { readonly address: string }): number {
  inOrder ??= new Intl.Collator('en', { numeric: true });
  return inOrder.compare(a.address, b.address);
}

export function drawRing({ nodes, partitions, moving, secondsLeft }: RingDrawing): Drawn {
  const owners = nodes.filter((x) => x.share > 0);
  const zones = [...new Set(owners.map((x) => x.zone))].sort();
  const isMany = owners.length >= MANY_NODES;
  if (isMany) owners.sort((a, b) => zones.indexOf(a.zone) - zones.indexOf(b.zone) || a.number - b.number);
  const gap = owners.length < 2 ? 0 : Math.min(GAP_UNITS / (TURN * INNER), 0.15 / owners.length);
  const arcs: Drawn[] = [];
  const marks: Drawn[] = [];
  const borders = new Map<string, [number, number]>();
  let from = 0;
  const marked: number[] = [];
  // The ring is closed, so the last marker may touch the first.
  const isFree = (turn: number) =>
    marked.every((other) => Math.min(turn - other, 1 + other - turn) * TURN * OUTSIDE >= LABEL_UNITS);
  owners.forEach((x, i) => {
    const to = from + x.share;
    const colour = (isMany ? zones.indexOf(x.zone) : i) % COLOURS;
    arcs.push(nodeArc(x, from + gap / 2, to - gap / 2, `c${colour}`));
    const middle = (from + to) / 2;
    if (!x.up && isFree(middle)) {
      pushAll(marks, outside(middle, [`node ${x.number}`, 'is down'], 'mark'));
      marked.push(middle);
    }
    borders.set(x.zone, [borders.get(x.zone)?.[0] ?? from, to]);
    from = to;
  });
  if (isMany && zones.length > 1 && marks.length === 0)
    for (const [zone, [a, b]] of borders)
      pushAll(marks, outside((a + b) / 2, [(zone || 'no zone').slice(0, ZONE_CHARS)], 'zone'));
  const label = owners.map((x) => `${x.number}: ${x.address} ${percent(x.share)}${x.up ? '' : ', down'}`).join('; ');
  return [
    'svg',
    {
      class: 'ring',
      viewBox: `${-WIDTH / 2} ${-HEIGHT / 2} ${WIDTH} ${HEIGHT}`,
      role: 'img',
      'aria-label': `Shares: ${label}`,
    },
    ['defs', {}, hatching()],
    ...(owners.length === 0 ? [['path', { d: arc(0, 1), class: 'empty' }] as const] : arcs),
    ...marks,
    ...centre(owners.length, partitions, moving, secondsLeft),
  ];
}

const percent = (share: number) => `${(share * 100).toFixed(share < 0.1 ? 1 : 0)} %`;

function hatching(): Drawn {
  const pattern = { id: 'away', width: 6, height: 6, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' };
  return [
    'pattern',
    pattern,
    ['rect', { width: 6, height: 6, class: 'under' }],
    ['rect', { width: 2.5, height: 6, class: 'line' }],
  ];
}

/** What a node has is full, what it is still fetching is pale. */
function nodeArc(x: DrawnNode, from: number, to: number, colour: string): Drawn {
  const has = x.replicas === 0 ? 1 : 1 - x.fetching / x.replicas;
  const until = from + (to - from) * Math.max(0, Math.min(1, has));
  const parts: Drawn[] = [['title', {}, `${x.number}: ${x.address}, ${percent(x.share)}${x.up ? '' : ', down'}`]];
  const kind = x.up ? colour : 'away';
  if (until < to) parts.push(['path', { d: arc(from, to), class: `${kind} coming` }]);
  if (until > from) parts.push(['path', { d: arc(from, until), class: kind }]);
  const length = ((to - from) * TURN * (INNER + OUTER)) / 2;
  const middle = (from + to) / 2;
  if (length >= NUMBER_UNITS) {
    const isPlain = !x.up || until < middle;
    const number = `number${isPlain ? ' plain' : ''}${length < 2 * NUMBER_UNITS ? ' little' : ''}`;
    parts.push(inside(middle, String(x.number), number));
  }
  return ['g', {}, ...parts];
}

function centre(owners: number, partitions: number, moving: number, secondsLeft: number | null): Drawn[] {
  const line = (y: number, kind: string, text: string): Drawn => ['text', { y, class: kind }, text];
  if (moving === 0) return [line(0, 'big', count(owners)), line(18, 'small', owners === 1 ? 'node' : 'nodes')];
  return [
    line(-8, 'big', `${Math.floor((1 - moving / partitions) * 100)} %`),
    line(10, 'small', `${count(moving)} of ${count(partitions)} moving`),
    line(25, 'small', secondsLeft === null ? '' : `${duration(secondsLeft)} to go`),
  ];
}

/** How it looks, in light and in dark: numbers can be read on each of the colours, and none of them is red. */
export const RING_STYLE = `
.ring{display:block;width:min(26rem,100%);margin:0 auto}
.ring .c0{fill:#306bd6}.ring .c1{fill:#0c7d74}.ring .c2{fill:#8554d3}.ring .c3{fill:#4f7c11}.ring .c4{fill:#0b78a3}.ring .c5{fill:#5d7287}
.ring .coming{fill-opacity:.3;stroke:currentColor;stroke-width:.7}.ring .empty{fill:#8884}
.ring path.away{fill:url(#away);stroke:currentColor;stroke-width:1}
.ring .under{fill:transparent}.ring .line{fill:currentColor;opacity:.55}
.ring text{text-anchor:middle;font-size:11px;fill:currentColor}
.ring .number{fill:#fff;font-size:13px;font-weight:600}
.ring .little{font-size:9px}.ring .plain{fill:currentColor;paint-order:stroke;stroke:Canvas;stroke-width:5px}
.ring .mark{font-weight:700}.ring .right{text-anchor:start}.ring .left{text-anchor:end}.ring .big{font-size:26px;font-weight:600}.ring .small{font-size:12px}
`;
