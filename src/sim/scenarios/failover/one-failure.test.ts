// @isolation simulated
/** What the commands of `connect` and the proxy get when a node fails under the server's defaults. */
import assert from 'node:assert/strict';
import { HEARTBEAT_MS } from '../../../cluster/bus/failure-detector.ts';
import { REMEMBER_MS } from '../../../cluster/replication/reply-cache.ts';
import { EVERYTHING, MAX_RECORDED_BYTES } from '../../../connection/stamp.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { restart } from '../../processes.ts';
import { ClientScene } from '../../scenes/client-scene.ts';

const WRITES = ['GET n', 'INCR n', 'LPOP jobs', "EVAL return(redis.call('INCR','unnamed')) 1 k"];
const TRANSACTION = ['MULTI', 'INCR a', 'INCR b', 'EXEC'];

for (const reached of [1, 0, 2])
  (reached === 1 ? test : longTest)(
    `writes that have reached ${reached} replicas run once and get their replies`,
    () => {
      const s = new ClientScene();
      return s.play(async () => {
        const [program, worker] = [await s.program(['RPUSH jobs x y z']), await s.program()];
        const work = () =>
          Promise.all([
            program.send(...WRITES, ...TRANSACTION),
            s.time.sleep(10).then(() => worker.send('BRPOP jobs 0')),
          ]);
        const [replies, [popped]] = await s.crashDuring(work, s.others.slice(reached));
        assert.deepEqual(
          [replies, popped],
          [
            [null, 1, 'x', 1, 'OK', 'QUEUED', 'QUEUED', [1, 1]],
            ['jobs', 'z'],
          ],
        );
        assert.deepEqual(await program.send('MGET n unnamed a b', 'LRANGE jobs 0 -1'), [['1', '1', '1', '1'], ['y']]);
      });
    },
  );

for (const place of [0, 1, 2, -1])
  longTest(
    `on five nodes, a write that one replica has is completed, with the home at place ${place} of its key`,
    () => {
      const s = new ClientScene(5);
      return s.play(async () => {
        const program = await s.program();
        const key = Array.from({ length: 100 }, (_, i) => `k${i}`).find(
          (name) => s.homes(name).indexOf(s.home) === place,
        )!;
        const [coordinator, taker, other] = s.homes(key);
        s.network.clog(coordinator.host, other.host);
        s.network.clog(taker.host, coordinator.host);
        const replies = program.send(`INCR ${key}`);
        await s.time.sleep(50);
        s.isolate(coordinator);
        s.kill(coordinator);
        assert.deepEqual([await replies, await program.send(`GET ${key}`)], [[1], ['1']]);
      });
    },
  );

const OVERTAKEN: [name: string, lines: (key: string) => string[], replies: unknown[]][] = [
  ['a write to its key', (key) => [`GET ${key}`, `INCR ${key}`], ['1', 2]],
  [
    'a script that writes another key',
    (key) => [`GET ${key}`, `EVAL return(redis.call('INCR',ARGV[1])) 1 {${key}}a {${key}}b`],
    ['1', 1],
  ],
  [
    'a script that writes its key',
    (key) => [`GET ${key}`, `EVAL return(redis.call('INCR',ARGV[1])) 1 {${key}}a ${key}`],
    ['1', 2],
  ],
];
for (const [name, linesOf, expected] of OVERTAKEN)
  longTest(`a forwarded read that a minimum must confirm gets its reply, though ${name} has overtaken it`, () => {
    const s = new ClientScene(5, [
      ['read-min-nodes', '2'],
      ['write-min-nodes', '2'],
    ]);
    return s.play(async () => {
      const program = await s.program();
      const key = Array.from({ length: 100 }, (_, i) => `k${i}`).find((name) => !s.homes(name).includes(s.home))!;
      await program.send(`INCR ${key}`);
      const [coordinator] = s.homes(key);
      s.network.clog(coordinator.host, s.home.host);
      const replies = program.send(...linesOf(key));
      await s.time.sleep(50);
      s.isolate(coordinator);
      s.kill(coordinator);
      assert.deepEqual(await replies, expected);
    });
  });

test('a pop that has waited for longer than the records reach goes on waiting after a crash', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const [worker, producer] = [await s.program(), await s.program()];
    const popped = worker.send('BLPOP jobs 0');
    await s.time.sleep(1000);
    // A node that restarts has no older records.
    s.kill(s.others[0]);
    await restart(s, s.others[0]);
    await s.time.sleep(8000);
    s.doom()();
    await producer.send('RPUSH jobs job');
    assert.deepEqual(await popped, [['jobs', 'job']]);
  });
});

