/** Prints figures as a table, and writes it between the markers in docs/reference/PERFORMANCE.md. */

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { cpus, totalmem } from 'node:os';
import * as path from 'node:path';
import { SQLITE } from './sqlite.ts';

const PAGE = path.join(import.meta.dirname, '../../docs/reference/PERFORMANCE.md');

export type Row = readonly string[];
const HEAD: Row = ['', 'Gramme', 'redis-server', 'ratio'];

export const thousands = (n: number): string => Math.round(n).toLocaleString('en-US');

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  return sorted.length % 2 === 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2;
}

/** The round whose ratio is the median, so that the figures of a row fit its ratio. Of two in the middle, the worse. */
export function middleRound<T>(
  ours: readonly T[],
  theirs: readonly T[],
  rateOf: (measured: T) => number,
): [ours: T, theirs: T, ratio: number] {
  const rounds = ours.map((m, i): [T, T, number] => [m, theirs[i], rateOf(m) / rateOf(theirs[i])]);
  return rounds.sort((a, b) => a[2] - b[2])[(rounds.length - 1) >> 1];
}

export const withP99 = (m: { perSecond: number; p99: number }) =>
  `${thousands(m.perSecond)}/s (p99 ${m.p99.toFixed(1)} ms)`;

export function markdown(rows: readonly Row[], notes: readonly string[], head = HEAD): string {
  const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`;
  const text = [line(head), line(head.map((_, i) => (i === 0 ? '---' : '---:'))), ...rows.map(line)];
  if (notes.length > 0) text.push('', ...notes.map((note) => `- ${note}`));
  return text.join('\n');
}

/** A line about the machine on which the figures were measured. */
export function machine(): string {
  const [{ model }] = cpus();
  return `${new Date().toISOString().slice(0, 10)}, ${cpus().length} x ${model.trim()}, ${Math.round(totalmem() / 2 ** 30)} GB, Node ${process.version} with ${SQLITE}`;
}

/** Replaces the text between a table's markers, if the page has this table. */
export function updatePage(text: string, table: string): void {
  if (!existsSync(PAGE)) return;
  const page = readFileSync(PAGE, 'utf8');
  const begin = `<!-- ${table}:begin -->`;
  const end = `<!-- ${table}:end -->`;
  const block = `${begin}\n${text}\n${end}`;
  const from = page.indexOf(begin);
  const to = page.indexOf(end);
  if (from < 0 || to < from) return;
  writeFileSync(PAGE, page.slice(0, from) + block + page.slice(to + end.length));
}
