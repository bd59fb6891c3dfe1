// @isolation simulated
/**
 * A node that waits after a freeze serves the clients that come afterwards. If it freezes again meanwhile, it runs no
 * abandoned command, and still answers.
 */
import assert from 'node:assert/strict';
import { STARVED } from '../../../base/errors.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { FailoverScene } from '../../scenes/failover-scene.ts';

const FREEZE_MS = 1200;

test('clients that come after a freeze lose no command, and do not prolong the wait of the others', () => {
  const s = new FailoverScene(3);
  return s.play(async () => {
    const [node, other] = s.machines;
    const patient = await s.session(node, 'PING');
    s.pause(node);
    let reply: unknown;
    void patient.send('PING').then((value) => (reply = value));
    await s.time.sleep(FREEZE_MS);
    s.resume(node);
    for (let i = 0; i < 10; i++) {
      await s.time.sleep(30);
      const { stats } = node.server!;
      const [client, before] = [s.client(), stats.netIn];
      void client.call(node.address, ['INCR', 'n'], 60_000);
      await s.time.waitFor('the command', () => stats.netIn > before, 1000, 0.1);
      client.drop();
    }
    assert.equal(reply, 'PONG');
    await s.time.sleep(3000);
    assert.equal(await s.call(other, 'GET', 'n'), '10');
  });
});

for (const runsMs of cases([80], [10, 60, 95, 150]))
  scaledTest(`a second freeze after ${runsMs} ms runs no command of a client that has left`, () => {
    const s = new FailoverScene(3);
    return s.play(async () => {
      const [node, other] = s.machines;
      const sessions = await Promise.all(Array.from({ length: 4 }, () => s.session(node, 'PING')));
      s.pause(node);
      await s.time.sleep(FREEZE_MS);
      s.resume(node);
      await s.time.sleep(runsMs);
      // This client has not met the first freeze, but meets the second.
      sessions.push(await s.session(node, 'PING'));
      s.pause(node);
      for (const session of sessions) void session.send('INCR', 'n');
      await s.time.sleep(FREEZE_MS);
      s.resume(node);
      await s.time.sleep(50);
      for (const { client } of sessions) client.drop();
      await s.time.sleep(3000);
      assert.equal(await s.call(other, 'GET', 'n'), null);
    });
  });

test('a node that freezes again and again refuses commands after a few freezes', () => {
  const s = new FailoverScene(3);
  return s.play(async () => {
    const [node] = s.machines;
    const session = await s.session(node, 'PING');
    for (let request = 0; request < 3; request++) {
      let reply: unknown;
      s.pause(node);
      void session.send('GET', 'k').then((value) => (reply = value));
      for (let freezes = 0; reply === undefined; freezes++) {
        assert.ok(freezes < 4);
        s.pause(node);
        await s.time.sleep(FREEZE_MS);
        s.resume(node);
        await s.time.sleep(10);
      }
      assert.equal(reply, `-${STARVED.message}`);
    }
  });
});
