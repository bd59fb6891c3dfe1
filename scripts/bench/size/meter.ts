/** Measures one operation on a cluster: its duration, the memory and processor time of the processes, and the clients. */
import assert from 'node:assert/strict';
import type { Child } from '../../../compat-tests/harness/child.ts';
import { tryOr } from '../../../src/base/errors.ts';
import { sumOf } from '../../../src/base/lists.ts';
import { processorUs } from '../processes.ts';
import { thousands } from '../table.ts';
import type { Load, LoadReport } from './load.ts';
import type { Rehearsal } from './rehearsal.ts';

/** The processes are read this often, in ms, so a shorter peak of memory may be missed. */
const SAMPLE_MS = 50;

/** The largest resident memory of one process, and the processor time of all. */
class Usage {
  peakBytes = 0;
  private readonly firstUs = new Map<Child, number>();
  private readonly lastUs = new Map<Child, number>();

  sample(children: Iterable<Child>): void {
    for (const child of children) {
      this.peakBytes = Math.max(this.peakBytes, child.rss());
      const us = tryOr(() => processorUs(child.pid), null);
      if (us === null) continue;
      this.firstUs.getOrInsert(child, us);
      this.lastUs.set(child, us);
    }
  }

  get processorSeconds(): number {
    return sumOf([...this.lastUs], ([child, us]) => us - this.firstUs.get(child)!) / 1e6;
  }
}

export interface Measurement {
  seconds: number;
  nodes: Usage;
  tools: Usage;
  /** What the clients have seen, or null if there were none. */
  clients: LoadReport | null;
}

export async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await work();
  return (performance.now() - began) / 1000;
}

export async function measure(cluster: Rehearsal, load: Load | null, work: () => Promise<unknown>) {
  const [nodes, tools] = [new Usage(), new Usage()];
  const sample = () => {
    nodes.sample(cluster.nodes.values());
    tools.sample(cluster.tools);
  };
  sample();
  const timer = setInterval(sample, SAMPLE_MS);
  const seconds = await secondsOf(work).finally(() => clearInterval(timer));
  return { seconds, nodes, tools, clients: (await load?.ask('report')) ?? null } satisfies Measurement;
}

export function checkValues({ falseValues }: LoadReport): void {
  assert.deepEqual(falseValues, [], 'the clients have read false values');
}

export const inSeconds = (seconds: number) => `${seconds < 10 ? seconds.toFixed(1) : thousands(seconds)} s`;
const inMegabytes = (bytes: number) => thousands(bytes / 2 ** 20);

export const COLUMNS = ['time', 'MB', 'errors', 'wait'];

/** Returns the cells of `COLUMNS`. The memory of the tool stands in parentheses. */
export function cellsOf({ seconds, nodes, tools, clients }: Measurement, hasTool: boolean): string[] {
  const memory = inMegabytes(nodes.peakBytes) + (hasTool ? ` (${inMegabytes(tools.peakBytes)})` : '');
  if (clients === null) return [inSeconds(seconds), memory, '', ''];
  const errors = sumOf(Object.values(clients.errors), (count) => count);
  const longestMs = Object.values(clients.longestMs).reduce((a, b) => Math.max(a, b), 0);
  return [inSeconds(seconds), memory, String(errors), `${thousands(longestMs)} ms`];
}

/** Returns what helps to explain a row, and has no room in the table. */
export function detailsOf({ nodes, tools, clients }: Measurement): string[] {
  const used = `processor time: nodes ${inSeconds(nodes.processorSeconds)}, tool ${inSeconds(tools.processorSeconds)}`;
  if (clients === null) return [used];
  const waits = Object.entries(clients.longestMs).map(([kind, ms]) => `${kind} ${ms} ms`);
  const errors = Object.entries(clients.errors).map(([text, count]) => `${count} x ${text}`);
  return [`${used}; ${thousands(clients.commands)} commands; longest waits: ${waits.sort().join(', ')}`, ...errors];
}
