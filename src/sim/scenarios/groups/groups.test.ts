// @isolation simulated
/**
 * Groups of keys (`linearizable-keys`): their borders, what else writes to them, and how soon they answer after a
 * fault.
 */

import assert from 'node:assert/strict';
import { cases, longTest, scaledTest, seeds, test } from '../../effort.ts';
import { assertCountsUp, GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { SiteScene } from '../../site-scene.ts';
import { planted } from '../../world/planted.ts';

for (const nodes of cases([3], [1, 5]))
  scaledTest(`a command stays on one side of a group's border, on ${nodes} nodes`, () => {
    const s = new GroupScene(nodes);
    return s.play(async () => {
      const at = s.machines.at(-1)!;
      assert.equal(await s.call(at, 'MSET', 'balance:a', 1, 'lock:a', 2, 'plain', 3, 'x{ledger:1}', 4), 'OK');
      assert.deepEqual(await s.call(at, 'MGET', 'plain', 'balance:a', 'x{ledger:1}', 'lock:a'), ['3', '1', '4', '2']);
      for (const words of [
        ['RENAME', 'balance:a', 'plain'],
        ['COPY', 'lock:a', 'balance:b'],
        ['MSETNX', 'balance:c', '1', 'other', '1'],
        ['EVAL', 'return 1', '2', 'balance:a', 'plain'],
        ['EVAL', "redis.call('incr', KEYS[1]) return redis.call('incr', 'plain')", '1', 'balance:a'],
        ['EVAL', "redis.call('incr', KEYS[1]) return redis.call('incr', 'balance:a')", '1', 'plain'],
      ])
        assert.match(String(await s.call(at, ...words)), /CROSSSLOT/, words.join(' '));
      const namesBoth = /CROSSSLOT .*: 'balance:a' is in the group \w+, and 'plain' is in no group\. Split/;
      assert.match(String(await s.call(at, 'RENAME', 'balance:a', 'plain')), namesBoth);
      assert.match(String(await s.call(at, 'EVAL', "return redis.call('get', 'plain')", 1, 'balance:a')), namesBoth);
      assert.match(String(await s.call(at, 'COPY', 'balance:a', `\n${'x'.repeat(200)}`)), /'\?x{99}\.\.\.' is in no/);
      const transaction = [['MULTI'], ['INCR', 'balance:a'], ['INCR', 'plain'], ['EXEC']];
      assert.match(JSON.stringify((await s.client().pipeline(at.address, transaction, 5000))[3]), namesBoth);
      assert.deepEqual(await s.call(at, 'MGET', 'plain', 'balance:a'), ['3', '1']);

      const unnamed = "redis.call('incr', 'ledger:n') return redis.call('incr', 'balance:a')";
      assert.equal(await s.call(at, 'EVAL', unnamed, 1, 'balance:a'), 2);
      assert.equal(await s.call(at, 'EVAL', unnamed, 0), 3);
      // The voters agree, although they lag, and only the coordinator's context covers the writes that were undone.
      assert.match(JSON.stringify(await s.call(at, 'DYNAMO', 'EXPLAIN', 'balance:a')), /"agree",1,/);
      assert.equal(await s.call(at, 'RENAME', 'balance:a', 'ledger:a'), 'OK');
      assert.equal(await s.call(at, 'DBSIZE'), 5);
      assert.deepEqual(((await s.call(at, 'KEYS', 'l*')) as string[]).sort(), ['ledger:a', 'ledger:n', 'lock:a']);
      assert.equal(await s.call(at, 'DEL', 'ledger:a', 'lock:a', 'plain', 'none'), 3);

      const waiting = s.call(s.machines[0], 'BLMOVE', 'ledger:in', 'ledger:out', 'LEFT', 'LEFT', 5);
      await s.time.sleep(200);
      assert.equal(await s.call(at, 'RPUSH', 'ledger:in', 'job'), 1);
      assert.equal(await waiting, 'job');
    });
  });

for (const nodes of cases([3], [1, 5]))
  scaledTest(`an acknowledged write outlasts a power cut of all ${nodes} nodes, under everysec`, () => {
    const s = new GroupScene(nodes);
    return s.play(async () => {
      for (let i = 1; i <= 3; i++) {
        assert.equal(await s.call(s.machines[0], 'INCR', 'balance:n'), i);
        for (const m of s.machines) s.powerCut(m);
        await s.heal();
      }
    });
  });

for (const seed of seeds(1, 5))
  scaledTest(
    `a group answers within a second of the kill of its coordinator, and two of its pause (seed ${seed})`,
    () => {
      const s = new GroupScene(5, { seed });
      return s.play(async () => {
        await s.time.sleep(1000);
        const [killed, , , asked] = s.roles();
        s.kill(killed);
        assert.ok((await s.msUntilWritable(asked)) < 1000);
        await s.heal();
        await s.time.sleep(1000);
        s.pause(s.roles()[0]);
        assert.ok((await s.msUntilWritable(asked)) < 2000);
      });
    },
  );

test('a minority refuses within two seconds, also to read, and other keys stay writable there', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [former, other] = s.roles('locks');
    assert.equal(await s.call(former, 'SET', 'lock:a', 'old'), 'OK');
    s.isolate(former);
    for (const words of [
      ['GET', 'lock:a'],
      ['SET', 'lock:b', 'minority', 'NX'],
    ]) {
      const began = s.time.monotonic();
      assert.match(String(await s.call(former, ...words)), /^-TRYAGAIN no coordinator/);
      assert.ok(s.time.monotonic() - began < 2000);
    }
    assert.match(String(await s.call(former, 'MSET', 'lock:a', 'new', 'plain', 'v')), /for the others it may have run/);
    assert.equal(await s.call(other, 'SET', 'lock:b', 'majority', 'NX'), 'OK');
    assert.match(String(await s.call(former, 'FLUSHALL')), /^-TRYAGAIN a group has no majority/);
    await s.heal();
    assert.deepEqual(await s.call(former, 'MGET', 'lock:a', 'lock:b', 'plain'), ['old', 'majority', 'v']);
  });
});

