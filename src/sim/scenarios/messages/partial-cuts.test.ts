// @isolation simulated
/** What publishers and writers get when only some links of one node fail, or when a script does nothing but publish. */

import assert from 'node:assert/strict';
import { SECOND_COPY_MS } from '../../../services/pubsub/second-copies.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { ClientScene } from '../../scenes/client-scene.ts';
import { PubSubScene } from '../../scenes/pubsub-scene.ts';

const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];
const ONLY_PUBLISHES = "redis.call('PUBLISH','news',ARGV[1]);return(ARGV[1])";
const READS_TOO = `redis.call('GET',KEYS[1]);${ONLY_PUBLISHES}`;

/** Sends a pipeline on a plain connection. Resolves with the replies, of which an error is its code. */
async function plainly(s: ClientScene, { address }: Machine, ...lines: string[]): Promise<unknown[]> {
  const outcomes = await s.client().pipeline(
    address,
    lines.map((line) => line.split(' ')),
    2 * SECOND_COPY_MS,
  );
  return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message.split(' ')[0]));
}

test('a durable node that is cut off confirms no message: it is in doubt at first, and then refused', () => {
  const s = new ClientScene(3, DURABLE);
  return s.play(async () => {
    const [cut] = s.machines;
    const lines = [
      'PUBLISH news 1',
      'PUBLISH news 2',
      'ECHO between',
      `EVAL ${ONLY_PUBLISHES} 0 3`,
      'MULTI',
      'PUBLISH news 4',
      'EXEC',
    ];
    assert.deepEqual(await plainly(s, cut, ...lines), [0, 0, 'between', '3', 'OK', 'QUEUED', [0]]);
    s.isolate(cut);
    assert.deepEqual(await plainly(s, cut, ...lines), [
      'INDOUBT',
      'INDOUBT',
      'between',
      'INDOUBT',
      'OK',
      'QUEUED',
      'INDOUBT',
    ]);
    assert.deepEqual(await plainly(s, cut, 'PUBLISH news 5', `EVAL ${ONLY_PUBLISHES} 0 6`), [
      'NOREPLICAS',
      'NOREPLICAS',
    ]);
  });
});

const BROADCASTS: Record<string, string[]> = {
  'a script without keys': [`EVAL ${ONLY_PUBLISHES} 0 text`],
  'a script that reads a key': [`EVAL ${READS_TOO} 1 k text`],
  'a script on a group': [`EVAL ${READS_TOO} 1 g:k text`],
  'a transaction that reads a key': ['MULTI', 'GET k', 'PUBLISH news text', 'ECHO text', 'EXEC'],
  'a transaction with a script': ['MULTI', `EVAL ${ONLY_PUBLISHES} 0 text`, 'EXEC'],
};
for (const [name, lines] of Object.entries(BROADCASTS))
  for (const [nodes, reached] of [
    [3, 0],
    [3, 1],
    [3, 2],
    [5, 4],
  ])
    longTest(`${name} that only publishes is answered and heard once (${nodes} nodes, ${reached} reached)`, () => {
      const s = new ClientScene(nodes, [...DURABLE, ['linearizable-keys', 'g', 'g:']]);
      return s.play(async () => {
        const [publisher, listener] = [await s.program(), await s.program(['SUBSCRIBE news'])];
        const replies = await s.crashDuring(
          () => publisher.send(...lines, 'PUBLISH news next'),
          s.others.slice(reached),
        );
        assert.equal([replies.at(-2)].flat().at(-1), 'text');
        await s.time.sleep(2000);
        assert.deepEqual([listener.messages, listener.gaps], [['text', 'next'], 0]);
      });
    });

for (const second of [1, 2, 3])
  longTest(`a node with two of four links loses its clients, and every node serves every key (pair ${second})`, () => {
    const s = new ClientScene(5, DURABLE);
    return s.play(async () => {
      const program = await s.program();
      const { home, others } = s;
      s.network.partition([home.host], [others[0].host, others[second].host]);
      const lines = Array.from({ length: 30 }, (_, i) => `INCR n:${i}`);
      for (const line of lines) assert.deepEqual(await program.send(line), [1]);
      await s.time.sleep(2000);
      assert.notEqual(program.circuit.upstream!.host.address.host, home.host);
      for (const [i, machine] of s.machines.entries())
        assert.deepEqual(
          await plainly(s, machine, ...lines),
          lines.map(() => i + 2),
        );
    });
  });

