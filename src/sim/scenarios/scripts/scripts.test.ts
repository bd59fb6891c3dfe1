// @isolation simulated
/** Scripts and transactions do what they do on one Redis, whether their keys are at other nodes or on disk. */
import assert from 'node:assert/strict';
import { MAX_FORWARDED_KEYS } from '../../../server/forwarding/forward-frame.ts';
import { type ClusterOptions, SimCluster } from '../../cluster.ts';
import { longTest, scaledTest, seeds, test } from '../../effort.ts';
import type { Reply } from '../../world/client.ts';
import { CALM } from '../../world/network.ts';

/** Sends commands at once over one connection, and gives the last reply. */
type Send = (...commands: (string | string[])[]) => Promise<Reply>;

function connect(cluster: SimCluster, node: number): Send {
  const client = cluster.client();
  const { address } = cluster.machines[node % cluster.machines.length];
  return async (...commands) => {
    const lists = commands.map((x) => (typeof x === 'string' ? x.split(' ') : x));
    const outcomes = await client.pipeline(address, lists, 60_000);
    for (const outcome of outcomes) assert.equal(outcome.kind, 'ok', JSON.stringify(outcome));
    return (outcomes.at(-1) as { reply: Reply }).reply;
  };
}

/** Each sending goes to the next node. On a single node it finds all keys on disk. */
function play(options: ClusterOptions, steps: (send: Send, cluster: SimCluster) => Promise<void>): Promise<void> {
  const cluster = new SimCluster(options);
  let turn = 0;
  const send: Send = (...commands) =>
    connect(cluster, turn++)(...(options.nodes === 1 ? ['DEBUG RELOAD'] : []), ...commands);
  return cluster.play(async () => {
    await cluster.time.sleep(1000);
    await steps(send, cluster);
  });
}

const script = (source: string, ...keys: string[]) => ['EVAL', source, String(keys.length), ...keys];
const names = (prefix: string, n: number) => Array.from({ length: n }, (_, i) => prefix + i);
const fill = (keys: string[]) => keys.map((key) => `SET ${key} 1`);

/** Its cursor passes through Lua's way of printing numbers. */
const DROP_PAGES = `local at, n = 0, 0
  repeat
    local step = redis.call('SCAN', at, 'MATCH', 'page:*')
    for _, key in ipairs(step[2]) do n = n + redis.call('UNLINK', key) end
    at = tonumber(tostring(tonumber(step[1])))
  until at == 0
  return n`;
const DROP_TAGGED = `local pages = redis.call('SMEMBERS', KEYS[1])
  local n = redis.call('DEL', KEYS[1])
  for _, page in ipairs(pages) do n = n + redis.call('UNLINK', page) end
  return n`;

for (const nodes of [1, 3, 5]) {
  (nodes === 3 ? test : longTest)(
    `${nodes} nodes: lists of keys show the writes before them, and none after them`,
    () =>
      play({ seed: nodes, nodes }, async (send) => {
        const steps = [
          'INCR n',
          'SADD new x',
          'DEL old',
          'KEYS ???',
          'DBSIZE',
          'SCAN 0 TYPE set COUNT 99',
          'DEL new n',
        ];
        steps.push('RANDOMKEY', 'DEL stays', 'RANDOMKEY', 'KEYS *', 'DBSIZE', 'INCR last');
        const replies = [1, 1, 1, ['new'], 3, ['0', ['new']], 2, 'stays', 1, null, [], 0, 1];
        const source = `return {${steps.map((step) => `redis.call('${step.replaceAll(' ', "', '")}')`)}}`;
        const ways: [commands: Parameters<Send>, Reply][] = [
          [['MULTI', ...steps, 'EXEC'], replies],
          [[script(source)], replies],
          [[script(source, 'n')], replies],
          [[script(source, 'n', 'new', 'old', 'stays', 'last')], replies],
          [
            ['WATCH old n', 'MULTI', 'SET old 2', script(source), 'EXEC'],
            ['OK', replies],
          ],
        ];
        for (const [commands, expected] of ways) {
          await send('DEL last', ...fill(['old', 'stays']));
          assert.deepEqual(await send(...commands), expected, String(commands));
          assert.deepEqual(await send('KEYS *'), ['last']);
        }
        const flushed = await send('MULTI', 'DBSIZE', 'FLUSHDB', 'INCR a', 'KEYS *', 'DBSIZE', 'INCR b', 'EXEC');
        assert.deepEqual(flushed, [1, 'OK', 1, ['a'], 1, 1]);
      }),
  );

  longTest(`${nodes} nodes: a script scans, sorts, adds up and deletes hundreds of keys in a few runs`, () =>
    play({ seed: nodes, nodes }, async (send, cluster) => {
      const [pages, items] = [names('page:', 200), names('item:', 600)];
      await send(...fill([...pages, ...items]), ['SADD', 'tag', ...items]);
      const began = cluster.time.monotonic();
      assert.equal(await send(script(DROP_PAGES)), pages.length);
      const sum = "local n = 0 for i = 0, 599 do n = n + redis.call('GET', 'item:' .. i) end return n";
      assert.equal(await send(script(sum)), items.length);
      const sort =
        "redis.call('DECR', 'item:7') return redis.call('SORT', 'tag', 'BY', '*', 'GET', '*', 'LIMIT', 0, 2)";
      assert.deepEqual(await send(script(sort)), ['0', '1']);
      // with so many it goes back to its client's node, and the commands behind it still follow it
      await send(['SADD', 'tag', ...names('gone:', MAX_FORWARDED_KEYS.value - items.length)]);
      const origin = cluster.machines.findLast((m) => nodes === 1 || m !== cluster.homes('tag')[0])!;
      const behind = await connect(cluster, origin.index)(
        script(DROP_TAGGED, 'tag'),
        'SADD tag item:1',
        'SMEMBERS tag',
      );
      assert.deepEqual([behind, await send('KEYS *')], [['item:1'], ['tag']]);
      assert.ok(cluster.time.monotonic() - began < 500, `${cluster.time.monotonic() - began} ms`);
    }),
  );
}

