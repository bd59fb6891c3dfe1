// @isolation exclusive
/**
 * Grows everything whose number a client chooses (`structures.ts`). `used_memory` must follow the process, and no
 * command may get slower with items that it does not name.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { tieredTest, tiers } from '../../src/sim/effort.ts';
import type { ProcessNode } from '../harness/node.ts';
import { info } from '../harness/pipeline.ts';
import { SERVER } from '../harness/project.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { expectNoError, Growth, MEASURED_ITEMS, STRUCTURES, type Structure, type Words } from './structures.ts';

const MB = 2 ** 20;
/** What monitors ask for every few seconds. */
const MONITORING: Words[][] = [[['INFO', 'clients', 'stats', 'keyspace']], [['INFO'], ['MEMORY', 'STATS']]];
/**
 * With ten times the items, a cost in proportion to them is ten times as high. Caches and logarithms explain this much.
 */
const MOST_SLOWDOWN = 3;
const ROUNDS = 8;
const REPEATS = 4;

/** The long tests have the row with this name, and the release tier has the others. */
const withLong = (rows: Structure[], long: string) =>
  tiers(
    [],
    rows.filter(({ name }) => name === long),
    rows.filter(({ name }) => name !== long),
  );

/** Makes a server collect all its garbage at SIGUSR2. The sweeping of one collection ends with the next. */
const COLLECTOR = `
  let count = 0;
  process.on('SIGUSR2', () => {
    gc();
    gc();
    console.log('collection ' + ++count + ' has ended');
  });`;

/**
 * The options of a server whose memory is measured. A large young generation would add memory that depends on the speed
 * of the load. V8's compiler threads would hold up to 10 MB after the start, and return them at any moment. Its
 * collector's threads would fall behind on a busy machine, and it would keep empty pages unless it saves memory.
 */
const MEASURED = [
  '--max-semi-space-size=2',
  '--no-concurrent-recompilation',
  '--single-threaded-gc',
  '--optimize-for-size',
  '--expose-gc',
  `--import=data:text/javascript,${encodeURIComponent(COLLECTOR)}`,
];

/**
 * Returns the processor time of a process's main thread so far, in ms. Linux's count lags by some ms while the thread
 * runs, so this function waits until the thread sleeps.
 */
async function timeAtRest(pid: number): Promise<number> {
  const read = (file: string) => readFileSync(`/proc/${pid}/${file}`, 'latin1');
  await eventually(() => assert.match(read('stat'), /\) S /));
  return Number.parseInt(read('schedstat'), 10) / 1e6;
}

/** Returns the least processor time that the node's main thread needs for its metrics, in ms. */
async function leastScrapeTime({ child, pages }: ProcessNode): Promise<number> {
  let least = Number.POSITIVE_INFINITY;
  for (let round = 0; round < ROUNDS; round++) {
    const began = await timeAtRest(child.pid);
    assert.match(await (await fetch(`${pages}/metrics`)).text(), /gramme_keys/);
    least = Math.min(least, (await timeAtRest(child.pid)) - began);
  }
  return least;
}

for (const structure of withLong(
  STRUCTURES.filter(({ count }) => count > 0),
  'TTLs of hash fields',
))
  tieredTest(`used_memory grows like the process, and the metrics cost the same: ${structure.name}`, async (t) => {
    const command = [process.execPath, ...MEASURED, SERVER];
    const node = await startNode(t, { mode: 'process', command, metrics: true, directives: { engine: 'memory' } });
    const growth = await Growth.begin(t, node.port, structure);
    let tenths = 0;
    /** Grows by tenths, and collects the garbage of each, whose amount would depend on when V8 has last collected. */
    const measure = async (upToTenths: number) => {
      while (tenths < upToTenths) {
        assert.equal(await growth.growTo(Math.floor((structure.count * ++tenths) / 10)), null);
        node.child.signal('SIGUSR2');
        await node.child.printed(`collection ${tenths} has ended`);
      }
      const used = Number((await info(growth.other, 'memory')).get('used_memory'));
      return { used, resident: node.child.rss(), scrapeMs: await leastScrapeTime(node) };
    };
    // The first items also make the server compile its code.
    const before = await measure(1);
    const after = await measure(10);
    const [counted, real] = [(after.used - before.used) / MB, (after.resident - before.resident) / MB];
    const figures = `used_memory has grown by ${counted.toFixed(1)} MB, and the process by ${real.toFixed(1)} MB`;
    t.diagnostic(figures);
    assert.ok(counted > real / 2 && counted < real * 2, figures);
    // The metrics of the process count its open files and sockets.
    if (structure.connections !== undefined) return;
    assert.ok(after.scrapeMs < MOST_SLOWDOWN * before.scrapeMs, `${before.scrapeMs} ms, then ${after.scrapeMs} ms`);
  });

/**
 * Returns the least time that the commands take at each server, in ms. The servers take turns, and the fastest round
 * counts, so that other work on the machine does not change the ratio.
 */
async function leastTimes(servers: readonly Growth[], commands: readonly Words[]): Promise<number[]> {
  const pipeline = Array.from({ length: REPEATS }, () => commands).flat();
  const least = servers.map(() => Number.POSITIVE_INFINITY);
  for (let round = 0; round < ROUNDS; round++)
    for (const [i, { other }] of servers.entries()) {
      const began = process.cpuUsage();
      await expectNoError(other, pipeline);
      const { user, system } = process.cpuUsage(began);
      least[i] = Math.min(least[i], (user + system) / 1000);
    }
  return least;
}

for (const structure of withLong(STRUCTURES, 'channels'))
  tieredTest(`commands cost the same beside ten times as many ${structure.name}`, async (t) => {
    const { measured = MEASURED_ITEMS, probes = [] } = structure;
    const servers: Growth[] = [];
    for (const count of [measured / 10, measured]) {
      servers.push(await Growth.begin(t, (await startNode(t)).port, structure));
      assert.equal(await servers.at(-1)!.growTo(Math.floor(count)), null);
    }
    for (const commands of [...MONITORING, probes]) {
      const [few, many] = await leastTimes(servers, commands);
      assert.ok(many < MOST_SLOWDOWN * few, `${commands.map((one) => one.join(' '))}: ${few} ms, then ${many} ms`);
    }
  });