for (const isConfirmed of [true, false])
  longTest(
    `a publisher that moves does not overtake a message that waits for its turn (confirmed: ${isConfirmed})`,
    () => {
      const s = new PubSubScene(3, { settings: [['cluster-coordinators', 'one']] });
      return s.play(async () => {
        const [lead, first, next] = s.homes('n');
        const [listener, before, after] = [await s.wire(next), await s.wire(first), await s.wire(next)];
        await listener.ask('SUBSCRIBE news');
        const token = await before.ask('DYNAMO SESSION');
        await after.ask('DYNAMO SESSION');
        // The listener's node misses the announcement of the script.
        s.network.clog(lead.host, next.host);
        const reply = before.ask("EVAL redis.call('INCR',KEYS[1]);return(redis.call('PUBLISH','news',1)) 1 n");
        if (isConfirmed) await reply;
        else await s.time.sleep(20).then(() => after.send(`DYNAMO REPUBLISH ${token} 1 0 news 1`));
        after.send('PUBLISH news 2');
        assert.deepEqual(await listener.take(2), ['message news 1', 'message news 2']);
      });
    },
  );

for (const fault of ['pause', 'powerCut', 'isolate'] as const)
  longTest(`subscribers that have moved after a ${fault} count once`, () => {
    const s = new ClientScene(3, DURABLE);
    return s.play(async () => {
      for (let i = 0; i < 2; i++) await s.program(['SUBSCRIBE requests']);
      const asker = await s.program();
      s[fault](s.home);
      await s.time.sleep(2000);
      assert.deepEqual(await asker.send('PUBSUB NUMSUB requests', 'PUBLISH requests x'), [['requests', 2], 2]);
    });
  });

for (const way of ['both ways', 'one way'])
  longTest(`the subscribers behind a link that is cut ${way} count, also those that come and go meanwhile`, () => {
    const s = new PubSubScene(5);
    return s.play(async () => {
      const [near, far] = s.machines;
      const [asker, here, there] = [await s.wire(near), await s.wire(near), await s.wire(far)];
      for (const wire of [here, there]) await wire.ask('SUBSCRIBE requests');
      s.network.cut(far.host, near.host);
      if (way === 'both ways') s.network.cut(near.host, far.host);
      const expectCount = async (count: number) => {
        await s.time.sleep(1500);
        assert.equal(await asker.ask('PUBSUB NUMSUB requests'), `requests ${count}`);
        assert.equal(await asker.ask('PUBLISH requests x'), String(count));
      };
      await expectCount(2);
      await (await s.wire(far)).ask('SUBSCRIBE requests');
      await expectCount(3);
      there.send('UNSUBSCRIBE');
      await expectCount(2);
    });
  });

for (const fault of ['kill', 'pause'] as const)
  longTest(`a subscriber counts once at every moment of a ${fault} of its node`, () => {
    const s = new ClientScene(5, DURABLE);
    return s.play(async () => {
      await s.program(['SUBSCRIBE requests']);
      const { home, others } = s;
      const [[, before]] = (await plainly(s, others[1], 'PUBSUB NUMSUB requests')) as [[string, number]];
      assert.equal(before, 1);
      s[fault](home);
      for (let i = 0; i < 100; i++, await s.time.sleep(20)) {
        if (i === 60 && fault === 'pause') s.resume(home);
        const [[, count]] = (await plainly(s, others[0], 'PUBSUB NUMSUB requests')) as [[string, number]];
        assert.equal(count, 1, `round ${i}`);
      }
    });
  });

longTest('a subscriber that has left a node which only its process has lost counts once', () => {
  const s = new ClientScene(3, DURABLE);
  return s.play(async () => {
    await s.program(['SUBSCRIBE requests']);
    const { home } = s;
    s.network.partition([home.host], [s.ports.host]);
    await s.time.sleep(10_000);
    assert.notEqual(s.home, home);
    assert.deepEqual(await plainly(s, home, 'PUBSUB NUMSUB requests'), [['requests', 1]]);
  });
});

longTest('users with the fewest rights keep their connections, their replies and their messages', () => {
  const s = new ClientScene(3, [
    ...DURABLE,
    ['user', 'listener', 'on', '>secret', '&news', '+subscribe'],
    ['user', 'worker', 'on', '>secret', '~*', '&news', '+incr', '+publish', '+xread'],
  ]);
  return s.play(async () => {
    const listener = await s.program(['AUTH listener secret', 'SUBSCRIBE news']);
    const [worker, reader] = [await s.program(['AUTH worker secret']), await s.program(['AUTH worker secret'])];
    const entries = reader.send('XREAD BLOCK 0 STREAMS log $');
    await s.time.sleep(100);
    const { others } = s;
    assert.deepEqual((await s.crashDuring(() => worker.send('INCR n', 'PUBLISH news 1')))[0], 1);
    await s.ask(others[0], ['XADD', 'log', '1-1', 'f', 'v']);
    assert.deepEqual(await entries, [[['log', [['1-1', ['f', 'v']]]]]]);
    await s.time.sleep(2000);
    assert.deepEqual([listener.messages, listener.gaps], [['1'], 0]);
    assert.deepEqual(await worker.send('GET n', 'XRANGE log - +', 'DYNAMO REPAIR'), ['NOPERM', 'NOPERM', 'NOPERM']);
  });
});
