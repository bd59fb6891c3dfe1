// @isolation simulated @quick
/** Checks that a failed command has written nothing, even if the error occurs between the writes to its two keys. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CommandContext } from '../../commands/core/command.ts';
import { COMMANDS } from '../../commands/index.ts';
import { SimCluster } from '../../sim/cluster.ts';
import { CollectionChange } from '../../store/write/collection-change.ts';

const CASES: [command: string, before: string[][], args: string[]][] = [
  [
    'smove',
    [
      ['SADD', 'a', 'x', 'y'],
      ['SADD', 'b', 'z'],
    ],
    ['a', 'b', 'x'],
  ],
  [
    'lmove',
    [
      ['RPUSH', 'a', '1', '2'],
      ['RPUSH', 'b', '3'],
    ],
    ['a', 'b', 'LEFT', 'RIGHT'],
  ],
  [
    'rpoplpush',
    [
      ['RPUSH', 'a', '1', '2'],
      ['RPUSH', 'b', '3'],
    ],
    ['a', 'b'],
  ],
];

/** Makes a command fail when it is about to write to its second key. Returns a function that restores the command. */
function failing(name: string): () => void {
  const spec = COMMANDS.find((x) => x.name === name)! as { handler: (c: CommandContext) => void };
  const { handler } = spec;
  spec.handler = (c) => {
    const { events } = c.keys.stats;
    const { prototype } = CollectionChange;
    const { done } = prototype;
    prototype.done = function (...words) {
      if (c.keys.stats.events > events) throw new Error('on purpose');
      return done.apply(this, words);
    };
    try {
      handler(c);
    } finally {
      prototype.done = done;
    }
  };
  return () => {
    spec.handler = handler;
  };
}

const ANSWER_MS = 20_000;

async function expectNothingWritten(cluster: SimCluster): Promise<void> {
  assert.ok(await cluster.startAll());
  const client = cluster.client();
  /** Sends the commands at once, and returns the last reply or the text of its error. */
  const ask = async (...commands: string[][]) => {
    const last = (await client.pipeline(cluster.machines[0].address, commands, ANSWER_MS)).at(-1)!;
    return last.kind === 'ok' ? last.reply : last.message;
  };
  const content = async () => [await ask(['SORT', 'a', 'ALPHA']), await ask(['SORT', 'b', 'ALPHA'])];
  for (const [name, before, args] of CASES) {
    assert.equal(await ask(['FLUSHALL']), 'OK');
    await ask(...before);
    const was = before.map((command) => command.slice(2));
    assert.deepEqual(await content(), was);
    assert.match(String(await ask([name, ...args])), /on purpose/);
    assert.deepEqual(await content(), was, name);

    // The other writes of a transaction or script stay.
    const replies = (await ask(['MULTI'], ['INCR', 'n'], [name, ...args], ['INCR', 'n'], ['EXEC'])) as unknown[];
    assert.match(String(replies[1]), /on purpose/);
    assert.deepEqual(await content(), was, `${name} in a transaction`);
    const script = "redis.call('incr', KEYS[3]); return redis.call(unpack(ARGV))";
    assert.match(String(await ask(['EVAL', script, '3', 'a', 'b', 'n', name, ...args])), /on purpose/);
    assert.deepEqual(await content(), was, `${name} in a script`);
    assert.equal(await ask(['GET', 'n']), '3');
  }
}

for (const nodes of [1, 3])
  test(`${nodes} node${nodes > 1 ? 's' : ''}`, async () => {
    const restore = CASES.map(([name]) => failing(name));
    try {
      const cluster = new SimCluster({ seed: 1, nodes, partitions: 16 });
      await cluster.time.until(expectNothingWritten(cluster), 3_600_000);
      assert.deepEqual(
        cluster.problems.filter((problem) => !problem.includes('on purpose')),
        [],
      );
    } finally {
      for (const put of restore) put();
    }
  });
