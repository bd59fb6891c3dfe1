// @isolation simulated
/**
 * Commands that another node has sent: ones that take long, and ones whose node stalls or dies in the middle.
 */
import assert from 'node:assert/strict';
import { COPY_AT_ONCE } from '../../../base/limits.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const MEMBERS = 2 * COPY_AT_ONCE.value;
const AT_ONCE = 2048;
/** Longer than a forwarded command may wait to be begun. */
const SLICES_MS = 1000;
/** Longer than a command is tried at nodes that do not answer. */
const STILL_MS = 6000;

longTest('a forwarded command is not sent back because it is worked on for long', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1 });
  await s.play(async () => {
    const coordinator = s.cluster.machines.find((m) => s.parts(m).routes.of(0).coordinator === null)!;
    const other = s.cluster.machines.find((m) => m !== coordinator)!;
    const client = s.cluster.client();
    const ask = (...args: string[]) => client.call(other.address, args, 8000);
    for (let i = 0; i < MEMBERS; i += AT_ONCE)
      await ask('SADD', 'many', ...Array.from({ length: AT_ONCE }, (_, k) => `member${i + k}`));
    const { slicer } = coordinator.server!.store;
    const inSlices = slicer.inSlices.bind(slicer);
    slicer.inSlices = async (work) => {
      await s.sleep(SLICES_MS);
      await inSlices(work);
    };
    const began = s.time.monotonic();
    assert.deepEqual(await ask('SUNIONSTORE', 'copy', 'many'), { kind: 'ok', reply: MEMBERS });
    assert.ok(s.time.monotonic() - began >= SLICES_MS, 'it has taken long');
    assert.equal(coordinator.server!.routing!.stats.expired, 0);
  });
});

test('what was answered elsewhere while its node stalled does not run again there', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1 });
  await s.play(async () => {
    const { machines, network } = s.cluster;
    const coordinator = machines.find((m) => s.parts(m).routes.of(0).coordinator === null)!;
    const other = machines.find((m) => m !== coordinator)!;
    const client = s.cluster.client();
    const ask = (...args: string[]) => client.call(other.address, args, 8000);
    await ask('SET', 'key', 'value');
    network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 5 } };
    const before = coordinator.server!.routing!.stats.served;
    const wrong = ask('SADD', 'key', 'member');
    await s.until('it has run', () => coordinator.server!.routing!.stats.served > before);
    // what it has read there is compared when it goes on, with a key that is gone
    s.cluster.pause(coordinator);
    assert.match(JSON.stringify(await wrong), /WRONGTYPE/);
    assert.deepEqual(await ask('DEL', 'key'), { kind: 'ok', reply: 1 });
    s.cluster.resume(coordinator);
    await s.sleep(5000);
    assert.deepEqual(await ask('TYPE', 'key'), { kind: 'ok', reply: 'none' });
  });
});

test('a reply leaves its node before what was written behind it leaves for anybody', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1 });
  await s.play(async () => {
    const { machines, network } = s.cluster;
    const coordinator = machines.find((m) => s.parts(m).routes.of(0).coordinator === null)!;
    // The routes of a new cluster still change, which makes a coordinator ask for keys again.
    await s.cluster.time.sleep(1000);
    await s.until('it need not ask for keys first', () => s.parts(coordinator).readiness.isInSync(0));
    network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 5 } };
    const noted = network.onDelivered;
    for (const asked of machines.filter((m) => m !== coordinator)) {
      const key = `of ${asked.name}`;
      const sent: string[] = [];
      // with equal delays they arrive in the order in which they were sent; a record has its key in it, and a reply
      // none
      network.onDelivered = (from, to, bytes) => {
        if (from !== coordinator.host) return;
        if (bytes.includes('$-1\r\n')) sent.push(`reply to ${to}`);
        if (bytes.includes(key)) sent.push('write');
      };
      const commands = [
        ['GETEX', key, 'PERSIST'],
        ['INCR', key],
      ];
      await s.cluster.client().pipeline(asked.address, commands, 8000);
      assert.deepEqual(sent.slice(0, 2), [`reply to ${asked.host}`, 'write']);
    }
    network.onDelivered = noted;
  });
});

