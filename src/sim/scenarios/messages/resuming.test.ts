// @isolation simulated
/** A subscriber of `connect` or the proxy hears each message once through a failure, or learns of the gap. */

import assert from 'node:assert/strict';
import { GapError } from '../../../connect/core/lifecycle.ts';
import { KEEP_MS, MAX_KEPT_BYTES } from '../../../services/pubsub/kept-messages.ts';
import { SLICE_STEPS } from '../../../services/pubsub/replay.ts';
import type { Program } from '../../clients/program.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';
import { restart } from '../../processes.ts';
import { ClientScene } from '../../scenes/client-scene.ts';
import { PubSubScene } from '../../scenes/pubsub-scene.ts';

const SCRIPT = "redis.call('PUBLISH','news',ARGV[1]);return(redis.call('INCR',KEYS[1]))";
const PUBLISHES = [
  'PUBLISH news 1',
  'MULTI',
  'PUBLISH news 2',
  'PUBLISH news 3',
  'EXEC',
  `EVAL ${SCRIPT} 1 g:n 4`,
  'PUBLISH news 5',
];

const publishAt = (s: ClientScene, machine: Machine, text: string, channel = 'news') =>
  s.ask(machine, ['PUBLISH', channel, text]);

async function assertHeard(s: ClientScene, listener: Program, messages: string[], gaps = 0): Promise<void> {
  await s.time.sleep(2000);
  assert.deepEqual([listener.messages, listener.gaps], [messages, gaps]);
}

test('a subscriber gets what it has missed from every node, once for each subscription, and nothing from before', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const listener = await s.program(['SUBSCRIBE news']);
    await publishAt(s, s.others[0], 'before', 'late');
    // A message that nobody has subscribed to may still be on its way when its publisher has the reply.
    await s.time.sleep(100);
    await listener.send('PSUBSCRIBE n*', 'PSUBSCRIBE ne*', 'SUBSCRIBE late');
    await publishAt(s, s.home, 'heard');
    await s.time.sleep(10);
    await s.crashDuring(() => Promise.all(s.machines.map((machine) => publishAt(s, machine, 'missed', 'late'))));
    await assertHeard(s, listener, ['heard', 'heard', 'heard', 'missed', 'missed', 'missed']);
  });
});

for (const inGroup of [false, true])
  for (const reached of [0, 1, 2])
    for (const hearsFirst of [false, true])
      longTest(
        `messages that have reached ${reached} peers come once (group: ${inGroup}, heard at the home: ${hearsFirst})`,
        () => {
          const s = new ClientScene(3, inGroup ? [['linearizable-keys', 'g', 'g:']] : []);
          return s.play(async () => {
            const [publisher, listener] = [await s.program(), await s.program(['SUBSCRIBE news'])];
            const { home, others } = s;
            const kill = s.doom(others.slice(reached));
            if (hearsFirst) s.network.unclog(home.host, s.ports.host);
            const replies = publisher.send(...PUBLISHES);
            await s.time.sleep(50);
            kill();
            assert.equal((await replies)[5], 1);
            assert.ok(!(await replies).flat().some((reply) => reply === 'INDOUBT' || reply === 'ABORTED'));
            await assertHeard(s, listener, ['1', '2', '3', '4', '5']);
          });
        },
      );

longTest("a script's message arrives although its node has died between the commit and the sending", () => {
  const s = new ClientScene();
  return s.play(async () => {
    const [publisher, listener] = [await s.program(), await s.program(['SUBSCRIBE news'])];
    for (const { host } of s.others) s.network.clog(host, s.home.host);
    assert.equal((await s.crashDuring(() => publisher.send(`EVAL ${SCRIPT} 1 n 1`, 'PUBLISH news 2')))[0], 1);
    await assertHeard(s, listener, ['1', '2']);
  });
});

longTest('a node gets from its peers what a dead origin has sent only to them', () => {
  const s = new PubSubScene(3);
  return s.play(async () => {
    const [origin, , missed] = s.machines;
    const [listener, speaker] = [await s.wire(missed), await s.wire(origin)];
    await listener.ask('SUBSCRIBE news');
    s.network.cut(origin.host, missed.host);
    await speaker.ask('PUBLISH news 1', 'PUBLISH news 2');
    s.kill(origin);
    assert.deepEqual(await listener.take(2), ['message news 1', 'message news 2']);
  });
});

