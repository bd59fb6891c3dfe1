// @isolation shared
/** A change that reaches a following import late does not overwrite a moved program's write, and is else copied. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { hash52 } from '../../src/base/hash.ts';
import { PROGRAM_WRITES } from '../../src/connection/subscriptions.ts';
import { laterTest, longTest, tiers } from '../../src/sim/effort.ts';
import type { Child } from '../harness/child.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis, noReference, startReference } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { linesOf } from './random-writes.ts';
import { follow, hide, interrupt, PROMPT, say, sayAndHide } from './support.ts';

/** This is longer than the delay from which the tool checks changes. */
const DELAY_MS = 1500;

/** By key: what the source has at first, its delayed change, and what a moved program writes after that change. */
const OVERWRITES: Record<string, [before: string, source: string, moved: string]> = {
  string: ['SET string 0', 'SET string older', 'SET string newer'],
  fresh: ['PING', 'SET fresh older NX', 'SET fresh newer'],
  float: ['SET float 1', 'INCRBYFLOAT float 0.5', 'INCRBYFLOAT float 2'],
  deleted: ['SET deleted 0', 'DEL deleted', 'SET deleted newer'],
  revived: ['SET revived 0 EX 900', 'SET revived older', 'DEL revived'],
  timed: ['SET timed 0', 'EXPIRE timed 900', 'SET timed newer'],
  hash: ['HSET hash a 0', 'HSET hash a older', 'HSET hash a newer'],
  set: ['SADD set a', 'SPOP set 5', 'SADD set b'],
  zset: ['ZADD zset 0 a', 'ZADD zset 1 a', 'ZADD zset 2 a'],
  list: ['RPUSH list a b', 'LTRIM list 0 0', 'RPUSH list c'],
  copy: ['SET original 0', 'COPY original copy', 'SET copy newer'],
  queued: ['PING', 'MULTI; SET queued older; SET beside 1; EXEC', 'SET queued newer'],
};

const GROUP = { 'linearizable-keys': 'g s t l' };
const TARGETS: Record<string, (scope: Scope) => Promise<readonly TestNode[]>> = {
  'one node': async (scope) => [await startNode(scope)],
  'three nodes': async (scope) => (await startNodes(scope, { count: 3 })).nodes,
  'five nodes with a group': async (scope) => (await startNodes(scope, { count: 5, directives: GROUP })).nodes,
  'two sites': async (scope) => (await startNodes(scope, { count: 1, sites: ['a', 'b'] })).nodes,
};

/** Changes that wait in the tool while the target does not reply, the keys that they overwrite, and an ACL rule. */
const WAITING: Record<string, [changes: string, keys: string, sourceRule?: string]> = {
  'a write to a group': ['SET plain 1; SET s older', 's'],
  'a write to a group from a source that hides its offset': ['SET plain 1; SET s older', 's', '-info'],
  'a transaction on a group': ['SET plain 1; MULTI; SET s1 older; SET s2 older; EXEC', 's1 s2'],
  'a write to both kinds of keys': ['SET plain 1; SET s1 1; MSET s2 older other 1', 's2'],
  'a write behind one to both kinds': ['SET plain 1; SET s1 1; MSET s2 1 other 1; SET k older', 'k'],
  'a write behind a full pipeline': [`${'INCR n; '.repeat(1100)}SET k older`, 'k'],
};

/** Runs `writes` while the tool is suspended. */
async function whileSuspended(tool: Child, writes: () => Promise<void>): Promise<void> {
  tool.signal('SIGSTOP');
  await writes();
  await sleep(DELAY_MS);
  tool.signal('SIGCONT');
}

/**
 * Listens at `target`, as the tool does, and resolves when the writes at `other` are reported there. Returns a function
 * that waits for the reports of some keys, because a report from another node or site may take any time.
 */
