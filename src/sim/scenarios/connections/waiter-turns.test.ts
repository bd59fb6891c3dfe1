// @isolation simulated
/** With a lead, blocked clients are served before the pusher's next command, wherever they are connected. */
import assert from 'node:assert/strict';
import { TURN_MS } from '../../../server/execution/waiter-turns.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const LEAD = ['cluster-coordinators', 'one'];
const DURABLE = [LEAD, ['write-min-nodes', '2'], ['read-min-nodes', '2']];
const POP_UNNAMED = "EVAL return/redis.call('LPOP',ARGV[1]) 0 k";
const entry = (id: string) => [['k', [[id, ['f', 'v']]]]];

/** The blocked commands in their order of arrival, the pusher's commands, and the replies of Redis to both. */
const CASES: [waits: string[], pushes: string[], served: unknown[], replies: unknown[]][] = [
  [['BLPOP k 1'], ['LPUSH k a', 'LPOP k'], [['k', 'a']], [1, null]],
  [['BLPOP k 1'], ['LPUSH k a', 'DEL k'], [['k', 'a']], [1, 0]],
  [['BLPOP k 1'], ['LPUSH k a', 'LLEN k', 'EXISTS k'], [['k', 'a']], [1, 0, 0]],
  [['BLPOP k 1'], ['LPUSH k a', POP_UNNAMED], [['k', 'a']], [1, null]],
  [['BLPOP k 1'], ['LPUSH k a', 'BLPOP k 0.01'], [['k', 'a']], [1, null]],
  [
    ['BLPOP k 1'],
    ['MULTI', 'RPUSH k a', 'RPUSH k b', 'EXEC', 'LPOP k'],
    [['k', 'a']],
    ['OK', 'QUEUED', 'QUEUED', [1, 2], 'b'],
  ],
  [['BLPOP k 1'], ['LPUSH to a', 'RENAME to k', 'LPOP k'], [['k', 'a']], [1, 'OK', null]],
  [
    ['BLPOP k 1', 'BLPOP k 1'],
    ['LPUSH k a', 'LPUSH k b', 'LPOP k'],
    [
      ['k', 'a'],
      ['k', 'b'],
    ],
    [1, 1, null],
  ],
  [
    ['BLPOP k to 1', 'BLPOP to 1'],
    ['LPUSH k a', 'LPUSH to b', 'LPOP to'],
    [
      ['k', 'a'],
      ['to', 'b'],
    ],
    [1, 1, null],
  ],
  [
    ['BLMOVE k to LEFT LEFT 1', 'BLPOP to 1'],
    ['LPUSH k a', 'LPOP k', 'LPOP to'],
    ['a', ['to', 'a']],
    [1, null, null],
  ],
  [['BZPOPMIN k 1'], ['ZADD k 2 a', 'ZADD k 1 b'], [['k', 'a', '2']], [1, 1]],
  [
    ['XREAD BLOCK 1000 STREAMS k $'],
    ['XADD k MAXLEN 1 1-0 f v', 'XADD k MAXLEN 1 2-0 f v'],
    [entry('1-0')],
    ['1-0', '2-0'],
  ],
];

const leadOf = ({ machines }: GroupScene) =>
  machines.find(({ server }) => server!.routing!.cluster.routes.coordinates(0))!;

function connectTo(s: GroupScene, { address }: Machine) {
  const client = s.client();
  return async (...lines: string[]) => {
    const commands = lines.map((line) => line.split(' ').map((word) => word.replaceAll('/', ' ')));
    const outcomes = await client.pipeline(address, commands, 10_000);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message));
  };
}

async function playCases(s: GroupScene): Promise<void> {
  await s.time.sleep(2000);
  const lead = leadOf(s);
  const [second, third] = s.machines.filter((machine) => machine !== lead);
  const places = [
    [lead, lead],
    [second, lead],
    [lead, second],
    [second, second],
    [second, third],
  ];
  for (const [place, [waiterAt, pusherAt]] of places.entries())
    for (const isPipelined of [true, false])
      for (const [waits, pushes, served, replies] of CASES) {
        const push = connectTo(s, pusherAt);
        await s.call(lead, 'DEL', 'k', 'to');
        const waiting = [];
        for (const line of waits) {
          waiting.push(connectTo(s, waiterAt)(line));
          await s.time.sleep(100);
        }
        const got = isPipelined ? await push(...pushes) : [];
        for (const line of isPipelined ? [] : pushes) got.push((await push(line))[0]);
        const all = [(await Promise.all(waiting)).flat(), got];
        assert.deepEqual([place, isPipelined, pushes, all], [place, isPipelined, pushes, [served, replies]]);
      }
}

test('blocked clients go first in a durable cluster', () => {
  const s = new GroupScene(3, { settings: DURABLE, appendfsync: 'always' });
  return s.play(() => playCases(s));
});

for (const [name, settings] of [
  ['a cache', [LEAD]],
  ['a group', [LEAD, ['linearizable-keys', 'all', '*']]],
] as const)
  longTest(`blocked clients go first in ${name}`, () => {
    const s = new GroupScene(3, { settings });
    return s.play(() => playCases(s));
  });

test('a waiter at the lead does not overtake an older one at another node', () => {
  const s = new GroupScene(3, { settings: DURABLE });
  return s.play(async () => {
    await s.time.sleep(2000);
    const lead = leadOf(s);
    const waiting = [];
    for (const machine of [s.machines.find((one) => one !== lead)!, lead]) {
      waiting.push(connectTo(s, machine)('BLPOP k 1'));
      await s.time.sleep(100);
    }
    assert.deepEqual(await connectTo(s, lead)('RPUSH k a b c', 'LPOP k'), [3, 'c']);
    assert.deepEqual(await Promise.all(waiting), [[['k', 'a']], [['k', 'b']]]);
  });
});

test('a waiter whose node is paused holds the commands on its key only for its turn', () => {
  const s = new GroupScene(3, { settings: [LEAD] });
  return s.play(async () => {
    await s.time.sleep(2000);
    const lead = leadOf(s);
    const other = s.machines.find((machine) => machine !== lead)!;
    const waiting = connectTo(s, other)('BLPOP k 2');
    await s.time.sleep(100);
    await s.call(other, 'CLIENT', 'PAUSE', 1500, 'WRITE');
    const began = s.time.now();
    assert.deepEqual(await connectTo(s, lead)('LPUSH k a', 'LPOP k', 'LPUSH k b', 'LPOP k'), [1, 'a', 1, 'b']);
    assert.ok(s.time.now() - began < 2 * TURN_MS);
    assert.deepEqual(await waiting, [null]);
  });
});

test('an entry of a stream runs only the one consumer at the lead that gets it', () => {
  const s = new GroupScene(3, { settings: DURABLE, appendfsync: 'always' });
  return s.play(async () => {
    await s.time.sleep(2000);
    const lead = leadOf(s);
    await s.call(lead, 'XGROUP', 'CREATE', 'k', 'g', '$', 'MKSTREAM');
    const read = (i: number) => connectTo(s, lead)(`XREADGROUP GROUP g c${i} BLOCK 0 STREAMS k >`);
    const ids = Array.from({ length: 20 }, (_, i) => `${i + 1}-0`);
    const waiting = ids.map((_, i) => read(i));
    await s.time.sleep(1000);
    const { stats } = lead.server!.keys;
    const { events } = stats;
    await connectTo(s, lead)(...ids.map((id) => `XADD k ${id} f v`));
    assert.deepEqual(new Set((await Promise.all(waiting)).flat()), new Set(ids.map(entry)));
    assert.equal(stats.events - events, 2 * ids.length);
  });
});