longTest('a message that comes late after a cut goes only to the subscriptions that are older', () => {
  const s = new PubSubScene(3);
  return s.play(async () => {
    const [cut, ...others] = s.machines;
    const [early, late, speaker] = [await s.wire(others[0]), await s.wire(others[0]), await s.wire(cut)];
    await early.ask('SUBSCRIBE news');
    s.network.partition(
      [cut.host],
      others.map(({ host }) => host),
    );
    await s.time.sleep(12_000);
    await speaker.ask('PUBLISH news alone');
    await s.time.sleep(100);
    await late.ask('SUBSCRIBE news');
    s.network.healAll();
    assert.deepEqual(await early.take(1), ['message news alone']);
    await speaker.ask('PUBLISH news whole');
    assert.deepEqual(await late.take(1), ['message news whole']);
  });
});

for (const fault of ['cut', 'freeze'])
  longTest(`a ${fault} that outlasts the kept messages causes no gap, and no message comes again`, () => {
    const s = new ClientScene();
    return s.play(async () => {
      const [publisher, listener] = [await s.program(), await s.program(['SUBSCRIBE news'])];
      const { home } = s;
      if (fault === 'cut') s.isolate(home);
      else s.pause(home);
      await publisher.send('PUBLISH news 1', 'MULTI', 'PUBLISH news 2', 'EXEC');
      await s.time.sleep(7 * KEEP_MS);
      s.network.healAll();
      s.resume(home);
      await s.time.sleep(45_000);
      await publisher.send('PUBLISH news 3');
      await assertHeard(s, listener, ['1', '2', '3']);
    });
  });

for (const restarts of [1, 2])
  longTest(`a subscriber passes over ${restarts} restarted nodes, and gets what it has missed from another`, () => {
    const s = new ClientScene();
    return s.play(async () => {
      const listener = await s.program(['SUBSCRIBE news']);
      const { home, others } = s;
      s.ports.time.pause();
      s.kill(home);
      await publishAt(s, others[1], 'missed');
      await restart(s, home);
      for (const other of others.slice(0, restarts - 1)) {
        s.kill(other);
        await restart(s, other);
      }
      await s.time.sleep(6000);
      s.ports.time.resume();
      await assertHeard(s, listener, ['missed']);
    });
  });

/** Each of these makes the next node refuse a message that is published again. */
const REFUSALS: Record<string, (s: ClientScene) => Promise<unknown>> = {
  'the user has lost the right': (s) =>
    Promise.all(s.others.map((machine) => s.ask(machine, ['ACL', 'SETUSER', 'app', '-publish']))),
  'the disks are full': async (s) => {
    for (const { disk } of s.others) disk.failing = 'SQLITE_FULL: database or disk is full';
    await Promise.all(s.others.map((machine) => s.ask(machine, ['SET', 'k', 'v'])));
  },
};

for (const [why, refuse] of Object.entries(REFUSALS))
  for (const lines of [['PUBLISH news 1'], ['MULTI', 'PUBLISH news 1', 'EXEC']])
    longTest(`no reply denies the message of ${lines[0]} that was heard, if ${why}`, () => {
      const s = new ClientScene(3, [['user', 'app', 'on', '>secret', '+@all', '~*', '&*']]);
      return s.play(async () => {
        const [publisher, listener] = [
          await s.program(['AUTH app secret', 'PING']),
          await s.program(['SUBSCRIBE news']),
        ];
        const kill = s.doom();
        const replies = publisher.send(...lines);
        await s.time.sleep(50);
        s.ports.time.pause();
        kill();
        await refuse(s);
        s.ports.time.resume();
        assert.doesNotMatch(JSON.stringify(await replies), /NOPERM|MISCONF|ABORT/);
        await assertHeard(s, listener, ['1']);
      });
    });

