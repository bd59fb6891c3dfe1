// @isolation simulated
/**
 * As in Redis, the commands that `CLIENT PAUSE` holds run after the pause if their client still waits, and never if it
 * has left. That holds at whichever node the client is connected.
 */
import assert from 'node:assert/strict';
import { MIN_BUS_VERSION, PAUSED_STATUS_VERSION } from '../../cluster/bus/handshake.ts';
import type { Machine } from '../cluster.ts';
import { cases, scaledTest, test } from '../effort.ts';
import { GroupScene } from './group-scene.ts';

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

test('a node of the last release gets the replies of its paused commands', () => {
  const s = new GroupScene(3, {
    tamper: (ports) => {
      ports.busVersions = [MIN_BUS_VERSION, PAUSED_STATUS_VERSION - 1];
    },
  });
  return s.play(async () => {
    const [paused, at] = s.homes('k');
    for (const pauseMs of [200, 2000])
      assert.equal(await effectsOf(s, { tag: '{k}', paused, at }, WRITES[1], pauseMs, null), 1);
  });
});