longTest('a pop that has waited for minutes gets the item that its node has taken just before a crash', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const worker = await s.program();
    const popped = worker.send('BLPOP jobs 0');
    await s.time.sleep(3 * REMEMBER_MS);
    assert.equal([...s.home.server!.clients.values()].filter(({ input }) => input.buffer !== null).length, 0);
    await s.crashDuring(() => s.ask(s.others[0], ['RPUSH', 'jobs', 'job']));
    assert.deepEqual(await popped, [['jobs', 'job']]);
  });
});

longTest(
  'a pop of an item that is too large to record gets an error, and without a session is sent again',
  async () => {
    for (const [sessions, reply] of [
      [true, 'INDOUBT'],
      [false, null],
    ] as const) {
      const s = new ClientScene();
      await s.play(async () => {
        const worker = await s.program(['PING'], { sessions });
        await s.ask(s.home, ['RPUSH', 'jobs', 'x'.repeat(MAX_RECORDED_BYTES)]);
        // The pop would otherwise wait behind the item, and might reach no replica before the crash.
        await s.time.sleep(1000);
        assert.deepEqual(await s.crashDuring(() => worker.send('BLPOP jobs 2')), [reply]);
      });
    }
  },
);

longTest('a pop whose connection breaks while another node is down goes on waiting', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const [worker, producer] = [await s.program(), await s.program()];
    s.kill(s.others[0]);
    await s.time.sleep(2000);
    const popped = worker.send('BLPOP jobs 0');
    await s.time.sleep(100);
    for (const socket of s.ports.upstreams) socket.destroy();
    await s.time.sleep(3000);
    await producer.send('RPUSH jobs job');
    assert.deepEqual(await popped, [['jobs', 'job']]);
  });
});

for (const keepsHome of [true, false])
  longTest(
    `the last node stays writable, and sessions return by themselves (${keepsHome ? 'at' : 'beside'} the home)`,
    () => {
      const s = new ClientScene();
      return s.play(async () => {
        const [program, listener, worker] = [
          await s.program(['INCR n']),
          await s.program(['SUBSCRIBE news']),
          await s.program(),
        ];
        const popped = worker.send('BLPOP jobs 0');
        await s.time.sleep(100);
        const dead = keepsHome ? s.others : [s.home, s.others[0]];
        for (const machine of dead) s.kill(machine);
        const began = s.time.monotonic();
        await s.time.sleep(200);
        assert.deepEqual(await program.send('INCR n', 'RPUSH jobs job', 'PUBLISH news alone'), [2, 1, 1]);
        assert.ok(s.time.monotonic() - began < 5000);
        assert.deepEqual(await popped, [keepsHome ? ['jobs', 'job'] : 'INDOUBT']);
        for (const machine of dead) await restart(s, machine);
        await s.time.sleep(5000);
        await program.send('INCR n');
        assert.ok([...s.home.server!.clients.values()].some(({ session }) => session?.coverage === EVERYTHING));
        assert.deepEqual(await s.crashDuring(() => program.send('INCR n')), [4]);
        assert.deepEqual([listener.messages, listener.gaps], [['alone'], 0]);
      });
    },
  );

longTest('on five nodes, a key whose other replicas are down stays writable, and a write in flight is in doubt', () => {
  const s = new ClientScene(5);
  return s.play(async () => {
    const program = await s.program();
    const key = Array.from({ length: 100 }, (_, i) => `k${i}`).find((name) => s.homes(name)[0] === s.home)!;
    for (const machine of s.homes(key).slice(1)) s.kill(machine);
    await s.time.sleep(3000);
    assert.deepEqual(await program.send(`INCR ${key}`, `INCR ${key}`), [1, 2]);
    assert.deepEqual(await s.crashDuring(() => program.send(`INCR ${key}`)), ['INDOUBT']);
  });
});

const KEYLESS = "EVAL return(redis.call('INCR',ARGV[1])) 0";
const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];

for (const settings of [[], DURABLE]) {
  const profile = settings === DURABLE ? 'durable' : 'cache';
  for (const nodes of [3, 5])
    for (const isReached of [true, false])
      longTest(`a script that names no key runs once (${profile}, ${nodes} nodes, reached: ${isReached})`, () => {
        const s = new ClientScene(nodes, [...settings, ['linearizable-keys', 'g', 'g:']]);
        return s.play(async () => {
          const lines = [`${KEYLESS} a`, `${KEYLESS} b`, `${KEYLESS} g:n`, "EVAL return(redis.call('GET','c')) 0"];
          const programs = await Promise.all(lines.map(() => s.program()));
          const work = () => Promise.all(programs.map((program, i) => program.send(lines[i])));
          assert.deepEqual((await s.crashDuring(work, isReached ? [] : s.others)).flat(), [1, 1, 1, null]);
          assert.deepEqual(await programs[0].send('GET a', 'GET b', 'GET g:n'), ['1', '1', '1']);
        });
      });

  longTest(`a script aborts no read of another key, and a later write aborts no script (${profile})`, () => {
    const s = new ClientScene(3, settings);
    return s.play(async () => {
      const program = await s.program(['MSET page text n 1 m 1']);
      for (const { host } of s.others) s.network.clog(host, s.home.host);
      const replies = await s.crashDuring(() =>
        program.send(
          ...['GET page', 'GET n', 'MGET m page', "EVAL return(redis.call('INCR','n')+redis.call('INCR','m')) 1 k"],
          ...["EVAL return(redis.call('GET','n')) 1 page", 'INCR other', 'INCR n'],
        ),
      );
      assert.deepEqual(replies, ['text', '1', ['1', 'text'], 4, '2', 1, 3]);
    });
  });
}

