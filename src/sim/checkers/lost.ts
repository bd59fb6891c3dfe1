/**
 * The *nothing lost* checker: every acknowledged write must be in the final state, or have been replaced by a write
 * that could have seen it.
 *
 * The checker does not know which write saw which. It relies on this: whatever replaced a write took effect after it,
 * and was either replaced in turn or survives, as a visible value or as a removal. So a write can't be missing if it
 * began after all surviving operations had ended.
 */
import { byKey, type FamilyOp, type Op, show } from './history.ts';
import { type Verdict, verdict } from './verdict.ts';

/** Values that a key shows at the end, all siblings; empty when it is absent. */
export type FinalValues = ReadonlyMap<string, readonly string[]>;

/** Registers written by SET, SETNX, DEL, GETDEL with unique values. */
export function checkNothingLost(history: readonly Op[], final: FinalValues): Verdict {
  const v = verdict('nothing lost');
  for (const [key, ops] of byKey(history)) {
    const visible = new Set(final.get(key) ?? []);
    let latest = Number.NEGATIVE_INFINITY;
    for (const o of ops) {
      if ((isWrite(o) && visible.has(o.value!)) || isRemoval(o)) latest = Math.max(latest, o.respondMs);
    }
    for (const w of ops) {
      if (!isWrite(w) || w.result !== 'ok') continue;
      v.judged++;
      if (!visible.has(w.value!) && w.invokeMs > latest)
        v.problems.push(`lost: ${show(w)}; the key ends with [${[...visible].join(' ')}]`);
    }
  }
  return v;
}

function isWrite(o: Op): boolean {
  if (o.result === 'error' || o.value === null) return false;
  return o.name === 'set' || (o.name === 'setnx' && (o.result === 'unknown' || o.reply === '1' || o.reply === 'OK'));
}

function isRemoval(o: Op): boolean {
  if (o.result === 'error') return false;
  if (o.result === 'unknown') return o.name === 'del' || o.name === 'getdel';
  return (o.name === 'del' && o.reply === '1') || (o.name === 'getdel' && o.reply !== null);
}

/** Counters that INCR alone has written: no acknowledged increment is missing, none counted twice. */
export function checkIncrements(history: readonly Op[], final: FinalValues): Verdict {
  const v = verdict('increments');
  for (const [key, ops] of byKey(history)) {
    if (ops.some((o) => o.name !== 'incr' && o.name !== 'get')) continue;
    const increments = ops.filter((o) => o.name === 'incr');
    const acked = increments.filter((o) => o.result === 'ok').length;
    const unknown = increments.filter((o) => o.result === 'unknown').length;
    const value = Number(final.get(key)?.[0] ?? '0');
    v.judged += acked;
    if (value < acked) v.problems.push(`${key}: ${acked} increments were acknowledged, the counter ends at ${value}`);
    if (value > acked + unknown)
      v.problems.push(
        `${key}: ${acked} increments were acknowledged and ${unknown} doubtful; the counter ends at ${value}`,
      );
  }
  return v;
}

/** Strings that APPEND alone has written: each value is in there once (twice at most when nobody knows). */
export function checkAppends(history: readonly Op[], final: FinalValues): Verdict {
  const v = verdict('appends');
  for (const [key, ops] of byKey(history)) {
    const text = final.get(key)?.[0] ?? '';
    for (const o of ops) {
      if (o.name !== 'append' || o.result !== 'ok') continue;
      v.judged++;
      const times = text.split(o.value!).length - 1;
      if (times !== 1) v.problems.push(`${show(o)}: its text is there ${times} times`);
    }
  }
  return v;
}

/** Collections that are only added to: every element that was acknowledged is there once, whatever happened. */
export function checkPushes(history: readonly Op[], final: FinalValues): Verdict {
  return { ...checkAppends(history, final), checker: 'pushes' };
}

/**
 * Checks queues: every acknowledged element is still there or was popped, perhaps by a client that got no reply. No
 * element is popped twice.
 * @param isCalm when the second rule applies; both sides of a network partition may pop the same element
 */
export function checkQueues(
  history: readonly Op[],
  final: FinalValues,
  isCalm: (fromMs: number, toMs: number) => boolean,
): Verdict {
  const v = verdict('queues');
  for (const [key, ops] of byKey(history)) {
    const left = new Set(final.get(key) ?? []);
    const got = new Map<string, Op>();
    let unanswered = 0;
    for (const o of ops) {
      if (o.name !== 'pop') continue;
      if (o.result === 'unknown') unanswered++;
      if (o.result !== 'ok' || o.reply === null) continue;
      const first = got.get(o.reply);
      const from = Math.min(o.invokeMs, first?.invokeMs ?? 0);
      if (first !== undefined && isCalm(from, Math.max(o.respondMs, first.respondMs)))
        v.problems.push(`twice: ${show(first)} and ${show(o)}`);
      got.set(o.reply, o);
      if (!ops.some((x) => x.value === o.reply && x.result !== 'error')) v.problems.push(`from nowhere: ${show(o)}`);
    }
    const missing = ops.filter(
      (o) => o.name === 'push' && o.result === 'ok' && !left.has(o.value!) && !got.has(o.value!),
    );
    v.judged += ops.length;
    if (missing.length > unanswered)
      v.problems.push(
        `${key}: ${missing.length} are gone, ${unanswered} may have been given away: ${show(missing[0])}`,
      );
  }
  return v;
}

/**
 * Checks that transfers between accounts are atomic. A family's accounts must add up to zero, and each must hold the
 * sum of its acknowledged transfers, give or take those with an unknown outcome.
 */
export function checkTransfers(history: readonly FamilyOp[], final: FinalValues): Verdict {
  const v = verdict('transfers');
  const families = new Map<string, FamilyOp[]>();
  for (const o of history) {
    if (o.args[0] !== 'transfer' || o.result === 'error') continue;
    families.getOrInsertComputed(o.family, () => []).push(o);
  }
  for (const [family, ops] of families) {
    let sum = 0;
    for (const account of ['a', 'b', 'c']) {
      const value = Number(final.get(family + account)?.[0] ?? '0');
      sum += value;
      let least = 0;
      let most = 0;
      for (const { args, result } of ops) {
        const by = args[1] === account ? -Number(args[3]) : args[2] === account ? Number(args[3]) : 0;
        if (result === 'ok' || by < 0) least += by;
        if (result === 'ok' || by > 0) most += by;
      }
      if (value < least || value > most)
        v.problems.push(`${family}${account} ends at ${value}, and should be from ${least} to ${most}`);
    }
    v.judged += ops.length;
    if (sum !== 0) v.problems.push(`${family}: the accounts come to ${sum} together`);
  }
  return v;
}
