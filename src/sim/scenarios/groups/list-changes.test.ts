// @isolation simulated
/** The list of groups changes while the cluster serves: the keys follow, and all other keys are served throughout. */

import assert from 'node:assert/strict';
import { hasReached, STEPS } from '../../../cluster/list/list-members.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { assertCountsUp } from '../../scenes/group-scene.ts';
import { BYSTANDER, ListChangeScene } from '../../scenes/list-change-scene.ts';
import { SiteScene } from '../../site-scene.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `${['bull', 'lock', 'plain', 'x{bull'][i % 4]}:${i}}`);

/** Increments each of `KEYS`, and checks its value and what the commands on all keys say. */
async function expectKeys(s: ListChangeScene, count: number, others = 0): Promise<void> {
  const { running } = s;
  for (const [i, key] of KEYS.entries())
    assert.equal(await s.call(running[i % running.length], 'INCR', key), count, key);
  assert.equal(await s.call(running[0], 'DBSIZE'), KEYS.length + others);
  assert.equal(((await s.call(running.at(-1)!, 'KEYS', '*')) as string[]).length, KEYS.length + others);
}

for (const nodes of cases([3], [1, 5]))
  scaledTest(`keys follow as groups and prefixes come and go, and no client gets an error, on ${nodes} nodes`, () => {
    const s = new ListChangeScene(nodes);
    return s.play(async () => {
      const counters = ['bull:n', 'lock:n', 'plain:n', BYSTANDER];
      let [count, turn] = [0, 0];
      const steps = async () => {
        for (const [words, list] of [
          ['ADD jobs bull:', 'jobs bull:'],
          ['ADD jobs lock:', 'jobs bull: lock:'],
          ['REMOVE jobs bull:', 'jobs lock:'],
          ['REMOVE jobs', ''],
        ]) {
          await expectKeys(s, ++count, counters.length);
          assert.ok((await s.change(...words.split(' '))) < 2000);
          assert.equal(s.list, list);
          assert.deepEqual(await s.call(s.machines[0], 'CONFIG', 'GET', 'linearizable-keys'), [
            'linearizable-keys',
            list,
          ]);
        }
      };
      for (const key of counters) await s.call(s.machines[0], 'SET', key, 0);
      for (const replies of await s.countDuring(counters, () => s.machines[turn++ % nodes], steps))
        assertCountsUp(replies);
      await expectKeys(s, ++count, counters.length);
    });
  });

const cuts = { kill: 'kill', 'power cut': 'powerCut' } as const;

// The first machine begins the change.
for (const [verb, step, victim, how] of STEPS.flatMap((step, i) =>
  (['ADD', 'REMOVE'] as const).map((verb, k) => [verb, step, (i + k) % 2, i % 3 ? 'kill' : 'power cut'] as const),
))
  longTest(
    `${verb}: a ${how} of node ${victim} at the step '${step}' loses nothing, and the change ends by itself`,
    () => {
      const s = new ListChangeScene(5, {
        appendfsync: 'always',
        settings: verb === 'ADD' ? [] : [['linearizable-keys', 'jobs', 'bull:']],
      });
      return s.play(async () => {
        const [before, wanted] = verb === 'ADD' ? ['', 'jobs bull:'] : ['jobs bull:', ''];
        const [machine, witness] = [s.machines[victim], s.machines[2]];
        await expectKeys(s, 1);
        const changes = s.changesAt(machine);
        const { listPeers: send, peers } = machine.server!.routing!.cluster;
        let hasDrained = false;
        const crashed = new Promise<void>((resolve) => {
          const { send: sendReport } = send;
          let isMoving = false;
          send.send = (...args) => {
            sendReport.apply(send, args);
            peers.flush();
            const { attempt } = args[0];
            isMoving ||= changes.move?.onlyMakesRoom === false;
            // A node without open commands reports this step in the same turn as the one before.
            hasDrained ||= isMoving && attempt?.step === 'drained';
            // The last node to arrive ends the move at once, and so never reports that step.
            if (isMoving && (attempt === null || hasReached(attempt.step, step))) resolve();
          };
        }).then(() => s[cuts[how]](machine));
        void s.call(s.machines[0], 'DYNAMO', 'GROUPS', verb, 'jobs', 'bull:');
        await crashed;
        await s.time.sleep(3000);
        const [replies] = await s.countDuring(
          ['plain:n'],
          () => witness,
          () => s.time.sleep(200),
        );
        assertCountsUp(replies);
        // If the victim was the last to drain, all others may have voted. Then nobody is left to abandon the move.
        const othersHaveVoted = s.running.every((m) => s.changesAt(m).report.attempt?.step === 'voted');
        // The victim may have begun a second move that nobody has heard of. The others begin it when the victim is
        // back.
        const isUnheard = s.running.every(
          (m) => s.changesAt(m).report.attempt === null && !s.changesAt(m).report.outcome,
        );
        await s.heal();
        await s.ended();
        const { outcome } = s.changesAt(witness).status;
        assert.equal(outcome?.goal, wanted);
        assert.equal(s.list, outcome.why === null ? wanted : before);
        if (STEPS.indexOf(step) > STEPS.indexOf('voted')) assert.equal(outcome.why, null);
        if (isUnheard || (hasDrained && othersHaveVoted)) assert.equal(outcome.why, null);
        else if (STEPS.indexOf(step) < STEPS.indexOf('closed')) assert.match(outcome.why!, /is down/);
        await expectKeys(s, 2, 1);
      });
    },
  );

test('of two changes at once one is refused, and a change needs every member', () => {
  const s = new ListChangeScene(3);
  return s.play(async () => {
    const add = (at: number, name: string) => s.call(s.machines[at], 'DYNAMO', 'GROUPS', 'ADD', name, `${name}:`);
    const replies = await Promise.all([add(0, 'bull'), add(1, 'lock')]);
    assert.equal(replies.filter((reply) => reply === 'OK').length, 1);
    assert.match(replies.join(), /ERR the list of groups is not changed: another change/);
    await s.ended();
    assert.equal(s.list, replies[0] === 'OK' ? 'bull bull:' : 'lock lock:');
    s.kill(s.machines[2]);
    await s.time.sleep(1000);
    assert.match(String(await add(0, 'other')), /not changed: the member \w+ is down/);
  });
});

longTest(
  'a file from before a change undoes nothing, a new node adopts the list, and a new list for all still counts',
  () => {
    const s = new ListChangeScene(3);
    return s.play(async () => {
      await expectKeys(s, 1);
      await s.change('ADD', 'jobs', 'bull:');
      await s.stop(s.machines[1]);
      await s.heal();
      await s.join();
      await s.heal();
      assert.equal(s.list, 'jobs bull:');
      await expectKeys(s, 2);
      await s.stopAll();
      for (const m of s.machines) m.directives = [['linearizable-keys', 'locks', 'lock:']];
      await s.heal();
      await s.time.waitFor(
        'all serve',
        () => s.machines.every((m) => !m.server!.routing!.cluster.groups.isListChanging),
        60_000,
        100,
      );
      assert.equal(s.list, 'locks lock:');
      await expectKeys(s, 3);
    });
  },
);

longTest('a file with any former list changes nothing, even at all members and at one that has joined since', () => {
  const s = new ListChangeScene(3);
  return s.play(async () => {
    await expectKeys(s, 1);
    await s.change('ADD', 'jobs', 'bull:');
    await s.change('ADD', 'locks', 'lock:');
    await s.join();
    await s.heal();
    for (const list of ['jobs bull:', 'jobs bull: ; locks lock:', '', 'jobs bull:'])
      for (const m of s.machines) {
        await s.stop(m);
        m.directives = list === '' ? [] : list.split(' ; ').map((group) => ['linearizable-keys', ...group.split(' ')]);
        await s.heal();
        await s.time.sleep(1000);
        assert.equal(s.list, 'jobs bull: ; locks lock:');
      }
    await expectKeys(s, 2);
  });
});

longTest('blocked clients, TTLs, search and a SCAN that spans the change all follow the keys', () => {
  const s = new ListChangeScene(5);
  return s.play(async () => {
    const [a, b] = s.machines;
    await expectKeys(s, 1);
    await s.call(a, 'FT.CREATE', 'all', 'PREFIX', 1, 'bull:doc', 'SCHEMA', 'text', 'TEXT');
    for (let i = 0; i < 10; i++) await s.call(a, 'HSET', `bull:doc${i}`, 'text', 'word');
    for (const words of [
      ['ADD', 'jobs', 'bull:'],
      ['REMOVE', 'jobs'],
    ]) {
      const waiting = s.call(b, 'BLPOP', 'bull:queue', 9);
      await s.call(a, 'SET', 'bull:brief', 1, 'PX', 4000);
      const found = new Set<string>();
      let cursor = '0';
      const step = async () => {
        const [next, keys] = (await s.call(a, 'SCAN', cursor, 'COUNT', 2)) as [string, string[]];
        for (const key of keys) found.add(key);
        cursor = next;
      };
      while (found.size < 20) await step();
      await s.change(...words);
      while (cursor !== '0') await step();
      assert.deepEqual(
        KEYS.filter((key) => !found.has(key)),
        [],
      );
      assert.equal(await s.call(a, 'RPUSH', 'bull:queue', 'job'), 1);
      assert.deepEqual(await waiting, ['bull:queue', 'job']);
      assert.deepEqual(await s.call(b, 'FT.SEARCH', 'all', 'word', 'LIMIT', 0, 0), [10]);
      await s.time.sleep(12_000);
      assert.ok(s.machines.every((m) => m.server!.keys.databases[0].expires === 0));
    }
    await expectKeys(s, 2, 10);
  });
});

longTest('a member that is lost in the middle of a move is removed, and the others finish without it', () => {
  const s = new ListChangeScene(5);
  return s.play(async () => {
    const [first, lost] = s.machines;
    const id = lost.server!.nodeId;
    await expectKeys(s, 1);
    await s.time.sleep(1000);
    assert.equal(await s.call(first, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:'), 'OK');
    const isMoving = () =>
      s.changesAt(lost).report.attempt?.step === 'moving' && !s.changesAt(lost).move!.onlyMakesRoom;
    await s.time.waitFor('the move', isMoving, 5000, 0.1);
    s.kill(lost);
    await s.time.sleep(5000);
    assert.match(String(await s.call(first, 'GET', 'bull:0}')), /^-TRYAGAIN the command needs keys that are moving/);
    assert.match(String(await s.call(first, 'DYNAMO', 'BACKUP', '/tmp/none')), /the list of groups is changing/);
    assert.deepEqual(s.changesAt(first).status.waitsFor, [id]);
    await s.call(first, 'DYNAMO', 'PLAN', 'REMOVE', id);
    await s.call(first, 'DYNAMO', 'COMMIT');
    await s.ended();
    assert.equal(s.list, 'jobs bull:');
    await s.time.sleep(3000);
    await expectKeys(s, 2);
    lost.member = false;
  });
});

longTest('two sites change their lists one after the other, serve meanwhile, and then catch up', () => {
  const s = new SiteScene({ seed: 1, sizes: [3, 1], partitions: 16 });
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.startAll();
    const add = (site: typeof a) => s.call(site, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:');
    assert.equal(await s.call(a, 'INCR', 'bull:n'), 1);
    assert.match(String(await add(a)), /need the same site-owner/);
    for (const site of s.sites) await s.call(site, 'CONFIG', 'SET', 'site-owner', 'bull:* a');
    for (const [i, site] of s.sites.entries()) {
      assert.equal(await add(site), 'OK');
      await s.until('the change has ended', () => site.machines.every((m) => !m.server!.listChanges.isUnderWay));
      assert.equal(await s.call(a, 'INCR', 'bull:n'), 2 + i);
      assert.equal(await s.call(b, 'SADD', 'plain', i), 1);
    }
    await s.heal();
    await s.expectEverywhere('3', 'GET', 'bull:n');
    await s.expectEverywhere(2, 'SCARD', 'plain');
    assert.match(String(await s.call(b, 'INCR', 'bull:n')), /^-READONLY/);
  });
});

test('a transaction that had to stay on its node follows its keys into a group', () => {
  const s = new ListChangeScene(3);
  return s.play(async () => {
    const [node] = s.machines;
    const client = s.strictClient();
    await client.connect(node.address);
    // A transaction that reports on its node is not forwarded while its keys are ordinary ones.
    await client.send([['MULTI'], ['INCR', 'bull:n'], ['LASTSAVE']]);
    const change = s.change('ADD', 'jobs', 'bull:');
    await s.time.waitFor('the move', () => s.changesAt(node).move?.moves('bull:n') === true, 5000, 1);
    const [{ reply }] = await client.send([['EXEC']]);
    assert.equal((reply as unknown[])[0], 1, JSON.stringify(reply));
    await change;
  });
});
