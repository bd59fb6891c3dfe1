// @isolation simulated
/**
 * A `SORT` with patterns reads its source and writes its target in one step, wherever its pattern keys are, and
 * finishes while others keep writing. It reads a snapshot unless it crosses a group's border or has too many keys to
 * lease.
 */

import assert from 'node:assert/strict';
import { HANDOVER_MS } from '../../../cluster/readiness/handover.ts';
import { MAX_LEASED_KEYS } from '../../../commands/keys/sort-patterns.ts';
import { Argv } from '../../../resp/argv.ts';
import { HOLD_MS } from '../../../server/execution/write-holds.ts';
import { MAX_FORWARDED_KEYS } from '../../../server/forwarding/forward-frame.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { SiteScene } from '../../site-scene.ts';

const range = (count: number, from = 0) => Array.from({ length: count }, (_, i) => String(from + i));

class Sorting extends GroupScene {
  static run(nodes: number, hasGroups: boolean, story: (s: Sorting) => Promise<void>): Promise<void> {
    const s = new Sorting(nodes, hasGroups ? {} : { settings: [] });
    return s.play(() => story(s));
  }

  at(i: number): Machine {
    return this.machines[i % this.machines.length];
  }

  /** Sends commands as one pipeline, and returns the last reply. No reply may be an error. */
  async send(at: Machine, ...commands: (string | string[])[]): Promise<unknown> {
    const client = this.client();
    const words = commands.map((command) => (typeof command === 'string' ? command.split(' ') : command));
    const outcomes = await client.pipeline(at.address, words, 10_000);
    client.drop();
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : assert.fail(outcome.message))).at(-1);
  }

  /** Runs `step` again and again in several loops, until the work is done. */
  async during(loops: number, step: (loop: number) => Promise<unknown>, work: () => Promise<void>): Promise<void> {
    let isOver = false;
    const repeat = async (_: unknown, loop: number) => {
      while (!isOver) await step(loop);
    };
    await Promise.all([...Array.from({ length: loops }, repeat), work().finally(() => (isOver = true))]);
  }
}

/** The number of nodes, the source, and the prefix of the weights. `ledger:` and `lock:` are two groups. */
type Layout = [nodes: number, source: string, weights: string];

const isInGroup = (key: string) => /^(ledger|lock):/.test(key);
const play = ([nodes, source, weights]: Layout, story: (s: Sorting) => Promise<void>) =>
  Sorting.run(nodes, isInGroup(source) || isInGroup(weights), story);

/** The ways to push an element. The others reach the source through a lease, or without naming it. */
const PUSHES: ((source: string, id: string) => string[][])[] = [
  (source, id) => [['RPUSH', source, id]],
  (source, id) => [
    ['RPUSH', `${source}:${id}`, id],
    ['LMOVE', `${source}:${id}`, source, 'LEFT', 'RIGHT'],
  ],
  (source, id) => [['EVAL', "return redis.call('RPUSH', ARGV[1], ARGV[2])", '1', `${source}:lock`, source, id]],
];

/** Sorts a list onto itself at each node while others push to it. A later element has a lower weight. */
async function sortWhilePushing(s: Sorting, [nodes, source, weights]: Layout, first = 0, limitMs = HOLD_MS) {
  let count = first;
  const push = async (loop: number) => {
    const id = String(count++);
    await s.send(s.at(loop), ['SET', weights + id, `-${id}`]);
    await s.send(s.at(loop), ...PUSHES[loop % PUSHES.length](source, id));
  };
  await s.during(6, push, async () => {
    await s.time.sleep(20);
    for (let i = 0; i < Math.max(nodes, 3); i++) {
      const began = s.time.monotonic();
      const length = await s.send(s.at(i), `SORT ${source} BY ${weights}* STORE ${source}`);
      assert.ok(s.time.monotonic() - began < limitMs, `SORT took ${s.time.monotonic() - began} ms`);
      const sorted = ((await s.send(s.at(i), `LRANGE ${source} 0 ${Number(length) - 1}`)) as string[]).map(Number);
      assert.ok(sorted.length > first && sorted.every((id, k) => k === 0 || id < sorted[k - 1]));
      await s.send(s.at(i), `SORT ${source} BY ${weights}* GET ${weights}* LIMIT 0 3 STORE ${source}:top${i}`);
    }
  });
  assert.deepEqual(await s.send(s.at(0), `SORT ${source}`), range(count));
}

