/** Checks the guarantees of linked sites that go beyond those of one cluster (docs/SITES.md). */
import { type Copy, checkConvergence } from './convergence.ts';
import { type Op, show } from './history.ts';
import { type Verdict, verdict } from './verdict.ts';

/** A write that `how` has confirmed, and a read of it at a node of another site. */
export interface Journey {
  key: string;
  how: 'WAIT' | 'SYNC';
  node: number;
  fromMs: number;
  toMs: number;
  isFound: boolean;
  /** False if no disk of the other site took any write between this write and its confirmation. */
  mayBeStored: boolean;
}

/**
 * Checks that sites which report being in step hold the same data. A key is checked if its home replicas agree within
 * each site.
 * @param bySite the copies of each site, taken while all nodes reported that they were in step and without lag
 */
export function checkInStep(bySite: readonly ReadonlyMap<string, readonly Copy[]>[]): Verdict {
  const settled = new Map<string, Copy[]>();
  for (const key of bySite[0].keys()) {
    const lists = bySite.map((copies) => copies.get(key)!);
    if (lists.every((list) => list.every((copy) => copy.state === list[0].state))) settled.set(key, lists.flat());
  }
  return { ...checkConvergence(settled, true), checker: 'in step' };
}

/**
 * *Confirmed*: a write that WAIT or SYNC has confirmed can be read in the other site.
 * @param wasSplit a site was split within itself: its other side may have the write alone, or lack it
 */
export function checkConfirmed(
  journeys: readonly Journey[],
  wasSplit: (fromMs: number, toMs: number) => boolean,
): Verdict {
  const v = verdict('confirmed');
  for (const { key, how, node, fromMs, toMs, isFound } of journeys) {
    if (wasSplit(fromMs, toMs)) continue;
    v.judged++;
    if (!isFound) v.problems.push(`${how} has confirmed ${key}, and n${node} lacks it at ${toMs.toFixed(1)}`);
  }
  return v;
}

/**
 * *Stored*: WAIT does not count a site whose disks have taken no write since the write that it confirms.
 * @param wasSplit a site was split within itself, and WAIT does not wait for a write that only its other side has
 */
export function checkStored(
  journeys: readonly Journey[],
  wasSplit: (fromMs: number, toMs: number) => boolean,
): Verdict {
  const v = verdict('stored');
  for (const { key, how, fromMs, toMs, mayBeStored } of journeys) {
    if (how !== 'WAIT' || wasSplit(fromMs, toMs)) continue;
    v.judged++;
    if (!mayBeStored) v.problems.push(`WAIT has confirmed ${key} by ${toMs.toFixed(1)}, and no disk has taken it`);
  }
  return v;
}

/** Commands that may wait because they were asked to. */
const BLOCKING: ReadonlySet<string> = new Set(['pop', 'move', 'deliver']);

/**
 * *Local*: whatever happens between sites, each command succeeds, and sooner than another site could answer.
 * @param untilMs when something first went wrong within a site
 */
export function checkLocal(history: readonly Op[], untilMs: number, rttMs: number): Verdict {
  const v = verdict('local');
  for (const o of history) {
    if (o.invokeMs + rttMs >= untilMs || BLOCKING.has(o.name)) continue;
    v.judged++;
    if (o.result !== 'ok' || o.respondMs - o.invokeMs >= rttMs) v.problems.push(show(o));
  }
  return v;
}
