// @isolation simulated
/** A publisher's reply waits for the delivery of its messages, and never comes without them. */
import assert from 'node:assert/strict';
import { MAX_BACKUP_MESSAGE_BYTES } from '../../../server/forwarding/backup-reply.ts';
import { DELIVERY_MS } from '../../../services/pubsub/delivery-acks.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { KINDS, type Line, PubSubScene } from '../../scenes/pubsub-scene.ts';

/** The delay of a slow link, in ms. It is too short to make a node suspected. */
const SLOW_MS = 30;
/** A command that waits for no slow node has its reply within this many ms. */
const PROMPT_MS = 10;

const transaction = (pub: string, message: string, ...keys: string[]): Line[] => [
  'MULTI',
  ...keys.map((key) => `INCR ${key}`),
  `${pub} c ${message}`,
  'EXEC',
];
const script = (use: string, pub: string, message: string, key: string): Line[] => [
  ['EVAL', `redis.call('${use}', KEYS[1]); return redis.call('${pub}', 'c', ARGV[1])`, '1', key, message],
];

for (const [nodes, resp] of cases(
  [[3, 2]],
  [
    [3, 3],
    [5, 2],
  ],
))
  scaledTest(`nothing overtakes a message whose command has replied, on ${nodes} nodes in RESP${resp}`, () => {
    const scene = new PubSubScene(nodes);
    return scene.play(async () => {
      const [here, other, slow] = scene.machines;
      const [own, forwarded] = [scene.keyAt(here), scene.keyAt(other)];
      scene.delay(here, slow, SLOW_MS);
      const speaker = await scene.wire(here, resp);
      const listener = await scene.wire(slow, resp);
      for (const { sub, unsub, pub, head } of KINDS)
        for (const lines of [
          [`${pub} c m`],
          [`SET ${forwarded} 1`, `${pub} c m`],
          ...[[], [own], [forwarded], ['balance:n'], [own, forwarded]].map((keys) => transaction(pub, 'm', ...keys)),
          ...[own, forwarded, 'balance:n'].flatMap((key) => ['incr', 'get'].map((use) => script(use, pub, 'm', key))),
          ['MULTI', `INCR ${own}`, 'SCRIPT FLUSH', `${pub} c m`, 'EXEC'],
        ]) {
          await listener.ask(`${sub} c`);
          assert.match(await speaker.ask(...lines), /^[^-]*1$/);
          listener.send(`${unsub} c`);
          assert.deepEqual(await listener.take(2), [`${head('c')} m`, `${unsub} c 0`], String(lines));
        }
    });
  });

test('the wait for a delivery holds neither later commands, nor keys, nor other publishers', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const [here, , slow] = scene.machines;
    const key = scene.keyAt(here);
    await (await scene.wire(slow)).ask('SUBSCRIBE c');
    await (await scene.wire(here)).ask('SUBSCRIBE local');
    scene.delay(here, slow, SLOW_MS);
    const speaker = await scene.wire(here);
    const other = await scene.wire(here);
    const pipeline = scene.timed(speaker.ask(...transaction('PUBLISH', 'm', key), ...Array(50).fill('PUBLISH c m')));
    await scene.time.sleep(3);
    const [reply, otherMs] = await scene.timed(other.ask('PUBLISH local m', `INCR ${key}`));
    const [, ms] = await pipeline;
    assert.equal(reply, '2');
    assert.ok(otherMs < SLOW_MS - 3 && ms > SLOW_MS && ms < 2 * SLOW_MS, `${otherMs} and ${ms} ms`);
  });
});

for (const fault of ['block', 'pause', 'kill'] as const)
  test(`a publisher waits once and briefly for a node after its ${fault}`, () => {
    const scene = new PubSubScene(3);
    return scene.play(async () => {
      const [here, , lost] = scene.machines;
      const listener = await scene.wire(lost);
      const speaker = await scene.wire(here);
      await listener.ask('SUBSCRIBE c');
      scene.delay(here, lost, SLOW_MS);
      const first = scene.timed(speaker.ask('PUBLISH c 1'));
      await scene.time.sleep(3);
      scene[fault](lost);
      const [reply, firstMs] = await first;
      const [, secondMs] = await scene.timed(speaker.ask('PUBLISH c 2'));
      assert.equal(reply, '1');
      assert.ok(firstMs < DELIVERY_MS + 50 && secondMs < PROMPT_MS, `${firstMs} and ${secondMs} ms`);
      if (fault === 'kill') return;
      scene.resume(lost);
      assert.deepEqual(await listener.take(2), ['message c 1', 'message c 2']);
      await scene.time.sleep(3000);
      assert.ok((await scene.timed(speaker.ask('PUBLISH c 3')))[1] > SLOW_MS);
    });
  });

/** Sends commands whose coordinator replicates their writes and then fails. Returns the replies and the messages. */
async function loseCoordinator(
  scene: PubSubScene,
  fault: 'kill' | 'pause' | 'isolate',
  linesFor: (key: string) => Line[],
) {
  const [here, coordinator] = scene.machines;
  const key = scene.keyAt(coordinator);
  const listener = await scene.wire(here);
  const speaker = await scene.wire(here);
  await listener.ask('SUBSCRIBE c');
  for (const from of scene.machines) scene.delay(from, coordinator, SLOW_MS);
  const lines = linesFor(key);
  speaker.send(...lines);
  await scene.time.waitFor('the run', () => coordinator.server!.routing!.stats.served > 0, 1000, 1);
  await scene.time.sleep(SLOW_MS / 2);
  assert.deepEqual(listener.received, []);
  scene[fault](coordinator);
  const replies = (await speaker.take(lines.length)).filter((reply) => !/^(OK|QUEUED)$/.test(reply));
  if (fault === 'pause') scene.resume(coordinator);
  await scene.heal();
  await scene.time.sleep(2500);
  return { replies, messages: listener.received };
}

for (const [nodes, fault] of cases<[number, 'kill' | 'pause' | 'isolate']>(
  [[3, 'kill']],
  [
    [3, 'pause'],
    [3, 'isolate'],
    [5, 'kill'],
  ],
))
  scaledTest(`a reply brings its messages once after the coordinator's ${fault}, on ${nodes} nodes`, () => {
    const scene = new PubSubScene(nodes);
    return scene.play(async () => {
      const seen = await loseCoordinator(scene, fault, (key) => [
        ...transaction('PUBLISH', 'exec', key),
        ...script('get', 'publish', 'read', key),
        ...script('incr', 'publish', 'write', key),
      ]);
      assert.deepEqual(seen, {
        replies: ['1 1', '1', '1'],
        messages: ['message c exec', 'message c read', 'message c write'],
      });
    });
  });

test('a command whose messages are too large for its backup reply is in doubt when its coordinator dies', () => {
  const scene = new PubSubScene(3);
  return scene.play(async () => {
    const source = `redis.call('incr', KEYS[1]); redis.call('publish', 'c', string.rep('x', ${MAX_BACKUP_MESSAGE_BYTES}))`;
    const { replies, messages } = await loseCoordinator(scene, 'kill', (key) => [['EVAL', source, '1', key]]);
    assert.match(replies[0], /^-INDOUBT/);
    assert.deepEqual(messages, []);
  });
});
