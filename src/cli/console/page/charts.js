// Draws the charts of the last few minutes, for the whole cluster or for one node.
import { el, fragment } from './dom.js';
import uPlot from './uPlot.js';
import { short, size } from './words.js';

const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);
const most = (numbers) => numbers.reduce((a, b) => Math.max(a, b), 0);
const least = (numbers) => numbers.reduce((a, b) => Math.min(a, b), Infinity);
const ms = (n) => (n >= 1000 ? `${(n / 1000).toFixed(1)} s` : `${n >= 10 ? Math.round(n) : n.toFixed(1)} ms`);

/** Returns the possible steps of an axis. They are whole numbers, which base 1024 makes round in KB, MB and GB. */
const steps = (base) =>
  Array.from({ length: 5 }, (_, i) => [1, 2, 5, 10, 20, 50, 100, 200, 500].map((n) => n * base ** i)).flat();
const WHOLE = steps(1000);
const BYTES = steps(1024);

/** The charts. `all` is the function that combines the nodes' numbers into that of the cluster. */
const CHARTS = [
  { title: 'Commands a second', lines: ['commands'], all: sum, words: short, incrs: WHOLE },
  { title: 'Latency', lines: ['p50', 'p99'], all: most, words: ms },
  { title: 'Memory', lines: ['memory'], all: sum, words: size, incrs: BYTES },
  { title: 'Least free disk', lines: ['disk'], all: least, words: size, incrs: BYTES },
  { title: 'Keys', lines: ['keys'], all: null, words: short, incrs: WHOLE },
  { title: 'Traffic between nodes', lines: ['traffic'], all: sum, words: (n) => `${size(n)}/s`, incrs: BYTES },
  { title: 'Hints for unreachable nodes', lines: ['hints'], all: sum, words: short, incrs: WHOLE },
  { title: 'Background copies a second', lines: ['background'], all: sum, words: short, incrs: WHOLE },
];
const HEIGHT = 120;
/** The time axis spans at least this many seconds. */
const SHORTEST_S = 120;
/** The possible steps of the time axis, in seconds. The first step that leaves room for the labels is used. */
const TIME_STEPS_S = [30, 60, 120, 180, 300];

/** Formats a label of the time axis: `03:15` at a full minute, and `:30` in between. */
function timeLabel(seconds) {
  const time = new Date(seconds * 1000).toLocaleTimeString('en-GB');
  return time.endsWith(':00') ? time.slice(0, -3) : time.slice(-3);
}

let built = null;

export function showCharts(section, state) {
  built ??= build(section, state);
  const { select } = built;
  const nodes = state.overview.nodes;
  const names = JSON.stringify(nodes.map((n) => [n.id, n.address]));
  if (select.names !== names) {
    const chosen = select.value;
    select.replaceChildren(
      el('option', { value: '' }, 'the whole cluster'),
      fragment(nodes.map((n) => el('option', { value: n.id }, n.address))),
    );
    select.value = nodes.some((n) => n.id === chosen) ? chosen : '';
    select.names = names;
  }
  draw(state);
}

function build(section, state) {
  const select = el('select', { id: 'charted', onchange: () => draw(state) });
  const grid = el('div', { class: 'charts' });
  section.append(
    el('h2', {}, el('label', { for: 'charted' }, 'The last minutes of '), select),
    grid,
    el(
      'p',
      { class: 'muted foot' },
      'Latency shows the 50th and 99th percentile of the last minute; for the whole cluster, those of the slowest node. The command rate leaves out the console’s own commands.',
    ),
  );
  const charts = CHARTS.map((about) => {
    const value = el('span', { class: 'now' });
    const place = el('div', { role: 'img' });
    const title = el('h3', {}, about.title);
    const card = el('section', { class: 'card chart' }, el('div', { class: 'top' }, title, value), place);
    grid.append(card);
    return { about, value, place, plot: null, data: [[]] };
  });
  const redo = () => {
    for (const chart of charts) {
      chart.plot?.destroy();
      chart.plot = null;
    }
    draw(state);
  };
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redo);
  new ResizeObserver(() => {
    for (const { plot, place } of charts)
      if (plot !== null && place.clientWidth > 0) plot.setSize({ width: place.clientWidth, height: HEIGHT });
  }).observe(grid);
  return { select, charts };
}

/** Returns the values of one line of a chart. A value is null if no node has reported it. */
function lineOf({ samples, about }, measure, all, node) {
  const at = about.measures.indexOf(measure);
  return samples.map((sample) => {
    if (node !== '') return sample.nodes[node]?.[at] ?? null;
    if (all === null) return sample.keys;
    const numbers = Object.values(sample.nodes).flatMap((n) => n[at] ?? []);
    return numbers.length === 0 ? null : all(numbers);
  });
}

function draw(state) {
  const node = built.select.value;
  const times = state.samples.map((s) => s.at / 1000);
  for (const chart of built.charts) {
    const { lines, all, words } = chart.about;
    chart.data = [times, ...lines.map((measure) => lineOf(state, measure, all, node))];
    if (chart.place.clientWidth === 0) continue;
    if (chart.plot === null) chart.plot = plotIn(chart);
    else chart.plot.setData(chart.data);
    say(chart, times.length - 1);
    const numbers = chart.data.at(-1).filter((n) => n !== null);
    chart.place.setAttribute(
      'aria-label',
      `${chart.about.title}: ${chart.value.textContent}; at most ${words(most(numbers))} in the last minutes`,
    );
  }
}

/** Shows the values of sample `i` beside the chart's title. */
function say({ about, value, data }, i) {
  const texts = about.lines.map((name, k) => {
    const n = data[k + 1][i];
    const text = n === null || n === undefined ? '–' : about.words(n);
    return about.lines.length > 1 ? `${name} ${text}` : text;
  });
  value.textContent = texts.join(' · ');
}

function plotIn(chart) {
  const style = getComputedStyle(document.documentElement);
  const [text, line, accent, second] = ['--muted', '--line', '--accent', '--second'].map((name) =>
    style.getPropertyValue(name),
  );
  const font = '11px system-ui, sans-serif';
  const axis = { stroke: text, font, ticks: { show: false }, grid: { stroke: line, width: 1 } };
  const isFew = chart.about.lines.length === 1;
  /** @type {any} */
  const options = {
    width: chart.place.clientWidth,
    height: HEIGHT,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: 'minutes' }, points: { size: 6 } },
    scales: {
      x: { range: (_, from, to) => [Math.min(from ?? 0, (to ?? 0) - SHORTEST_S), to ?? 0] },
      y: { range: (_, __, to) => [0, to > 0 ? to * 1.15 : 1] },
    },
    axes: [
      {
        ...axis,
        grid: { show: false },
        space: 38,
        incrs: TIME_STEPS_S,
        size: 22,
        values: (_, at) => at.map(timeLabel),
      },
      {
        ...axis,
        size: 58,
        space: 34,
        incrs: chart.about.incrs,
        values: (_, at) => at.map((n) => chart.about.words(n)),
      },
    ],
    series: [
      {},
      ...chart.about.lines.map((label, i) => {
        const isLast = i === chart.about.lines.length - 1;
        // The secondary line is dashed, so that it can be recognised without its colour.
        return {
          label,
          stroke: isLast ? accent : second,
          width: 1.75,
          dash: isLast ? [] : [5, 4],
          fill: isFew ? `${accent.trim()}22` : undefined,
          points: { show: false },
        };
      }),
    ],
    hooks: { setCursor: [(plot) => say(chart, plot.cursor.idx ?? chart.data[0].length - 1)] },
  };
  return new uPlot(options, chart.data, chart.place);
}
