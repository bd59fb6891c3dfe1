// @isolation simulated
/** A subscription begins at once at its own node, and only its confirmation waits for the other nodes. */
import assert from 'node:assert/strict';
import { PROGRAM_WRITES } from '../../../connection/subscriptions.ts';
import { test } from '../../effort.ts';
import { KINDS, PubSubScene } from '../../scenes/pubsub-scene.ts';

/** The delay of a slow link, in ms. It is too short to make a node suspected. */
const SLOW_MS = 30;

test('output waits behind a confirmation in order, while further subscriptions begin and end', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, , slow] = scene.machines;
    scene.delay(here, slow, SLOW_MS);
    const near = await scene.wire(here);
    for (const resp of [2, 3])
      for (const { sub, unsub, pub, head } of KINDS) {
        const listener = await scene.wire(here, resp);
        listener.send('ECHO before', `${sub} a`, 'PING', `${sub} b c`, `${unsub} c`);
        await scene.time.sleep(3);
        near.send(`${pub} b 1`, `${pub} c 2`, `${pub} a 3`);
        assert.deepEqual(await near.take(3), ['1', '0', '1']);
        listener.send(`${unsub} a b`, 'QUIT');
        await scene.time.sleep(3);
        assert.deepEqual([listener.received.splice(0), listener.isClosed], [['before'], false]);
        await scene.time.sleep(2 * SLOW_MS);
        assert.deepEqual(listener.received, [
          `${sub} a 1`,
          resp === 2 ? 'pong' : 'PONG',
          `${sub} b 2`,
          `${sub} c 3`,
          `${unsub} c 2`,
          `${head('b')} 1`,
          `${head('a')} 3`,
          `${unsub} a 1`,
          `${unsub} b 0`,
          'OK',
        ]);
        assert.ok(listener.isClosed);
      }
    assert.equal(here.server!.dispatch.output.queues.withheldBytes, 0);
  });
});

test('every node knows of a subscription by its confirmation, and by the next write of its connection', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, other, slow] = scene.machines;
    scene.delay(here, slow, SLOW_MS);
    const far = await scene.wire(slow);
    const worker = await scene.wire(other);
    for (const { sub, pub, head } of KINDS) {
      const listener = await scene.wire(here, 3);
      await listener.ask(`${sub} ${sub}`);
      assert.equal(await far.ask(`${pub} ${sub} 1`), '1');
      assert.deepEqual(await listener.take(1), [`${head(sub)} 1`]);

      const jobs = scene.keyAt(other);
      listener.send(`${sub} ${jobs}`, `RPUSH ${jobs} job`);
      await worker.ask(`BLPOP ${jobs} 0`);
      assert.equal(await far.ask(`${pub} ${jobs} done`), '1');
    }
  });
});

test('messages follow the reply of a transaction that subscribes, even if that reply is deferred', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, , slow] = scene.machines;
    scene.delay(here, slow, SLOW_MS);
    const near = await scene.wire(here);
    for (const [i, other] of [`SET ${scene.keyAt(here)} v`, 'SCRIPT FLUSH'].entries()) {
      const listener = await scene.wire(here);
      await listener.ask('MULTI', other, `SUBSCRIBE c${i}`);
      listener.send('EXEC');
      await scene.time.sleep(5);
      assert.equal(await near.ask(`PUBLISH c${i} hello`), '1');
      assert.deepEqual(listener.received, []);
      assert.deepEqual(await listener.take(2), [`OK subscribe c${i} 1`, `message c${i} hello`]);
    }
  });
});

test('a transaction that a replica refuses subscribes and publishes once', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, there] = scene.machines;
    const listener = await scene.wire(here);
    const speaker = await scene.wire(here);
    const reruns = (at: typeof here) => at.server!.routing!.stats.reruns;
    assert.equal(
      await listener.ask('MULTI', `INCR ${await scene.staleKeyAt(here)}`, 'SUBSCRIBE c', 'EXEC'),
      '6 subscribe c 1',
    );
    assert.equal(await speaker.ask('MULTI', `INCR ${await scene.staleKeyAt(there)}`, 'PUBLISH c hello', 'EXEC'), '6 1');
    await scene.time.sleep(100);
    assert.deepEqual([reruns(here), reruns(there), listener.received], [1, 1, ['message c hello']]);
  });
});