async function watchReports(target: TestNode, other: TestNode): Promise<(keys: string[]) => Promise<void>> {
  const listener = await target.connect();
  const hashes = new Set<string>();
  listener.on('smessage', (_channel: string, message: string) => {
    for (const hash of message.split(' ')) hashes.add(hash);
  });
  await listener.call('DYNAMO', 'ALLKEYS');
  await listener.ssubscribe(PROGRAM_WRITES);
  const unreported = (keys: string[]) => keys.filter((key) => !hashes.has(String(hash52(key))));
  await eventually(async () => {
    await other.call('INCR', 'probe');
    assert.deepEqual(unreported(['probe']), []);
  });
  return (keys) => eventually(() => assert.deepEqual(unreported(keys), []));
}

describe('delayed changes of an import as a replica', { concurrency: 3, skip: noRedis }, () => {
  const targets = Object.entries(TARGETS);
  for (const [name, startTarget] of tiers([], targets.slice(0, 2), targets.slice(2))) {
    laterTest(`${name}: a delayed change that could overwrite a newer write is left out`, async (t) => {
      const [source, nodes] = await Promise.all([startRedis(t, { directives: PROMPT }), startTarget(t)]);
      const [target, other] = [nodes[0], nodes.at(-1)!];
      const keys = Object.keys(OVERWRITES);
      const step = (node: TestNode, i: number) => say(node, keys.map((key) => OVERWRITES[key][i]).join(';'));
      const [redis, atTarget] = await Promise.all([other.connect(), target.connect()]);
      const states = (at = redis) => Promise.all(keys.flatMap((key) => [at.dumpBuffer(key), at.pexpiretime(key)]));
      await step(source, 0);
      const tool = follow(t, source, target);
      await tool.printed('up to date');
      // Another site receives the tool's writes only after the target has acknowledged them.
      await eventually(async () => assert.deepEqual(await states(), await states(atTarget)));
      const reported = await watchReports(target, other);
      let moved: unknown[] = [];
      await whileSuspended(tool, async () => {
        await step(source, 1);
        await step(other, 2);
        for (const node of [source, other]) await say(node, 'INCR count; RPUSH jobs a');
        await reported(keys);
        moved = await states();
      });
      tool.signal('SIGINT');
      const { code, output } = await tool.exited();
      const others = () => Promise.all([redis.get('beside'), redis.get('count'), redis.llen('jobs')]);
      await eventually(async () => assert.deepEqual(await others(), ['1', '2', 2]));
      assert.deepEqual(await states(), moved);
      assert.deepEqual(output.match(/\w+(?=": a \w+ is left out)/g)?.sort(), keys.toSorted());
      assert.match(output, /\nincomplete: .*\n$/);
      assert.equal(code, 1);
    });

    laterTest(`${name}: a busy key, an expired key and a flush are checked too`, { skip: noReference }, async (t) => {
      const [source, nodes] = await Promise.all([startReference(t, { directives: PROMPT }), startTarget(t)]);
      const [target, other] = [nodes[0], nodes.at(-1)!];
      const tool = follow(t, source, target);
      await tool.printed('up to date');
      const redis = await other.connect();
      const reported = await watchReports(target, other);
      const present = () => Promise.all([redis.exists('lapsed'), redis.exists('list'), redis.hexists('fields', 'a')]);
      await say(source, 'SET lapsed 0; RPUSH list a; HSET fields a 0 b 0');
      await eventually(async () => assert.deepEqual(await present(), [1, 1, 1]));
      // These expire at the target now, and at the source only after the delayed push.
      for (const key of ['lapsed', 'list']) await sayAndHide(source, `PEXPIRE ${key} 500`, `PERSIST ${key}`);
      await sayAndHide(source, 'HPEXPIRE fields 500 FIELDS 1 a', 'HPERSIST fields FIELDS 1 a');
      await eventually(async () => assert.deepEqual(await present(), [0, 0, 0]));
      await say(source, 'SET busy 0');
      await eventually(async () => assert.equal(await redis.get('busy'), '0'));
      await whileSuspended(tool, async () => {
        await say(source, 'SET busy older; RPUSH list older');
        await say(other, 'SET busy newer');
        await hide(source, 'PEXPIRE lapsed 1; PEXPIRE list 1; HPEXPIRE fields 1 FIELDS 1 a');
        await eventually(async () => {
          assert.equal(await source.call('EXISTS', 'lapsed', 'list'), 0);
          assert.equal(await source.call('HEXISTS', 'fields', 'a'), 0);
        });
        await say(source, 'SET lapsed older; HSET fields b older; FLUSHDB');
        await say(other, 'SET lapsed newer; HSET fields b newer; RPUSH list newer');
        await reported(['busy', 'lapsed', 'fields', 'list']);
      });
      tool.signal('SIGINT');
      const { code, output } = await tool.exited();
      const kept = [redis.get('busy'), redis.get('lapsed'), redis.hget('fields', 'b'), redis.lindex('list', 0)];
      assert.deepEqual([code, ...(await Promise.all(kept))], [1, 'newer', 'newer', 'newer', 'newer']);
      const named = output.match(/[\w ]+(?="?: a \w+ is left out)/g)?.sort();
      assert.deepEqual(named, ['all keys', 'busy', 'fields', 'lapsed', 'list'], output);
    });

    laterTest(
      `${name}: expiries and the tool's own writes hold no delayed change back`,
      { skip: noReference },
      async (t) => {
        // The backlog must hold all changes until the tool has reconnected, however long that takes.
        const directives = { ...PROMPT, 'repl-backlog-size': '256mb' };
        const [source, [target]] = await Promise.all([startReference(t, { directives }), startTarget(t)]);
        await say(source, 'SET soon 0 EX 20');
        const tool = follow(t, source, target);
        await tool.printed('up to date');
        let [round, isBusy] = [0, true];
        const writing = (async () => {
          for (; isBusy; await sleep(10)) {
            const i = round++;
            await say(
              source,
              `SET hot ${i}; SET soon ${i} KEEPTTL; SET key${i % 50} ${i}; DEL key${i % 41}; ZADD top ${i} m${i % 5}
            SET limit${i % 97} ${i} PX ${1 + 150 * (i % 11)}; HSET h f${i % 13} ${i}; HPEXPIRE h 90 FIELDS 1 f${i % 13}
            MULTI; SET a ${i}; HSET b f ${i}; EXEC; MULTI; SET s1 ${i}; SET s2 ${i}; EXEC`,
            );
            await target.call('SET', `own${i % 10}`, i);
          }
        })();
        for (let i = 0; i < 4; i++) {
          await sleep(600);
          await whileSuspended(tool, async () => {
            if (i % 2 === 1) await source.call('CLIENT', 'KILL', 'TYPE', 'replica');
          });
        }
        isBusy = false;
        await writing;
        await interrupt(tool);
        await succeeds('compare', source.url, target.url, '--match', '[^o]*');
      },
    );
  }

  longTest('a key that was busy until the link broke is kept too', async (t) => {
    const [source, { nodes }] = await Promise.all([startRedis(t, { directives: PROMPT }), startNodes(t, { count: 3 })]);
    const tool = follow(t, source, nodes[0]);
    await tool.printed('up to date');
    const reported = await watchReports(nodes[0], nodes[1]);
    for (let i = 0; i < 100; i++) await source.call('SET', 'k', i);
    await eventually(async () => assert.equal(await nodes[0].call('GET', 'k'), '99'));
    await say(source, 'ACL SETUSER default -psync -sync; CLIENT KILL TYPE replica; SET k older');
    await sleep(2 * DELAY_MS);
    await nodes[1].call('SET', 'k', 'newer');
    await reported(['k']);
    await say(source, 'ACL SETUSER default +@all');
    await tool.printed('"k": a SET is left out');
    tool.signal('SIGINT');
    assert.deepEqual([(await tool.exited()).code, await nodes[0].call('GET', 'k')], [1, 'newer']);
  });

  longTest('a change that is delayed at the target is named if a program has written its key meanwhile', async (t) => {
    const [source, target] = await Promise.all([
      startRedis(t, { directives: PROMPT }),
      startNode(t, { mode: 'process' }),
    ]);
    const [tool, program] = [follow(t, source, target), await target.connect()];
    await tool.printed('up to date');
    await target.pause();
    await say(source, 'SET k older; SET alone 1');
    await sleep(DELAY_MS);
    const written = program.set('k', 'newer');
    await target.resume();
    await written;
    tool.signal('SIGINT');
    const { code, output } = await tool.exited();
    assert.deepEqual([code, output.match(/"\w+": a SET/g)], [1, ['"k": a SET']]);
  });

  for (const [name, [changes, names, rule = '+info']] of Object.entries(WAITING))
    longTest(`${name} is left out if a program writes its key while it waits in the tool`, async (t) => {
      const [source, target] = await Promise.all([
        startRedis(t, { directives: PROMPT }),
        startNode(t, { mode: 'process', directives: GROUP }),
      ]);
      await source.call('ACL', 'SETUSER', 'default', rule);
      const [tool, keys] = [follow(t, source, target), names.split(' ')];
      await tool.printed('up to date');
      await target.pause();
      await (await source.connect()).pipeline(linesOf(changes).map((line) => ['call', ...line.split(' ')])).exec();
      await sleep(DELAY_MS);
      await whileSuspended(tool, async () => {
        await target.resume();
        for (const key of keys) await target.call('SET', key, 'newer');
      });
      tool.signal('SIGINT');
      const { code, output } = await tool.exited();
      for (const key of keys) assert.equal(await target.call('GET', key), 'newer', output);
      assert.deepEqual([code, output.match(/\w+(?=": a \w+ is left out)/g)], [1, keys], output);
    });

  for (const fault of ['pause', 'kill'] as const)
    longTest(`the repair of a node after a ${fault} holds no delayed change back`, async (t) => {
      const [source, cluster] = await Promise.all([
        startRedis(t, { directives: PROMPT }),
        startNodes(t, { count: 3, mode: 'process' }),
      ]);
      const [target, , node] = cluster.nodes;
      const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
      const write = (value: string) => say(source, keys.map((key) => `SET ${key} ${value}`).join(';'));
      const tool = follow(t, source, target);
      await tool.printed('up to date');
      await node[fault]();
      await write('missed');
      await eventually(async () => assert.equal(await target.call('GET', keys.at(-1)!), 'missed'));
      await sleep(DELAY_MS);
      await whileSuspended(tool, async () => {
        await (fault === 'pause' ? node.resume() : node.restart());
        await cluster.settled();
        await write('delayed');
      });
      await interrupt(tool);
      await succeeds('compare', source.url, target.url);
    });

  longTest('--replace lets a delayed change overwrite', async (t) => {
    const [source, target] = await Promise.all([startRedis(t, { directives: PROMPT }), startNode(t)]);
    const tool = follow(t, source, target, '--replace');
    await tool.printed('up to date');
    await whileSuspended(tool, () => say(source, 'SET k older').then(() => say(target, 'SET k newer')));
    await interrupt(tool);
    assert.equal(await target.call('GET', 'k'), 'older');
  });

  longTest('the tool says so if the target does not report writes, and fails if it has stopped to', async (t) => {
    const [source, ...targets] = await Promise.all([startRedis(t, { directives: PROMPT }), startNode(t), startNode(t)]);
    await say(targets[0], 'ACL SETUSER default -ssubscribe');
    const [never, stopped] = targets.map((target) => follow(t, source, target));
    for (const tool of [never, stopped]) await tool.printed('up to date');
    await whileSuspended(stopped, () => say(targets[1], 'CLIENT KILL TYPE pubsub').then(() => say(source, 'SET k v')));
    await interrupt(never);
    stopped.signal('SIGINT');
    assert.equal((await stopped.exited()).code, 1);
    for (const tool of [never, stopped]) assert.match(tool.log, /delayed changes may overwrite/);
    for (const target of targets) assert.equal(await target.call('GET', 'k'), 'v');
  });
});