for (const layout of cases<Layout>(
  [
    [3, 'jobs', 'w:'],
    [3, 'ledger:jobs', 'w:'],
  ],
  [
    [1, 'jobs', 'w:'],
    [1, 'ledger:jobs', 'w:'],
    [3, 'ledger:jobs', 'ledger:w:'],
    [3, 'ledger:jobs', 'lock:'],
    [3, 'jobs', 'ledger:w:'],
    [3, '{t}jobs', '{t}w:'],
    [3, '{t}jobs', 'ledger:w:'],
    [5, 'jobs', 'w:'],
    [5, 'jobs', 'ledger:w:'],
    [5, 'ledger:jobs', 'ledger:w:'],
    [5, 'ledger:jobs', 'w:'],
  ],
))
  scaledTest(`SORT loses no push, and finishes: ${layout.join(' ')}`, () =>
    play(layout, (s) => sortWhilePushing(s, layout)),
  );

longTest('SORT of too many keys to lease loses no push, and finishes', () => {
  const layout: Layout = [3, 'jobs', 'w:'];
  return play(layout, async (s) => {
    const ids = range(MAX_LEASED_KEYS + 1);
    await s.send(s.at(0), ['MSET', ...ids.flatMap((id) => [`w:${id}`, `-${id}`])], ['RPUSH', 'jobs', ...ids]);
    await sortWhilePushing(s, layout, ids.length, 2 * HOLD_MS);
  });
});

for (const layout of cases<Layout>(
  [[3, 'ids', 'w:']],
  [
    [5, 'ids', 'w:'],
    [3, 'ledger:ids', 'ledger:w:'],
    [5, 'ledger:ids', 'ledger:w:'],
  ],
))
  scaledTest(`SORT reads a snapshot of its pattern keys: ${layout.join(' ')}`, () =>
    play(layout, async (s) => {
      const [, source, weights] = layout;
      const ids = range(6);
      let round = 0;
      const setAll = (loop: number) => {
        const value = round++;
        const sets = ids.flatMap((id) => [`SET ${weights}${id} ${value}`, `HSET ${weights}h${id} f ${value}`]);
        return s.send(s.at(loop), 'MULTI', ...sets, 'EXEC');
      };
      await s.send(s.at(0), ['SADD', source, ...ids]);
      await setAll(0);
      await s.during(2, setAll, async () => {
        for (let i = 0; i < 20; i++) {
          const sort = `${i % 2 ? 'SORT' : 'SORT_RO'} ${source} BY ${weights}* GET ${weights}* GET ${weights}h*->f`;
          const values = (await s.send(s.at(i), sort)) as string[];
          assert.deepEqual(values, Array(12).fill(String(values[0])));
        }
      });
    }),
  );

for (const layout of [
  [1, 'jobs', 'w:'],
  [3, 'jobs', 'w:'],
  [5, 'jobs', 'w:'],
  [3, 'ledger:jobs', 'ledger:w:'],
] satisfies Layout[])
  longTest(`SORT finishes while each push brings a weight that is on disk: ${layout.join(' ')}`, () =>
    play(layout, async (s) => {
      const [, source, weights] = layout;
      const total = 2000;
      await s.send(s.at(0), ['MSET', ...range(total).flatMap((id) => [weights + id, `-${id}`])]);
      for (const { disk } of s.machines) disk.times = { ...disk.times, call: { min: 20, mean: 20 } };
      await s.time.sleep(1000);
      for (const { server } of s.machines) await server!.store.reload();
      let count = 0;
      const push = (loop: number) => s.send(s.at(loop), `RPUSH ${source} ${count++}`).then(() => s.time.sleep(2));
      await push(0);
      await s.during(2, push, async () => {
        await s.time.sleep(100);
        const values = (await s.send(s.at(1), `SORT ${source} BY ${weights}* GET ${weights}*`)) as string[];
        assert.ok(count < total / 4, `SORT finished only after ${count} pushes`);
        assert.equal(values.at(-1), '-0');
      });
    }),
  );