test('output behind a confirmation counts against the output limit', () => {
  const scene = new PubSubScene(3, { settings: [['client-output-buffer-limit', 'pubsub', '4000', '0', '0']] });
  return scene.play(async () => {
    const [here, , paused] = scene.machines;
    const flooded = await scene.wire(here);
    const quiet = await scene.wire(here);
    const near = await scene.wire(here);
    scene.pause(paused);
    flooded.send('SUBSCRIBE flood');
    quiet.send('SUBSCRIBE quiet');
    await scene.time.sleep(5);
    await near.ask('PUBLISH quiet hello');
    for (let i = 0; i < 8; i++) await near.ask(`PUBLISH flood ${'x'.repeat(1000)}`);
    assert.deepEqual([flooded.isClosed, flooded.received], [true, []]);
    assert.deepEqual(await quiet.take(2), ['subscribe quiet 1', 'message quiet hello']);
    assert.equal(here.server!.dispatch.output.queues.withheldBytes, 0);
    scene.resume(paused);
  });
});

test('a node that has just started publishes and confirms only when it is linked to all members', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [restarted, , slow] = scene.machines;
    const old = await scene.wire(slow);
    const far = await scene.wire(slow);
    await old.ask('SUBSCRIBE old');
    await scene.stop(restarted);
    scene.delay(slow, restarted, 2 * SLOW_MS);
    await scene.start(restarted);
    const listener = await scene.wire(restarted);
    const near = await scene.wire(restarted);
    near.send('PUBLISH old hello');
    await listener.ask('SUBSCRIBE new');
    assert.equal(await far.ask('PUBLISH new hello'), '1');
    assert.deepEqual([await near.take(1), await old.take(1)], [['1'], ['message old hello']]);
  });
});

test('a node that has not found its cluster refuses to publish, and delays its confirmations', () => {
  const scene = new PubSubScene(3, { settings: [] });
  return scene.play(async () => {
    const far = await scene.wire(scene.machines[0]);
    const joiner = scene.addMachine();
    for (const member of scene.machines) scene.delay(member, joiner, SLOW_MS);
    await scene.start(joiner);
    const near = await scene.wire(joiner);
    for (const lines of [['PUBLISH c m'], ['SPUBLISH c m'], ['MULTI', 'PUBLISH c m', 'EXEC']])
      assert.match(await near.ask(...lines), /^-LOADING/);
    await near.ask('SUBSCRIBE c');
    assert.equal(await far.ask('PUBLISH c m'), '1');
  });
});

test('a change of subscriptions follows the messages of earlier commands in its pipeline', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, other] = scene.machines;
    for (const key of [scene.keyAt(here), scene.keyAt(other), 'balance:n'])
      for (const { sub, unsub, pub, head } of KINDS)
        for (const lines of [
          [`INCR ${key}`, `${pub} c m`],
          ['MULTI', `INCR ${key}`, `${pub} c m`, 'EXEC'],
          [['EVAL', `redis.call('incr', KEYS[1]); redis.call('${pub}', 'c', 'm')`, '1', key]],
        ])
          for (const change of [`${sub} c`, unsub, 'RESET', 'QUIT']) {
            const wire = await scene.wire(here, 3);
            const wasSubscribed = change !== `${sub} c`;
            if (wasSubscribed) await wire.ask(`${sub} c`);
            wire.send(...lines, change);
            await scene.time.sleep(50);
            assert.equal(wire.received.includes(`${head('c')} m`), wasSubscribed, `${lines}, ${change}`);
            if (!wasSubscribed) wire.send('QUIT');
          }
  });
});

test('subscribers that have left a vanished node count once', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [lost, ...others] = scene.machines;
    await (await scene.wire(lost)).ask('SUBSCRIBE moved', 'SSUBSCRIBE moved', 'SUBSCRIBE stayed', 'SSUBSCRIBE stayed');
    scene.pause(lost);
    await scene.time.sleep(15_000);
    await (await scene.wire(others[0])).ask('SUBSCRIBE moved', 'SSUBSCRIBE moved');
    for (const at of others)
      for (const count of ['NUMSUB', 'SHARDNUMSUB'])
        assert.deepEqual(await scene.call(at, 'PUBSUB', count, 'moved', 'stayed'), ['moved', 1, 'stayed', 1]);
    scene.resume(lost);
  });
});

test('no client publishes on the channel that reports writes to an import', () => {
  const scene = new PubSubScene(1, { settings: [] });
  return scene.play(async () => {
    const tool = await scene.wire(scene.machines[0]);
    const forger = await scene.wire(scene.machines[0]);
    await tool.ask('DYNAMO ALLKEYS', `SSUBSCRIBE ${PROGRAM_WRITES}`);
    await forger.ask('DYNAMO ALLKEYS');
    for (const pub of ['publish', 'spublish']) {
      const forge = `${pub} ${PROGRAM_WRITES} 1`;
      const script = ['EVAL', `return redis.call('${pub}', ARGV[1], 1)`, '0', PROGRAM_WRITES];
      for (const lines of [[forge], ['MULTI', forge, 'EXEC'], [script]])
        assert.match(await forger.ask(...lines), /^-ERR only the server publishes on this channel/);
    }
    assert.equal(await tool.ask('PING'), 'pong');
  });
});
