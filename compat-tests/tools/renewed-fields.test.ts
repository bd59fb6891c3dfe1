// @isolation shared
/** A following import tells the expiry of a key or hash field from its deletion, and spares what was renewed. */

import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { OTHER_RELEASES } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, PROMPT, passChecks, passMarks, say } from './support.ts';

const fieldsOf = async (node: TestNode, key: string) => ((await node.call('HKEYS', key)) as string[]).sort().join();

for (const { name, program, skip } of cases(OTHER_RELEASES.slice(0, 1), OTHER_RELEASES.slice(1)))
  scaledTest(`${name}: the expiry of a field spares a renewed one, and a deletion does not`, { skip }, async (t) => {
    const directives = { ...PROMPT, 'enable-debug-command': true };
    const [source, target] = await Promise.all([startRedis(t, { program, directives }), startNode(t)]);
    await say(source, 'DEBUG SET-ACTIVE-EXPIRE 0; HSET h renewed 1 written 1 goes 1 deleted 1 stays 1; HSET last a 1');
    const tool = follow(t, source, target);
    await tool.printed('up to date');

    // The source's fields expire only when the test says so, and the target's are written after they have expired.
    await say(
      source,
      `MULTI; HPEXPIRE h 200 FIELDS 3 renewed written goes; HPEXPIRE last 200 FIELDS 1 a
      HSET old a 1 b 1; HPEXPIRE old 200 FIELDS 1 a; RENAME old renamed
      HSET counts a 1; HPEXPIRE counts 200 FIELDS 1 a; DEL counts; HINCRBY counts a 1
      HSET replaced a 1; HPEXPIRE replaced 200 FIELDS 1 a; HSET other a 1; RENAME other replaced
      HSET unmet a 1 b 1; HEXPIRE unmet 900 FIELDS 1 a; HPEXPIRE unmet 200 NX FIELDS 2 a b
      SET mark 1 PX 200; SET done 1; EXEC`,
    );
    await eventually(async () => assert.deepEqual(await target.call('MGET', 'mark', 'done'), [null, '1']));
    // A late target makes the tool copy keys again, which must be over before the moved program writes.
    await passChecks(source, target, 'done');
    await say(
      target,
      'HSETEX h EX 900 FIELDS 2 renewed 2 deleted 2; HSET h written 2; HSET renamed a 2; HSET last b 2',
    );
    await passChecks(source, target, 'done');
    await say(source, 'HDEL h deleted; HDEL counts a; HDEL replaced a; HDEL unmet a; DEBUG SET-ACTIVE-EXPIRE 1');
    const lengths = () => Promise.all(['h', 'last', 'renamed'].map((key) => source.call('HLEN', key)));
    await eventually(async () => assert.deepEqual(await lengths(), [1, 0, 1]));
    await interrupt(tool);
    const left = ['h', 'last', 'renamed', 'counts', 'replaced', 'unmet'].map((key) => fieldsOf(target, key));
    assert.deepEqual(await Promise.all(left), ['renewed,stays,written', 'b', 'a,b', '', '', '']);
  });

const ONLY_REPLICATES = 'ACL SETUSER copier on >secret +psync +replconf +ping';

