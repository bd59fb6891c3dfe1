// @isolation simulated
/**
 * As in Redis, the commands that `CLIENT PAUSE` holds run after the pause if their client still waits, and never if it
 * has left. That holds at whichever node the client is connected.
 */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const INCR_SCRIPT = "return\tredis.call('INCR',KEYS[1])";

/** What a client sends. Each line makes the key N count 1, or the list L hold one element, if all of it runs once. */
const WRITES = [
  'INCR N',
  'INCRBY N 5; DECRBY N 3; DECR N',
  'MULTI; INCR N; EXEC',
  `EVAL ${INCR_SCRIPT} 1 N`,
  'INCR N; GET N; RPUSH L a; LPOP L; DECR N; INCR N',
  'BLMOVE Q L LEFT LEFT 0',
];

/**
 * Pauses the coordinator of some keys, sends a line from `at`, and returns how often the line has taken effect.
 * @param leavesAfterMs when the client closes its connection, or null if it waits for its replies
 */
async function effectsOf(
  s: GroupScene,
  { tag, paused, at }: { tag: string; paused: Machine; at: Machine },
  line: string,
  pauseMs: number,
  leavesAfterMs: number | null,
): Promise<number> {
  const keys = { N: `${tag}n`, L: `${tag}l`, Q: `${tag}q` };
  const commands = line.split('; ').map((words) => words.split(' ').map((w) => keys[w as keyof typeof keys] ?? w));
  await s.call(paused, 'DEL', ...Object.values(keys));
  await s.call(paused, 'RPUSH', keys.Q, 'job');
  const client = s.client();
  await client.call(at.address, ['PING'], 1000);
  await s.call(paused, 'CLIENT', 'PAUSE', pauseMs, 'WRITE');
  const outcomes = client.pipeline(at.address, commands, 20_000);
  if (leavesAfterMs === null) for (const outcome of await outcomes) assert.equal(outcome.kind, 'ok', line);
  else await s.time.sleep(leavesAfterMs);
  client.drop();
  await s.time.sleep(pauseMs + 1000);
  for (const { server } of s.machines) assert.equal(server!.routing!.forwardSender.pending.count, 0);
  return Number(await s.call(at, 'GET', keys.N)) + Number(await s.call(at, 'LLEN', keys.L));
}

for (const [nodes, tag] of cases<[number, string]>(
  [[3, '{k}']],
  [
    [5, '{k}'],
    [3, 'lock:'],
    [5, 'lock:'],
  ],
))
  scaledTest(`${nodes} nodes, keys ${tag}: a paused write runs only if its client still waits`, () => {
    const s = new GroupScene(nodes);
    return s.play(async () => {
      await s.call(s.machines[0], 'GET', tag);
      const [paused] = tag === 'lock:' ? s.roles('locks') : s.homes(tag);
      // The shorter pause ends before the deadline of a forwarded command.
      for (const pauseMs of cases([200], [2000]))
        for (const at of s.machines)
          for (const line of WRITES) {
            const what = `${line} at ${at.name}, while ${paused.name} is paused for ${pauseMs} ms`;
            assert.equal(await effectsOf(s, { tag, paused, at }, line, pauseMs, null), 1, what);
            assert.equal(await effectsOf(s, { tag, paused, at }, line, pauseMs, 100), 0, what);
          }
    });
  });

/** Runs `play` with the coordinator of the keys that begin with `tag`, and another node. */
function withCoordinator(tag: string, play: (s: GroupScene, coordinator: Machine, other: Machine) => Promise<void>) {
  const s = new GroupScene(3);
  return s.play(async () => {
    await s.call(s.machines[0], 'GET', tag);
    const [coordinator, other] = tag === 'lock:' ? s.roles('locks') : s.homes(tag);
    await play(s, coordinator, other);
  });
}

