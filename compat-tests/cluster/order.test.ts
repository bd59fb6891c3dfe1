// @isolation exclusive
/**
 * The order of a connection's commands, on three real processes. Random commands over a few keys, pipelined on one
 * connection, must get the same replies as from a single server. This holds at any node, and while another node dies,
 * is paused or comes back. The single server is a redis-server if one is installed.
 */

import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { cases, effort, longTest, scaledTest, seeds } from '../../src/sim/effort.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { Prng } from '../harness/prng.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { noReference, startReference } from '../harness/reference.ts';
import { normalised } from '../harness/sequences/normalise.ts';
import { printable } from '../harness/sequences/pretty.ts';
import { drawCommand, normaliserFor } from '../harness/sequences/random-commands.ts';
import { AS_REDIS_8, type RunningServer, startGramme } from '../harness/servers.ts';
import { TestCluster } from '../nemesis/cluster.ts';

const COMMANDS = effort(400, 3000);
const WINDOWS = [2, 16, 100];
const REPLY_MS = 10_000;
/** Left out: the pages of a scan and the choice of a random key may differ, and one command is refused in a cluster. */
const LEFT_OUT = new Set(['SCAN', 'RANDOMKEY', 'SWAPDB', 'OBJECT']);
/** Left out during faults: these commands fail when a node can't be reached. */
const ABOUT_ALL = new Set(['FLUSHALL', 'FLUSHDB', 'KEYS', 'DBSIZE']);
/** How many differences a failed run reports. */
const TOLD = 5;

let cluster: TestCluster;
let single: RunningServer;

before(async () => {
  single = noReference ? await startGramme() : await startReference();
  cluster = await TestCluster.start(3, ...AS_REDIS_8);
});
after(async () => {
  await cluster?.end();
  await single?.stop();
  await killLeftovers();
});

function draw(random: Prng, without: ReadonlySet<string>): Buffer[] {
  for (;;) {
    const command = drawCommand(random);
    const name = command[0].toString('latin1');
    if (!LEFT_OUT.has(name) && !without.has(name)) return command;
  }
}

/**
 * Returns the replies that differ, with the commands before them on the same connection.
 * @param faults runs meanwhile, from the first command on
 */
async function differences(
  port: number,
  seed: number,
  window: number,
  without: ReadonlySet<string> = new Set(),
  faults: () => Promise<void> = async () => {},
): Promise<string[]> {
  const random = new Prng(seed);
  const both = await Promise.all([port, single.port].map((p) => RawConnection.connect('127.0.0.1', p)));
  const found: string[] = [];
  const began = performance.now();
  const exchange = async (batch: Buffer[][]): Promise<void> => {
    const ms = Math.round(performance.now() - began);
    const bytes = Buffer.concat(batch.map(encodeCommand));
    const replies = await Promise.all(
      both.map(async (connection) => {
        connection.write(bytes);
        const list: string[] = [];
        for (const command of batch) list.push(normalised(await connection.next(REPLY_MS), normaliserFor(command)));
        return list;
      }),
    );
    for (const [i, command] of batch.entries()) {
      const [ours, theirs] = replies.map((list) => list[i]);
      if (ours === theirs) continue;
      const said = `${printable(command)}: ${JSON.stringify(ours)}, not ${JSON.stringify(theirs)}`;
      const took = Math.round(performance.now() - began) - ms;
      found.push(`${said}, sent after ${ms} ms, in ${took} ms, behind ${batch.slice(0, i).map(printable).join('; ')}`);
    }
  };
  await exchange([[Buffer.from('FLUSHALL')]]);
  let isOver = false;
  const over = faults().finally(() => {
    isOver = true;
  });
  for (let n = 0; (n < COMMANDS || !isOver) && found.length === 0; n += window)
    await exchange(Array.from({ length: window }, () => draw(random, without)));
  await over;
  await Promise.all(both.map((connection) => connection.close()));
  return found.slice(0, TOLD).map((text) => `seed ${seed}, ${window} at once: ${text}`);
}

for (const window of cases([16], [2, 100])) {
  scaledTest(`${window} commands at once, at any node`, async () => {
    for (const [i, member] of cluster.members.entries())
      assert.deepEqual(await differences(member.port, 100 * window + i, window), []);
  });
}

longTest('the same while a node is paused, dies and comes back', async () => {
  const [asked, ...others] = cluster.members;
  for (const seed of seeds(0, 3)) {
    // each round begins with FLUSHALL, which reaches an absent node only when it is back
    await cluster.settled();
    const other = others[seed % others.length];
    const faults = async () => {
      await sleep(100);
      other.pause();
      await sleep(700);
      other.resume();
      await sleep(500);
      await other.kill();
      await sleep(700);
      await other.restart();
    };
    assert.deepEqual(await differences(asked.port, seed, WINDOWS[seed % WINDOWS.length], ABOUT_ALL, faults), []);
  }
});

longTest('the same while a node joins, for clients of an old node and of the new one', async () => {
  const [asked] = cluster.members;
  await cluster.settled();
  const join = async () => {
    await sleep(100);
    await cluster.add();
    await cluster.settled();
  };
  assert.deepEqual(await differences(asked.port, 41, 16, ABOUT_ALL, join), []);
  // with more nodes than replicas DBSIZE is an estimate
  for (const member of [asked, cluster.members[3]])
    assert.deepEqual(await differences(member.port, 42, 16, new Set(['DBSIZE'])), [], member.name);
});