// These tests wait for real TTLs.
describe('an expiry at the source', { concurrency: 4 }, () => {
  for (const { name, program, skip } of OTHER_RELEASES) {
    async function start(scope: Scope, options: string[] = [], login = '') {
      const [source, target] = await Promise.all([
        startRedis(scope, { program, directives: PROMPT }),
        startNode(scope),
      ]);
      await say(source, ONLY_REPLICATES);
      const tool = follow(scope, { url: source.url.replace('//', `//${login}`) }, target, ...options);
      await tool.printed('up to date');
      /** Runs commands at the source, and waits until the tool has dealt with them. */
      const copied = async (lines: string, pass = passChecks) => {
        await say(source, lines);
        await pass(source, target, 'mark');
      };
      const expired = () => eventually(async () => assert.doesNotMatch(String(await source.call('KEYS', '*')), /gone/));
      return { source, target, tool, copied, expired };
    }

    for (const way of [[], ['--scan']])
      longTest(`${name}: spares renewed fields, also in a copied hash ${way}`, { skip }, async (t) => {
        const { source, target, tool, copied, expired } = await start(t, way);
        await copied(`HSET h renewed 1 kept 1 goes 1 stays 1; HPEXPIRE h 5000 FIELDS 3 renewed kept goes; COPY h copy
          HSET deleted a 1 b 1; HEXPIRE deleted 900 FIELDS 2 a b; HSET gone a 1; HPEXPIRE gone 5100 FIELDS 1 a
          HSET unmet a 1 b 1; HPEXPIRE unmet 5000 FIELDS 1 a; HEXPIRE unmet 900 NX FIELDS 2 a b`);
        for (const key of ['h', 'copy'])
          await say(target, `HEXPIRE ${key} 900 FIELDS 1 renewed; HPERSIST ${key} FIELDS 1 kept`);
        await say(target, 'HEXPIRE gone 900 FIELDS 1 a; HEXPIRE unmet 600 FIELDS 1 a');
        await say(source, 'HDEL deleted a');
        await expired();
        await interrupt(tool);
        const left = ['h', 'copy', 'deleted', 'gone', 'unmet'].map((key) => fieldsOf(target, key));
        assert.deepEqual(await Promise.all(left), ['kept,renewed,stays', 'kept,renewed,stays', 'b', 'a', 'a,b']);
      });

    longTest(`${name}: spares what was made permanent, whatever the source has written`, { skip }, async (t) => {
      const { source, target, tool, copied, expired } = await start(t);
      await copied(`FLUSHALL; SET gone:count 1 PX 5000; INCR gone:count
        RPUSH gone:list a b; PEXPIRE gone:list 5000; LPOP gone:list
        HSET gone:hash a 1; HPEXPIRE gone:hash 5000 FIELDS 1 a; HINCRBY gone:hash a 1
        RPUSH anew a; PEXPIRE anew 4000; LPOP anew; RPUSH anew b`);
      await say(target, 'PERSIST gone:count; PERSIST gone:list; HPERSIST gone:hash FIELDS 1 a');
      await expired();
      await say(source, 'DEL anew');
      await interrupt(tool);
      const keys = (await target.call('KEYS', '*')) as string[];
      assert.deepEqual(keys.sort(), ['gone:count', 'gone:hash', 'gone:list', 'mark']);
    });

    // With a long way between the write and the swap, the source answers about a swap that the tool has not seen yet.
    // Beyond 4 MB the tool has dropped its questions, so it keeps the keys and names them.
    for (const megabytes of [0, 3, 8])
      longTest(`${name}: spares what was made permanent after a swap ${megabytes} MB later`, { skip }, async (t) => {
        const { source, target, tool, copied, expired } = await start(t);
        tool.signal('SIGSTOP');
        await say(
          source,
          `SELECT 1; RPUSH gone:list a b; PEXPIRE gone:list 8000; LPOP gone:list
          HSET gone:hash a 1; HPEXPIRE gone:hash 8000 FIELDS 1 a; HINCRBY gone:hash a 1; SELECT 0`,
        );
        for (let i = 0; i < megabytes; i++) await source.call('SET', 'filler', 'x'.repeat(2 ** 20));
        await source.call('SWAPDB', 0, 1);
        tool.signal('SIGCONT');
        await copied('PING');
        await say(target, 'PERSIST gone:list; HPERSIST gone:hash FIELDS 1 a');
        await expired();
        tool.signal('SIGINT');
        const { code, output } = await tool.exited();
        const isNamed = /^"gone:list": .*expired or been deleted/m.test(output);
        assert.deepEqual([code, isNamed], megabytes > 4 ? [1, true] : [0, false], output);
        assert.equal(await target.call('EXISTS', 'gone:list', 'gone:hash'), 2);
      });

    longTest(`${name}: names a permanent key if the source can't be asked about it`, { skip }, async (t) => {
      const { target, tool, copied, expired } = await start(t, [], 'copier:secret@');
      await copied('RPUSH gone:kept a b; PEXPIRE gone:kept 5000; LPOP gone:kept; COPY gone:kept gone:too');
      await say(target, 'PERSIST gone:kept');
      await expired();
      tool.signal('SIGINT');
      const { code, output } = await tool.exited();
      assert.match(output, /^"gone:kept": .*expired or been deleted/m);
      assert.doesNotMatch(output, /gone:too/);
      assert.deepEqual([code, await target.call('KEYS', 'gone*')], [1, ['gone:kept']]);
    });

    longTest(`${name}: is not mistaken for a transaction that deletes a field and its hash`, { skip }, async (t) => {
      const { source, target, tool, copied } = await start(t);
      await copied('HSET asked a 1 b 1; HPEXPIRE asked 900 FIELDS 1 a', passMarks);
      await say(source, 'MULTI; HDEL asked a; DEL asked; EXEC');
      await say(source, 'MULTI; HSET quick a 1 b 1; HPEXPIRE quick 900 FIELDS 1 a; HDEL quick a; DEL quick; EXEC');
      await interrupt(tool);
      assert.deepEqual(await target.call('KEYS', '*'), ['mark']);
    });
  }
});
