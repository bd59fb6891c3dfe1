/**
 * Keeps an `EVALSHA` in a transaction from running a script that only a later command of that transaction brings.
 *
 * Redis caches a script when its `EVAL` or `SCRIPT LOAD` runs. Gramme caches the script of an `EVAL` when it is queued,
 * and a transaction that runs again finds the script of its own `SCRIPT LOAD`. The `NOSCRIPT` reply is therefore
 * decided before the first run.
 */
import { hash } from 'node:crypto';
import type { Transaction } from '../../connection/transaction.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CommandContext } from '../core/command.ts';
import { BODY, scriptOf } from './script-body.ts';

const BY_SOURCE = new Set([`eval${BODY}`, `eval_ro${BODY}`]);
const BY_SHA = new Set([`evalsha${BODY}`, `evalsha_ro${BODY}`]);

/** Returns the queued `EVALSHA` commands whose script is unknown at their turn, and is brought by a later command. */
export function callsBeforeTheirScript({ server, table }: CommandContext, transaction: Transaction): Set<Argv> {
  const { cache } = server.scripts;
  const early = new Set<Argv>();
  const brought = new Set<string>();
  const waiting = new Map<string, Argv[]>();
  let isFlushed = false;
  const wasCached = (sha: string) => cache.isLoaded(sha) || (!!cache.get(sha) && !transaction.newScripts?.has(sha));
  const bring = (sha: string) => {
    for (const call of waiting.get(sha) ?? []) early.add(call);
    waiting.delete(sha);
    brought.add(sha);
  };
  for (const { argv } of transaction.commands) {
    const { fullName, spec } = table.resolve(argv)!;
    if (BY_SOURCE.has(spec.name)) bring(scriptOf(argv).name);
    else if (fullName === 'script|load') bring(hash('sha1', argv.buf.subarray(argv.offsets[4], argv.offsets[5])));
    else if (fullName === 'script|flush') {
      isFlushed = true;
      brought.clear();
    } else if (BY_SHA.has(spec.name)) {
      const sha = scriptOf(argv).name;
      if (brought.has(sha) || (!isFlushed && wasCached(sha))) continue;
      waiting.getOrInsertComputed(sha, () => []).push(argv);
    }
  }
  return early;
}
