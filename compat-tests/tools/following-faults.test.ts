// @isolation shared
/**
 * Whenever `gramme import --follow` exits with 0, `gramme compare` finds nothing. Random commands run at the source until
 * the moment of ^C, and meanwhile connections break and nodes are killed.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { effort, longTest, releaseTest, SEED } from '../../src/sim/effort.ts';
import type { ProcessNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { ALL_RELEASES } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { linesOf, SMALL_NODES, write } from './random-writes.ts';
import { follow, PROMPT } from './support.ts';

const ROUNDS = effort(3, 12);

/** Short TTLs, other databases, libraries, and changes that a source reports in no ordinary way. */
const RARER = linesOf(`
  SET e# # PX ##; PEXPIRE e# ###; PERSIST e#; INCR e#; APPEND e# #; PEXPIRE l# ###; PEXPIRE z# ##; RENAME e# e#
  HPEXPIRE h# ## FIELDS 1 f#; HSET h# f# #; MGET e# e# e#; SELECT 0; SELECT 0; SELECT 0; SELECT #
  XREADGROUP GROUP g# c# STREAMS s# 0; XSETID s# 99999999999##-0; XGROUP CREATE s# g# 0; XACK s# g# ID
  EVAL redis.call('INCR',KEYS[1])␣redis.call('SPOP',KEYS[2]) 2 e# m#; FUNCTION DELETE lib#
  FUNCTION LOAD REPLACE HASH!lua␣name=lib#␤redis.register_function('f#',function()␣return␣#␣end)`);
const WHOLE_DATABASES = linesOf('FLUSHDB; SWAPDB 0 #; SWAPDB # #');
const MODULES = linesOf(`
  JSON.SET j# $ {"a":[#,#.5],"n":#}; JSON.ARRAPPEND j# $.a #; JSON.NUMINCRBY j# $.n #; JSON.DEL j# $.a[0]
  BF.ADD f# ##; BF.MADD f# ## ##; FT.CREATE i# PREFIX 1 h SCHEMA f# TAG; FT.DROPINDEX i#; FT.ALIASUPDATE a# i#`);

/** A fault, and the exit code that the tool must have after it. */
type Fault = [cause: () => Promise<unknown>, code: number];

interface Scene {
  source: ProcessNode;
  target: ProcessNode;
  /** The node that the program writes to, and that `compare` reads. No fault kills it. */
  steady?: ProcessNode;
  options: string[];
  lines: string[];
  faults: Fault[];
}

const cutClients = (node: ProcessNode) => async () => {
  for (const type of ['replica', 'pubsub']) await node.call('CLIENT', 'KILL', 'TYPE', type);
};

const restart = (node: ProcessNode) => async () => {
  await node.kill();
  await node.restart();
};

/** The first round has no fault. */
async function play(scope: Scope, { source, target, steady = source, options, lines, faults }: Scene): Promise<void> {
  const random = new Prng(effort(1, SEED));
  const run = async (count: number, more = lines) => {
    const redis = await steady.connect({ protocol: 2 });
    await write(redis, random, count, more);
    redis.disconnect();
  };

  for (let round = 0; round < ROUNDS; round++) {
    await target.call('FLUSHALL');
    await target.call('FUNCTION', 'FLUSH');
    const tool = follow(scope, source, target, '--replace', ...options);
    await Promise.all([tool.printed('up to date'), run(150)]);
    await run(150);
    const [cause, expected] = round === 0 ? [null, 0] : faults[(round - 1) % faults.length];
    if (cause !== null) {
      await Promise.all([cause(), run(100).catch(() => {})]);
      await run(100, [...lines, ...WHOLE_DATABASES]);
      await sleep(random.int(1500));
      await run(50);
    }
    // A tool that has lost a server must stop by itself. A signal could hit its exit, and would replace its exit code.
    if (expected === 0) tool.signal('SIGINT');
    const { code, output } = await tool.exited();
    assert.equal(code, expected, `in round ${round}:\n${output}`);
    if (code !== 0) continue;
    const compared = await runHere('compare', steady.url, target.url);
    assert.equal(compared.code, 0, `in round ${round}:\n${compared.said}\n${output}`);
  }
}

const gramme = (scope: Scope) => startNode(scope, { mode: 'process' });

// A search takes all releases, and the long tests take the one with the most commands.
for (const { name, program, version, skip } of effort(0, 1) ? ALL_RELEASES : [ALL_RELEASES[1] ?? ALL_RELEASES[0]]) {
  const redis = (scope: Scope) => startRedis(scope, { program, directives: { ...PROMPT, ...SMALL_NODES } });

  for (const options of [[], ['--scan']])
    longTest(`from ${name} ${options.length > 0 ? 'key by key' : 'as its replica'}`, { skip }, async (t) => {
      const [source, target] = await Promise.all([redis(t), gramme(t)]);
      const faults: Fault[] = [
        [cutClients(source), 0],
        [restart(source), 1],
        [cutClients(source), 0],
        [restart(target), 1],
      ];
      await play(t, { source, target, options, lines: RARER, faults });
    });

  longTest(`from a cluster back to ${name}`, { skip }, async (t) => {
    const [cluster, target] = await Promise.all([startNodes(t, { mode: 'process', count: 3 }), redis(t)]);
    const [source, steady, third] = cluster.nodes;
    // Redis 7.0 has no TTLs of fields.
    if (version < 7.4) await steady.call('ACL', 'SETUSER', 'default', '-hexpire', '-hpexpire', '-hsetex', '-hgetex');
    const faults = [restart(source), cutClients(source), restart(third)].map((cause): Fault => [cause, 0]);
    await play(t, { source, target, steady, options: [], lines: RARER, faults });
  });
}

releaseTest('from one Gramme to another, with documents, filters and indexes', async (t) => {
  const [source, target] = await Promise.all([gramme(t), gramme(t)]);
  const faults = [cutClients(source), restart(source)].map((cause): Fault => [cause, 0]);
  await play(t, { source, target, options: [], lines: [...RARER, ...MODULES], faults });
});
