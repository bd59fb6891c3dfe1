// @isolation simulated
/** Commands that write to another database than their client's: of two who want the same new key there, one gets it. */
import assert from 'node:assert/strict';
import { longTest, scaled, scaledTest } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const ROUNDS = 150;
/**
 * Of one way between two hosts. What a command costs is several of these, and the other one comes at any moment of it.
 */
const LINK_MS = 5;
const MOVING = 'redis.call("set", KEYS[1], 1) return redis.call("move", KEYS[2], 5)';

longTest('of a COPY or MOVE to another database and an MSETNX there, one wins', async () => {
  const s = new Scene({ seed: 1, nodes: 4, settings: [['databases', '16']] });
  await s.play(async () => {
    const { machines, network } = s.cluster;
    network.faults = { ...network.faults, delay: { kind: 'fixed', ms: LINK_MS } };
    const clients = machines.map(() => s.cluster.client());
    const others = machines.map(() => s.cluster.client());
    const ask = async (list: typeof clients, at: number, ...args: string[]) => {
      const i = at % machines.length;
      const outcome = await list[i].call(machines[i].address, args, 8000);
      return outcome.kind === 'ok' ? outcome.reply : outcome.message;
    };
    for (let i = 0; i < machines.length; i++) await ask(others, i, 'SELECT', '5');
    const wins = { copied: 0, set: 0 };
    for (let i = 0; i < ROUNDS; i++) {
      const source = `source ${i}`;
      await ask(clients, i, 'SET', source, 'copied');
      const isMove = i % 3 < 2;
      const target = isMove ? source : `target ${i}`;
      const move = i % 3 === 0 ? ['MOVE', source, '5'] : ['EVAL', MOVING, '2', `first ${i}`, source];
      const command = isMove ? move : ['COPY', source, target, 'DB', '5'];
      const copied = s.sleep((i * 7) % 31).then(() => ask(clients, i + 1, ...command));
      const set = s.sleep(i % 29).then(() => ask(others, i + 2, 'MSETNX', target, 'set', `other ${i}`, 'set'));
      const value = (await copied) === 1 ? 'copied' : 'set';
      assert.deepEqual([await set, await ask(others, i + 3, 'GET', target)], [value === 'set' ? 1 : 0, value]);
      wins[value]++;
    }
    assert.ok(Math.min(wins.copied, wins.set) > ROUNDS / 5, JSON.stringify(wins));
  });
});

scaledTest('a COPY to another database sees what is there, wherever that is', async () => {
  const s = new Scene({ seed: 2, nodes: 5, settings: [['databases', '16']] });
  const wrong: string[] = [];
  await s.play(async () => {
    const { machines } = s.cluster;
    const [here, there] = [s.cluster.client(), s.cluster.client()];
    const { address } = machines[0];
    const ask = async (client: typeof here, ...args: string[]) => {
      const outcome = await client.call(address, args, 8000);
      return outcome.kind === 'ok' ? outcome.reply : outcome.message;
    };
    await ask(there, 'SELECT', '5');
    // nodes that hold none of the target's copies get one when they copy to it
    for (let i = 0; i < scaled(30, 2 * ROUNDS); i++) {
      const [source, target] = [`source ${i}`, `target ${i % 10}`];
      await ask(here, 'SET', source, String(i));
      if (i % 3 > 0) await ask(there, 'DEL', target);
      const expected = Number((await ask(there, 'EXISTS', target)) === 0);
      const copied = await ask(here, 'COPY', source, target, 'DB', '5');
      if (copied !== expected) wrong.push(`${i}: ${copied}, not ${expected}`);
    }
  });
  assert.deepEqual(wrong.slice(0, 3), []);
});