test('SORT across the border of a group reads strings and fields, and takes other types as missing', () =>
  Sorting.run(3, true, async (s) => {
    const fill = (p: string) => [`SET ${p}a 2`, `HSET ${p}b f 1`, `SET ${p}c 9 PX 1`, `RPUSH ${p}d x`];
    await s.send(s.at(0), ...fill('ledger:'), ...fill(''), 'ACL SETUSER reader on nopass +@all %R~* ~*ids');
    await s.time.sleep(100);
    for (const [i, source] of ['ids', 'ledger:ids', 'lock:ids'].entries()) {
      await s.send(s.at(i), `RPUSH ${source} a b c d ledger:a ledger:b ledger:c ledger:d`);
      const found = ['2', null, null, '1', null, null, null, null];
      const sort = `SORT ${source} BY nosort GET * GET *->f`;
      for (const at of s.machines) assert.deepEqual(await s.send(at, 'AUTH reader x', sort), [...found, ...found]);
    }
  }));

longTest('SORT fails, and stores nothing, if it can not read a field', () =>
  Sorting.run(3, true, async (s) => {
    const [, cutOff] = s.roles();
    await s.send(cutOff, 'RPUSH ids a', 'HSET ledger:a f 1');
    s.isolate(cutOff);
    await s.time.sleep(5000);
    assert.match(
      String(await s.call(cutOff, 'SORT', 'ids', 'BY', 'nosort', 'GET', 'ledger:*->f', 'STORE', 'ids')),
      /^-TRYAGAIN/,
    );
    assert.deepEqual(await s.send(cutOff, 'LRANGE ids 0 -1'), ['a']);
  }),
);

longTest('SORT in a group logs the removal of a pattern key that has expired', () =>
  Sorting.run(3, true, async (s) => {
    for (const m of s.machines) m.server!.store.expiry.active = false;
    const [coordinator, other] = s.roles();
    await s.send(other, 'RPUSH ledger:ids a', 'SET ledger:a 1 PX 50');
    await s.time.sleep(100);
    const contextOf = async () => (await s.object(other, 'ledger:a'))?.contextHash();
    const before = await contextOf();
    assert.deepEqual(await s.send(coordinator, 'SORT_RO ledger:ids BY nosort GET ledger:*'), [null]);
    await s.time.sleep(1000);
    assert.notEqual(await contextOf(), before);
  }),
);

longTest('a SORT runs again if its coordinator has missed a write to the source or to a pattern key', () =>
  Sorting.run(3, false, async (s) => {
    const [first, second] = s.homes('{t}');
    const afterMissing = async (write: string, sort: string) => {
      const { dispatch } = second.server!;
      const before = first.server!.routing!.stats.reruns;
      s.network.clog(second.host, first.host);
      await new Promise((resolve) => {
        const client = dispatch.internalClients.acquire(0, 2, true);
        client.sink = resolve;
        dispatch.internalClients.run(client, Argv.from(write.split(' ')));
      });
      s.time.after(20, () => s.network.unclog(second.host, first.host));
      const reply = await s.send(first, sort);
      assert.ok(first.server!.routing!.stats.reruns > before);
      return reply;
    };
    await s.time.sleep(HANDOVER_MS);
    await s.send(first, 'RPUSH {t}ids 1', 'MSET {t}w:1 old {t}w:2 added');
    assert.deepEqual(await afterMissing('SET {t}w:1 new', 'SORT {t}ids GET {t}w:*'), ['new']);
    assert.equal(await afterMissing('RPUSH {t}ids 2', 'SORT {t}ids GET {t}w:* STORE {t}ids'), 2);
    assert.deepEqual(await s.send(second, 'LRANGE {t}ids 0 -1'), ['new', 'added']);
  }),
);

