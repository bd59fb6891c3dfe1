// @isolation simulated
/**
 * A client disconnects during an attempt of its blocking pop. A pop that has begun is given back, and no other begins.
 */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { test } from '../../effort.ts';

const STEP_MS = 20;

function scene(options = {}) {
  const cluster = new SimCluster({ seed: 1, nodes: 3, ...options });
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

const POPS = ['BLPOP $ 0', 'BRPOP none $ 0', 'BLMPOP 0 2 none $ LEFT COUNT 2'].flatMap((line, i) => [
  ['RPUSH $ a', line],
  ['ZADD $ 1 a', ['BZPOPMIN $ 0', 'BZPOPMAX none $ 0', 'BZMPOP 0 2 none $ MIN COUNT 2'][i]],
]);

for (const [where, options] of Object.entries({
  'three nodes': {},
  'five nodes': { nodes: 5 },
  'a group': { settings: [['linearizable-keys', 'g', 'k', 'none']] },
}))
  test(`a key that a pop has emptied comes back with its TTL, on ${where}`, () => {
    const { cluster, machine, others, ask, sendAndLeave } = scene(options);
    return cluster.play(async () => {
      for (const [i, lines] of [...POPS, ...POPS, ...POPS].entries()) {
        const key = `k${i}`;
        const [make, pop] = lines.map((line) => line.replace('$', key));
        const lose = async (meanwhile: () => unknown) => {
          for (const other of others) cluster.network.clog(other.host, machine.host);
          await sendAndLeave(pop);
          const done = meanwhile();
          await cluster.time.sleep(STEP_MS);
          for (const other of others) cluster.network.unclog(other.host, machine.host);
          await Promise.all([done, cluster.time.sleep(500)]);
        };
        await ask(make);
        const usual = await ask(pop);
        for (const line of [make, `EXPIRE ${key} 100`]) await ask(line);
        const deadline = await ask(`PEXPIRETIME ${key}`);
        await lose(() => {});
        assert.equal(await ask(`PEXPIRETIME ${key}`), deadline, pop);
        assert.deepEqual(await ask(pop), usual);

        for (const line of [make, `PEXPIRE ${key} ${2 * STEP_MS}`]) await ask(line);
        await lose(() => {});
        assert.equal(await ask(`EXISTS ${key}`), 0, `${pop} of a key that expires meanwhile`);

        for (const line of [make, `EXPIRE ${key} 100`]) await ask(line);
        const renewal = [['MULTI'], make.split(' '), ['PERSIST', key], ['EXEC']];
        await lose(() => cluster.client().pipeline(machine.address, renewal, 5000));
        assert.equal(await ask(`TTL ${key}`), -1, `${pop} of a key that is made again`);
      }
    });
  });

test('a pop of a key with a TTL has its usual reply in a transaction, and its usual error', () => {
  const { cluster, machine, ask } = scene();
  return cluster.play(async () => {
    await ask('SET text v EX 100');
    for (const lines of POPS) {
      const [make, pop] = lines.map((line) => line.replace('$', 'k'));
      await ask(make);
      const usual = await ask(pop);
      const commands = ['MULTI', make, 'EXPIRE k 100', pop, 'EXEC'].map((line) => line.split(' '));
      const outcomes = await cluster.client().pipeline(machine.address, commands, 5000);
      assert.deepEqual(outcomes.at(-1), { kind: 'ok', reply: [1, 1, usual] });
      assert.match(JSON.stringify(await cluster.ask(machine, lines[1].replace('$', 'text').split(' '))), /WRONGTYPE/);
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
