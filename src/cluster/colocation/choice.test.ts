// @isolation simulated
/** The keys of the libraries were recorded with `MONITOR` while each ran 100 jobs or requests. A `#` stands for an id. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mix32 } from '../../base/hash.ts';
import { KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import { wantedPrefixes } from './choice.ts';
import { HALF_LIFE_MS, MAX_COUNTED_PREFIXES, PrefixCounts, prefixesOf } from './prefix-counts.ts';

/** How often a command comes, and its keys. A command that begins with `MGET` needs no leases. */
type Mix = readonly (readonly [times: number, keys: string])[];

const bull = (names: string) => names.replaceAll(/\S+/g, 'bull:mail:$&');
const LIBRARIES: Record<string, [Mix, string[]]> = {
  BullMQ: [
    [
      [193, bull('marker')],
      [193, bull('wait active prioritized events stalled limiter delayed paused meta pc marker')],
      [100, bull('wait paused meta id completed delayed active events marker')],
      [100, bull('wait active prioritized events stalled meta completed # metrics:completed marker')],
    ],
    ['bull:'],
  ],
  // This release sends its `SADD` and `LPUSH` in a pipeline, and its statistics only every 5 s.
  'Sidekiq 6.4': [
    [
      [120, 'queue:critical queue:default'],
      [100, 'queues'],
      [100, 'queue:default'],
      [5, 'stat:processed stat:processed:2027-01-10 stat:failed stat:failed:2027-01-10 vm:10823:86781df2:workers'],
      [5, 'processes vm:10823:86781df2 vm:10823:86781df2-signals'],
    ],
    ['queue:'],
  ],
  'Celery 5.2': [
    [
      [200, 'unacked_index unacked'],
      [129, 'celery celery\x06\x163 celery\x06\x166 celery\x06\x169'],
      [100, 'celery'],
      [300, 'celery-task-meta-#'],
      [2, 'unacked_mutex'],
    ],
    ['celery', 'unacked'],
  ],
  'RQ 1.13': [
    [
      [906, 'rq:worker:#'],
      [101, 'rq:worker:# rq:suspended'],
      [101, 'rq:queue:default'],
      [100, 'rq:queues rq:job:# rq:queue:default'],
      [200, 'rq:job:#'],
      [100, 'rq:worker:# rq:job:# rq:wip:default'],
      [200, 'rq:job:#:dependents'],
      [
        100,
        'rq:worker:# rq:job:# rq:results:# rq:finished:default rq:job:#:dependents rq:job::#:dependencies rq:wip:default',
      ],
    ],
    ['rq:'],
  ],
  'Django 3.2': [
    [
      [104, ':1:template.cache.item.#'],
      [300, ':1:django.contrib.sessions.cache#'],
      [100, 'MGET :1:template.cache.item.# :1:template.cache.item.1 :1:template.cache.item.2'],
      [100, ':1:views.home'],
    ],
    [],
  ],
};

function countsOf(mix: Mix, perSecond: number, seconds = 15, groups = NO_GROUPS) {
  const clock = { now: 0, monotonic: () => clock.now };
  const counts = new PrefixCounts(clock);
  const commands = mix.flatMap(([times, keys]) => new Array<string>(times).fill(keys));
  for (let i = 0; i < perSecond * seconds; i++, clock.now += 1000 / perSecond) {
    const line = commands[mix32(i) % commands.length];
    const sampler = line.includes(' ') && !line.startsWith('MGET ') ? counts.ofJoint : counts.ofOthers;
    if (sampler.isDue()) counts.count(line.replace('MGET ', '').replaceAll('#', `${i}`).split(' '), sampler, groups);
  }
  return { counts, clock };
}

const wanted = (...args: Parameters<typeof countsOf>) => wantedPrefixes([countsOf(...args).counts.list()]);

for (const [name, [mix, prefixes]] of Object.entries(LIBRARIES))
  test(`15 s of ${name} at 50 commands a second give [${prefixes}]`, () => assert.deepEqual(wanted(mix, 50), prefixes));

test('a busy cache with countless prefixes hides no quiet queue, and the table stays small', () => {
  const mix: Mix = [
    [500, '#:page'],
    [500, 'MGET cache:a:# cache:b:#'],
    [1, 'queue:a queue:b'],
  ];
  const list = countsOf(mix, 20_000).counts.list();
  assert.deepEqual([wantedPrefixes([list]), list.length], [['queue:'], MAX_COUNTED_PREFIXES]);
});

test('a prefix of the whole program is divided into its queues and its cache', () => {
  const mix: Mix = [
    [5, 'app:cache:#'],
    [5, 'app:jobs:ready app:jobs:#'],
  ];
  assert.deepEqual(wanted(mix, 50), ['app:jobs:']);
});

test('commands that are rarely joint, slow, within one tag or within a group want nothing', () => {
  const rarelyJoint: Mix = [
    [100, 'cache:#'],
    [1, 'cache:# cache:0'],
  ];
  assert.deepEqual(wanted(rarelyJoint, 2000), []);
  assert.deepEqual(wanted([[1, 'a:# a:0']], 2, 600), []);
  assert.deepEqual(wanted([[1, '{a:#}:x {a:#}:y']], 50), []);
  assert.deepEqual(wanted([[1, 'a:# a:0']], 50, 15, new KeyGroups('g a:')), []);
});

test('the counts of the members add up, and are forgotten within hours', () => {
  const { counts, clock } = countsOf([[1, 'a:# a:0']], 4);
  assert.deepEqual(wantedPrefixes([counts.list()]), []);
  assert.deepEqual(wantedPrefixes([counts.list(), counts.list(), counts.list()]), ['a:']);
  clock.now += 2 * HALF_LIFE_MS;
  assert.deepEqual(wantedPrefixes([counts.list(), counts.list(), counts.list()]), []);
});

test('a prefix ends before an id, and is always text that the list can hold', () => {
  const keys = ['user:17:cart', 'x:{a.b}', ':1:k', 'a b:c', 'a*', ';', '\xff:a', '', '\x1b[2J:'];
  assert.deepEqual(keys.map(prefixesOf), [['user:'], ['a.', 'a.b'], [':', ':1:', ':1:k'], ['a'], [], [], [], [], []]);
});
