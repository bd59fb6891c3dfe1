// @isolation shared
/** `gramme import --follow` reports only a success that it knows of, and destroys nothing on a guess. */

import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { longTest, test } from '../../src/sim/effort.ts';
import type { Child } from '../harness/child.ts';
import type { TestNode } from '../harness/node.ts';
import { freePort } from '../harness/ports.ts';
import { noRedis, noReference, startReference } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { arrival, eventually } from '../harness/waiting.ts';
import { follow, hide, interrupt, PROMPT, passChecks, passMarks, say, sayAndHide } from './support.ts';

const WAYS = [[], ['--scan']];
/** A `timeout` of the target, in seconds, that a tool on a busy machine does not miss. */
const TIMEOUT_S = 8;

/** Returns the ms for which the tool must not copy a large key again, after it has copied this many bytes of it. */
const restMsOf = (bytes: number) => Math.min(10_000, bytes / 256);

const arrives = (node: TestNode, key: string, value: string | null) =>
  eventually(async () => assert.equal(await node.call('GET', key), value));

async function startFollowing(scope: Scope, options: string[], lines = 'SET k 1', directives = {}) {
  const [redis, gramme] = await Promise.all([
    startRedis(scope, { directives: { ...PROMPT, 'enable-debug-command': true } }),
    startNode(scope, { mode: 'process', directives }),
  ]);
  await say(redis, lines);
  const tool = follow(scope, redis, gramme, ...options);
  await tool.printed('up to date');
  return { redis, gramme, tool };
}

async function expectFailure(tool: Child, why: RegExp): Promise<void> {
  const { code, output } = await tool.exited();
  assert.match(output, why);
  assert.match(output, /^incomplete: what has changed at \S+ since \S+ may be missing/m);
  assert.equal(code, 1);
}

/** Breaks the tool's connections so that it can't learn what has changed meanwhile. */
async function loseTrack(source: TestNode, tool: Child, meanwhile?: () => Promise<unknown>): Promise<void> {
  tool.signal('SIGSTOP');
  await say(source, 'CONFIG SET repl-backlog-size 16kb; CLIENT KILL TYPE replica; CLIENT KILL TYPE pubsub');
  await say(source, `SET large ${'x'.repeat(1_000_000)}; DEL large; SET k 2`);
  await meanwhile?.();
  tool.signal('SIGCONT');
}

/** Waits until a connection has sent two pings within the shortest `timeout` that a server can have. */
async function pingsWithinASecond(target: TestNode): Promise<void> {
  const monitor = await (await target.connect()).monitor();
  const pingedAt = new Map<string, number>();
  const seen = new Promise<void>((resolve) =>
    monitor.on('monitor', (seconds: string, [command]: string[], client: string) => {
      if (command.toUpperCase() !== 'PING') return;
      if (Number(seconds) - (pingedAt.get(client) ?? 0) < 1) resolve();
      pingedAt.set(client, Number(seconds));
    }),
  );
  await arrival('two pings within a second', seen).finally(() => monitor.disconnect());
}

