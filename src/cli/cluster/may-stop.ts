/** Implements `gramme may-stop`, which queries all nodes and reports whether a given node can safely be stopped now. */

import { setTimeout as sleep } from 'node:timers/promises';
import { listOf, pairs, printLine, printProgress, sayJson, type Target, withNode } from '../client/node-options.ts';
import { hasExpired } from './reachability.ts';
import { clusterStatus } from './status.ts';
import { expiredAt, reasonsNotToStop, STOP_SETTINGS, type StopReason } from './stop-reasons.ts';
import type { WaitOptions } from './wait-options.ts';

/** The timeout for each reply of a node, and the pause between two checks, in ms. */
const ANSWER_MS = 3000;
const PAUSE_MS = 500;
/**
 * While the command waits, it prints changed reasons at most this often, in ms, because their numbers keep changing.
 */
const PROGRESS_MS = 5000;

/** Returns the reasons why the node may not stop now. Rejects if the node itself does not answer. */
export async function whyNotStop(target: Target): Promise<StopReason[]> {
  const [ring, settings] = await withNode(target, (node) =>
    Promise.all([
      node.ask(ANSWER_MS, 'DYNAMO', 'RING').then(pairs),
      // `CONFIG` may be renamed, or this user may lack the right to run it.
      node.ask(ANSWER_MS, 'CONFIG', 'GET', STOP_SETTINGS).then(pairs, () => ({})),
    ]),
  );
  const id = String(listOf(ring['nodes']).find((node) => node['state'] === 'self')?.['id']);
  const infos = new Map<string, Record<string, string>>();
  const status = await clusterStatus(target, { onInfo: (info) => infos.set(info['node_id'], info) });
  const self = status.nodes.find((node) => node.id === id);
  if (!self?.up) throw new Error(`the node does not report its state (${self?.reason ?? 'it is not in its own ring'})`);
  return reasonsNotToStop({ id, status, infos, settings });
}

/** Runs the command, and resolves with true if the node may stop. */
export async function mayStop(options: WaitOptions): Promise<boolean> {
  const timeoutMs = (options.timeout ?? (options.wait ? Number.POSITIVE_INFINITY : 0)) * 1000;
  const until = performance.now() + timeoutMs;
  const ask = () =>
    whyNotStop(options).catch((error) =>
      hasExpired(error) ? [expiredAt(`${options.host}:${options.port}`)] : Promise.reject(error),
    );
  let reasons = await ask();
  let told = { text: '', at: Number.NEGATIVE_INFINITY };
  while (reasons.length > 0 && !reasons.some((x) => x.isLasting) && performance.now() + PAUSE_MS < until) {
    const [text, at] = [reasons.map((x) => x.what).join('; '), performance.now()];
    if (text !== told.text && at - told.at >= PROGRESS_MS) {
      printProgress(`waiting: ${text}`);
      told = { text, at };
    }
    await sleep(PAUSE_MS);
    reasons = await ask();
  }
  const may = reasons.length === 0;
  if (options.json) sayJson({ mayStop: may, reasons });
  else if (may) printLine('yes: this node may stop now');
  else for (const { what } of reasons) printLine(`no: ${what}`);
  return may;
}