for (const seed of seeds(0, 4))
  longTest(`a rolling restart gives no error (seed ${seed})`, () => {
    const s = new GroupScene(seed % 2 === 1 ? 3 : 5, { seed });
    return s.play(async () => {
      let at = s.machines[1];
      const restartAll = async () => {
        for (const [i, m] of s.machines.entries()) {
          at = s.machines[(i + 1) % s.machines.length];
          await s.time.sleep(300);
          await s.stop(m);
          await s.heal();
        }
      };
      assertCountsUp(await s.incrementDuring(() => at, restartAll));
    });
  });

for (const seed of seeds(0, 3))
  longTest(`all voters are replaced, and no client notices (seed ${seed})`, () => {
    const s = new GroupScene(3, { seed });
    return s.play(async () => {
      const former = [...s.machines];
      await s.call(former[0], 'RPUSH', 'ledger:old', 'a', 'b');
      let at = former[2];
      const replaceAll = async () => {
        for (const m of former) {
          const joined = await s.join();
          await s.heal();
          at = joined;
          assert.ok(await s.leave(m, 120_000), s.unready() ?? '');
        }
      };
      assertCountsUp(await s.incrementDuring(() => at, replaceAll));
      assert.deepEqual(await s.call(at, 'LRANGE', 'ledger:old', 0, -1), ['a', 'b']);
    });
  });

longTest('a key that was seen to expire, or was flushed, stays away under the next coordinator', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [first, second, absent] = s.roles();
    await s.call(first, 'MSET', 'balance:old', 1, 'lock:old', 1, 'plain', 1);
    s.kill(absent);
    await s.msUntilWritable(second);
    assert.equal(await s.call(second, 'FLUSHALL'), 'OK');
    await s.call(first, 'MSET', 'balance:new', 2);
    await s.call(first, 'SET', 'balance:short', 3, 'PX', 100);
    await s.time.sleep(110);
    assert.equal(await s.call(first, 'GET', 'balance:short'), null);
    s.powerCut(first);
    for (const m of [second, absent]) s.skew(m, -2000);
    await s.start(absent);
    await s.msUntilWritable(absent);
    const keys = ['balance:old', 'lock:old', 'plain', 'balance:short', 'balance:new'];
    assert.deepEqual(await s.call(absent, 'MGET', ...keys), [null, null, null, null, '2']);
  });
});