for (const tag of ['{k}', 'lock:']) {
  for (const end of ['stop', 'kill'] as const)
    test(`keys ${tag}: after a ${end} of the paused node, only the write of a client that still waits runs`, () =>
      withCoordinator(tag, async (s, paused, at) => {
        await s.call(paused, 'CLIENT', 'PAUSE', 60_000, 'WRITE');
        const [gone, waiting] = [s.client(), s.client()];
        void gone.call(at.address, ['INCRBY', `${tag}n`, '100'], 20_000);
        const outcome = waiting.call(at.address, ['INCR', `${tag}n`], 20_000);
        await s.time.sleep(500);
        gone.drop();
        await s.time.sleep(500);
        await s[end](paused);
        await outcome;
        await s.time.sleep(1000);
        assert.equal(await s.call(at, 'GET', `${tag}n`), '1');
      }));

  longTest(`keys ${tag}: a forwarded pipeline outlasts a pause that is longer than its timeouts`, () =>
    withCoordinator(tag, async (s, paused, at) => {
      await s.call(paused, 'RPUSH', `${tag}q`, 'job');
      await s.call(paused, 'CLIENT', 'PAUSE', 40_000, 'WRITE');
      const lines = [`INCR ${tag}n; GET ${tag}n; INCR ${tag}n`, `BLPOP ${tag}q 0`];
      const commandsOf = (line: string) => line.split('; ').map((words) => words.split(' '));
      const outcomes = await Promise.all(
        lines.map((line) => s.client().pipeline(at.address, commandsOf(line), 45_000)),
      );
      const replies = outcomes.flat().map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome));
      assert.deepEqual(replies, [1, '1', 2, [`${tag}q`, 'job']]);
    }),
  );

  for (const [name, commands] of Object.entries({
    'a long pipeline': Array.from({ length: 1000 }, () => ['INCR', `${tag}n`]),
    'a large write': [['SET', `${tag}n`, 'x'.repeat(3_000_000)]],
  }))
    longTest(`keys ${tag}: ${name} that a coordinator's pause holds disturbs nobody, and ends with its client`, () =>
      withCoordinator(tag, async (s, paused, at) => {
        await s.call(paused, 'CLIENT', 'PAUSE', 4000, 'WRITE');
        const [writer, reader] = [s.client(), s.client()];
        void writer.pipeline(at.address, commands, 20_000);
        await s.time.sleep(1000);
        for (let i = 0; i < 3; i++) assert.equal((await reader.call(at.address, ['GET', `${tag}n`], 500)).kind, 'ok');
        writer.drop();
        await s.time.sleep(4000);
        assert.equal(await s.call(at, 'EXISTS', `${tag}n`), 0);
      }),
    );

  test(`keys ${tag}: a transaction does not run if its client has left while a pause held its WATCH`, () =>
    withCoordinator(tag, async (s, paused, at) => {
      await s.call(paused, 'CLIENT', 'PAUSE', 1000, 'ALL');
      const client = s.client();
      void client.pipeline(at.address, [['WATCH', `${tag}n`], ['MULTI'], ['INCR', `${tag}n`], ['EXEC']], 20_000);
      await s.time.sleep(100);
      client.drop();
      await s.time.sleep(2000);
      assert.equal(await s.call(at, 'EXISTS', `${tag}n`), 0);
    }));

  test(`keys ${tag}: a paused successor runs only the writes of clients that still wait, in order`, () =>
    withCoordinator(tag, async (s, paused) => {
      const others = s.machines.filter((m) => m !== paused);
      await s.call(paused, 'CLIENT', 'PAUSE', 60_000, 'WRITE');
      const gone = others.map(() => s.client());
      for (const [i, at] of others.entries()) void gone[i].call(at.address, ['INCR', `${tag}n`], 60_000);
      const pushes = (i: number) => ['a', 'b', 'c'].map((item) => ['RPUSH', `${tag}l${i}`, item]);
      const waiting = others.map((at, i) => s.client().pipeline(at.address, pushes(i), 60_000));
      await s.time.sleep(500);
      for (const m of others) await s.call(m, 'CLIENT', 'PAUSE', 60_000, 'WRITE');
      await s.stop(paused);
      await s.time.sleep(1000);
      for (const client of gone) client.drop();
      await s.time.sleep(1000);
      for (const m of others) await s.call(m, 'CLIENT', 'UNPAUSE');
      for (const outcomes of await Promise.all(waiting))
        assert.deepEqual(
          outcomes.map((outcome) => outcome.kind === 'ok' && outcome.reply),
          [1, 2, 3],
        );
      assert.equal(await s.call(others[0], 'EXISTS', `${tag}n`), 0);
    }));

  test(`keys ${tag}: a node that stops refuses the writes that a coordinator's pause holds, and sends later replies`, () =>
    withCoordinator(tag, async (s, paused, at) => {
      const free = Array.from({ length: 99 }, (_, i) => `free${i}`).find((key) => s.homes(key)[0] !== paused)!;
      await s.call(paused, 'CLIENT', 'PAUSE', 60_000, 'WRITE');
      const outcomes = s.client().pipeline(
        at.address,
        [
          ['INCR', `${tag}n`],
          ['INCR', free],
        ],
        20_000,
      );
      await s.time.sleep(500);
      await s.stop(at);
      await s.call(paused, 'CLIENT', 'UNPAUSE');
      const [held, later] = await outcomes;
      assert.match(held.kind === 'error' ? held.message : held.kind, /^CLUSTERDOWN /);
      await s.time.sleep(1000);
      assert.equal(await s.call(paused, 'EXISTS', `${tag}n`), 0);
      assert.equal(await s.call(paused, 'EXISTS', free), later.kind === 'ok' ? 1 : 0);
    }));

  longTest(`keys ${tag}: a paused pipeline is answered if its node is then cut off`, () =>
    withCoordinator(tag, async (s, paused, at) => {
      await s.call(paused, 'CLIENT', 'PAUSE', 600_000, 'WRITE');
      const outcomes = s.client().pipeline(
        at.address,
        Array.from({ length: 3 }, () => ['INCR', `${tag}n`]),
        60_000,
      );
      await s.time.sleep(500);
      const began = s.time.monotonic();
      s.isolate(at);
      await outcomes;
      assert.ok(s.time.monotonic() - began < 40_000);
      assert.equal(at.server!.routing!.forwardSender.pending.count, 0);
    }),
  );

  test(`keys ${tag}: a client that is woken at a paused node stays blocked, and can time out or be unblocked`, () =>
    withCoordinator(tag, async (s, coordinator, paused) => {
      const key = `${tag}q`;
      const clients = [s.client(), s.client(), s.client()];
      const id = await clients[1].call(paused.address, ['CLIENT', 'ID'], 1000);
      const [timed, unblocked, served] = ['2', '0', '0'].map(async (timeout, i) => {
        const outcome = await clients[i].call(paused.address, ['BLPOP', key, timeout], 20_000);
        return [outcome.kind === 'ok' ? outcome.reply : outcome, Math.floor((s.time.monotonic() - began) / 1000)];
      });
      const began = s.time.monotonic();
      await s.time.sleep(100);
      await s.call(paused, 'CLIENT', 'PAUSE', 7000, 'WRITE');
      await s.call(coordinator, 'RPUSH', key, 'job', 'job', 'job');
      assert.deepEqual(await timed, [null, 2]);
      assert.equal(await s.call(paused, 'CLIENT', 'UNBLOCK', String(id.kind === 'ok' && id.reply)), 1);
      assert.deepEqual(await unblocked, [null, 2]);
      assert.deepEqual(await served, [[key, 'job'], 7]);
      assert.equal(await s.call(coordinator, 'LLEN', key), 2);
    }));

  test(`keys ${tag}: a pause does not keep a node from putting back what it has popped for a client that has left`, () =>
    withCoordinator(tag, async (s, coordinator, paused) => {
      const key = `${tag}q`;
      await s.call(coordinator, 'RPUSH', key, 'job');
      const { server } = paused;
      const client = s.client();
      void client.call(paused.address, ['BLPOP', key, '0'], 1000);
      while (server!.routing!.forwardSender.pending.count === 0) await s.time.sleep(0.01);
      server!.clientPause.pause(server!.clock.now() + 60_000, true);
      for (const one of server!.clients.values()) server!.closeClient(one, false);
      await s.time.sleep(1000);
      await s.stop(paused);
      assert.deepEqual(await s.call(coordinator, 'LRANGE', key, 0, -1), ['job']);
    }));
}
