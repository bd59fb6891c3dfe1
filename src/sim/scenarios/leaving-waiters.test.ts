// @isolation simulated
/**
 * A client disconnects during an attempt of its blocking pop. A pop that has begun is given back, and no other begins.
 */
import assert from 'node:assert/strict';
import { SimCluster } from '../cluster.ts';
import { test } from '../effort.ts';

const STEP_MS = 20;

function scene() {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  const [machine, ...others] = cluster.machines;
  const ask = async (line: string) => {
    const outcome = await cluster.ask(machine, line.split(' '));
    return outcome.kind === 'ok' ? outcome.reply : assert.fail(`${line}: ${outcome.kind}`);
  };
  const sendAndLeave = async (line: string) => {
    const worker = cluster.client();
    void worker.call(machine.address, line.split(' '), 5000);
    await cluster.time.sleep(STEP_MS);
    worker.drop();
    await cluster.time.sleep(STEP_MS);
  };
  return { cluster, machine, others, ask, sendAndLeave };
}

test('a pop whose client has left is given back, and undoes no later write', () => {
  const { cluster, machine, others, ask, sendAndLeave } = scene();
  return cluster.play(async () => {
    for (let i = 0; i < 6; i++) {
      for (const line of [`ZADD z${i} 1 job`, `RPUSH l${i} x`]) await ask(line);
      for (const other of others) cluster.network.clog(other.host, machine.host);
      await Promise.all([sendAndLeave(`BZPOPMIN z${i} 0`), sendAndLeave(`BLPOP l${i} 0`)]);
      const written = ask(`ZADD z${i} 99 job`);
      await cluster.time.sleep(STEP_MS);
      for (const other of others) cluster.network.unclog(other.host, machine.host);
      await written;
      await cluster.time.sleep(1000);
      assert.equal(await ask(`ZSCORE z${i} job`), '99');
      assert.equal(await ask(`LLEN l${i}`), 1);
    }
  });
});

test('all elements of a pop of several are given back, in their order and with their scores', () => {
  const { cluster, machine, others, ask, sendAndLeave } = scene();
  return cluster.play(async () => {
    for (let i = 0; i < 6; i++) {
      for (const line of [`ZADD z${i} 1 a 2.5 b 3 c`, `RPUSH l${i} a b c`]) await ask(line);
      for (const other of others) cluster.network.clog(other.host, machine.host);
      const [end, side] = i % 2 === 0 ? ['MIN', 'LEFT'] : ['MAX', 'RIGHT'];
      await Promise.all([`BZMPOP 0 1 z${i} ${end} COUNT 2`, `BLMPOP 0 1 l${i} ${side} COUNT 2`].map(sendAndLeave));
      for (const other of others) cluster.network.unclog(other.host, machine.host);
      await cluster.time.sleep(1000);
      assert.deepEqual(await ask(`ZRANGE z${i} 0 -1 WITHSCORES`), ['a', '1', 'b', '2.5', 'c', '3']);
      assert.deepEqual(await ask(`LRANGE l${i} 0 -1`), ['a', 'b', 'c']);
    }
  });
});

test('a pop that has not begun when its client leaves takes nothing', () => {
  const { cluster, machine, ask } = scene();
  return cluster.play(async () => {
    for (let i = 0; i < 6; i++) {
      const worker = cluster.client();
      void worker.call(machine.address, ['BLMPOP', '0', '1', `l${i}`, 'LEFT'], 5000);
      await cluster.time.sleep(STEP_MS);
      await ask('CLIENT PAUSE 200 WRITE');
      const pushed = cluster.client().call(cluster.machines[1].address, ['RPUSH', `l${i}`, 'x'], 5000);
      await cluster.time.sleep(STEP_MS);
      worker.drop();
      await pushed;
      await cluster.time.sleep(1000);
      assert.equal(await ask(`LLEN l${i}`), 1);
    }
  });
});