/** Each of these leaves a gap in the messages of a subscriber whose process stands still meanwhile. */
const GAPS: Record<string, { subscribes?: string; settings?: string[][]; cause?(s: ClientScene): Promise<unknown> }> = {
  'the messages are too old': {
    cause: (s) => publishAt(s, s.others[0], 'lost').then(() => s.time.sleep(KEEP_MS + 1000)),
  },
  'the messages are too many': {
    async cause(s) {
      for (let i = 0; i < 4; i++) await publishAt(s, s.others[0], 'x'.repeat(MAX_KEPT_BYTES.value / 3), 'other');
    },
  },
  'a message is too large': { cause: (s) => publishAt(s, s.others[0], 'x'.repeat(MAX_KEPT_BYTES.value)) },
  'all nodes have restarted': {
    async cause(s) {
      for (const machine of s.others) s.kill(machine);
      await Promise.all(s.machines.map((machine) => restart(s, machine)));
    },
  },
  'a sharded channel is not kept': { subscribes: 'SSUBSCRIBE shard' },
  'events of fields are not kept': {
    subscribes: 'SUBSCRIBE __subkeyevent@0__:hset',
    settings: [['notify-keyspace-events', 'Th']],
  },
  'a pattern may hear events of fields': {
    subscribes: 'PSUBSCRIBE __sub*',
    settings: [['notify-keyspace-events', 'Sh']],
  },
  'keyspace events are not kept': { subscribes: 'PSUBSCRIBE *', settings: [['notify-keyspace-events', 'KEA']] },
};

for (const [why, { subscribes = 'SUBSCRIBE news', settings, cause }] of Object.entries(GAPS))
  longTest(`both fronts tell of a gap if ${why}`, () =>
    withLimits({ [MAX_KEPT_BYTES.name]: 8192 }, () => {
      const s = new ClientScene(3, settings);
      return s.play(async () => {
        const [kept, closed] = [await s.program([subscribes]), await s.program([subscribes], { afterGap: 'close' })];
        const errors: Error[] = [];
        closed.onError = (error) => errors.push(error);
        s.ports.time.pause();
        s.kill(s.home);
        await cause?.(s);
        s.ports.time.resume();
        await s.time.sleep(10_000);
        assert.deepEqual([kept.gaps, kept.closes, errors.map((error) => error instanceof GapError)], [1, 0, [true]]);
      });
    }),
  );

longTest('a subscriber that stays with a node that was cut off for too long learns of the gap', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const listener = await s.program(['SUBSCRIBE news']);
    const { home, others } = s;
    s.network.partition(
      [home.host, s.ports.host],
      others.map(({ host }) => host),
    );
    await s.time.sleep(12_000);
    await publishAt(s, others[0], 'lost');
    await s.time.sleep(KEEP_MS + 1000);
    s.network.heal(home.host, others[0].host);
    s.network.heal(others[0].host, home.host);
    await s.time.sleep(10_000);
    await assertHeard(s, listener, [], 1);
  });
});

longTest('a subscriber learns of the gap if a node that was cut off for too long has acknowledged a message', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const listener = await s.program(['SUBSCRIBE news']);
    const [cut] = s.others;
    s.isolate(cut);
    await publishAt(s, cut, 'lost');
    await s.time.sleep(KEEP_MS + 1000);
    await publishAt(s, cut, 'kept');
    s.network.healAll();
    await s.time.sleep(10_000);
    await assertHeard(s, listener, ['kept'], 1);
  });
});

for (const isBusy of [true, false])
  longTest(`a publisher that moves keeps its order while one link is down (busy at the cut: ${isBusy})`, () => {
    const s = new PubSubScene(3);
    return s.play(async () => {
      const [first, next, far] = s.machines;
      const [listener, before, after] = [await s.wire(far), await s.wire(first), await s.wire(next)];
      await listener.ask('SUBSCRIBE news');
      s.network.partition([first.host], [far.host]);
      if (isBusy) await before.ask('PUBLISH news 0');
      await s.time.sleep(isBusy ? 400 : 15_000);
      assert.equal(await before.ask('PUBLISH news 1'), '1');
      await after.ask('PUBLISH news 2');
      const sent = (isBusy ? [0, 1, 2] : [1, 2]).map((n) => `message news ${n}`);
      assert.deepEqual(await listener.take(sent.length), sent);
    });
  });

