// @isolation simulated
/** A node that freezes again while it waits after a freeze runs no abandoned command, and still answers. */
import assert from 'node:assert/strict';
import { cases, scaledTest, test } from '../effort.ts';
import { FailoverScene } from './failover-scene.ts';

const FREEZE_MS = 1200;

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
      // A new connection makes the first wait outlast the second freeze.
      const { stats } = node.server!;
      const before = stats.connectionsReceived;
      void s.session(node, 'PING');
      await s.time.waitFor('the connection', () => stats.connectionsReceived > before, 1000, 0.1);
      await s.time.sleep(1.5);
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
      assert.match(String(reply), /^-/);
    }
  });
});
