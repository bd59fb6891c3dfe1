// @isolation simulated
/** A write that fails for the state of the cluster is counted once, at its client's node, wherever it was refused. */
import assert from 'node:assert/strict';
import * as errors from '../../../base/errors.ts';
import { RefusedWrites } from '../../../services/stats/refused-writes.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

const totalOf = ({ byCode }: RefusedWrites) => [...byCode.values()].reduce((sum, n) => sum + n, 0);

test('every shared error counts, unless its code blames the command', () => {
  const uncounted = Object.values(errors).flatMap((error) => {
    if (!(error instanceof errors.ReplyError)) return [];
    const refused = new RefusedWrites();
    refused.count(`-${error.message}`);
    return totalOf(refused) === 0 ? [error.message.split(' ')[0]] : [];
  });
  assert.deepEqual([...new Set(uncounted)].sort(), ['BADCONTEXT', 'ERR', 'NOAUTH', 'TOOMANYSIBLINGS', 'WRONGTYPE']);
});

/** The forms of a write of one key. The last command of each gets the error. */
const writesOf = (key: string) => [
  [['SET', key, '1']],
  [['INCR', key]],
  [['MSET', key, '1', `${key}2`, '2']],
  [['DEL', key, `${key}2`]],
  [['BLPOP', key, '1']],
  [['EVAL', "return redis.call('INCR', KEYS[1])", '1', key]],
  [['MULTI'], ['INCR', key], ['EXEC']],
];

class Refusals extends GroupScene {
  constructor() {
    super(3, { partitions: 1, settings: [GROUPS[0], ['write-min-nodes', '2'], ['read-min-nodes', '2']] });
  }

  get counts(): number[] {
    return this.machines.map(({ server }) => totalOf(server!.stats.refusedWrites));
  }

  /** Sends commands on one connection, and returns the last reply or error as text. */
  async send(at: Machine, commands: string[][]): Promise<string> {
    const client = this.client();
    let said = '';
    for (const command of commands) {
      const outcome = await client.call(at.address, command, 60_000);
      said = outcome.kind === 'ok' ? JSON.stringify(outcome.reply) : outcome.message;
    }
    client.drop();
    return said;
  }

  /** Asserts that the last of the commands gets this error, and that only the client's node counts so many writes. */
  async assertCounted(at: Machine, commands: string[][], error: RegExp, count: number): Promise<void> {
    const expected = this.counts.map((n, i) => n + (this.machines[i] === at ? count : 0));
    const said = await this.send(at, commands);
    assert.match(said, error, `${commands}`);
    assert.deepEqual(this.counts, expected, `${commands}: ${said}`);
  }
}

longTest('writes that an isolated node refuses are counted, and reads are not', async () => {
  const s = new Refusals();
  await s.play(async () => {
    const [lone] = s.machines;
    await s.call(lone, 'SET', 'text', 'x');
    await s.assertCounted(lone, [['LPUSH', 'text', 'x']], /^WRONGTYPE/, 0);
    s.isolate(lone);
    await s.time.sleep(8000);
    for (const commands of writesOf('k')) await s.assertCounted(lone, commands, /NOREPLICAS/, 1);
    for (const name of ['set', 'blpop']) {
      const { stat } = lone.server!.dispatch.table.command(name)!;
      assert.deepEqual([stat.rejected, stat.failed], [1, 0], name);
    }
    for (const commands of writesOf('balance:k')) await s.assertCounted(lone, commands, /TRYAGAIN/, 1);
    await s.assertCounted(lone, [['FLUSHALL']], /^NOREPLICAS/, 1);
    for (const read of ['GET k', 'KEYS *', 'SCAN 0', 'RANDOMKEY', 'DBSIZE'])
      await s.assertCounted(lone, [read.split(' ')], /^NOREPLICAS/, 0);
    await s.assertCounted(lone, [['EVAL_RO', "return redis.call('GET', KEYS[1])", '1', 'k']], /^NOREPLICAS/, 0);
  });
});

longTest('writes that fail after they have run or were forwarded are counted', async () => {
  const s = new Refusals();
  await s.play(async () => {
    await s.time.sleep(2000);
    const keys = ['k', 'balance:k'];
    for (const machine of s.machines) s.isolate(machine);
    // No node has noticed the cuts yet, so the coordinator runs the writes and the other nodes forward them.
    const writes = keys.flatMap((key) => [0, 1, 5, 6].map((i) => writesOf(key)[i]));
    const replies = await Promise.all(s.machines.flatMap((at) => writes.map((commands) => s.send(at, commands))));
    for (const reply of replies) assert.match(reply, /NOREPLICAS|INDOUBT|TRYAGAIN|CLUSTERDOWN/);
    assert.ok(replies.some((reply) => reply.startsWith('INDOUBT')));
    assert.deepEqual(s.counts, [writes.length, writes.length, writes.length]);
  });
});
