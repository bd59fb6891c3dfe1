/** Implements `DYNAMO SIBLINGS`, a variant of SCAN that lists only keys with siblings (concurrent values). */
import { SYNTAX_ERROR } from '../../base/errors.ts';
import { readCursor, readScanOptions } from '../collections/scan-items.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { MAX_STEP_KEYS, replyStep } from '../keys/scan.ts';

function siblings(c: CommandContext): void {
  const { allKeys } = c.server;
  const used = readCursor(c.argv, 2);
  const { count, pattern, type } = readScanOptions(c.argv, 3);
  if (type !== null) throw SYNTAX_ERROR;
  const cursor = allKeys.openCursors.positionOf(used);
  replyStep(c, used, allKeys.withSiblings(c.db, cursor, Math.min(count, MAX_STEP_KEYS)), pattern);
}

export const siblingsSubcommand: CommandSpec = {
  name: 'siblings',
  arity: -3,
  flags: ['readonly'],
  follows: true,
  categories: ['keyspace'],
  tips: ['nondeterministic_output'],
  summary:
    'As SCAN, for the keys of which DGET gives several values. COUNT is how many keys it looks at, so a step may give none: go on until the cursor is 0. Any node covers the whole cluster, also with cluster-enabled.',
  since: '0.4.0',
  group: 'dynamo',
  complexity: 'O(1) for every call. O(N) for a complete walk, where N is the number of keys.',
  syntax: 'cursor [MATCH pattern] [COUNT count]',
  handler: siblings,
};
