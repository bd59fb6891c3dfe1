/**
 * Evaluates the shipped alert rules on what a real node has reported, with `promtool`.
 *
 * Some rules need a trouble to last for an hour. A test therefore scrapes a node before and during its trouble, and the
 * rules get a history in which the node goes on as it did between two scrapes. No value is made up.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { temporaryDirectory } from '../harness/directories.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';

export const RULES_FILE = join(ROOT, 'conf', 'prometheus-rules.yaml');

export const RULES: readonly { alert: string; expr: string }[] = parse(readFileSync(RULES_FILE, 'utf8')).groups.flatMap(
  (group: { rules: unknown[] }) => group.rules,
);

const USED_NAMES = new Set(RULES.flatMap(({ expr }) => expr.match(/\w+/g)!));
/** The history has a sample for each minute: first without the trouble, and then with it. */
const CALM_MINUTES = 5;
const TROUBLED_MINUTES = 65;

export interface Scrape {
  /** When it was taken, in ms of `performance.now`. */
  readonly at: number;
  /** The values of the series that the rules use, with the labels that Prometheus adds. */
  readonly values: ReadonlyMap<string, number>;
}

/**
 * Scrapes the metrics port at this URL. As in Prometheus, a node that does not answer has only `up` with the value 0.
 */
export async function scrape(url: string, job = 'gramme'): Promise<Scrape> {
  const page = await fetch(`${url}/metrics`).then(
    async (response) => `${await response.text()}\nup 1`,
    () => 'up 0',
  );
  const values = new Map<string, number>();
  for (const [, name, labels, value] of page.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm))
    if (USED_NAMES.has(name))
      values.set(
        `${name}{job="${job}",instance="node"${labels ? `,${labels}` : ''}}`,
        Number(value.replace('Inf', 'Infinity')),
      );
  return { at: performance.now(), values };
}

/** Returns the sum of a metric's series. */
export function sumOf({ values }: Scrape, name: string): number {
  return [...values].reduce((sum, [series, value]) => sum + (series.startsWith(`${name}{`) ? value : 0), 0);
}

export interface Course {
  /** A scrape from before the trouble. */
  readonly calm: Scrape;
  /** Scrapes during the trouble, which are replayed a minute apart. After them the last one is continued. */
  readonly troubled: readonly Scrape[];
  /** The metrics that go on growing as they did between the last two scrapes. All others keep their last value. */
  readonly growing?: RegExp;
}

function historyOf(series: string, { calm, troubled, growing }: Course): string {
  const scrapes = [...Array<Scrape>(CALM_MINUTES).fill(calm), ...troubled];
  const values = scrapes.map((one) => one.values.get(series));
  const [previous, last] = scrapes.slice(-2);
  const growth = (last.values.get(series) ?? 0) - (previous.values.get(series) ?? 0);
  const perMinute = growing?.test(series) ? (growth * 60_000) / (last.at - previous.at) : 0;
  while (values.length <= CALM_MINUTES + TROUBLED_MINUTES) {
    const value = values.at(-1);
    values.push(value === undefined ? undefined : value + perMinute);
  }
  return values.map((value) => String(value ?? '_').replace('Infinity', 'Inf')).join(' ');
}

/** Asserts that each of `firing` fires during the trouble and not before it, and that each of `silent` never fires. */
export async function assertAlerts(
  scope: Scope,
  course: Course,
  firing: readonly string[],
  silent: readonly string[] = [],
): Promise<void> {
  const names = new Set([course.calm, ...course.troubled].flatMap(({ values }) => [...values.keys()]));
  const input = [...names].map((series) => ({ series, values: historyOf(series, course) }));
  const seenUntil = (minutes: number, state: string, alerts: readonly string[]) => ({
    expr: `group by (alertname) (count_over_time(ALERTS{alertname=~"${[...firing, ...silent].join('|')}",alertstate=~"${state}"}[2h]))`,
    eval_time: `${minutes}m`,
    exp_samples: alerts.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  });
  const checks = [seenUntil(CALM_MINUTES - 1, '.+', []), seenUntil(CALM_MINUTES + TROUBLED_MINUTES, 'firing', firing)];
  const tests = [{ interval: '1m', input_series: input, promql_expr_test: checks }];
  // JSON is YAML too.
  const file = join(temporaryDirectory(scope), 'test.yaml');
  writeFileSync(file, JSON.stringify({ rule_files: [RULES_FILE], tests }));
  const failure = await new Promise<string | null>((resolve) =>
    execFile('promtool', ['test', 'rules', file], (error, out, err) => resolve(error && out + err)),
  );
  const asked = RULES.filter(({ alert }) => [...firing, ...silent].includes(alert))
    .map(({ expr }) => expr)
    .join();
  const shown = input
    .filter(({ series }) => asked.includes(series.split('{')[0]))
    .map(({ series, values }) => `${series} ${values.split(' ').slice(CALM_MINUTES - 1, CALM_MINUTES + 4)}`);
  assert.ok(failure === null, `${failure}\n${shown.join('\n')}`);
}
