// @isolation simulated
/** A removal at the source is replayed as an expiry, which spares a renewed key, exactly if it may be one. */
import assert from 'node:assert/strict';
import { CommandTable } from '../../commands/core/table.ts';
import { COMMANDS } from '../../commands/index.ts';
import { test } from '../../sim/effort.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { EarlyExpiries } from './early-expiries.ts';

const NOW = 1_800_000_000_000;
const table = new CommandTable(COMMANDS);

/** Returns the deadline with which `DEL k` is replayed after these commands, or null if it is replayed as it is. */
function deadlineAfter(deadline: number, ...lines: string[]): number | null {
  const expiries = new EarlyExpiries({ repairedAfter: new Map() } as unknown as TargetWriter, table, async () => true);
  expiries.begin(false);
  for (const line of [`PEXPIREAT k ${deadline}`, ...lines]) expiries.noteCommand(0, line.split(' '), 0, true);
  const [name, ...rest] = expiries.noteCommand(0, ['DEL', 'k'], 0, true);
  return name === 'DEL' ? null : Number(rest.at(-1));
}

test("a removal counts as an expiry although the source's clock is ahead", (t) => {
  t.mock.method(Date, 'now', () => NOW);
  for (const ahead of [-1, 0, 50, 1000]) assert.equal(deadlineAfter(NOW + ahead), NOW + ahead);
  assert.equal(deadlineAfter(NOW + 1001), null);
});

test('a deadline stays certain after writes that can neither empty nor replace the key', (t) => {
  t.mock.method(Date, 'now', () => NOW);
  const keeping = ['INCR k', 'DECRBY k 2', 'APPEND k x', 'SET k 1 KEEPTTL', 'HSET k f v', 'HINCRBY k f 1', 'SADD k m'];
  for (const line of [...keeping, 'ZADD k 1 m', 'ZINCRBY k 1 m', 'RPUSH k x', 'XADD k 1-1 f v', 'SETBIT k 1 1'])
    assert.equal(deadlineAfter(NOW, line), NOW, line);
  for (const lines of [['LPOP k', 'RPUSH k x'], ['SREM k m'], ['SUNIONSTORE k a'], ['FLUSHALL', 'INCR k']])
    assert.equal(deadlineAfter(NOW, ...lines), -NOW, lines.join());
  for (const lines of [['RENAME k other', 'INCR k'], ['MOVE k 1', 'INCR k'], ['SET k 1'], ['PERSIST k']])
    assert.equal(deadlineAfter(NOW, ...lines), null, lines.join());
});