longTest(
  'keys follow when a group is declared, widened and given up, and none is served while the lists differ',
  () => {
    const s = new GroupScene(5, { settings: [] });
    return s.play(async () => {
      const keys = Array.from({ length: 60 }, (_, i) => `${['balance', 'ledger', 'plain'][i % 3]}:${i}`);
      let count = 0;
      const incrementAll = async () => {
        count++;
        for (const [i, key] of keys.entries()) assert.equal(await s.call(s.machines[i % 5], 'INCR', key), count, key);
        assert.equal(await s.call(s.machines[0], 'DBSIZE'), keys.length);
      };
      await incrementAll();
      for (const list of [[['linearizable-keys', 'money', 'balance:']], GROUPS, []]) {
        await s.stopAll();
        for (const m of s.machines) m.directives = list;
        for (const m of s.machines.slice(1)) await s.start(m);
        await s.time.sleep(4000);
        assert.match(String(await s.call(s.machines[1], 'INCR', keys[0])), /^-TRYAGAIN/);
        await s.heal();
        await s.time.waitFor(
          'all serve',
          () => s.machines.every((m) => !m.server!.routing!.cluster.groups.isListChanging),
          60_000,
          100,
        );
        await incrementAll();
      }
    });
  },
);

test('a member that is restarted alone with the first group serves no key, until it has its former list again', () => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    const [changed, other] = s.machines;
    const whyNotReady = () => changed.server!.routing!.cluster.status.whyNotReady();
    assert.equal(await s.call(other, 'SET', 'held', 'first', 'NX'), 'OK');
    changed.directives = GROUPS;
    // The second start finds rows that are already placed by the new list.
    for (let start = 0; start < 2; start++) {
      await s.stop(changed);
      await s.start(changed);
      await s.time.sleep(2500);
      assert.match(whyNotReady()!, /linearizable-keys: restart all other members/);
      assert.match(
        String(await s.call(changed, 'SET', 'free', 'second', 'NX')),
        /^-TRYAGAIN linearizable-keys has changed/,
      );
    }
    assert.equal(await s.call(other, 'SET', 'free', 'first', 'NX'), 'OK');
    await s.stop(changed);
    changed.directives = [];
    await s.heal();
    await s.time.waitFor('it is ready', () => whyNotReady() === null, 30_000, 100);
    assert.deepEqual(await s.call(changed, 'MGET', 'held', 'free'), ['first', 'first']);

    // The change is over, so a later start does not wait for an absent member.
    for (const m of [changed, other]) await s.stop(m);
    await s.start(changed);
    assert.equal(await s.call(changed, 'GET', 'held'), 'first');
  });
});

longTest('a member that comes back empty with another list serves no key', async () => {
  for (const index of [0, 2]) {
    const s = new GroupScene(3, { settings: [] });
    await s.play(async () => {
      const changed = s.machines[index];
      s.wipe(changed);
      changed.directives = GROUPS;
      await s.start(changed);
      await s.time.sleep(30_000);
      assert.notEqual(changed.server!.routing!.cluster.status.whyNotReady(), null);
      assert.match(String(await s.call(changed, 'SET', 'free', 'second', 'NX')), /^-/);
    });
  }
});

longTest('a voter that was emptied has no vote, so a lost majority needs an operator', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [survivor, ...lost] = s.roles().reverse();
    assert.equal(await s.call(survivor, 'INCR', 'balance:n'), 1);
    await s.time.sleep(50);
    for (const m of lost) s.wipe(m);
    for (const m of lost) await s.start(m);
    await s.time.sleep(5000);
    assert.match(String(await s.call(survivor, 'INCR', 'balance:n')), /^-TRYAGAIN no coordinator/);
    await survivor.server!.routing!.cluster.groups.force(s.groupAt(survivor));
    await s.msUntilWritable(survivor);
    assert.equal(await s.call(survivor, 'INCR', 'balance:n'), 2);
  });
});

