/** Implements the commands that read a search index. */

import { longReply, ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { READ } from '../../connection/acl-rules.ts';
import { readCursorOptions } from '../../search/aggregation/plan.ts';
import { Arguments, shown } from '../../search/core/arguments.ts';
import { withDefaults } from '../../search/query/options.ts';
import type { Server } from '../../services/context.ts';
import { FRAME_BYTES } from '../../services/search/answers.ts';
import type { Cursor } from '../../services/search/cursors.ts';
import { noSuchIndex } from '../../services/search/searches.ts';
import type { CommandContext } from '../core/command.ts';
import { type Reply, setOf } from '../core/reply-values.ts';
import { accessOf, argumentsOf, UNKNOWN_INDEX, withIndex } from './context.ts';
import { COUNT_ALL } from './documents.ts';
import { replyInfo } from './info.ts';
import { replyHits, rowsReply } from './replies.ts';

/** The limit for all arguments of one command. */
export const MAX_REQUEST_BYTES = 1024 * 1024;

/** Returns the arguments of `FT.SEARCH` or `FT.AGGREGATE`, with the defaults of this node's directives. */
function queryOf(c: CommandContext): string[] {
  const { config } = c.server;
  const args = argumentsOf(c, MAX_REQUEST_BYTES);
  return withDefaults(args, config.num('search-default-dialect'), config.num('search-timeout'));
}

export function search(c: CommandContext): void {
  c.server.allKeys.mustHaveAllKeys();
  const { searches } = c.server;
  const [name, args, access] = [c.argv.str(1), queryOf(c), accessOf(c, READ)];
  withIndex(c, name, noSuchIndex(name), async (id) => {
    const result = await searches.search({ id, args, access });
    return (out) => replyHits(out, result);
  });
}

export function info(c: CommandContext): void {
  c.server.allKeys.mustHaveAllKeys();
  const { searches } = c.server;
  const access = accessOf(c, READ);
  withIndex(c, c.argv.str(1), UNKNOWN_INDEX, async (id, first) => {
    const counted = await searches.search({ id, args: COUNT_ALL, access, countsFailures: true });
    return (out) => replyInfo(out, id, searches.indexes.get(id) ?? first, counted, searches.cursors);
  });
}

export function tagvals(c: CommandContext): void {
  c.server.allKeys.mustHaveAllKeys();
  const { searches, memory } = c.server;
  const [args, access] = [argumentsOf(c, MAX_REQUEST_BYTES), accessOf(c, READ)];
  withIndex(c, c.argv.str(1), UNKNOWN_INDEX, async (id) => {
    const tags = await searches.tags({ id, args, access });
    if (tags.reduce((sum, tag) => sum + tag.length + FRAME_BYTES, 0) > memory.reply) throw longReply(memory.reply);
    return setOf(tags);
  });
}

const rightsOf = (c: CommandContext) => accessOf(c, READ)?.user ?? '';

/** Returns the cursor's next rows and its id. If they are too long for a reply, it throws and the cursor stays. */
function nextBatch({ searches: { cursors }, memory }: Server, cursor: Cursor): Reply {
  const rows = cursor.table.rows.slice(cursor.at, cursor.at + cursor.options.count);
  return [rowsReply(cursor.table, rows, memory.reply), cursors.advance(cursor, rows.length)];
}

export function aggregate(c: CommandContext): void {
  c.server.allKeys.mustHaveAllKeys();
  const { server } = c;
  const { cursors } = server.searches;
  const [name, args] = [c.argv.str(1), queryOf(c)];
  const [access, rights] = [accessOf(c, READ), rightsOf(c)];
  withIndex(c, name, noSuchIndex(name), async (id) => {
    const { plan, table } = await server.searches.aggregate({ id, args, access });
    if (plan.cursor === null) {
      table.allowance.release();
      return rowsReply(table, table.rows, server.memory.reply);
    }
    const cursor = cursors.open(id, rights, table, plan.cursor);
    try {
      return nextBatch(server, cursor);
    } catch (error) {
      // The client never learns the cursor's id.
      cursors.close(cursor);
      throw error;
    }
  });
}

function withCursor(c: CommandContext, missing: ReplyError, work: (cursor: Cursor) => Reply): void {
  const { cursors } = c.server.searches;
  const [name, given, rights] = [c.argv.str(2), c.argv.str(3), rightsOf(c)];
  if (!/^-?\d+$/.test(given)) throw new ReplyError('Bad cursor ID');
  withIndex(c, name, noSuchIndex(name), (id) => {
    const cursor = cursors.find(Number(given), id, rights);
    if (cursor === null) throw missing;
    return work(cursor);
  });
}

export function cursorRead(c: CommandContext): void {
  const { server, argv } = c;
  const args = new Arguments(argv.strings(4));
  const { count, idleMs } = readCursorOptions(args, { count: 0, idleMs: 0 });
  if (!args.isDone) throw SYNTAX_ERROR;
  withCursor(c, new ReplyError(`Cursor not found, id: ${shown(argv.str(3))}`), (cursor) => {
    cursor.options.count = count || cursor.options.count;
    cursor.options.idleMs = idleMs || cursor.options.idleMs;
    return nextBatch(server, cursor);
  });
}

export function cursorDel(c: CommandContext): void {
  const { cursors } = c.server.searches;
  withCursor(c, new ReplyError('Cursor does not exist'), (cursor) => {
    cursors.close(cursor);
    return (out) => out.ok();
  });
}