longTest('a replay and a repeated PUBLISH have only the rights of their user', () => {
  const s = new PubSubScene(3);
  return s.play(async () => {
    const [admin, user] = [await s.wire(s.machines[0]), await s.wire(s.machines[0])];
    await admin.ask('ACL SETUSER app on >secret +@all &open', 'CLIENT CAPA resume');
    admin.send('SUBSCRIBE other');
    const position = (await admin.take(2))[0].replace('position ', '');
    await (await s.wire(s.machines[1])).ask('PUBLISH open 1', 'PUBLISH secret 2');
    const token = await user.ask('AUTH app secret', 'DYNAMO SESSION');
    assert.match(await user.ask(`DYNAMO REPUBLISH ${token} 1 0 secret 3`), /^-NOPERM/);
    assert.match(await user.ask('DYNAMO REPUBLISH forged 1 0 open 3'), /^-NOSESSION/);
    assert.match(await user.ask('SUBSCRIBE open', 'SUBSCRIBE secret'), /^-NOPERM/);
    assert.match(await user.ask('DYNAMO RESUME nowhere'), /^-ERR the position/);
    user.send(['DYNAMO', 'RESUME', position], 'PING');
    assert.deepEqual(await user.take(3), ['OK', 'message open 1', 'pong']);
  });
});

/** Each of these gives a user the right to hear the channel `secret`, which its first rules deny. */
const GRANTS = [
  ['on +@all', '&secret'],
  ['on +@all &open', 'allchannels'],
  ['on allchannels +dynamo', '+subscribe'],
  ['off +@all allchannels', 'on'],
];
for (const [before, grant] of GRANTS)
  longTest(`a replay has no message from before the rule ${grant}`, () => {
    const s = new PubSubScene(3);
    return s.play(async () => {
      const [admin, user] = [await s.wire(s.machines[0]), await s.wire(s.machines[0])];
      await admin.ask(`ACL SETUSER app >secret ${before}`, 'PUBLISH secret early');
      await s.time.sleep(100);
      await admin.ask(`ACL SETUSER app ${grant}`, 'PUBLISH secret late');
      await s.time.sleep(100);
      await admin.ask('ACL SETUSER app ~more +ping');
      await user.ask('AUTH app secret', 'SUBSCRIBE secret');
      user.send('DYNAMO RESUME x-0', 'PING');
      assert.deepEqual(await user.take(3), ['GAP', 'message secret late', 'pong']);
    });
  });

for (const keptBytes of [MAX_KEPT_BYTES.usual, 16_384])
  longTest(`a replay in slices keeps the order while messages go on arriving (${keptBytes} bytes kept)`, () =>
    withLimits({ [SLICE_STEPS.name]: 8, [MAX_KEPT_BYTES.name]: keptBytes }, () => {
      const s = new ClientScene();
      return s.play(async () => {
        const listeners = [await s.program(['SUBSCRIBE news']), await s.program(['PSUBSCRIBE n*s'])];
        const { address } = s.others[0];
        const [speaker, sent] = [s.client(), [] as string[]];
        const speak = (others: number) => {
          const noise = Array.from({ length: others }, (_, i) => ['PUBLISH', `${sent.length}.${i}`, '']);
          return speaker.pipeline(
            address,
            [...noise, ['PUBLISH', 'news', String(sent.push(String(sent.length + 1)))]],
            5000,
          );
        };
        s.ports.time.pause();
        s.kill(s.home);
        while (sent.length < 10) await speak(50);
        s.ports.time.resume();
        while (sent.length < 30) await speak(1);
        for (const listener of listeners) await assertHeard(s, listener, sent);
      });
    }),
  );

longTest('the kept messages count against the memory, stay within their limit, and expire', () =>
  withLimits({ [MAX_KEPT_BYTES.name]: 8192 }, () => {
    const s = new ClientScene();
    return s.play(async () => {
      const used = () => s.machines.map(({ server }) => server!.connectionMemory.budget.usedBytes);
      for (let i = 0; i < 100; i++) await publishAt(s, s.machines[i % 3], 'x'.repeat(500));
      await s.time.sleep(100);
      for (const bytes of used()) assert.ok(bytes > 6000 && bytes <= 8192, String(bytes));
      await s.time.sleep(KEEP_MS + 2000);
      assert.deepEqual(used(), [0, 0, 0]);
    });
  }),
);