longTest('a read never sees the write of a later script to a key that the script has not named', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const program = await s.program();
    const work = () =>
      Promise.all([program.send('GET n', 'GET other'), s.time.sleep(20).then(() => program.send(`${KEYLESS} n`))]);
    assert.deepEqual(await s.crashDuring(work), [['ABORTED', null], [1]]);
  });
});

longTest('a pop that has begun without a majority gets a session when the others return, and loses no item', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const worker = await s.program();
    const { others } = s;
    for (const machine of others) s.kill(machine);
    await s.time.sleep(5000);
    const popped = worker.send('BLPOP jobs 0');
    await s.time.sleep(500);
    for (const machine of others) await restart(s, machine);
    await s.time.sleep(10_000);
    await s.crashDuring(() => s.ask(s.others[0], ['RPUSH', 'jobs', 'job']));
    assert.deepEqual(await popped, [['jobs', 'job']]);
  });
});

longTest('a blocked pop follows the preferred node only when no member is lost', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const worker = await s.program();
    const lead = s.home;
    const blockedAt = () =>
      s.machines.filter(({ server }) =>
        [...(server?.clients.values() ?? [])].some(({ suspension }) => suspension.blockId !== 0),
      );
    s.kill(lead);
    const popped = worker.send('BLPOP jobs 0');
    await s.time.sleep(5000);
    await restart(s, lead);
    await s.time.sleep(3000);
    const [interim] = blockedAt();
    assert.notEqual(interim, lead);
    const dead = s.machines.find((machine) => machine !== lead && machine !== interim)!;
    s.kill(dead);
    await s.time.sleep(40_000);
    assert.deepEqual(
      blockedAt().map(({ host }) => host),
      [interim.host],
    );
    assert.equal(s.backend.health.findings.preferred?.address.host, lead.host);
    await restart(s, dead);
    await s.time.sleep(40_000);
    assert.deepEqual(
      blockedAt().map(({ host }) => host),
      [lead.host],
    );
    await s.ask(lead, ['RPUSH', 'jobs', 'job']);
    assert.deepEqual(await popped, [['jobs', 'job']]);
  });
});

longTest('a pop that has begun without a majority gets an error if its node dies too', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const worker = await s.program();
    const { home, others } = s;
    for (const machine of others) s.kill(machine);
    await s.time.sleep(5000);
    const popped = worker.send('BLPOP jobs 5');
    await s.time.sleep(500);
    await s.crashDuring(() => s.ask(home, ['RPUSH', 'jobs', 'job']));
    for (const machine of s.machines) await restart(s, machine);
    assert.deepEqual(await popped, ['INDOUBT']);
  });
});

for (const place of [0, 1])
  longTest(`a read stays valid if replica ${place} confirms it, and vanishes before it has stored a write`, () => {
    const s = new ClientScene(3, [...DURABLE, ['appendfsync', 'always']]);
    return s.play(async () => {
      const program = await s.program(['SET n 1']);
      const replica = s.others[place];
      replica.disk.hang = { parts: ['journal'], onlySyncs: true };
      const replies = program.send('INCR n', 'GET n');
      await s.time.sleep(50);
      s.isolate(replica);
      assert.deepEqual(await replies, [2, '2']);
      replica.disk.endHang();
    });
  });

longTest('a node that is cut off never claims a majority while it reports a healthy peer as lost', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const [cut, first, second] = s.machines;
    const { peers } = cut.server!.routing!.cluster;
    // The silence of one peer begins earlier, as it does if the heartbeats are out of step.
    s.network.cut(first.host, cut.host);
    await s.time.sleep(HEARTBEAT_MS);
    s.isolate(cut);
    while (peers.isHealthy(first.server!.nodeId)) await s.time.sleep(1);
    assert.ok(peers.isHealthy(second.server!.nodeId));
    const majorityOf = async (machine: Machine) => {
      const { reply } = (await s.ask(machine, ['DYNAMO', 'PROBE'])) as { reply: unknown[] };
      return reply[reply.indexOf('majority') + 1];
    };
    assert.equal(await majorityOf(cut), 0);
    await s.time.sleep(2000);
    for (let i = 0; i < 50; i++, await s.time.sleep(13)) assert.equal(await majorityOf(first), 1);
  });
});
