/** What the tests of the tool share: servers with files, and imports from a running Redis. */
import assert from 'node:assert/strict';
import { REPORT_MS } from '../../src/cli/migrate/moved-writes.ts';
import type { Directives } from '../../src/index.ts';
import type { Child } from '../harness/child.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { launchTool } from '../harness/tool.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { linesOf } from './random-writes.ts';

/** Each partition costs time at every start, backup and restore. */
export const FEW_PARTITIONS: Directives = { 'cluster-partitions': 4 };

/** Directives that make an embedded server keep its data in files. */
export const onDisk = (dir = freshDirectory()): Directives => ({ engine: 'sqlite', dir, ...FEW_PARTITIONS });

/**
 * Directives that keep a Redis from delaying a test. By default it waits 5 s before it sends a snapshot, and looks at
 * child processes and blocked clients every 100 ms. An import of an idle Redis is up to date only after the next ping.
 */
export const PROMPT: Directives = { 'repl-diskless-sync-delay': 0, 'repl-ping-replica-period': 1, hz: 200 };

/** Runs commands, which are separated by semicolons or line breaks. */
export async function say(node: TestNode, lines: string): Promise<void> {
  for (const line of linesOf(lines)) await node.call(...(line.split(' ') as [string]));
}

const PARTLY_REPLICATED = `for i, line in ipairs(ARGV) do
  if i == 2 then redis.set_repl(redis.REPL_NONE) end
  local words = {}
  for word in line:gmatch('%S+') do table.insert(words, word) end
  redis.call(unpack(words))
end`;

/**
 * Runs a command at a Redis, and in the same instant `hidden` commands that it does not replicate. A test can thus give
 * the target a short TTL, and keep the key at the source for as long as the next steps take.
 */
export async function sayAndHide(source: TestNode, replicated: string, hidden: string): Promise<void> {
  await source.call('EVAL', PARTLY_REPLICATED, 0, replicated, ...linesOf(hidden));
}

/** Runs commands that a Redis does not replicate. */
export const hide = (source: TestNode, hidden: string) => sayAndHide(source, 'PING', hidden);

/** Starts `gramme import --follow`. It ends with a signal, so it needs a process of its own. */
export function follow(scope: Scope, from: { url: string }, to: TestNode, ...options: string[]): Child {
  return launchTool(scope, ['import', from.url, '--follow', ...to.at, ...options]);
}

let lastMark = 0;

/** Sets a key at the source twice. The second value arrives after all that the tool has read for earlier commands. */
export async function passMarks(source: TestNode, target: TestNode, key: string): Promise<void> {
  for (const mark of [String(++lastMark), String(++lastMark)]) {
    await source.call('SET', key, mark);
    await eventually(async () => assert.equal(await target.call('GET', key), mark));
  }
}

/**
 * Separates a change at the source from a moved program's write to the same key, in either order. On a slow machine the
 * tool checks a change, and again `REPORT_MS` after it has arrived, and would take the two for a conflict.
 */
export async function passChecks(source: TestNode, target: TestNode, key: string): Promise<void> {
  await passMarks(source, target, key);
  await sleep(REPORT_MS);
  await passMarks(source, target, key);
}

/** Presses ^C, and asserts that the tool ends without an error. */
export async function interrupt(tool: Child): Promise<void> {
  tool.signal('SIGINT');
  const { code, output } = await tool.exited();
  assert.equal(code, 0, output);
}

/** Waits until a Redis has finished the rewrite that `BGREWRITEAOF` has asked for. */
export async function rewritten(redis: TestNode): Promise<void> {
  await eventually(async () => {
    const info = await redis.info('persistence');
    assert.deepEqual([info.get('aof_rewrite_in_progress'), info.get('aof_rewrite_scheduled')], ['0', '0']);
  });
}
