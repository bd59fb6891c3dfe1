/**
 * Implements the forms of `DYNAMO GROUPS` that change the list of key groups while the server runs (docs/GROUPS.md):
 * `ADD`, `REMOVE`, `COLOCATE` and `SPREAD` begin a change, `PLAN` says what it would cost, and `CHANGE` reports its
 * progress.
 */

import { GrammeError, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { ListPlan } from '../../cluster/list/list-plan.ts';
import { bytesOf, textOf } from '../../config/file-text.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { KeyGroups } from '../../ring/key-groups.ts';
import { KeyMove, listAtEnd } from '../../ring/key-move.ts';
import { whoIs } from '../core/client-line.ts';
import type { CommandContext } from '../core/command.ts';
import { deferOk, replyValue } from '../core/reply-values.ts';
import { mayCommit } from './ring.ts';

const MAY_NOT_CHANGE = new ReplyError("NOPERM only a user who may run 'dynamo|commit' can change the list of groups");
const NOT_IN_TRANSACTION = new ReplyError('ERR the list of groups can not be changed in a transaction');
const NOT_TEXT = new ReplyError('ERR a prefix must be UTF-8 text without control characters');

function refusal(error: unknown): unknown {
  if (!(error instanceof GrammeError)) return error;
  return new ReplyError(`ERR the list of groups is not changed: ${bytesOf(error.message)}`);
}

/** The fewest words that follow each verb. */
const LEAST_WORDS = { ADD: 2, REMOVE: 1, COLOCATE: 1, SPREAD: 0 };

/** Returns the list that results from a verb with its words. The verb is argument `at`. */
function wantedList(c: CommandContext, at: number): KeyGroups {
  const { argv, keys, server, table } = c;
  const [verb, least = 0] = Object.entries(LEAST_WORDS).find(([word]) => argv.is(at, word)) ?? [];
  if (verb === undefined || argv.argc <= at + least) throw SYNTAX_ERROR;
  const adds = verb === 'ADD';
  if (!mayCommit(c)) throw MAY_NOT_CHANGE;
  if (c.whole !== argv) throw NOT_IN_TRANSACTION;
  const words = Array.from({ length: argv.argc - at - 1 }, (_, i) => argv.str(at + 1 + i));
  if (words.some((word) => bytesOf(textOf(word)) !== word || /\p{Cc}/u.test(textOf(word)))) throw NOT_TEXT;
  const [name, ...prefixes] = words.map(textOf);
  const { colocation } = keys.groups;
  try {
    if (verb === 'COLOCATE') return keys.groups.withColocation(colocation.with(words.map(textOf)));
    if (verb === 'SPREAD') return keys.groups.withColocation(colocation.without(words.map(textOf)));
    const wanted = adds ? keys.groups.with(name, prefixes) : keys.groups.without(name, prefixes);
    if (adds && server.sites?.mayExist && table.siteOwners!.ownerOf(wanted.named(name)!) === null)
      throw new GrammeError(
        'CONFIG',
        `linked sites need the same site-owner for every prefix of ${name}: set it first`,
      );
    return wanted;
  } catch (error) {
    throw refusal(error);
  }
}

export function planChange(c: CommandContext): void {
  const { keys, server } = c;
  const [present, wanted] = [keys.groups, wantedList(c, 3)];
  server.allKeys.mustHaveAllKeys();
  const lists = { from: bytesOf(present.text), to: bytesOf(wanted.text) };
  const { isStep } = new KeyMove(present, wanted);
  const replyWith =
    ({ keys, ms, steps, disks }: ListPlan) =>
    (out: ReplyWriter) =>
      replyValue(out, {
        ...lists,
        keys,
        'unavailable-ms': isStep ? 0 : ms,
        steps: isStep ? steps : 0,
        disks: disks.map((disk) => ({ ...disk })),
      });
  const plan = server.listChanges.plan(wanted).finally(() => server.allKeys.mustHaveAllKeys(present));
  c.defer(plan.then(replyWith, (error) => Promise.reject(refusal(error))));
}

export function beginChange(c: CommandContext): void {
  const { server, client } = c;
  const wanted = wantedList(c, 2);
  server.log.info({ list: wanted.text, by: whoIs(client) }, 'an operator asks to change the list of groups');
  deferOk(c, server.listChanges.begin(wanted), refusal);
}

export function showChange({ out, server, keys }: CommandContext): void {
  const { goal, step, onlyMakesRoom, waitsFor, obstacle, movedCopies, strayCopies, outcome } =
    server.listChanges.status;
  const { steps = 0 } = new KeyGroups(goal ?? '').colocation.passage ?? {};
  const done = keys.groups.colocation.passage?.done ?? (keys.groups.text === listAtEnd(goal ?? '') ? steps : 0);
  const ending = outcome === null ? 'none' : outcome.why === null ? 'finished' : 'abandoned';
  replyValue(out, {
    list: bytesOf(keys.groups.text),
    'under-way': Number(goal !== null),
    goal: bytesOf(listAtEnd(goal ?? '')),
    step: goal === null ? '' : step,
    'makes-room': Number(onlyMakesRoom),
    'steps-done': done,
    steps,
    'waits-for': [...waitsFor],
    obstacle: obstacle ?? '',
    'moved-copies': movedCopies,
    'stray-copies': strayCopies,
    'last-outcome': ending,
    'last-goal': bytesOf(listAtEnd(outcome?.goal ?? '')),
    'last-reason': outcome?.why ?? '',
    'last-version': outcome?.version ?? 0,
  });
}
