/**
 * Checks published messages. The messages of one connection must arrive in order and at most once, and none may be lost
 * while there are no faults. A write that a message announces must be readable at any node when the message arrives.
 */
import type { Heard, Listening, Told } from './history.ts';
import type { Window } from './order.ts';
import { type Verdict, verdict } from './verdict.ts';

/** A message that was sent within this many ms before a fault began may be lost. */
const ON_ITS_WAY_MS = 500;

/** @param calm when none is lost */
export function checkMessages(
  told: readonly Told[],
  heard: readonly Heard[],
  listening: readonly Listening[],
  calm: readonly Window[],
): Verdict {
  const v = verdict('messages');
  v.judged = heard.length;
  const byNode = new Map<number, Map<number, Heard>>();
  /** The last message of each publishing connection, for each subscriber. */
  const last = new Map<string, Heard>();
  for (const h of heard) {
    const t = told[h.id];
    const known = byNode.getOrInsertComputed(h.node, () => new Map<number, Heard>());
    const before = last.get(`${h.node} ${t.client} ${t.connection}`);
    if (known.has(h.id)) v.problems.push(`twice: ${show(t, h)}, and at ${known.get(h.id)!.atMs.toFixed(1)}`);
    else if (before !== undefined && before.id > h.id)
      v.problems.push(`out of order: ${show(t, h)} behind ${show(told[before.id], before)}`);
    known.set(h.id, h);
    last.set(`${h.node} ${t.client} ${t.connection}`, h);
  }
  for (const t of told) {
    if (t.result !== 'ok') continue;
    const untilMs = t.respondMs + ON_ITS_WAY_MS;
    if (!calm.some((w) => t.invokeMs >= w.fromMs && untilMs <= w.toMs)) continue;
    for (const { node, fromMs, toMs } of listening)
      if (fromMs <= t.invokeMs && toMs >= untilMs && !byNode.get(node)?.has(t.id))
        v.problems.push(`lost: n${node} has not received ${show(t)}`);
  }
  return v;
}

/**
 * Checks that a subscriber reads the number that it has heard, or a later one.
 *
 * A message may repeat a number that was written long before. If that write was made outside the windows, it may not
 * have seen the key's earlier writes, and any of those can have the higher timestamp and win the merge. The key must
 * then only hold some number.
 * @param windows the periods in which order was guaranteed
 */
export function checkHeard(told: readonly Told[], heard: readonly Heard[], windows: readonly Window[]): Verdict {
  const v = verdict('heard, and there');
  const isInWindow = (fromMs: number, toMs: number) => windows.some((w) => fromMs >= w.fromMs && toMs <= w.toMs);
  /** The first message about each number of a key, which is the one that was sent with the write. */
  const writes = new Map<string, Told>();
  const nameOf = ({ key, number }: Told) => `${key} ${number}`;
  for (const t of told) if (!writes.has(nameOf(t))) writes.set(nameOf(t), t);
  for (const h of heard) {
    const t = told[h.id];
    if (!t.isWritten || h.found === null || !isInWindow(t.invokeMs, h.doneMs)) continue;
    v.judged++;
    const write = writes.get(nameOf(t))!;
    const hasReplacedEarlier = isInWindow(write.invokeMs, Math.min(write.respondMs, h.doneMs));
    if (h.found < (hasReplacedEarlier ? t.number : 1))
      v.problems.push(`${show(t, h)}, and n${h.readAt} has ${h.found} (to ${h.doneMs.toFixed(1)})`);
  }
  return v;
}

function show(t: Told, h?: Heard): string {
  const times = `${t.invokeMs.toFixed(1)} to ${Number.isFinite(t.respondMs) ? t.respondMs.toFixed(1) : '...'}`;
  const where = h === undefined ? '' : ` at n${h.node} (${h.atMs.toFixed(1)})`;
  return `#${t.id} c${t.client}.${t.connection}@n${t.node} ${t.key} = ${t.number} (${times})${where}`;
}