longTest('a script deletes the 11,000 keys that a set names', () =>
  play({ seed: 1, nodes: 3 }, async (send) => {
    const pages = names('page:', 11_000);
    await send(...fill(pages), ['SADD', 'tag', ...pages]);
    assert.deepEqual([await send(script(DROP_TAGGED, 'tag')), await send('DBSIZE')], [pages.length + 1, 0]);
  }),
);

test('a swap or flush happens once and in its place, though a key behind it is on disk', () =>
  play({ seed: 1, nodes: 1, settings: [['databases', '2']] }, async (send) => {
    await send('SET k zero', 'SELECT 1', 'SET k one');
    assert.deepEqual(await send('MULTI', 'SWAPDB 0 1', 'GET k', 'EXEC'), ['OK', 'one']);
    assert.equal(await send(script("redis.call('SWAPDB', 0, 1) return redis.call('GET', 'k')")), 'zero');
    const save = `local v = redis.call('GET', 'k') redis.call('FLUSHDB')
      redis.call('SELECT', 1) redis.call('APPEND', 'k', v) return redis.call('GET', 'k')`;
    assert.deepEqual([await send(script(save)), await send('GET k')], ['onezero', null]);
  }));

test('a cluster client that sends a script to every node has each key listed once', () =>
  play({ seed: 1, nodes: 3, settings: [['cluster-enabled', 'yes']] }, async (send, cluster) => {
    const pages = names('page:', 60);
    await send(...fill(pages));
    const count = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('INCR', key) end";
    for (const _ of cluster.machines) await send(script(count));
    assert.deepEqual(await send(['MGET', ...pages]), Array(pages.length).fill('2'));
  }));

test('SCRIPT SHOW gives the source at every node, and acl_check_cmd counts arguments', () =>
  play({ seed: 1, nodes: 3 }, async (send) => {
    const sha = String(await send(['SCRIPT', 'LOAD', 'return 7']));
    assert.equal(await send(`SCRIPT SHOW ${sha.toUpperCase()}`), 'return 7');
    await assert.rejects(send(`SCRIPT SHOW ${'0'.repeat(40)}`), /NOSCRIPT No matching script/);
    await assert.rejects(send(script("return redis.acl_check_cmd('get')")), /Wrong number of args for redis.acl_check/);
  }));

/** What a subscriber at each node hears. */
async function listen(cluster: SimCluster): Promise<string[][]> {
  const heard: string[][] = cluster.machines.map(() => []);
  for (const { address, index } of cluster.machines) {
    const client = cluster.client();
    client.onMessage = (message) => heard[index].push((message as string[])[2]);
    await client.call(address, ['SUBSCRIBE', 'news'], 1000);
  }
  return heard;
}

const DRAW = "local n = redis.call('INCR', 'bus:n') redis.call('PUBLISH', 'news', n) return n";

for (const [nodes, settings] of [
  [3, []],
  [5, []],
  [3, [['linearizable-keys', 'bus', 'bus:']]],
] as const)
  (nodes === 3 && settings.length === 0 ? scaledTest : longTest)(
    `${nodes} nodes, ${settings.length} groups: messages follow the writes to a key, and their connection`,
    async () => {
      for (const seed of nodes === 3 && settings.length === 0 ? seeds(1, 3) : seeds(0, 4))
        await play({ seed, nodes, settings }, async (_, cluster) => {
          const { machines, network, time } = cluster;
          const heard = await listen(cluster);
          // whatever takes a detour is faster than these links
          for (const { host, index } of machines.slice(0, 2))
            network.setFaults(host, machines[index + 1].host, { ...CALM, delay: { kind: 'uniform', min: 1, max: 40 } });
          const draws = 12;
          const publishers = machines.map(async ({ index }) => {
            const send = connect(cluster, index);
            for (let i = 0; i < draws; i++) {
              const n = await send(script(DRAW, ...[`bus:${index}:${i}`, 'bus:n'].slice(i % 2)));
              await send(`PUBLISH news after${n}`);
            }
          });
          await Promise.all(publishers);
          await time.sleep(200);
          const numbers = names('', nodes * draws + 1).slice(1);
          for (const list of heard) {
            assert.deepEqual(list.filter(Number), numbers, `seed ${seed}`);
            for (const n of numbers) assert.ok(list.indexOf(n) < list.indexOf(`after${n}`), `seed ${seed}: ${n}`);
          }
        });
    },
  );

for (const [fault, limitMs] of [
  ['pause', 2200],
  ['kill', 200],
] as const)
  longTest(`a message that is stuck at its node holds later ones up for a short time: ${fault}`, () =>
    play({ seed: 1, nodes: 3 }, async (_, cluster) => {
      const [coordinator, origin, third] = cluster.homes('bus:n');
      const heard = await listen(cluster);
      cluster.network.clog(coordinator.host, origin.host);
      void cluster.ask(origin, script(DRAW, 'bus:n'));
      await cluster.time.sleep(30);
      const replies: unknown[] = [];
      void connect(cluster, third.index)(script(DRAW, 'bus:n')).then((reply) => replies.push(reply));
      await cluster.time.sleep(30);
      assert.deepEqual([heard[third.index], replies], [[], []]);
      cluster[fault](origin);
      await cluster.time.sleep(limitMs);
      assert.deepEqual([heard[third.index], replies], [['2'], [2]]);
    }),
  );