longTest('SORT reads pattern keys that another site owns', () => {
  const settings = [...GROUPS, ['site-owner', 'balance:*', 'a', 'ledger:*', 'a', 'w:*', 'a']];
  const s = new SiteScene({ seed: 1, sizes: [1, 3], partitions: 16, settings });
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.startAll();
    await s.call(a, 'MSET', 'w:1', 2, 'w:2', 1, 'ledger:1', 'x', 'ledger:2', 'y');
    await s.call(a, 'RPUSH', 'ledger:ids', 1, 2);
    await s.call(b, 'RPUSH', 'ids', 1, 2);
    await s.time.sleep(1000);
    await s.expectEverywhere(['y', 'x'], 'SORT_RO', 'ledger:ids', 'BY', 'w:*', 'GET', 'ledger:*');
    for (const m of b.machines)
      assert.equal(await s.call(m, 'SORT', 'ids', 'BY', 'w:*', 'GET', 'ledger:*', 'STORE', 'sorted'), 2);
    assert.deepEqual(await s.call(b, 'LRANGE', 'sorted', 0, -1), ['y', 'x']);
    assert.match(String(await s.call(b, 'SORT', 'ids', 'BY', 'w:*', 'STORE', 'w:sorted')), /^-READONLY/);
  });
});

longTest('a forwarded SORT that needs many leases runs at the node of its client', () =>
  Sorting.run(3, false, async (s) => {
    const ids = range(MAX_FORWARDED_KEYS.value);
    const at = s.homes('ids')[1];
    await s.send(at, ['MSET', ...ids.flatMap((id) => [`w:${id}`, `-${id}`])], ['RPUSH', 'ids', ...ids]);
    const before = at.server!.routing!.cluster.leases.stats.taken;
    assert.deepEqual(await s.send(at, 'SORT ids BY w:*'), ids.toReversed());
    assert.ok(at.server!.routing!.cluster.leases.stats.taken > before);
  }),
);

longTest('after a failover, a SORT in a group gets its reply', () => {
  const s = new Sorting(3);
  return s.play(async () => {
    const [coordinator, sender] = s.roles();
    await s.send(sender, 'RPUSH ledger:ids 1', 'MSET ledger:1 2 ledger:2 3');
    s.network.cut(coordinator.host, sender.host);
    const reply = s.call(sender, 'SORT', 'ledger:ids', 'GET', 'ledger:*', 'STORE', 'ledger:ids');
    await s.time.sleep(30);
    s.kill(coordinator);
    assert.match(String(await reply), /^1$/);
    await s.msUntilWritable(sender);
    assert.deepEqual(await s.send(sender, 'LRANGE ledger:ids 0 -1'), ['2']);
  });
});

for (const [nodes, weights] of [
  [3, 'w:'],
  [5, 'w:'],
  [3, 'ledger:w:'],
] as const)
  longTest(`SORT loses no push while ${nodes} nodes are killed in turn, with weights in ${weights}`, () =>
    play([nodes, 'jobs', weights], async (s) => {
      const acknowledged: string[] = [];
      let count = 0;
      let sorts = 0;
      const step = async (loop: number) => {
        const up = s.machines.filter((m) => m.state === 'up');
        const at = up[(count + loop) % up.length];
        const id = String(count++ % 20);
        if (loop === 0) {
          if (typeof (await s.call(at, 'SORT', 'jobs', 'BY', `${weights}*`, 'STORE', 'jobs')) === 'number') sorts++;
        } else if (typeof (await s.call(at, 'RPUSH', 'jobs', id)) === 'number') acknowledged.push(id);
        await s.time.sleep(10);
      };
      await s.during(3, step, async () => {
        for (const m of s.machines) {
          await s.time.sleep(100);
          s.kill(m);
          await s.time.sleep(300);
          await s.heal();
        }
      });
      const kept = (await s.send(s.at(0), 'LRANGE jobs 0 -1')) as string[];
      const times = (list: string[], id: string) => list.filter((other) => other === id).length;
      assert.ok(sorts > nodes);
      for (const id of range(20)) assert.ok(times(kept, id) >= times(acknowledged, id), `a push of ${id} is lost`);
      assert.ok(kept.length <= count);
    }),
  );
