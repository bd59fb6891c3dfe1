// @isolation simulated @quick
/** A command that fails has written nothing, even if the error comes between its two keys. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import type { CommandContext } from '../../commands/core/command.ts';
import { COMMANDS } from '../../commands/index.ts';
import { start, startCluster } from '../../index.ts';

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

/** Makes a command fail when it is about to write to its second key. */
function failing(name: string): () => void {
  const spec = COMMANDS.find((x) => x.name === name)! as { handler: (c: CommandContext) => void };
  const { handler } = spec;
  spec.handler = (c) => {
    const { events } = c.keys.stats;
    const { change } = c;
    c.change = (...args) => {
      const found = change.apply(c, args);
      const { done } = found;
      found.done = (...words) => {
        if (c.keys.stats.events > events) throw new Error('on purpose');
        return done.apply(found, words);
      };
      return found;
    };
    try {
      handler(c);
    } finally {
      c.change = change;
    }
  };
  return () => {
    spec.handler = handler;
  };
}

for (const nodes of [1, 3])
  test(`${nodes} node${nodes > 1 ? 's' : ''}`, async () => {
    const restore = CASES.map(([name]) => failing(name));
    const server = nodes === 1 ? await start() : await startCluster(nodes);
    const port = 'nodes' in server ? server.nodes[0].port : server.port;
    const redis = new Redis(port);
    try {
      for (const [name, before, args] of CASES) {
        await redis.flushall();
        for (const [command, ...rest] of before) await redis.call(command, ...rest);
        const content = () => Promise.all(['a', 'b'].map((key) => redis.sort(key, 'ALPHA')));
        const was = await content();
        await assert.rejects(redis.call(name, ...args), /on purpose/);
        assert.deepEqual(await content(), was, name);

        // as a part of another command, whose other writes stay
        const replies = await redis
          .multi()
          .incr('n')
          .call(name, ...args)
          .incr('n')
          .exec();
        assert.match(String(replies![1][0]), /on purpose/);
        assert.deepEqual(await content(), was, `${name} in a transaction`);
        const script = "redis.call('incr', KEYS[3]); return redis.call(unpack(ARGV))";
        await assert.rejects(redis.eval(script, 3, 'a', 'b', 'n', name, ...args), /on purpose/);
        assert.deepEqual(await content(), was, `${name} in a script`);
        assert.equal(await redis.get('n'), '3');
      }
    } finally {
      redis.disconnect();
      await server.stop();
      for (const put of restore) put();
    }
  });
