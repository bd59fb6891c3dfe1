// @isolation process
/**
 * Grows everything whose number a client chooses (`structures.ts`). `used_memory` must follow the process, no command
 * may get slower with items that it does not name, and what can't move to disk must be refused at its limit.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { systemHost } from '../../src/platform/os/system.ts';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import type { ProcessNode } from '../harness/node.ts';
import { info } from '../harness/pipeline.ts';
import { SERVER } from '../harness/project.ts';
import { startNode } from '../harness/start.ts';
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

/** `npm test` has the rows with these names, and the long tests have the others. */
const withUsual = (rows: Structure[], ...names: string[]) =>
  cases(
    rows.filter(({ name }) => names.includes(name)),
    rows.filter(({ name }) => !names.includes(name)),
  );

/** Returns the least processor time that the node's main thread needs for its metrics, in ms. */
async function leastScrapeTime({ child, pages }: ProcessNode): Promise<number> {
  const spent = () => Number.parseInt(readFileSync(`/proc/${child.pid}/schedstat`, 'latin1'), 10) / 1e6;
  let least = Number.POSITIVE_INFINITY;
  for (let round = 0; round < ROUNDS; round++) {
    const began = spent();
    assert.match(await (await fetch(`${pages}/metrics`)).text(), /gramme_keys/);
    least = Math.min(least, spent() - began);
  }
  return least;
}

for (const structure of STRUCTURES.filter(({ count }) => count > 0))
  longTest(`used_memory grows like the process, and the metrics cost the same: ${structure.name}`, async (t) => {
    // A large young generation would add memory that depends on the speed of the load, and not on the structure.
    // V8's compiler threads would hold up to 10 MB after the start, and return them at any moment of the measurement.
    const command = [process.execPath, '--max-semi-space-size=2', '--no-concurrent-recompilation', SERVER];
    const node = await startNode(t, { mode: 'process', command, metrics: true, directives: { engine: 'memory' } });
    const growth = await Growth.begin(t, node.port, structure);
    let [used, resident] = [0, 0];
    /** Grows in steps, and returns the highest figures so far, because garbage comes and goes at its own times. */
    const measure = async (...tenths: number[]) => {
      for (const tenth of tenths) {
        assert.equal(await growth.growTo(Math.floor((structure.count * tenth) / 10)), null);
        used = Math.max(used, Number((await info(growth.other, 'memory')).get('used_memory')));
        resident = Math.max(resident, node.child.rss());
      }
      return { used, resident, scrapeMs: await leastScrapeTime(node) };
    };
    // The first items also make the server compile its code.
    const before = await measure(1);
    const after = await measure(6, 7, 8, 9, 10);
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

for (const structure of withUsual(STRUCTURES, 'channels'))
  scaledTest(`commands cost the same beside ten times as many ${structure.name}`, async (t) => {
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

const LIMITED = STRUCTURES.filter(({ limit }) => limit !== undefined);
for (const structure of withUsual(LIMITED, 'watched keys', 'scripts'))
  scaledTest(`too many ${structure.name} are refused, and nobody else is`, async (t) => {
    const { error, release } = structure.limit!;
    t.mock.method(systemHost, 'totalMemoryBytes', () => 128 * MB);
    const growth = await Growth.begin(t, (await startNode(t)).port, structure);
    assert.match((await growth.growTo(2 * structure.count, 40_000)) ?? 'nothing was refused', error);
    const small = ['WATCH a', 'MULTI', 'SET a 1', 'EVAL return(1) 0', 'EXEC', 'ACL SETUSER default on', 'SUBSCRIBE a'];
    await expectNoError(
      growth.other,
      small.map((line) => line.split(' ')),
    );
    await expectNoError(growth.owner, release);
    await expectNoError(growth.owner, structure.add('again', growth.items));
  });