longTest('the site that owns a group writes it, and the others read', () => {
  const settings = [...GROUPS, ['site-owner', 'balance:*', 'a', 'ledger:*', 'a']];
  const s = new SiteScene({ seed: 1, sizes: [3, 3], partitions: 16, settings });
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.startAll();
    assert.equal(await s.call(a, 'INCRBY', 'balance:a', 5), 5);
    await s.until('it has arrived', async () => (await s.call(b, 'GET', 'balance:a')) === '5', 1000);
    assert.match(String(await s.call(b, 'INCR', 'balance:a')), /^-READONLY/);
    assert.match(String(await s.call(a, 'SET', 'lock:a', 1)), /need a site-owner for the group locks/);
    assert.match(String(await s.call(a, 'FLUSHALL')), /need a site-owner for the group locks/);
    s.cut(b);
    assert.equal(await s.call(a, 'INCR', 'balance:a'), 6);
    await s.time.sleep(10_000);
    await s.heal();
    await s.expectEverywhere('6', 'GET', 'balance:a');
  });
});

longTest("the owning site removes a group's expired keys that are only on disk", async () => {
  for (const owner of [0, 1]) {
    const settings = [
      ['linearizable-keys', 'g', 'g:'],
      ['site-owner', 'g:*', 'ab'[owner]],
      ['enable-debug-command', 'yes'],
    ];
    const s = new SiteScene({ seed: 1, sizes: [1, 1], partitions: 16, settings });
    const site = s.sites[owner];
    await s.play(async () => {
      await s.startAll();
      assert.equal(await s.call(site, 'SET', 'g:k', 1, 'PX', 5000), 'OK');
      assert.equal(await s.call(site, 'DEBUG', 'RELOAD'), 'OK');
      await s.until('it is removed', async () => /expired_keys:1/.test(String(await s.call(site, 'INFO', 'stats'))));
    });
  }
});

longTest('a coordinator that has missed settled entries compares its store first', async () => {
  const story = () => {
    const s = new GroupScene(3);
    return s.play(async () => {
      const [first, second, absent] = s.roles();
      s.kill(absent);
      await s.msUntilWritable(second);
      assert.equal(await s.call(second, 'INCR', 'balance:n'), 1);
      await s.time.sleep(1000);
      s.kill(first);
      // nothing else brings the write there, and the other voter asks for no ballot
      s.groupAt(second).isLeaving = true;
      s.isolate(absent);
      await s.start(absent);
      for (const m of [second, absent]) Object.assign(m.server!.routing!.cluster.repair, { step() {} });
      s.network.healAll();
      await s.msUntilWritable(absent);
      assert.equal(await s.call(absent, 'INCR', 'balance:n'), 2);
    });
  };
  await story();
  await assert.rejects(planted('leadsUncompared', story), /1 !== 2/);
});

longTest('the next voters are given what was written since they fetched the partition', async () => {
  const storyWith = (seed: number) => {
    const s = new GroupScene(2, { seed, n: 1, r: 1, w: 1 });
    return s.play(async () => {
      const [voter, next] = s.roles();
      const leaving = s.leave(voter, 60_000).then((hasLeft) => assert.ok(hasLeft));
      const increment = (afterMs: number) =>
        s.time.sleep(afterMs).then(() =>
          s.incrementDuring(
            () => next,
            () => leaving,
          ),
        );
      assertCountsUp((await Promise.all([0, 4, 8, 12].map(increment))).flat());
    });
  };
  // Only in some histories does a write fall between the fetch and the change of voters.
  let tried = 0;
  const search = async () => {
    while (tried < 100) await storyWith(++tried);
  };
  await assert.rejects(planted('changesVotersUncopied', search), /deep-equal/);
  for (const seed of [tried, tried + 1, tried + 2]) await storyWith(seed);
});