longTest(
  'what needs the keys of several nodes ends in time on slow links, too, whether it names them or not',
  async () => {
    const s = new Scene({ seed: 1, nodes: 5 });
    await s.play(async () => {
      const { machines, network } = s.cluster;
      network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 100 } };
      const script = 'for i = 1, 8 do redis.call("INCR", "key " .. i) end return redis.call("GET", "key 8")';
      for (const [i, { address }] of machines.entries()) {
        const client = s.cluster.client();
        const ask = (...args: string[]) => client.call(address, args, 8000);
        assert.deepEqual(await ask('EVAL', script, '0'), { kind: 'ok', reply: String(i + 1) });
        assert.deepEqual(await ask('MSETNX', 'a', '1', 'b', '2', 'c', '3'), { kind: 'ok', reply: i === 0 ? 1 : 0 });
        assert.deepEqual(await ask('SINTERSTORE', 'x', 'y', 'z'), { kind: 'ok', reply: 0 });
      }
    });
  },
);

test('a subcommand that writes runs once, though its node dies before it has replied', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1 });
  await s.play(async () => {
    const { machines, network } = s.cluster;
    const coordinator = machines.find((m) => s.parts(m).routes.of(0).coordinator === null)!;
    const other = machines.find((m) => m !== coordinator)!;
    network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 5 } };
    const before = coordinator.server!.routing!.stats.served;
    const created = s.cluster.client().call(other.address, ['XGROUP', 'CREATE', 'k', 'g', '$', 'MKSTREAM'], 8000);
    await s.until('it has run', () => coordinator.server!.routing!.stats.served > before);
    // only the third node hears of it
    network.cut(coordinator.host, other.host);
    await s.sleep(8);
    s.cluster.kill(coordinator);
    assert.deepEqual(await created, { kind: 'ok', reply: 'OK' });
  });
});

test('a node that stalled has no command given up whose reply waits to be read', async () => {
  const s = new Scene({ seed: 3, nodes: 3 });
  await s.play(async () => {
    const [one] = s.cluster.machines;
    const pairs = (i: number) => Array.from({ length: 8 }, (_, k) => [`m${i}.${k}`, 'x']).flat();
    const asked = Array.from({ length: 8 }, (_, i) =>
      s.cluster.client().call(one.address, ['MSET', ...pairs(i)], STILL_MS * 5),
    );
    // they are sent to others, and not answered yet
    await s.sleep(2);
    s.cluster.pause(one);
    await s.sleep(STILL_MS);
    s.cluster.resume(one);
    for (const outcome of await Promise.all(asked)) assert.deepEqual(outcome, { kind: 'ok', reply: 'OK' });
  });
});

longTest('a script that a healthy node works on for long is answered, and has run once', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 64 });
  await s.play(async () => {
    const { machines, network } = s.cluster;
    const client = s.cluster.client();
    const ask = (...args: string[]) => client.call(machines[0].address, args, STILL_MS * 5);
    await ask('SET', 'key', 'value');
    s.cluster.kill(machines[2]);
    await s.sleep(300);
    network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 30 } };
    const began = s.time.monotonic();
    // it goes on only with each write's true reply, so it finds its keys one at a time
    const script = "for i = 1, 300 do assert(redis.call('INCRBY', 'x' .. i, 7) == 7) end return 'done'";
    assert.deepEqual(await ask('EVAL', script, '0'), { kind: 'ok', reply: 'done' });
    assert.ok(s.time.monotonic() - began > STILL_MS, 'it has taken long');
    await s.sleep(STILL_MS);
    const counted = await ask('MGET', ...Array.from({ length: 300 }, (_, i) => `x${i + 1}`));
    assert.deepEqual(counted, { kind: 'ok', reply: Array.from({ length: 300 }, () => '7') });
  });
});

longTest('a script waits for the homes of its keys while all of them are slow', async () => {
  const s = new Scene({ seed: 1, nodes: 5, partitions: 64 });
  await s.play(async () => {
    const { cluster } = s;
    const homes = cluster.homes('far');
    const [at] = cluster.machines.filter((machine) => !homes.includes(machine));
    const own = Array.from({ length: 99 }, (_, i) => `own${i}`).find((key) => cluster.homes(key)[0] === at)!;
    await cluster.ask(at, ['SET', 'far', '41']);
    for (const home of homes) cluster.pause(home);
    const reply = cluster.ask(at, ['EVAL', "return redis.call('INCR', KEYS[2])", '2', own, 'far'], 10_000);
    await s.sleep(1500);
    for (const home of homes) cluster.resume(home);
    assert.deepEqual(await reply, { kind: 'ok', reply: 42 });
  });
});