// Most of these tests only wait.
describe('an import that follows', { concurrency: 4, skip: noRedis }, () => {
  for (const way of WAYS) {
    const name = way.length > 0 ? 'key by key' : 'as a replica';

    for (const silent of ['redis', 'gramme'] as const)
      longTest(`${name}: ^C gives up when ${silent} has not responded for 10 s`, async (t) => {
        const servers = await startFollowing(t, way);
        servers.gramme.pause();
        await say(servers.redis, 'SET k 2');
        if (silent === 'redis') {
          servers.redis.pause();
          servers.gramme.resume();
        }
        servers.tool.signal('SIGINT');
        await expectFailure(servers.tool, /has not responded for 10 s|is gone/);
      });

    (way.length === 0 ? test : longTest)(
      `${name}: a source that restarts without its data does not empty the target`,
      async (t) => {
        const { redis, gramme, tool } = await startFollowing(t, [...way, '--replace']);
        await redis.kill();
        await redis.restart();
        await expectFailure(tool, /the source may have restarted without its data/);
        assert.equal(await gramme.call('GET', 'k'), '1');
      },
    );

    longTest(`${name}: --recopy copies a restarted source all the same`, async (t) => {
      const { redis, gramme, tool } = await startFollowing(t, [...way, '--recopy']);
      await redis.kill();
      await redis.restart();
      await arrives(gramme, 'k', null);
      await interrupt(tool);
    });

    longTest(
      `${name}: without --replace, missed changes stop the tool, and moved programs keep their writes`,
      async (t) => {
        const { redis, gramme, tool } = await startFollowing(t, way);
        await say(gramme, 'SET k moved; SET own 1');
        await loseTrack(redis, tool);
        await expectFailure(tool, /that would destroy what moved programs have written/);
        assert.deepEqual(await gramme.call('MGET', 'k', 'own'), ['moved', '1']);
      },
    );

    longTest(`${name}: an expiry at the source spares what moved programs have renewed`, async (t) => {
      const { redis, gramme, tool } = await startFollowing(t, way);
      // The source reports an expiry only when the key is read, and therefore after the renewal.
      await say(redis, 'DEBUG SET-ACTIVE-EXPIRE 0');
      await say(
        redis,
        'SET renewed 1 PX 4000; SET written 1 PX 4000; SET goes 1 PX 4000; RPUSH list a; PEXPIRE list 4000',
      );
      await say(redis, 'LPOP list; RPUSH list b');
      await passChecks(redis, gramme, 'mark');
      await say(gramme, 'SET renewed 2 EX 600; SET written 2');
      if (way.length === 0) await say(redis, 'CLIENT KILL TYPE replica; SET k 1 EX 600');
      await arrives(redis, 'goes', null);
      await say(redis, 'MGET renewed written; DEL list');
      await interrupt(tool);
      assert.deepEqual(((await gramme.call('KEYS', '*')) as string[]).sort(), ['k', 'mark', 'renewed', 'written']);
    });

    longTest(`${name}: the last reading copies the state of groups, and overwrites nothing`, async (t) => {
      const jobs = 'XADD s 1-1 f v; XADD s 2-1 f v; XADD s 3-1 f v; XGROUP CREATE s g 0; SET k 1';
      const { redis, gramme, tool } = await startFollowing(t, way, jobs);
      await say(gramme, 'XADD s 4-1 moved v; XGROUP CREATE s own 0; SET k moved');
      await passChecks(redis, gramme, 'mark');
      await say(redis, 'XREADGROUP GROUP g a COUNT 2 STREAMS s >; XACK s g 1-1; XREADGROUP GROUP g a STREAMS s 0');
      await say(redis, 'XGROUP CREATECONSUMER s g b; SELECT 1; SET k other');
      await interrupt(tool);
      const pending = (await gramme.call('XPENDING', 's', 'g', '-', '+', 9)) as unknown[][];
      assert.deepEqual(
        pending.map(([id, consumer, , deliveries]) => [id, consumer, deliveries]),
        [['2-1', 'a', 2]],
      );
      assert.deepEqual([await gramme.call('XLEN', 's'), await gramme.call('GET', 'k')], [4, 'moved']);
      assert.equal(((await gramme.call('XINFO', 'GROUPS', 's')) as unknown[]).length, 2);
    });
  }

  for (const way of WAYS)
    longTest(`libraries that exchange their functions are copied ${way}`, async (t) => {
      const { redis, gramme, tool } = await startFollowing(t, [...way, '--replace']);
      const load = (name: string, f: string) =>
        redis.call(
          'FUNCTION',
          'LOAD',
          `#!lua name=${name}\nredis.register_function('${f}', function() return '${name}' end)`,
        );
      await Promise.all([load('a', 'f'), load('b', 'g')]);
      await eventually(async () => assert.equal(await gramme.call('FCALL', 'g', 0), 'b'));
      await loseTrack(redis, tool, () =>
        Promise.all([redis.call('FUNCTION', 'FLUSH'), load('a', 'g'), load('b', 'f')]),
      );
      await interrupt(tool);
      assert.deepEqual([await gramme.call('FCALL', 'f', 0), await gramme.call('FCALL', 'g', 0)], ['b', 'a']);
    });

  longTest('a key whose TTL is extended does not expire at a target that lags', async (t) => {
    const { redis, gramme, tool } = await startFollowing(t, []);
    await say(redis, 'RPUSH list a b');
    await sayAndHide(redis, 'PEXPIRE list 1000', 'PEXPIRE list 900000');
    await say(redis, 'SET mark 1');
    await arrives(gramme, 'mark', '1');
    tool.signal('SIGSTOP');
    await say(redis, 'PERSIST list; LSET list 0 a; RPUSH list c; COPY list copy');
    await eventually(async () => assert.equal(await gramme.call('EXISTS', 'list'), 0));
    tool.signal('SIGCONT');
    await say(redis, 'RPUSH list d');
    await interrupt(tool);
    assert.deepEqual(await gramme.call('LRANGE', 'list', 0, -1), ['a', 'b', 'c', 'd']);
    assert.equal(await gramme.call('LLEN', 'copy'), 3);
  });

  longTest(
    "far TTLs and the pending entries of trimmed messages arrive, in spite of the target's timeout",
    async (t) => {
      const lines = `SET far 1 PXAT ${Date.UTC(3000)}; SET near 1 EX 600; XADD s 1-1 f v; XADD s 2-1 f v; XGROUP CREATE s g 0`;
      const { redis, gramme, tool } = await startFollowing(t, [], lines, { timeout: TIMEOUT_S });
      await Promise.all([pingsWithinASecond(gramme), sleep(1000 * TIMEOUT_S + 1500)]);
      await say(redis, 'XREADGROUP GROUP g a STREAMS s >; XREADGROUP GROUP g a STREAMS s 0; XTRIM s MAXLEN 1');
      await interrupt(tool);
      const { code, output } = await launchTool(t, ['compare', redis.url, gramme.url]).exited();
      assert.equal(code, 0, output);
    },
  );

  for (const way of WAYS)
    longTest(`a replica that has lost its primary is never up to date ${way}`, async (t) => {
      const { redis, tool } = await startFollowing(t, [...way, '--replace']);
      await say(redis, `REPLICAOF 127.0.0.1 ${await freePort()}`);
      await tool.printed("don't move programs now");
      await sleep(1500);
      assert.equal(tool.log.match(/up to date/g)!.length, 1);
    });

  longTest(
    'fields of renamed hashes, and sorts with patterns, are right after a lag',
    { skip: noReference },
    async (t) => {
      const directives = { ...PROMPT, 'enable-debug-command': true };
      const [redis, gramme] = await Promise.all([startReference(t, { directives }), startNode(t)]);
      const tool = follow(t, redis, gramme);
      await tool.printed('up to date');
      await say(redis, 'DEBUG SET-ACTIVE-EXPIRE 0');
      await say(redis, 'HSET h a 1 b 2; HPEXPIRE h 2000 FIELDS 1 a; COPY h copy; RENAME h new; RPUSH l 1; SET w1 x');
      await arrives(gramme, 'w1', 'x');
      await sayAndHide(redis, 'PEXPIRE w1 2000', 'PERSIST w1');
      await passMarks(redis, gramme, 'mark');
      tool.signal('SIGSTOP');
      // The source must still have the fields when they are persisted, even if their deadline has passed by now.
      for (const key of ['copy', 'new'])
        await hide(redis, `DEL ${key}; HSET ${key} a 1 b 2; HEXPIRE ${key} 900 FIELDS 1 a`);
      await say(redis, 'HPERSIST copy FIELDS 1 a; HPERSIST new FIELDS 1 a; SORT l GET w* STORE sorted');
      await arrives(gramme, 'w1', null);
      tool.signal('SIGCONT');
      await interrupt(tool);
      for (const key of ['copy', 'new']) assert.equal(await gramme.call('HGET', key, 'a'), '1');
      assert.equal(await gramme.call('LINDEX', 'sorted', 0), 'x');
    },
  );

  longTest('the expiry of several keys is no transaction across groups', async (t) => {
    const { redis, tool } = await startFollowing(t, [], 'PING', { 'linearizable-keys': 'locks lock:' });
    await say(redis, 'DEBUG SET-ACTIVE-EXPIRE 0; SET lock:a 1 PX 20; SET cache:a 1 PX 20');
    await sleep(30);
    await say(redis, 'MGET lock:a cache:a');
    await interrupt(tool);
  });

  longTest('the way back goes on at another node when its own is cut off', async (t) => {
    const [cluster, redis] = await Promise.all([startNodes(t, { mode: 'process', count: 3 }), startRedis(t)]);
    const [named, other] = cluster.nodes;
    const tool = follow(t, named, redis);
    await tool.printed('up to date');
    await cluster.cut([named]);
    await say(other, 'SET k 1');
    await arrives(redis, 'k', '1');
    await cluster.recover();
    await interrupt(tool);
  });

  longTest('a user without DYNAMO notices that the node is cut off', async (t) => {
    const [cluster, redis] = await Promise.all([startNodes(t, { mode: 'process', count: 3 }), startRedis(t)]);
    const [named] = cluster.nodes;
    await say(named, 'ACL SETUSER few on >pw ~* &* +@all -dynamo');
    const tool = follow(t, { url: named.url.replace('//', '//few:pw@') }, redis, '--replace');
    await tool.printed('up to date');
    await cluster.cut([named]);
    tool.signal('SIGINT');
    await expectFailure(tool, /NOPERM/);
  });

  longTest('the way back causes no errors, and copies a large key only now and then', async (t) => {
    const [gramme, redis] = await Promise.all([startNode(t, { mode: 'process' }), startRedis(t)]);
    const members = Array.from({ length: 100_000 }, (_, i) => [i, `member:${i}`]).flat();
    const client = await gramme.connect();
    await client.call('ZADD', ['z', ...members]);
    const restMs = restMsOf((await client.dumpBuffer('z')).length);
    const tool = follow(t, gramme, redis);
    await tool.printed('up to date');
    const received = async () => Number((await redis.info('stats')).get('total_net_input_bytes'));
    const oneCopy = await received();
    const began = performance.now();
    for (let i = 0; i < 10; i++) await Promise.all([gramme.call('ZINCRBY', 'z', 1, 'top'), sleep(200)]);
    await interrupt(tool);
    // The key is copied at the start, after its first change, after each rest, and after ^C.
    const copies = 3 + Math.floor((performance.now() - began) / restMs);
    assert.equal(await redis.call('ZSCORE', 'z', 'top'), '10');
    const bytes = await received();
    assert.ok(bytes < (copies + 0.5) * oneCopy, `${bytes} bytes for at most ${copies} copies of ${oneCopy} bytes`);
    assert.deepEqual([...(await gramme.info('errorstats'))], []);
  });
});
